"""A program with the client's defaults, which commit on a timer whether or not the outputs are written."""

import os

from confluent_kafka import Consumer, Producer

brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
consumer, producer = Consumer({**brokers, "group.id": "defaults"}), Producer(brokers)
consumer.subscribe([os.environ["KLAMM_INPUT"]])
while True:
    record = consumer.poll(0.1)
    if record is not None and not record.error():
        producer.produce(os.environ["KLAMM_OUTPUT"], record.value(), record.key())
