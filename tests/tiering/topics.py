"""Creates tiered topics, writes numbered records, and reads them back with confluent-kafka."""

import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness import TIMEOUT, until

# Each closed segment leaves the disks as soon as it is in the bucket.
TIERED = {"remote.storage.enable": "true", "segment.bytes": 1 << 20, "local.retention.bytes": 1}
RECORD_BYTES = 1000


def create(cluster, topic, partitions=1, replicas=None, settings=TIERED):
    options = "".join(f" --config {name}={value}" for name, value in settings.items())
    replicas = replicas or min(3, len(cluster.nodes))
    cluster.run(f"topic create {topic} --partitions {partitions} --replication-factor {replicas}{options}")


def value(number):
    return f"{number} ".encode().ljust(RECORD_BYTES, b"x")


def producer(cluster, **settings):
    defaults = {"enable.idempotence": True, "batch.size": 64 << 10, "message.timeout.ms": TIMEOUT * 1000}
    return Producer({"bootstrap.servers": cluster.bootstrap, **defaults, **settings})


def write(cluster, topic, numbers, partition=0, using=None):
    """Writes one record for each number, and waits for all acknowledgements."""
    client, errors = using or producer(cluster), []
    for number in numbers:
        client.produce(topic, value(number), partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert client.flush(TIMEOUT) == 0 and not any(errors), set(map(str, errors))


def consumer(cluster, **settings):
    """An offset out of range is an error, so that a reset cannot hide a gap."""
    defaults = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    defaults |= {"auto.offset.reset": "error", "check.crcs": True, "fetch.wait.max.ms": 100}
    return Consumer({"bootstrap.servers": cluster.bootstrap, **defaults, **settings})


def read(cluster, topic, offset=0, partition=0, **settings):
    """The numbers of the committed records from this offset to the end of the partition."""
    client, numbers = consumer(cluster, **settings), []
    try:
        client.assign([TopicPartition(topic, partition, offset)])
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            for message in client.consume(1000, 0.05):
                if not message.error():
                    numbers.append(int(message.value().split()[0]))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    return numbers
                else:
                    raise KafkaException(message.error())
        raise AssertionError(f"timed out reading {topic}-{partition} after {len(numbers)} records")
    finally:
        client.close()


def watermarks(cluster, topic, partition=0):
    """The log start and the end."""
    client = consumer(cluster)
    try:
        return client.get_watermark_offsets(TopicPartition(topic, partition), TIMEOUT)
    finally:
        client.close()


def leader(cluster, topic, partition=0):
    return producer(cluster).list_topics(topic, TIMEOUT).topics[topic].partitions[partition].leader


def local_start(node, topic, partition=0):
    """The first offset in the node's segment files, or None if the node has none."""
    segments = [path for disk in node.disks() for path in disk.glob(f"{topic}-{partition}/*.log")]
    return min((int(path.stem) for path in segments), default=None)


def wait_until_tiered(cluster, topic, offset=1, partition=0, nodes=None):
    """Waits until no replica on these nodes (by default, all) has a record below the offset on its disk."""

    def is_gone():
        starts = [local_start(cluster.nodes[node], topic, partition) for node in nodes or cluster.nodes]
        return min((start for start in starts if start is not None), default=-1) >= offset

    until(f"{topic}-{partition} is only in the bucket below offset {offset}", is_gone)
