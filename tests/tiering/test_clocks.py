"""One wrong clock deletes nothing, whichever node has it. The same date on all clocks does, after a delay."""

import os
import subprocess
import time
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from harness import TIMEOUT, until
from topics import consumer, create, local_start, read, wait_until_tiered, watermarks, write

MONTH = 30 * 86400
PARTITIONS = range(3)
# Consecutive letters have different coordinators.
GROUPS = "abc"


class Clocks:
    def __init__(self, cluster, folder):
        self.cluster, self.folder, self.passes = cluster, folder, 0
        create(cluster, "canary", settings={"segment.ms": 1, "retention.ms": -1, "retention.bytes": 1})
        write(cluster, "canary", [0])
        for node in cluster.nodes:
            self.shift(node, 0)

    def link(self, name, seconds):
        (self.folder / "next").symlink_to(str(seconds))
        (self.folder / "next").rename(self.folder / str(name))

    def shift(self, node, seconds):
        self.link(self.cluster.nodes[node].pid(), seconds)
        self.wait_for_skew(node, seconds)

    def wait_for_skew(self, node, seconds):
        metric = self.cluster.nodes[node].metric
        until("the pause matches the skew", lambda: metric("klamm_clock_expiry_paused") == bool(seconds))
        until("the node knows its skew", lambda: abs(metric("klamm_clock_skew_seconds") - seconds) < 2)

    def wait_for_retention(self, node):
        """Retention by size continues, and so shows that the node has checked its logs."""
        for _ in range(2):
            self.passes += 1
            write(self.cluster, "canary", [self.passes])
            until("retention has run", lambda: local_start(self.cluster.nodes[node], "canary") == self.passes)

    def shift_all(self, seconds):
        for node in self.cluster.nodes.values():
            self.link(node.pid(), seconds)


@pytest.fixture
def clocks(start, tmp_path, monkeypatch, request):
    """The optional parameter is `clock_jump_delay_ms`."""
    monkeypatch.setenv("KLAMM", os.environ.get("DYNAMIC_KLAMM", os.environ["KLAMM"]))
    if b"libc.so" not in subprocess.run(["ldd", os.environ["KLAMM"]], capture_output=True).stdout:
        pytest.skip("a static binary cannot preload another clock")
    library, source = tmp_path / "clock.so", Path(__file__).with_name("skewed_clock.c")
    subprocess.run(["cc", "-shared", "-fPIC", f'-DSKEWS="{tmp_path}"', source, "-o", library], check=True)
    with monkeypatch.context() as environment:
        environment.setenv("LD_PRELOAD", str(library))
        settings = {"offsets_topic_num_partitions": 3, "offsets_retention_check_interval_ms": 100}
        settings["clock_jump_delay_ms"] = getattr(request, "param", 1)
        cluster = start(bucket_url=f"file://{tmp_path}/bucket", **settings)
    return Clocks(cluster, tmp_path)


def controller(cluster):
    return next(number for number, node in cluster.nodes.items() if node.metric("klamm_quorum_active_controller"))


def fill(cluster):
    create(cluster, "orders", len(PARTITIONS), settings={"message.timestamp.type": "LogAppendTime"})
    for partition in PARTITIONS:
        write(cluster, "orders", range(10), partition)
    for group in GROUPS:
        client = consumer(cluster, **{"group.id": group})
        client.commit(offsets=[TopicPartition("orders", 0, 5)], asynchronous=False)
        client.close()
    create(cluster, "mistake", settings={})
    cluster.run("topic delete mistake")


def what_is_left(cluster):
    """For each replica, each group's offset and the deleted topic, whether it still exists."""
    left = [local_start(node, "orders", partition) == 0 for node in cluster.nodes.values() for partition in PARTITIONS]
    for group in GROUPS:
        client = consumer(cluster, **{"group.id": group})
        left.append(client.committed([TopicPartition("orders", 0)], TIMEOUT)[0].offset == 5)
        client.close()
    return [*left, "mistake" in cluster.run("topic list --deleted")]


@pytest.mark.quick
def test_a_clock_that_jumps_back_and_forth_deletes_nothing(clocks):
    cluster, node = clocks.cluster, controller(clocks.cluster)
    clocks.shift(node, -MONTH)
    fill(cluster)
    clocks.shift(node, MONTH)
    clocks.wait_for_retention(node)
    doctor = cluster.attempt("doctor")
    assert doctor.returncode and f"clock of node {node}: clock skew of 259" in doctor.stdout, doctor.stdout
    assert doctor.stdout.count("clock of node") == 1
    clocks.shift(node, 0)
    clocks.wait_for_retention(node)
    assert all(what_is_left(cluster))
    clocks.shift_all(MONTH)
    until("everything has expired", lambda: not any(what_is_left(cluster)))


@pytest.mark.parametrize("clocks", [3_600_000], indirect=True)
def test_a_majority_that_jumps_deletes_nothing_and_is_named(clocks):
    cluster = clocks.cluster
    fill(cluster)
    clocks.shift(1, MONTH)
    clocks.link("others", MONTH)
    for node in 1, 2:
        clocks.link(cluster.nodes[node].pid(), MONTH)
    for node in cluster.nodes.values():
        until("the node has seen the jump", lambda node=node: node.metric("klamm_clock_expiry_delay_seconds") > 3000)
    cluster.stop(2)
    cluster.start(2)
    until("the delay continues", lambda: cluster.nodes[2].metric("klamm_clock_jump_seconds") > MONTH - 60)
    doctor = cluster.attempt("doctor").stdout
    assert all(f"clock of node {node}: jumped forward" in doctor for node in (1, 2)), doctor
    assert "clock of node 3" not in doctor
    for node in cluster.nodes:
        clocks.wait_for_retention(node)
    assert all(what_is_left(cluster))
    clocks.shift_all(0)
    for node in cluster.nodes:
        clocks.wait_for_skew(node, 0)
    assert all(what_is_left(cluster))


def test_a_node_that_starts_with_a_wrong_date_deletes_nothing(clocks):
    cluster = clocks.cluster
    fill(cluster)
    cluster.stop(2)
    clocks.link("others", MONTH)
    cluster.start(2)
    clocks.wait_for_skew(2, MONTH)
    clocks.wait_for_retention(2)
    assert all(what_is_left(cluster))
    until("the node has warned", lambda: "the clock skew exceeds" in cluster.nodes[2].log())


def test_tiered_records_and_restore_points_outlast_each_wrong_clock(clocks):
    cluster = clocks.cluster

    def points():
        return set((clocks.folder / "bucket").rglob("*.point"))

    def wait_for_points(seconds):
        end = time.time() + seconds
        until("there is a later restore point", lambda: any(point.stat().st_mtime > end for point in points()))

    create(cluster, "tiered")
    write(cluster, "tiered", range(1500))
    wait_until_tiered(cluster, "tiered")
    cluster.run("config alter --cluster klamm.backup.retention.ms=2m klamm.backup.max.loss.ms=1s")
    wait_for_points(0)
    first = points()
    for node in cluster.nodes:
        clocks.shift(node, MONTH)
        # The backup broker sweeps after a quarter of the retention time.
        wait_for_points(32 if "now takes the restore points" in cluster.nodes[node].log() else 3)
        clocks.shift(node, 0)
    assert first <= points()
    assert read(cluster, "tiered") == list(range(1500))
    clocks.shift_all(MONTH)
    until("everything has expired", lambda: not first & points() and watermarks(cluster, "tiered") == (1500, 1500))
