"""Three-node clusters of Klamm and Apache Kafka, whose nodes can be killed and restarted."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import harness
from bench.clusters import KAFKA_HOME, KAFKA_VERSION, PEER
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

ROOT = Path(__file__).resolve().parents[2]
NEWEST_KAFKA = KAFKA_VERSION
NODES = (1, 2, 3)
TIMEOUT_SECONDS = 60
# Short-lived JVMs start sooner without the optimising compiler.
QUICK_JVM = "-XX:TieredStopAtLevel=1"
PLAIN_LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
STARTED = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - STARTED:6.1f} s  {text}", flush=True)


def until(event: str, happened: Callable[[], object]) -> None:
    """Polls for an event. Client errors are retried, because topics appear late and leaders move."""
    deadline, cause = time.monotonic() + TIMEOUT_SECONDS, None
    while time.monotonic() < deadline:
        try:
            if happened():
                return
        except KafkaException as error:
            cause = error
        time.sleep(0.1)
    raise TimeoutError(f"waited {TIMEOUT_SECONDS} s until {event}") from cause


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    """A temporary folder, which is kept after a failure because it holds the logs."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    folder = Path(tempfile.mkdtemp(prefix="klamm-move-"))
    try:
        yield folder
    except BaseException:
        print(f"The logs are in {folder}", file=sys.stderr)
        raise
    shutil.rmtree(folder)


@dataclass
class Cluster:
    """A running cluster of either kind. `klamm` is the binary whose commands manage it."""

    klamm: str
    bootstrap: str

    def client_settings(self) -> dict[str, Any]:
        return {"bootstrap.servers": self.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500}

    @cached_property
    def admin(self) -> AdminClient:
        return AdminClient(self.client_settings())

    def attempt(self, *arguments: str, seconds: int = TIMEOUT_SECONDS) -> subprocess.CompletedProcess[str]:
        command = [self.klamm, "--bootstrap", self.bootstrap, "--timeout", str(seconds), *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=seconds + TIMEOUT_SECONDS)

    def run(self, *arguments: str) -> str:
        done = self.attempt(*arguments)
        assert done.returncode == 0, f"klamm {' '.join(arguments)}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout

    def json(self, *arguments: str) -> Any:
        return json.loads(self.run("--output", "json", *arguments))

    def create_topic(self, name: str, partitions: int = 1, *settings: str, replicas: int = 3) -> None:
        config = dict(setting.split("=", 1) for setting in settings)
        self.admin.create_topics([NewTopic(name, partitions, replicas, config=config)])[name].result()
        until(f"{name} has leaders", lambda: len(self.end_offsets(name)) == partitions)

    def delete_topic(self, name: str) -> None:
        self.admin.delete_topics([name], operation_timeout=TIMEOUT_SECONDS)[name].result()

        # With ZooKeeper, the name stays taken for a while after the topic has left the metadata.
        def is_free() -> bool:
            return self.admin.create_topics([NewTopic(name, 1)], validate_only=True)[name].exception() is None

        until(f"{name} is deleted", is_free)

    def metadata(self) -> Any:
        """Asks for all topics, because asking for a missing topic could create it."""
        # librdkafka asks one broker until the timeout, even if that broker has just been killed.
        answers = []

        def ask() -> bool:
            answers.append(self.admin.list_topics(timeout=5))
            return True

        until("a broker sends its metadata", ask)
        return answers[0]

    def leaders(self, topic: str) -> list[int]:
        """The leader of each partition. The list is empty if the topic does not exist."""
        found = self.metadata().topics.get(topic)
        return [partition.leader for _, partition in sorted(found.partitions.items())] if found else []

    def start_offsets(self, topic: str) -> list[int]:
        return self._offsets(topic, OffsetSpec.earliest())

    def end_offsets(self, topic: str) -> list[int]:
        return self._offsets(topic, OffsetSpec.latest())

    def wait_for_copy(self, source: Cluster, topic: str) -> None:
        until(f"{topic} is copied", lambda: self.end_offsets(topic) == source.end_offsets(topic))

    def wait_until_in_sync(self) -> None:
        def in_sync() -> bool:
            metadata = self.metadata()
            partitions = [partition for topic in metadata.topics.values() for partition in topic.partitions.values()]
            return len(metadata.brokers) == len(NODES) and all(len(p.isrs) == len(p.replicas) for p in partitions)

        until("all replicas are in sync", in_sync)

    def _offsets(self, topic: str, position: OffsetSpec) -> list[int]:
        wanted = {TopicPartition(topic, number): position for number in range(len(self.leaders(topic)))}
        answers = self.admin.list_offsets(wanted, request_timeout=10) if wanted else {}
        return [answers[partition].result().offset for partition in wanted]


