"""A correct loop, to which each argument adds one mistake or one harmless variation."""

import fcntl
import os
import signal
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

traits = set(sys.argv[1:])
source, target = os.environ["KLAMM_INPUT"], os.environ["KLAMM_OUTPUT"]
brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
acks = next((number for number in (0, 1) if f"acks-{number}" in traits), -1)
producer = Producer({**brokers, "acks": acks, "enable.idempotence": acks == -1})
reading = {"group.id": "flawed", "enable.auto.commit": "slow-timer" in traits, "auto.commit.interval.ms": 12_000}
isolation = "read_uncommitted" if "read-uncommitted" in traits else "read_committed"
if "static" in traits:
    reading["group.instance.id"] = "only"
if "own-group" in traits:
    reading |= {"group.id": f"flawed-{os.getpid()}", "auto.offset.reset": "earliest"}
if traits & {"lock", "standby"}:
    fcntl.flock(os.open(os.environ["DATABASE"], os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB * ("lock" in traits))
consumer = Consumer({**brokers, **reading, "isolation.level": isolation})
batch, failures = [], []


def revoked(*_):
    batch.clear()
    if "commit-on-revoke" in traits:
        consumer.commit(asynchronous=False)


def send(record, topic=target):
    def delivered(error, _):
        if error and "dead-letter" in traits and topic == target:
            send(record, "refused")
        elif error:
            failures.append(error)
        elif "commit-each-success" in traits:
            consumer.commit(record)

    if "rare" not in traits or int(record.key()) % 300 == 299:
        producer.produce(topic, record.value(), b"ord-" + record.key(), on_delivery=delivered)


def flush():
    while producer.flush(1):
        if "ignore-timeout" in traits:
            return
        if "exit-on-timeout" in traits:
            sys.exit("the flush timed out")


def write_batch():
    for _ in range(1000 if "retry" in traits else 2 if "retry-once" in traits else 1):
        failures.clear()
        for record in batch:
            send(record, "refused" if "refuse-all" in traits else target)
        flush()
        if not failures:
            return
    if "ignore-errors" not in traits:
        raise KafkaException(failures[0])


def run():
    while True:
        batch.clear()
        while len(batch) < 500 and (record := consumer.poll(0.02)) is not None:
            batch.extend([] if record.error() else [record])
        if traits & {"slow-timer", "commit-on-revoke", "commit-each-success"}:
            for record in batch:
                send(record)
            producer.poll(0)
        elif batch:
            write_batch()
            ends = {record.partition(): record.offset() + 1 for record in batch}
            consumer.commit(offsets=[TopicPartition(source, *end) for end in ends.items()], asynchronous=False)


if "assign" in traits:
    consumer.assign([TopicPartition(source, partition) for partition in range(3)])
else:
    consumer.subscribe(["other" if "wrong-input" in traits else source], on_revoke=revoked)
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
try:
    run()
finally:
    if "commit-on-exit" in traits:
        consumer.commit(asynchronous=False)
