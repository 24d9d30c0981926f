"""Validation keeps records and their order through outages, lost responses and leader changes."""

import itertools
import json
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import SerializationContext
from harness import TIMEOUT, package, until
from support import (
    IDS,
    ORDER,
    PAYLOADS,
    Writer,
    alter,
    avro,
    b64,
    elect,
    framed,
    new_topic,
    post,
    records,
    register,
    registry,
    values,
    verdicts,
    violations,
)

pytestmark = pytest.mark.slow
HERE = Path(__file__).parent
KILLS = 6
# Each round has more batches than fit in flight, and every third round has an invalid record.
ROUND = 40


def test_an_outage_of_the_registry_refuses_nothing_for_good(impatient):
    cluster = impatient
    topic, plain = new_topic(cluster, PAYLOADS), new_topic(cluster)
    reporting = new_topic(cluster, IDS | {"klamm.schema.validation.mode": "report"})
    host = cluster.add()
    known = register(cluster.nodes[1], f"{topic}-value", ORDER)
    cluster.run(f"topic move _schemas-0 --to {host}")
    partition = "/topics/_schemas/partitions/0"
    until(
        "one replica is left", lambda: len(json.loads(cluster.nodes[1].request("GET", partition)[1])["replicas"]) == 1
    )
    assert not any(violations(node, topic)["missing_subjects"] for node in cluster.nodes.values())
    cluster.kill(host)
    dead = cluster.kill(package.leader(topic)).node
    node, good = cluster.nodes[dead % 3 + 1], framed(known, b"\2\0")
    assert verdicts(node, topic, [good]) == verdicts(node, reporting, [framed(99)]) == [None]

    status, answer = post(node, f"/topics/{topic}", records([b64(framed(99))]), "binary")
    assert (status, answer["offsets"][0]["error_code"]) == (503, 50003), answer
    assert "the schema registry is unavailable" in violations(node, topic)["clients"][0]["message"]
    assert verdicts(node, plain, [b"text"]) == [None]

    # A restarted broker knows no schema, so it must hold back valid records.
    cluster.start(dead, wait=False)
    elect(cluster, topic, dead)
    writer = Writer(cluster, topic, enable_idempotence=True, batch_num_messages=1, client_id="patient")
    sent = [framed(known, avro(ORDER, {"id": number})) for number in range(20)]
    for value in sent:
        writer.send(value)
    until("a batch is held back", lambda: violations(node, topic)["clients"][0]["client_id"] == "patient")
    cluster.start(host)
    assert not any(report.error() for report in writer.flush())
    assert values(cluster, topic) == [good, *sent]


def test_a_retry_of_a_stored_batch_gets_its_offset(shared):
    topic = new_topic(shared)
    writer = Writer(shared, topic, enable_idempotence=True)
    fault = shared.inject("lose-ack", topic=topic, times=1000)
    writer.send(b"no schema")
    shared.wait_for_fault(fault, fired=1)
    alter(shared, topic, "confluent.value.schema.validation=true", "enforce")
    shared.clear_faults()
    assert [(report.error(), report.offset()) for report in writer.flush()] == [(None, 0)]
    assert values(shared, topic) == [b"no schema"]


def librdkafka(cluster, topic, is_transactional, stop):
    """Yields the ids that were acknowledged or committed, for each round."""
    serialise = AvroSerializer(registry(cluster), json.dumps(ORDER))
    # If a leader dies around a refusal, librdkafka may keep a batch until this timeout.
    more = {"transactional_id": topic, "message_timeout_ms": 15_000} if is_transactional else {}
    writer = Writer(cluster, topic, enable_idempotence=True, batch_num_messages=2, linger_ms=0, **more)
    if is_transactional:
        writer.producer.init_transactions(TIMEOUT)

    def attempt(start):
        try:
            if is_transactional:
                writer.producer.begin_transaction()
            for number in range(start, start + ROUND):
                value = serialise({"id": number}, SerializationContext(topic, "value"))
                writer.send(value + b"!" * is_invalid(number), key=str(number))
            if is_transactional:
                writer.producer.commit_transaction(TIMEOUT)
        except KafkaException:
            writer.producer.abort_transaction(TIMEOUT)
            writer.flush()
        return sorted(int(report.key()) for report in writer.flush() if not report.error())

    for start in itertools.takewhile(lambda _: not stop.is_set(), itertools.count(0, ROUND)):
        # A new leader does not know which sequences its predecessor refused, so one valid transaction may abort.
        yield attempt(start) or (attempt(start) if is_transactional else [])


