"""Commits each batch's results and offsets in one transaction, so nothing is lost or repeated.

Any error ends the program. Its successor then aborts the open transaction, and continues at the committed offsets.
"""

import os

from confluent_kafka import Consumer, Message, Producer

brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
consumer = Consumer({**brokers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
# Instances with the same transactional id would fence each other.
producer = Producer({**brokers, "transactional.id": f"billing-{os.environ['KLAMM_INSTANCE']}"})
producer.init_transactions()
orders: list[Message] = []
# After a rebalance, the consumer reads the uncommitted records again.
consumer.subscribe([os.environ["KLAMM_INPUT"]], on_revoke=lambda *_: orders.clear())

while True:
    orders.clear()
    while len(orders) < 100 and (order := consumer.poll(0.02)) is not None:
        if not order.error():
            orders.append(order)
    if orders:
        producer.begin_transaction()
        for order in orders:
            producer.produce(os.environ["KLAMM_OUTPUT"], key=order.key(), value=order.value())
        offsets = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        producer.commit_transaction()
