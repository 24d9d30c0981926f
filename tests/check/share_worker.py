"""A worker of a share group, which accepts each record once its output is written, unless it is `hasty`."""

import os
import sys

from confluent_kafka import Producer, ShareConsumer


def exit_on_error(error, _):
    if error:
        os._exit(1)


brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
consumer, producer = ShareConsumer({**brokers, "group.id": "workers"}), Producer(brokers)
consumer.subscribe([os.environ["KLAMM_INPUT"]])
while True:
    for record in consumer.poll(0.1):
        if not record.error():
            producer.produce(os.environ["KLAMM_OUTPUT"], record.value(), record.key(), on_delivery=exit_on_error)
    producer.flush(0 if "hasty" in sys.argv else -1)
