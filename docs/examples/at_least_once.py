"""Commits each batch once its results are acknowledged, so a crash in between repeats records."""

import os

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer


def fail_on_error(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
consumer = Consumer({**brokers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
producer = Producer({**brokers, "enable.idempotence": True})
orders: list[Message] = []
# After a rebalance, the consumer reads the uncommitted records again.
consumer.subscribe([os.environ["KLAMM_INPUT"]], on_revoke=lambda *_: orders.clear())

while True:
    orders.clear()
    while len(orders) < 100 and (order := consumer.poll(0.02)) is not None:
        if not order.error():
            orders.append(order)
    if orders:
        for order in orders:
            producer.produce(os.environ["KLAMM_OUTPUT"], key=order.key(), value=order.value(), callback=fail_on_error)
        producer.flush()
        consumer.commit(asynchronous=False)
