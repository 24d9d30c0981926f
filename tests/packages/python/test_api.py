"""Calls every method of the Python package. mypy checks this file against the installed package too."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.request import ProxyHandler, build_opener

import klamm
import pytest
from confluent_kafka import Consumer, KafkaException, Producer


@pytest.fixture(scope="session")
def klamm_options() -> dict[str, Any]:
    return {"settings": {"num.partitions": 2, "auto.create.topics.enable": False}}


def test_records_keep_their_bytes(klamm_session_cluster: klamm.Cluster) -> None:
    cluster = klamm_session_cluster
    assert cluster.create_topic("bytes", settings={"retention.ms": 600_000}) == klamm.Topic("bytes", 2, 3)
    records = [
        klamm.NewRecord(key=b"\xff\0", headers=[("a", "ä"), ("a", None)], partition=0),
        klamm.NewRecord(value="", partition=1),
    ]
    assert cluster.write("bytes", records) == [klamm.Position(0, 0), klamm.Position(1, 0)]
    assert [(one.key, one.value, one.headers) for one in cluster.read("bytes", count=2)] == [
        (b"\xff\0", None, [("a", "ä".encode()), ("a", None)]),
        (None, b"", []),
    ]


def test_the_registry_responds(klamm_session_cluster: klamm.Cluster) -> None:
    assert json.load(build_opener(ProxyHandler({})).open(f"{klamm_session_cluster.registry}/subjects")) == []


def test_errors_name_their_cause(klamm_session_cluster: klamm.Cluster) -> None:
    cluster = klamm_session_cluster
    with pytest.raises(klamm.Error, match="no.such.setting") as failure:
        klamm.Cluster(1, settings={"no.such.setting": 1})
    assert failure.value.code == "not-started"
    with pytest.raises(klamm.Error, match="9") as failure:
        cluster.kill(9)
    assert failure.value.code == "not-found"
    with pytest.raises(klamm.Error, match="missing") as failure:
        cluster.read("missing", count=1, timeout=0.2)
    assert failure.value.code == "timeout"
    with pytest.raises(klamm.Error, match="64 MiB"):
        cluster.write("bytes", [bytes(64 << 20)])
    with pytest.raises(TypeError, match="list"):
        cluster.write("bytes", "one record")


def test_nodes_break_and_recover(klamm_cluster: klamm.Cluster) -> None:
    cluster = klamm_cluster
    cluster.create_topic("orders")
    for fault, undo, target, state in [
        (cluster.kill, cluster.start, klamm.leader("orders", 1), "killed"),
        (cluster.stop, cluster.start, klamm.coordinator("billing"), "stopped"),
        (cluster.pause, cluster.resume, klamm.controller(), "paused"),
        (cluster.cut, cluster.reconnect, klamm.transaction_coordinator("billing-1"), "cut"),
        (cluster.fill, cluster.free, 2, "full"),
    ]:
        node = fault(target)
        assert node.state == cluster.find(node).state == state
        assert undo(node).state == "running"
        cluster.heal()
        cluster.write("orders", [state])
    assert len(cluster.read("orders")) == 5
    assert cluster.add_node().node == 4
    assert [node.state for node in cluster.status().nodes] == ["running"] * 4
    first, *later = cluster.events()
    assert cluster.events(after=first.id)[: len(later)] == later


@pytest.mark.klamm(nodes=1)
def test_request_faults_hit_a_producer(klamm_cluster: klamm.Cluster) -> None:
    cluster = klamm_cluster
    assert cluster.create_topic("orders") == klamm.Topic("orders", 2, 1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "billing-1"})
    producer.init_transactions(30)
    unused = cluster.inject("fail-commit", client_id="nobody")
    retried = cluster.inject("fail-request", api="Produce", error="NOT_ENOUGH_REPLICAS", times=2, topic="orders")
    cluster.inject("fence-transaction", transactional_id="billing-1")
    producer.begin_transaction()
    producer.produce("orders", "aborted")
    with pytest.raises(KafkaException, match="(?i)fenced"):
        producer.commit_transaction(30)
    assert cluster.wait_for_fault(retried).fired == 2
    assert (len(cluster.read("orders")), len(cluster.read("orders", uncommitted=True))) == (0, 1)
    assert cluster.clear_faults(unused) == [unused]
    assert unused not in cluster.faults()

    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "billing-2"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce("orders", "open")
    assert producer.flush(30) == 0
    assert cluster.abort_transactions() == ["billing-2"]


@pytest.mark.klamm(nodes=1)
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_rebalances(klamm_cluster: klamm.Cluster, protocol: str) -> None:
    cluster = klamm_cluster
    cluster.create_topic("orders")
    assignments: list[object] = []
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing", "group.protocol": protocol})
    consumer.subscribe(["orders"], on_assign=lambda _, partitions: assignments.extend(partitions))
    while len(assignments) < 2:
        consumer.poll(0.1)
    with ThreadPoolExecutor() as threads:
        members = threads.submit(cluster.rebalance, "billing")
        while len(assignments) < 4:
            consumer.poll(0.1)
    assert members.result() == 1
    assert cluster.evict("billing") == 1
    consumer.close()


def test_a_with_block_shows_the_events_and_ends_the_cluster(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(ZeroDivisionError), klamm.Cluster(1) as cluster:
        cluster.kill(1)
        raise ZeroDivisionError
    assert "kill" in capsys.readouterr().err
    assert not cluster.folder.exists()
    with pytest.raises(klamm.Error, match="shut down"):
        cluster.status()


def test_check_finds_repeats() -> None:
    report = klamm.check(
        [sys.executable, "copier.py"],
        input="in",
        output="out",
        guarantee="exactly-once",
        seed=1,
        faults=1,
        only=["kill-before-commit"],
    )
    assert (bool(report), report.verdict, report.lost) == (False, "failed", 0), report.text
    assert [(finding.kind, finding.fault) for finding in report.findings] == [("repeated", "kill-before-commit")]


def test_check_uses_a_running_cluster(klamm_cluster: klamm.Cluster) -> None:
    report = klamm_cluster.check([sys.executable, "copier.py"], input="in", output="out", faults=1, idle_timeout=60)
    assert report.passed, report.text
    assert len(klamm_cluster.read("in")) == report.inputs
    with pytest.raises(klamm.Error, match="guarantee"):
        klamm_cluster.check(["true"], input="a", output="b", guarantee="perfect")  # type: ignore[arg-type]
