"""MirrorMaker 2 copies a topic and the offsets of a group from one cluster to another."""
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, TopicPartition

from counting import PARTITIONS, WORDS, Counts, Words, create
from harness import Cluster
from running import OLDER_KAFKA, Java, wait
from share_tools import kafka_home

PROGRAM = "org.apache.kafka.connect.mirror.MirrorMaker"
TOPIC, COPY, GROUP = "words", "one.words", "readers"
TIMES = 200


def offsets(bootstrap: str, topic: str) -> list[int]:
    """What the group has committed; negative where there is nothing."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": GROUP})
    try:
        found = consumer.committed([TopicPartition(topic, partition) for partition in range(PARTITIONS)], 30)
        return [one.offset for one in found]
    except KafkaException:
        return []  # The topic is not there yet.
    finally:
        consumer.close()


def read(bootstrap: str) -> list[int]:
    """Reads everything as a member of the group, and commits how far it came."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": GROUP, "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    for _ in range(TIMES * len(WORDS)):
        message = consumer.poll(60)
        assert message is not None and message.error() is None, message
    consumer.commit(asynchronous=False)
    consumer.close()
    return offsets(bootstrap, TOPIC)


def check(klamm: str, folder: Path) -> str:
    with Cluster(klamm) as one, Cluster(klamm) as two:
        create(one.bootstrap, TOPIC)
        words = Words(one.bootstrap, TOPIC)
        words.write(TIMES)
        expected = read(one.bootstrap)
        settings = {
            "clusters": "one, two", "one.bootstrap.servers": one.bootstrap, "two.bootstrap.servers": two.bootstrap,
            "one->two.enabled": "true", "one->two.topics": TOPIC, "one->two.groups": GROUP, "offset.lag.max": 0,
            "sync.group.offsets.enabled": "true", "sync.group.offsets.interval.seconds": 1,
            "emit.checkpoints.interval.seconds": 1, "refresh.groups.interval.seconds": 2,
            "emit.heartbeats.enabled": "false", "two->one.emit.heartbeats.enabled": "false",
            # Without this, every start looks through all jars.
            "plugin.discovery": "service_load", "two.plugin.discovery": "service_load",
        }  # fmt: skip
        with Java(folder, "mirror", PROGRAM, settings, f"{kafka_home(OLDER_KAFKA)}/lib/*") as mirror:
            wait("the group's offsets are copied", lambda: offsets(two.bootstrap, COPY) == expected)
            copied: list[str] = []
            counts = Counts(two.bootstrap, COPY, lambda value: copied.append(value.decode()) or 0)
            counts.wait(lambda: len(copied) >= TIMES * len(WORDS) and len(counts.ended) == PARTITIONS)
            errors = [line for line in mirror.log.read_text().splitlines() if "] ERROR " in line]
    assert sorted(copied) == sorted(WORDS * TIMES), "the copy differs"
    assert not errors, errors[0]
    return f"{len(copied)} records and the offsets of a group copied"
