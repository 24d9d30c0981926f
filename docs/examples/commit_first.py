"""Commits each batch before it processes the batch, so a crash in between loses records."""

import os

from confluent_kafka import Consumer, Producer

brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
consumer = Consumer({**brokers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
producer = Producer({**brokers, "enable.idempotence": True})
consumer.subscribe([os.environ["KLAMM_INPUT"]])

while True:
    orders = [order for order in consumer.consume(100, timeout=0.05) if not order.error()]
    if orders:
        consumer.commit(asynchronous=False)
        for order in orders:
            producer.produce(os.environ["KLAMM_OUTPUT"], key=order.key(), value=order.value())
        producer.flush()
