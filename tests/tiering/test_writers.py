"""A bucket with a second writer: clones, rollbacks, and `klamm bucket reclaim`."""

import json
import os
import re
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest
from backups import (
    CHECK_FAILED,
    back_up,
    destroy,
    recover_quorum,
    refusal,
    restart,
    restored,
    save_metadata,
    start_with_recovered_quorum,
    status,
    tiered_objects,
    url,
    wait_until_uploaded,
)
from conftest import SETTINGS
from harness import Server, single_node, until
from topics import create, read, wait_until_tiered, write

ISOLATED = ["unshare", "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
STALE = "neither writes to the bucket nor deletes"


@pytest.fixture
def node(start, bucket):
    cluster = start(nodes=1, bucket_url=url(bucket))
    create(cluster, "orders")
    write(cluster, "orders", range(1500))
    wait_until_uploaded(cluster, "orders")
    return cluster


@contextmanager
def frozen(cluster):
    for one in cluster.nodes.values():
        os.kill(one.pid(), signal.SIGSTOP)
    try:
        yield
    finally:
        for one in cluster.nodes.values():
            os.kill(one.pid(), signal.SIGCONT)


def copy_disks(cluster, folder):
    for number, one in cluster.nodes.items():
        shutil.copytree(one.disks()[0], folder / f"copy-{number}")


def start_all(cluster):
    for number in cluster.nodes:
        cluster.start(number, wait=False)
    until("all brokers are back", lambda: all(one.is_in_sync() for one in cluster.nodes.values()))


def roll_back(cluster, folder):
    destroy(cluster)
    for number, one in cluster.nodes.items():
        shutil.rmtree(one.disks()[0])
        shutil.copytree(folder / f"copy-{number}", one.disks()[0])
    start_all(cluster)


def grpc_address(cluster):
    return json.loads((cluster.data / "cluster.json").read_text())["nodes"][0]["grpc"]


def clone_of(cluster, folder, bucket):
    """Boots the copy of a single node in a network of its own."""
    settings = single_node(folder / "copy-1", grpc_address(cluster), "127.0.0.1:8080") | SETTINGS
    return Server(cluster.klamm, settings | {"bucket_url": url(bucket)}, log=folder / "clone.log", runner=ISOLATED)


def stamps(bucket):
    """The number and the writer of each stamp."""
    return [path.stem.split("-") for path in bucket.glob("*/writers/*.stamp")]


def wait_for_heartbeats(bucket, count):
    wanted = int(max(stamps(bucket))[0]) + count
    until("the cluster has stored more stamps", lambda: int(max(stamps(bucket))[0]) >= wanted)


def check(cluster, bucket):
    return cluster.attempt(f"bucket check {url(bucket)} --deep")


def assert_reported(cluster, bucket, level):
    until("the bucket shows the conflict", lambda: "second writer" in check(cluster, bucket).stderr)
    assert check(cluster, bucket).returncode == CHECK_FAILED
    for one in cluster.nodes.values():
        until("the node logs the remedy", lambda one=one: "bucket reclaim" in one.log())
        assert one.metric("klamm_bucket_conflict") == level
    for line in "doctor", "backup status":
        done = cluster.attempt(line)
        assert done.returncode != 0 and "bucket reclaim" in done.stdout + done.stderr, done


def reclaim(cluster):
    until("the other writer is silent", lambda: cluster.attempt("bucket reclaim --dry-run").returncode == 0)
    assert status(cluster)["conflict"]
    cluster.run("bucket reclaim")
    assert "nothing to reclaim" in refusal(cluster, "bucket reclaim")


def test_a_stale_clone_leaves_the_bucket_and_the_original_alone(node, bucket, tmp_path):
    with frozen(node):
        copy_disks(node, tmp_path)
    write(node, "orders", range(1500, 4000))
    wait_until_uploaded(node, "orders")
    wait_until_tiered(node, "orders", 2500)
    wait_for_heartbeats(bucket, 2)
    before = tiered_objects(bucket)
    with clone_of(node, tmp_path, bucket) as clone:
        until("the clone stops itself", lambda: STALE in clone.log.read_text())
        until("the original notices", lambda: "a stale copy" in node.nodes[1].log())
        wait_for_heartbeats(bucket, 5)
    assert tiered_objects(bucket) == before and read(node, "orders") == list(range(4000))
    assert status(node)["conflict"] is None and check(node, bucket).returncode == 0


def test_in_doubt_the_original_keeps_writing_and_deletes_nothing(node, bucket, tmp_path):
    create(node, "purged")
    write(node, "purged", range(10))
    wait_until_uploaded(node, "purged")
    node.run("config alter --cluster klamm.deleted.topic.retention.ms=0")
    with frozen(node):
        copy_disks(node, tmp_path)
        with clone_of(node, tmp_path, bucket):
            until("the clone writes", lambda: len({writer for _, writer in stamps(bucket)}) == 2)
    until("the original notices", lambda: status(node)["conflict"])
    assert "may still be running" in refusal(node, "bucket reclaim")
    assert_reported(node, bucket, 1)
    before = tiered_objects(bucket)
    restart(node)
    node.run("topic delete purged")
    node.run("topic delete-records orders --partition 0 --before 1500")
    write(node, "orders", range(1500, 3000))
    wait_until_uploaded(node, "orders")
    wait_for_heartbeats(bucket, 6)
    assert all(path.exists() for path in before)
    reclaim(node)
    until("the deletions catch up", lambda: not any(path.exists() for path in before))
    with clone_of(node, tmp_path, bucket) as clone:
        until("the clone stops itself", lambda: "has reclaimed the bucket" in clone.log.read_text())
    assert read(node, "orders", 1500) == list(range(1500, 3000))
    assert status(node)["conflict"] is None and check(node, bucket).returncode == 0


def test_a_recovered_copy_and_its_original_both_stop_deleting(node, bucket, tmp_path):
    metadata, data = tmp_path / "metadata", tmp_path / "copy-1"
    save_metadata(node, metadata)
    with frozen(node):
        copy_disks(node, tmp_path)
    shutil.rmtree(data / "quorum")
    recover = ["quorum", "recover", f"--data-dir={data}", "--node=1", f"--address={grpc_address(node)}"]
    subprocess.run([*ISOLATED, node.klamm, *recover, f"--from={metadata}"], stdin=subprocess.DEVNULL, check=True)
    with clone_of(node, tmp_path, bucket) as clone:
        until("the copy stops deleting", lambda: "deletes nothing there" in clone.log.read_text())
        assert_reported(node, bucket, 1)
        assert "may still be running" in refusal(node, "bucket reclaim")
    reclaim(node)
    back_up(node)
    assert read(node, "orders") == list(range(1500)) and check(node, bucket).returncode == 0


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_restore_after_a_rollback_never_returns_the_abandoned_history_unasked(start, bucket, tmp_path, nodes):
    cluster, topics = start(nodes=nodes, bucket_url=url(bucket)), ("orders", "plain")
    create(cluster, "orders")
    create(cluster, "plain", settings={})

    def write_all(numbers):
        for topic in topics:
            write(cluster, topic, numbers)

    write_all(range(1500))
    wait_until_uploaded(cluster, "orders")
    back_up(cluster)
    destroy(cluster)
    copy_disks(cluster, tmp_path)
    start_all(cluster)
    write_all(range(10_000, 11_500))
    wait_until_uploaded(cluster, "orders")
    abandoned = [cluster.json("backup now")["round"] for _ in range(3)]
    wait_for_heartbeats(bucket, 4)
    roll_back(cluster, tmp_path)
    write_all(range(1500, 3000))
    assert_reported(cluster, bucket, 2)
    assert {cluster.attempt(line).returncode for line in ("backup now", "backup verify")} == {CHECK_FAILED}
    assert "abandoned history" in refusal(cluster, "backup restore plain --as copy")
    target = start(nodes=1)
    assert "abandoned history" in refusal(target, f"cluster restore --from {url(bucket)}")
    destroy(target)
    reclaim(cluster)
    wait_until_uploaded(cluster, "orders")
    back_up(cluster)
    cluster.run("backup verify")
    assert sorted(point["round"] for point in cluster.json("backup list") if point["disputed"]) == abandoned
    cluster.run(f"backup restore plain --as abandoned --point {abandoned[-1]}")
    assert read(cluster, "abandoned") == [*range(1500), *range(10_000, 11_500)]
    assert read(cluster, "orders") == list(range(3000)) and check(cluster, bucket).returncode == 0
    destroy(cluster)
    target = restored(start, bucket, tmp_path, nodes)
    assert [read(target, topic) for topic in topics] == [list(range(3000))] * 2


@pytest.mark.parametrize("loses_quorum", [False, True])
def test_a_rolled_back_tier_goes_on_without_the_objects_that_were_deleted(node, bucket, tmp_path, loses_quorum):
    first = tiered_objects(bucket)[0]
    with frozen(node):
        copy_disks(node, tmp_path)
    node.run("topic delete-records orders --partition 0 --before 700")
    write(node, "orders", range(10_000, 11_000))
    wait_until_uploaded(node, "orders")
    until("the first object is deleted", lambda: not first.exists())
    wait_for_heartbeats(bucket, 3)
    roll_back(node, tmp_path)
    reclaim(node)
    [offset, *_] = until("the log names the gap", lambda: re.findall(r"ends at offset (\d+)", node.nodes[1].log()))
    assert check(node, bucket).returncode == CHECK_FAILED
    if loses_quorum:
        # The new generation has no manifest yet, and the old one has the abandoned history's.
        for fork in bucket.glob("*/*/0/*.fork"):
            fork.unlink()
        save_metadata(node, tmp_path / "metadata")
        recover_quorum(node, tmp_path / "metadata")
    node.run(f"topic delete-records orders --partition 0 --before {offset}")
    write(node, "orders", range(1500, 1600))
    wait_until_uploaded(node, "orders")
    assert int(offset) <= 700 and read(node, "orders", int(offset)) == list(range(int(offset), 1600))
    assert check(node, bucket).returncode == 0


@pytest.mark.parametrize("records", [1500, 0])
def test_a_lost_manifest_never_brings_an_abandoned_history_back(node, start, bucket, tmp_path, records):
    with frozen(node):
        copy_disks(node, tmp_path)
    for first in 10_000, 20_000:
        write(node, "orders", range(first, first + 2000))
        wait_until_uploaded(node, "orders")
        wait_for_heartbeats(bucket, 3)
        roll_back(node, tmp_path)
        earlier = set(bucket.glob("*/*/0/*.fork"))
        reclaim(node)
        [fork, *_] = until("a new fork exists", lambda earlier=earlier: set(bucket.glob("*/*/0/*.fork")) - earlier)
    write(node, "orders", range(1500, 1500 + records))
    wait_until_uploaded(node, "orders")
    save_metadata(node, tmp_path / "metadata")
    destroy(node)
    for path in fork.parent.glob("*.manifest"):
        path.unlink()
    standby = start(nodes=1)
    standby.run(f"bucket attach old --from {url(bucket)} --generation={fork.parents[2].name}")
    standby.run("mirror promote old")
    start_with_recovered_quorum(node, tmp_path / "metadata")
    assert read(standby, "orders") == read(node, "orders") == list(range(1500 + records))


def test_the_check_misses_no_tier_that_is_outdated_or_gone(node, bucket, tmp_path):
    folder = tiered_objects(bucket)[0].parent
    with frozen(node):
        shutil.copytree(folder, tmp_path / "older")
    write(node, "orders", range(1500, 3000))
    wait_until_uploaded(node, "orders")
    wait_for_heartbeats(bucket, 2)
    destroy(node)
    shutil.rmtree(folder)
    assert check(node, bucket).returncode == CHECK_FAILED
    shutil.copytree(tmp_path / "older", folder)
    assert "no manifest reaches that far" in check(node, bucket).stdout
