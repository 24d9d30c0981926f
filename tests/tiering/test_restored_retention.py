"""Restored records must outlive the retention that they had at their restore point."""

import time

import pytest
from backups import back_up, destroy, url
from harness import TIMEOUT, until
from topics import create, producer, read, value, watermarks

HOUR_MS = 3_600_000


def write_old(cluster, topic):
    client = producer(cluster)
    for number in range(10):
        client.produce(topic, value(number), timestamp=int(time.time() * 1000) - 2 * HOUR_MS)
    assert client.flush(TIMEOUT) == 0


def wait_until_expired(cluster, topic):
    until(f"the records of {topic} expire", lambda: watermarks(cluster, topic)[0] >= 10)


@pytest.fixture
def node(start, bucket):
    """Its newest point has expired records."""
    cluster = start(nodes=1, bucket_url=url(bucket))
    cluster.run("config alter --cluster klamm.recovery.hold=true")
    for topic, retention in ("orders", HOUR_MS), ("brief", 100):
        create(cluster, topic, settings={"retention.ms": retention})
        write_old(cluster, topic)
    back_up(cluster)
    cluster.run("config alter --cluster klamm.recovery.hold=false")
    return cluster


def test_a_restored_topic_keeps_its_records_unless_it_gets_a_retention(node):
    assert node.attempt("backup restore orders --as rescued retention.sm=1").returncode == 2
    for options in "--dry-run", "":
        assert f"topic alter rescued retention.ms={HOUR_MS}" in node.run(
            f"backup restore orders --as rescued {options}"
        )
    node.run("backup restore orders --as limited --config retention.ms=1s")
    wait_until_expired(node, "limited")
    assert read(node, "rescued") == list(range(10))


def test_a_restored_cluster_lifts_an_outrun_retention_and_can_hold_the_others(node, start, bucket):
    destroy(node)
    target = start(nodes=1)
    assert "klamm.recovery.hold=true" in target.attempt(f"cluster restore --from {url(bucket)} --dry-run").stderr
    target.run("config alter --cluster klamm.recovery.hold=true")
    said = target.run(f"cluster restore --from {url(bucket)}")
    assert "retention of brief" in said and "retention of orders" not in said
    assert read(target, "orders") == list(range(10))
    target.run("topic alter orders retention.ms=1s")
    target.run("config alter --cluster klamm.recovery.hold=false")
    wait_until_expired(target, "orders")
    assert read(target, "brief") == list(range(10))
