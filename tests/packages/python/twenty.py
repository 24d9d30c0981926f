"""Starts many clusters at the same moment. Each must hold only its own record."""

from concurrent.futures import ThreadPoolExecutor

import klamm


def start(number: int) -> klamm.Cluster:
    cluster = klamm.Cluster(timeout=120)
    cluster.write("numbers", [str(number)])
    return cluster


with ThreadPoolExecutor(20) as threads:
    clusters = list(threads.map(start, range(20)))
for number, cluster in enumerate(clusters):
    assert [int(record.value) for record in cluster.read("numbers")] == [number]
print(len(clusters), "clusters")
