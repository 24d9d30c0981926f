"""Copies a topic at least once, for the tests of `check`."""

import os

from confluent_kafka import Consumer, Producer

common = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"], "reconnect.backoff.max.ms": 100}
producer = Producer({**common, "enable.idempotence": True})
consumer = Consumer({**common, "group.id": "copier", "enable.auto.commit": False, "auto.offset.reset": "earliest"})
consumer.subscribe([os.environ["KLAMM_INPUT"]])
while True:
    if records := [record for record in consumer.consume(100, 0.05) if not record.error()]:
        for record in records:
            producer.produce(os.environ["KLAMM_OUTPUT"], record.value(), record.key())
        producer.flush()
        consumer.commit(asynchronous=True)
