"""The clusters and clients of the proof, and the data that Kafka holds before the move."""

import contextlib
import itertools
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import TopicPartition

from move import records
from move.clusters import PLAIN_LOGIN, TIMEOUT_SECONDS, Cluster, Kafka, Klamm, until
from move.java import Driver

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
HIGH_EPOCH = 40
MONTH_MS = 30 * 24 * 3600 * 1000
COMPACTED = ("cleanup.policy=compact", "segment.ms=500", "min.cleanable.dirty.ratio=0.01")
PLAIN_TOPICS = ("transactions", "trimmed", "high-epoch", "low-epoch", *(f"codec-{codec}" for codec in CODECS))
UNCOMPACTED_TOPICS = (*PLAIN_TOPICS, "append-time", "month-old", "orders")


@dataclass
class Scene:
    folder: Path
    kafka: Kafka
    klamm: Klamm
    java: Driver
    franz_go: Path
    random: random.Random

    @property
    def login(self) -> str:
        return f"--from-config={self.folder}/source.properties"

    def create_mirror(self, name: str, topics: str, *options: str) -> str:
        source = ["--from", self.kafka.sasl_bootstrap, self.login]
        return self.klamm.run("mirror", "create", name, *source, "--topics", topics, *options)

    def ask_franz_go(self, command: str, cluster: Cluster, *arguments: str) -> str:
        done = subprocess.run([self.franz_go, command, cluster.bootstrap, *arguments], stdout=subprocess.PIPE)
        return done.stdout.decode().strip()

    def consume_with_epochs(self, cluster: Cluster, topic: str) -> list[str]:
        """Java and franz-go each read and commit one record in a group. Returns the offsets that they read."""
        java = self.java.ask("consume", cluster, topic, f"java-{topic}")
        return [java, self.ask_franz_go("consume", cluster, topic, f"go-{topic}")]


def kafka_settings(version: str) -> list[str]:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    return [
        f"authorizer.class.name={'kafka.security.authorizer.AclAuthorizer' if version < '3' else authorizer}",
        "super.users=User:ANONYMOUS",
        "auto.create.topics.enable=false",
        "log.retention.ms=-1",
        "log.cleaner.backoff.ms=200",
        "log.cleaner.dedupe.buffer.size=4000000",
        "zookeeper.session.timeout.ms=6000",
    ]


def create_reader(scene: Scene) -> None:
    """The mirror's user may only read and describe."""
    allow = ["acl", "create", "--allow-principal=User:mirror", "--operation=describe"]
    scene.kafka.run(*allow, "--topic=*", "--operation=read", "--operation=describe-configs")
    scene.kafka.run(*allow, "--group=*", "--cluster")
    (scene.folder / "source.properties").write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
        f'sasl.jaas.config={PLAIN_LOGIN} username="mirror" password="secret";\n'
    )


def fill_source(scene: Scene) -> str:
    kafka = scene.kafka
    create_reader(scene)
    for topic in PLAIN_TOPICS:
        kafka.create_topic(topic)
    kafka.create_topic("orders", 6)
    kafka.create_topic("append-time", 1, "message.timestamp.type=LogAppendTime")
    kafka.create_topic("month-old")
    kafka.create_topic("compacted", 1, *COMPACTED)
    for topic in ("high-epoch", "compacted"):
        scene.java.do("raise-epoch", kafka, topic, HIGH_EPOCH)
    for codec in CODECS:
        compressing = records.producer(kafka, {"compression.type": codec, "linger.ms": 200})
        for topic in (f"codec-{codec}", "append-time", "compacted"):
            records.write(compressing, topic, range(1000))
    producer = records.producer(kafka, {"linger.ms": 200})
    producer.produce("compacted", key="deleted", value="0")
    producer.produce("compacted", key="deleted", value=None)
    for topic in ("high-epoch", "trimmed", "trimmed"):
        records.write(producer, topic, range(100))
    delete_records(kafka, "trimmed", 133)
    records.write(producer, "month-old", range(100), int(time.time() * 1000) - MONTH_MS)

    def has_gaps() -> bool:
        records.write(producer, "compacted", [0])
        return len(records.read(kafka, "compacted")) < 1000

    until("Kafka has compacted the topic", has_gaps)
    return f"{len(CODECS)} codecs, LogAppendTime, gaps, deleted and month-old records, {HIGH_EPOCH} elections"


def delete_records(cluster: Cluster, topic: str, before: int) -> None:
    (deleted,) = cluster.admin.delete_records([TopicPartition(topic, 0, before)]).values()
    deleted.result()


@contextlib.contextmanager
def load(cluster: Cluster) -> Iterator[None]:
    """Keeps writing transactions to `orders` and `compacted`, and aborts every third."""
    stopped = threading.Event()
    producer = records.transactional_producer(cluster, "load")

    def write() -> None:
        for number in itertools.count():
            producer.begin_transaction()
            for topic in ("orders", "compacted"):
                records.write(producer, topic, range(number * 50, (number + 1) * 50))
            (producer.commit_transaction if number % 3 else producer.abort_transaction)(TIMEOUT_SECONDS)
            if stopped.wait(0.1):
                return

    with ThreadPoolExecutor() as threads:
        writing = threads.submit(write)
        try:
            yield
        finally:
            stopped.set()
        writing.result()
