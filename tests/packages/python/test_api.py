"""Calls every method of the Python package. mypy checks this file against the installed package too."""

import asyncio
import json
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.request import ProxyHandler, build_opener

import klamm
import pytest
from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, ConfigResource  # type: ignore[attr-defined]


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


def test_natural_arguments_work_or_are_refused(klamm_session_cluster: klamm.Cluster) -> None:
    cluster = klamm_session_cluster
    cluster.create_topic("natural", settings={"cleanup.policy": ["compact", "delete"], "retention.ms": 6e5})
    cluster.write("natural", [klamm.NewRecord(key="a", headers={"id": "7"})])
    assert cluster.read("natural")[0].headers == [("id", b"7")]
    ambiguous: Any = ("id", "42")
    for records in ({"key": "value"}, [{"id": 7}], [7], [klamm.NewRecord(headers=ambiguous)]):
        with pytest.raises(TypeError):
            cluster.write("natural", records)  # type: ignore[arg-type]


def test_a_cluster_takes_a_port_a_list_and_the_settings_of_kafka() -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder, pytest.raises(klamm.Error, match="is in use"):
        port = holder.getsockname()[1]
        klamm.Cluster(1, port=port)
    settings: dict[str, Any] = {"initial_users": ["a=password-1", "b=password-2"], "log.retention.hours": 2}
    with klamm.Cluster(1, port=port, sasl=True, settings=settings) as cluster:
        assert cluster.brokers == [f"127.0.0.1:{port}"]
        cluster.create_topic("orders")
        login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "b", "sasl.password": "password-2"}
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "security.protocol": "SASL_PLAINTEXT", **login})
        [described] = admin.describe_configs([ConfigResource("topic", "orders")]).values()
        assert described.result()["retention.ms"].value == "7200000"


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_topic_is_emptied_and_deleted(klamm_session_cluster: klamm.Cluster, policy: str) -> None:
    cluster, records = klamm_session_cluster, [klamm.NewRecord(key="a", partition=0)]
    for _ in range(3):
        cluster.create_topic(policy, settings={"cleanup.policy": policy})
        assert cluster.write(policy, records) == [klamm.Position(0, 0)]
        cluster.empty_topic(policy)
        assert cluster.read(policy) == []
        assert cluster.write(policy, records) == [klamm.Position(0, 1)]
        cluster.delete_topic(policy)
    with pytest.raises(klamm.Error) as failure:
        cluster.delete_topic(policy)
    assert failure.value.code == "not-found"


def test_a_delayed_request_waits_until_its_fault_is_removed(klamm_session_cluster: klamm.Cluster) -> None:
    cluster = klamm_session_cluster
    cluster.create_topic("slow")
    fault = cluster.inject("delay", delay=3600, topic="slow")
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("slow", "late")
    cluster.wait_for_fault(fault)
    assert (cluster.read("slow"), producer.flush(0)) == ([], 1)
    cluster.clear_faults()
    assert (producer.flush(30), len(cluster.read("slow"))) == (0, 1)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_consumers_in_the_event_loop_miss_no_record_after_the_wait(protocol: str) -> None:
    async def receive(bootstrap: str, group: str) -> object:
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "group.protocol": protocol})
        consumer.subscribe(["orders"])
        while (record := consumer.poll(0)) is None:
            await asyncio.sleep(0.01)
        consumer.close()
        return record.value()

    async def main() -> None:
        async with klamm.async_cluster(1) as cluster:
            await cluster.create_topic("orders", partitions=1)
            await cluster.inject("delay", api="ListOffsets", delay=1.5, times=100)
            tasks = []
            # Both groups have the same client id.
            for group in ("billing", "shipping"):
                tasks.append(asyncio.create_task(receive(cluster.bootstrap, group)))
                assert await cluster.wait_for_consumers(group) == 1
            await cluster.write("orders", ["first"])
            assert await asyncio.wait_for(asyncio.gather(*tasks), 30) == [b"first", b"first"]
        assert not cluster.folder.exists()

    asyncio.run(main())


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
        (cluster.slow, cluster.speed_up, 3, "running"),
    ]:
        node = fault(target)
        assert node.state == cluster.find(node).state == state
        assert undo(node).state == "running"
        cluster.heal()
        cluster.write("orders", [state])
    assert len(cluster.read("orders")) == 6
    cluster.slow(1, delay=0.005)
    assert cluster.slow_nodes() == {1: 0.005}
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
    assert "transaction" in report.causes[0].remedy and "lose-ack" in report.untested[0]


def test_check_uses_a_running_cluster(klamm_cluster: klamm.Cluster) -> None:
    report = klamm_cluster.check([sys.executable, "copier.py"], input="in", output="out", faults=1, idle_timeout=60)
    assert report.passed, report.text
    assert len(klamm_cluster.read("in")) == report.inputs
    assert (report.instances, report.early_commits, report.dead_letters) == (2, 0, 0)
    idle = [sys.executable, "-c", "import signal; signal.pause()"]
    with pytest.raises(klamm.Error, match=r"(?s)not an id.*started the program"):
        klamm_cluster.check(idle, input="rows", sink="echo none", sink_timeout=30, dead_letter=["c", "d"])
    with pytest.raises(klamm.Error, match="guarantee"):
        klamm_cluster.check(["true"], input="a", output="b", guarantee="perfect")  # type: ignore[arg-type]
