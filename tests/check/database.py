"""Programs with a SQLite database, whose table `rows` is a sink, a list of seen ids, or an outbox."""

import os
import sqlite3
import sys
import time

from confluent_kafka import Consumer, Producer

design = sys.argv[1]
brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
reading = {"group.id": "database", "enable.auto.commit": design == "auto-commit"}
consumer, producer = Consumer({**brokers, **reading}), Producer({**brokers, "enable.idempotence": True})
database = sqlite3.connect(os.environ["DATABASE"], timeout=60)
batch = []


def insert(numbers):
    """Returns the numbers that were new."""
    condition = "" if design == "append" else "where ?1 not in (select id from rows)"
    with database:
        return [one for one in numbers if database.execute(f"insert into rows select ?1 {condition}", [one]).rowcount]


def send(numbers):
    for number in numbers:
        producer.produce(os.environ["KLAMM_OUTPUT"], "", str(number), callback=lambda error, _: error and os._exit(1))
    producer.flush()


def commit(_):
    consumer.commit(asynchronous=False)


def relay(_):
    rows = database.execute("select id from rows order by id").fetchall()
    send(number for (number,) in rows)
    with database:
        database.executemany("delete from rows where id = ?", rows)


STEPS = {
    "upsert": [insert, commit],
    "append": [insert, commit],
    "commit-first": [commit, insert],
    "auto-commit": [lambda numbers: time.sleep(0.005 * len(numbers)), insert],
    "both": [insert, send, commit],
    "row-last": [send, commit, insert],
    "deduplicate": [lambda numbers: send(insert(numbers)), commit],
    "outbox": [insert, commit, relay],
}

consumer.subscribe([os.environ["KLAMM_INPUT"]], on_revoke=lambda *_: batch.clear())
while True:
    batch.clear()
    while len(batch) < 100 and (record := consumer.poll(0.02)) is not None:
        batch.extend([] if record.error() else [int(record.key())])
    for step in STEPS[design] if batch else []:
        step(batch)
