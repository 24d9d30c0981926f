"""Waits to be killed, with a paused node and a forked child that outlives this process."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import klamm

# Neither the end of the starting thread nor a child's exit may end the cluster.
with ThreadPoolExecutor() as threads:
    cluster = threads.submit(klamm.Cluster, nodes=1).result()
if os.fork() == 0:
    sys.exit()
os.wait()

cluster.pause(1)
if os.fork() != 0:
    print("paused", flush=True)
sys.stdin.read()
