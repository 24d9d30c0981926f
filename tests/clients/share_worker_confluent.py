"""The worker that share_workers.py describes, with confluent-kafka."""

import sys
import time

from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer


def fails(record: Message) -> bool:
    return record.value().endswith(b"0") and record.delivery_count() == 1


def main(bootstrap: str, name: str) -> None:
    settings = {"bootstrap.servers": bootstrap, "group.id": name, "share.acknowledgement.mode": "explicit"}
    consumer = ShareConsumer(settings)
    consumer.subscribe([name])
    while True:
        records = consumer.poll(1)
        for record in records:
            if record.error():
                raise KafkaException(record.error())
        receipt = (f"{record.value().decode()}:{record.delivery_count()}" for record in records)
        print("received", time.time_ns() // 1_000_000, *receipt, flush=True)
        for record in records:
            consumer.acknowledge(record, AcknowledgeType.RELEASE if fails(record) else AcknowledgeType.ACCEPT)
        confirmed = {partition.partition for partition, error in consumer.commit_sync().items() if error is None}
        for record in records:
            accepted = "confirmed" if record.partition() in confirmed else "unconfirmed"
            print(record.value().decode(), record.delivery_count(), "released" if fails(record) else accepted)
        sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
