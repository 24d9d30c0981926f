"""Commits each batch's results and offsets in one transaction, so nothing is lost or repeated.

Any error ends the program. Its successor then aborts the open transaction, and continues at the committed offsets.
"""

import os

from confluent_kafka import Consumer, Producer

brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
consumer = Consumer({**brokers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
producer = Producer({**brokers, "transactional.id": "billing-1"})
producer.init_transactions()
consumer.subscribe([os.environ["KLAMM_INPUT"]])

while True:
    orders = [order for order in consumer.consume(100, timeout=0.05) if not order.error()]
    if orders:
        producer.begin_transaction()
        for order in orders:
            producer.produce(os.environ["KLAMM_OUTPUT"], key=order.key(), value=order.value())
        offsets = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        producer.commit_transaction()