@dataclass
class Klamm(Cluster):
    nodes: harness.Cluster

    def mirror_state(self, mirror: str, topic: str) -> str:
        """Ignores the exit code, which is not 0 if a topic has failed."""
        done = self.attempt("--output", "json", "mirror", "status", mirror, "--topics", topic)
        topics = json.loads(done.stdout or "{}").get("topics")
        return str(topics[0]["state"]) if topics else "unknown"

    def kill(self, node: int) -> None:
        self.nodes.kill(node)

    def restart(self, node: int) -> None:
        self.nodes.start(node, wait=False)


@dataclass
class Kafka(Cluster):
    version: str
    sasl_bootstrap: str
    environment: dict[str, str]

    def kill(self, node: int) -> None:
        self.control("kill", str(node))

    def restart(self, node: int) -> None:
        self.control("restart", str(node))

    def control(self, *arguments: str) -> None:
        done = subprocess.run([PEER, *arguments], env=self.environment, capture_output=True, text=True)
        assert done.returncode == 0, f"Kafka's {arguments[0]} failed:\n{done.stdout}{done.stderr}"


@contextlib.contextmanager
def start_klamm(klamm: str, folder: Path, *settings: str) -> Iterator[Klamm]:
    settings += ("offsets_topic_num_partitions=3", "transaction_state_log_num_partitions=3")
    with harness.Cluster(klamm, data=str(folder), **dict(setting.split("=", 1) for setting in settings)) as nodes:
        cluster = Klamm(klamm, nodes.bootstrap, nodes)
        cluster.run("config", "alter", "--cluster", "group.initial.rebalance.delay.ms=0")
        yield cluster


@contextlib.contextmanager
def start_kafka(klamm: str, version: str, *settings: str) -> Iterator[Kafka]:
    """Besides the open listener, each broker has one where the user `mirror` logs in with SASL/PLAIN."""
    port = int(os.environ.get("KAFKA_PORT", "19092"))
    sasl_port = port + len(NODES)
    environment = {
        **os.environ,
        "KAFKA_HOME": KAFKA_HOME if version == NEWEST_KAFKA else f"{KAFKA_HOME}-{version}",
        "KAFKA_VERSION": version,
        "KAFKA_SASL_PORT": str(sasl_port),
        "JAVA_TOOL_OPTIONS": QUICK_JVM,
    }
    kafka = Kafka(klamm, _addresses(port), version, _addresses(sasl_port), environment)
    kafka.control("setup")
    try:
        kafka.control(
            "start",
            "offsets.topic.num.partitions=3",
            "transaction.state.log.num.partitions=3",
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN",
            f'listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN_LOGIN} user_mirror="secret";',
            *settings,
        )
        kafka.wait_until_in_sync()
        yield kafka
    finally:
        kafka.control("stop")
        for data in Path(environment["KAFKA_HOME"]).glob("data?"):
            shutil.rmtree(data)


def _addresses(first_port: int) -> str:
    return ",".join(f"127.0.0.1:{first_port + index}" for index in range(len(NODES)))
