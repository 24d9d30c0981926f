"""A thread pool. With `ordered` it commits up to the oldest unfinished record; else each worker commits its own."""

import contextlib
import os
import random
import sqlite3
import sys
import threading
import time
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer

traits = set(sys.argv[1:])
brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
partitioner = "consistent_random" if "crc32" in traits else "murmur2_random"
producer = Producer({**brokers, "enable.idempotence": True, "partitioner": partitioner})
consumer = Consumer({**brokers, "group.id": "pool", "enable.auto.offset.store": False, "auto.commit.interval.ms": 100})
pool, pending = ThreadPoolExecutor(32), deque()


def store(record):
    # The partition may have been revoked.
    with contextlib.suppress(KafkaException):
        consumer.store_offsets(record)


def send(record):
    delivery = Future()
    partition = record.partition() if "same-partition" in traits else -1
    topic = os.environ["KLAMM_OUTPUT"]
    producer.produce(topic, record.value(), record.key(), partition, lambda error, _: delivery.set_result(error))
    if delivery.result():
        os._exit(1)


def work(record):
    time.sleep(random.uniform(0.002, 0.05))
    if "sink" in traits:
        with contextlib.closing(sqlite3.connect(os.environ["DATABASE"], timeout=60, isolation_level=None)) as database:
            database.execute("insert into rows values (?)", [int(record.key())])
    else:
        send(record)
    if "ordered" not in traits:
        store(record)
    return record


def report_deliveries():
    while True:
        producer.poll(1)


threading.Thread(target=report_deliveries, daemon=True).start()
consumer.subscribe([os.environ["KLAMM_INPUT"]], on_revoke=lambda *_: pending.clear())
while True:
    # A waiting poll would keep the workers from using the consumer.
    time.sleep(0.01)
    pending.extend(pool.submit(work, record) for record in consumer.consume(100, 0) if not record.error())
    while "ordered" in traits and pending and pending[0].done():
        store(pending.popleft().result())