def java(cluster, topic, is_transactional, stop):
    command = ["java", HERE / "ValidatedProducer.java", cluster.bootstrap, topic, str(is_transactional)]
    schema_id = register(cluster.nodes[1], f"{topic}-value", ORDER)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        for start in itertools.takewhile(lambda _: not stop.is_set(), itertools.count(0, ROUND)):
            sent = (avro(ORDER, {"id": number}) + b"!" * is_invalid(number) for number in range(start, start + ROUND))
            print(*(b64(framed(schema_id, value)) for value in sent), file=program.stdin, flush=True)
            yield [start + index for index in json.loads(program.stdout.readline())]


def http(cluster, topic, _, stop):
    node = cluster.nodes[4]
    schema_id = register(node, f"{topic}-value", ORDER)
    for start in itertools.takewhile(lambda _: not stop.is_set(), itertools.count(0, ROUND)):
        numbers = range(start, start + ROUND)
        sent = [framed(schema_id, avro(ORDER, {"id": number}) + b"!" * is_invalid(number)) for number in numbers]
        outcomes = post(node, f"/topics/{topic}", records(map(b64, sent)), "binary")[1]["offsets"]
        yield [number for number, outcome in zip(numbers, outcomes, strict=True) if not outcome["error"]]


def is_invalid(number):
    return number % (3 * ROUND) == 7


@pytest.mark.parametrize(
    ("client", "is_transactional"),
    [(librdkafka, False), (librdkafka, True), (java, False), (java, True), (http, False)],
)
def test_valid_records_are_stored_once_and_in_order_while_leaders_die(cluster, client, is_transactional):
    if client is java:
        if not shutil.which("mvn"):
            pytest.skip("needs Java and Maven")
        subprocess.run([HERE / "../applications/run", "--install", "java"], check=True)
    topic, stop, rounds = new_topic(cluster, PAYLOADS), threading.Event(), []
    if client is http:
        cluster.add()

    def wait_for_rounds():
        target = len(rounds) + 6
        until("the producer continues", lambda: len(rounds) >= target or (producing.done() and producing.result()))

    with ThreadPoolExecutor() as threads:
        producing = threads.submit(rounds.extend, client(cluster, topic, is_transactional, stop))
        try:
            for _ in range(KILLS):
                wait_for_rounds()
                node = cluster.kill(package.leader(topic)).node
                wait_for_rounds()
                cluster.start(node)
        finally:
            stop.set()
        producing.result()
    assert all(len(ids) == ROUND for index, ids in enumerate(rounds) if index % 3), "a valid round has failed"
    expected = [avro(ORDER, {"id": number}) for ids in rounds for number in ids]
    assert [record.value[5:] for record in cluster.read(topic, count=len(expected))] == expected
    assert not any(record.value.endswith(b"!") for record in cluster.read(topic, uncommitted=True))
    print(f"{len(rounds)} rounds, {len(expected)} records")


@pytest.mark.parametrize(
    ("client", "expected"),
    [
        ("kafka-python-3.0.13", {"continues": False, "commits": False, "recovers": True}),
        ("aiokafka", {"continues": False, "commits": True, "recovers": True}),
        ("franz-go", {"continues": True, "commits": True, "recovers": True}),
    ],
)
def test_other_clients_react_to_a_refusal_as_the_manual_says(shared, client, expected):
    if client != "franz-go":
        environment = subprocess.check_output([HERE / "../clients/environment", client], text=True).strip()
        command = [f"{environment}/bin/python", HERE / "refused.py", client]
    elif shutil.which("go"):
        command = ["go", "run", "-C", HERE / "../clients/franz-go", "./refused"]
    else:
        pytest.skip("needs Go")
    command += [shared.bootstrap.split(",")[0], new_topic(shared, IDS)]
    assert json.loads(subprocess.check_output(command)) == expected
