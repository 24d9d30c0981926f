"""Changing the binaries raises no alarm about the bucket, and rolled-back disks are found at the old metadata level.

second_writer.py OLD NEW     OLD is version 0.1.4
"""

import shutil
import subprocess
import sys

from cluster import Cluster, say, until

CHECK_FAILED = 5


def run(cluster, line, code=0):
    return cluster.run(*line.split(), code=code)


def upload(cluster, line):
    cluster.write("tiered", [line])
    until("the upload", lambda: cluster.json("topic", "tiers", "tiered")["partitions"][0]["waiting"] == 0)


def change_binaries(cluster, old, new):
    for number, binary in ((1, new), (2, new), (3, new), (1, old), (2, old), (1, new), (2, new)):
        cluster.stop(number)
        cluster.nodes[number].klamm = binary
        cluster.start(number)
        cluster.all_in_sync()
        upload(cluster, "kept")
        run(cluster, "backup now")
        run(cluster, "backup verify")
    assert not any("second writer" in (node.folder / "log").read_text() for node in cluster.nodes.values())
    say("an upgrade and a rollback of the binaries raise no alarm")


def copy_disks(cluster, source, target):
    for number in cluster.nodes:
        cluster.kill(number)
    for node in cluster.nodes.values():
        shutil.rmtree(node.folder / target, ignore_errors=True)
        shutil.copytree(node.folder / source, node.folder / target)
    cluster.start_all()


def roll_back(cluster, work, evidence):
    kept = cluster.read("tiered")
    copy_disks(cluster, "data", "snapshot")
    for _ in range(3):
        work()
    copy_disks(cluster, "snapshot", "data")
    until("the alarm", lambda: all(evidence in (node.folder / "log").read_text() for node in cluster.nodes.values()))
    run(cluster, "backup status", CHECK_FAILED)
    reclaim = [cluster.klamm, "--bootstrap", cluster.bootstrap(), "bucket", "reclaim", "--yes"]
    until("the reclaim", lambda: subprocess.run(reclaim, capture_output=True, check=False).returncode == 0)
    upload(cluster, "later")
    assert cluster.read("tiered") == [*kept, "later"]
    run(cluster, f"bucket check file://{cluster.scratch}/bucket --deep")
    say(f"a rollback is found ({evidence}), and the bucket is reclaimed")


def main(old, new):
    with Cluster(new) as cluster:
        settings = [f"controllers={cluster.voters()}", "tier_delete_delay_ms=1000", "disk_reserve_bytes=1048576"]
        settings += [f"bucket_url=file://{cluster.scratch}/bucket", "tier_upload_interval_ms=100"]
        for number, node in cluster.nodes.items():
            node.klamm = old
            cluster.start(number, *settings)
        cluster.all_in_sync()
        run(cluster, "topic create tiered --partitions 1 --replication-factor 3 remote.storage.enable=true")
        run(cluster, "config alter --cluster klamm.backup.max.loss.ms=1h")
        change_binaries(cluster, old, new)
        roll_back(cluster, lambda: run(cluster, "backup now"), "has restore point")
        run(cluster, "config alter --cluster klamm.backup.max.loss.ms=-1")
        roll_back(cluster, lambda: upload(cluster, "abandoned"), "never issued")
        run(cluster, f"cluster upgrade --http {cluster.nodes[1].http}")
        until("the stamps", lambda: len(list(cluster.scratch.glob("bucket/*/writers/*.stamp"))) > 1)
        run(cluster, "backup status")


main(*sys.argv[1:])
