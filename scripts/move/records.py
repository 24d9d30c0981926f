"""Writes and reads records without Klamm's own client, so that the checks do not depend on the code under test."""

import contextlib
import socket
import struct
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)

from move.clusters import TIMEOUT_SECONDS, Cluster

KEYS = 20
FETCH_BYTES_MAX = 1 << 20


class Record(NamedTuple):
    partition: int
    offset: int
    key: bytes
    value: bytes
    headers: object
    timestamp: object


def producer(cluster: Cluster, settings: dict[str, Any] | None = None) -> Producer:
    defaults = {"enable.idempotence": True, "message.timeout.ms": TIMEOUT_SECONDS * 1000}
    return Producer(cluster.client_settings() | defaults | (settings or {}))


def transactional_producer(cluster: Cluster, name: str) -> Producer:
    client = producer(cluster, {"transactional.id": name, "transaction.timeout.ms": 900_000})
    client.init_transactions(TIMEOUT_SECONDS)
    return client


def write(client: Producer, topic: str, numbers: Iterable[int], timestamp_ms: int = 0) -> None:
    """Writes one record per number, and waits for the acknowledgements. Timestamp 0 means now."""
    errors = []
    for number in numbers:
        client.produce(
            topic,
            key=f"key-{number % KEYS}",
            value=str(number),
            headers=[("origin", b"shop"), ("origin", None)],
            timestamp=timestamp_ms,
            on_delivery=lambda error, _: errors.append(error),
        )
    client.flush()
    if error := next(filter(None, errors), None):
        raise KafkaException(error)


def consumer(cluster: Cluster, group: str = "unused") -> contextlib.closing[Consumer]:
    """A read_committed consumer that commits only on request."""
    settings = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    settings |= {"enable.partition.eof": True, "fetch.wait.max.ms": 20, "check.crcs": True}
    return contextlib.closing(Consumer(cluster.client_settings() | settings))


def drain(client: Consumer) -> list[Record]:
    """Reads until every assigned partition is at its end."""
    records: list[Record] = []
    ended: set[int] = set()
    while not ended or len(ended) < len(client.assignment()):
        message = client.poll(TIMEOUT_SECONDS)
        assert message is not None, "the consumer is stuck"
        if not message.error():
            content = message.key(), message.value(), message.headers(), message.timestamp()
            records.append(Record(message.partition(), message.offset(), *content))
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(message.partition())
        else:
            raise KafkaException(message.error())
    return sorted(records)


def read(cluster: Cluster, topic: str, offsets: dict[int, int] | None = None) -> list[Record]:
    """The committed records, from the given offsets or from the beginning."""
    starts = dict.fromkeys(range(len(cluster.leaders(topic))), OFFSET_BEGINNING) | (offsets or {})
    if not starts:
        raise KafkaException(KafkaError(KafkaError.UNKNOWN_TOPIC_OR_PART, f"{topic} does not exist"))
    with consumer(cluster) as client:
        client.assign([TopicPartition(topic, partition, offset) for partition, offset in starts.items()])
        return drain(client)


def read_in_group(cluster: Cluster, topic: str, group: str) -> list[Record]:
    with consumer(cluster, group) as client:
        client.subscribe([topic])
        records = drain(client)
        if records:
            client.commit(asynchronous=False)
        return records


def numbers_of(records: Iterable[Record]) -> list[int]:
    return sorted(int(record.value) for record in records)


def committed(cluster: Cluster, topic: str, group: str) -> list[TopicPartition]:
    """Uses a consumer, because librdkafka's admin client can crash when the group's coordinator has moved."""
    partitions = [TopicPartition(topic, number) for number in range(len(cluster.leaders(topic)))]
    with consumer(cluster, group) as member:
        commits = member.committed(partitions, TIMEOUT_SECONDS) if partitions else []
    return [commit for commit in commits if commit.offset >= 0]


def batches(cluster: Cluster, topic: str, partition: int) -> Iterator[bytes]:
    """The batches and transaction markers as the leader sends them, but without their leader epochs."""
    leader = cluster.metadata().brokers[cluster.leaders(topic)[partition]]
    offset, end = cluster.start_offsets(topic)[partition], cluster.end_offsets(topic)[partition]
    with socket.create_connection((leader.host, leader.port), TIMEOUT_SECONDS) as connection:
        while offset < end:
            data = _fetch(connection, TopicPartition(topic, partition, offset))
            assert data, f"{topic}-{partition} has no batch at offset {offset}"
            # A response may end with a partial batch.
            while len(data) >= (size := 12 + int.from_bytes(data[8:12])):
                base_offset, last_offset_delta = struct.unpack_from(">q15xi", data)
                yield data[:12] + data[16:size]
                offset, data = base_offset + last_offset_delta + 1, data[size:]


def _fetch(connection: socket.socket, position: TopicPartition) -> bytes:
    """Sends a read_uncommitted Fetch of version 10, the first that allows zstd."""
    name = position.topic.encode()
    header = struct.pack(">hhih", 1, 10, 0, 0)
    limits_and_session = struct.pack(">iiiibii", -1, 0, 0, FETCH_BYTES_MAX, 0, 0, -1)
    topics = struct.pack(">ih", 1, len(name)) + name
    partitions = struct.pack(">iiiqqi", 1, position.partition, -1, position.offset, -1, FETCH_BYTES_MAX)
    forgotten_topics = bytes(4)
    request = header + limits_and_session + topics + partitions + forgotten_topics
    connection.sendall(len(request).to_bytes(4) + request)
    with connection.makefile("rb") as stream:
        response = stream.read(int.from_bytes(stream.read(4)))
    error, size = struct.unpack_from(">8xh28xi", response, 14 + len(topics))
    assert error == 0, f"Fetch of {position} failed with error {error}"
    return response[len(response) - size :]
