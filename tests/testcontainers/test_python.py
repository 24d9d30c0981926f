"""Testcontainers for Python starts the image in both of its modes."""

import os

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient
from testcontainers.community.kafka import KafkaContainer

TIMEOUT_SECONDS = 30


def test_zookeeper_mode() -> None:
    with KafkaContainer(os.environ["IMAGE"]) as kafka:
        write_and_read(kafka.get_bootstrap_server())


def test_kraft_mode() -> None:
    with KafkaContainer(os.environ["IMAGE"]).with_kraft() as kafka:
        write_and_read(kafka.get_bootstrap_server())
        admin = AdminClient({"bootstrap.servers": kafka.get_bootstrap_server()})
        assert admin.list_topics(timeout=TIMEOUT_SECONDS).cluster_id == kafka.cluster_id


def write_and_read(bootstrap: str) -> None:
    """Writes to a new topic in a transaction, and reads in a group."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "writer"})
    producer.init_transactions(TIMEOUT_SECONDS)
    producer.begin_transaction()
    producer.produce("orders", b"hello")
    producer.commit_transaction(TIMEOUT_SECONDS)
    with Consumer({"bootstrap.servers": bootstrap, "group.id": "readers", "auto.offset.reset": "earliest"}) as consumer:
        consumer.subscribe(["orders"])
        assert [message.value() for message in consumer.consume(1, TIMEOUT_SECONDS)] == [b"hello"]
