"""Kafka Connect with two workers: a file becomes a topic exactly once, and the topic a file."""
import json
import urllib.request
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, TopicPartition

from harness import Cluster, free_ports
from running import JARS, OLDER_KAFKA, Java, wait
from share_tools import kafka_home

WORKER = "org.apache.kafka.connect.cli.ConnectDistributed"
TOPIC = "lines"
LINES = 5000


class Worker(Java):
    def __init__(self, bootstrap: str, folder: Path, name: str) -> None:
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        text = "org.apache.kafka.connect.storage.StringConverter"
        storage = {f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")}
        settings = {
            "bootstrap.servers": bootstrap, "group.id": "connect", "listeners": f"http://{self.address}", **storage,
            "key.converter": text, "value.converter": text, "exactly.once.source.support": "enabled",
            "plugin.discovery": "service_load", "offset.flush.interval.ms": 500, "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000,
            "scheduled.rebalance.max.delay.ms": 0,
        }  # fmt: skip
        # The older client comes last, and provides only the class from which the connector reads its version.
        older = kafka_home(OLDER_KAFKA) / "lib"
        jars = f"{JARS}/lib/*:{older}/connect-file-{OLDER_KAFKA}.jar:{older}/kafka-clients-{OLDER_KAFKA}.jar"
        super().__init__(folder, name, WORKER, settings, jars)

    def ask(self, path: str, settings: dict[str, str] | None = None) -> Any:
        """None: the worker cannot answer yet."""
        body = None if settings is None else json.dumps(settings).encode()
        request = urllib.request.Request(f"http://{self.address}/connectors{path}", body, {"Content-Type": "application/json"})
        request.method = "GET" if body is None else "PUT"
        try:
            with urllib.request.urlopen(request, timeout=90) as answer:
                return json.load(answer)
        except OSError:
            return None

    def has_task_of(self, connector: str) -> bool | None:
        """None: the task does not run."""
        status = self.ask(f"/{connector}/status")
        tasks = [task for task in (status or {}).get("tasks", []) if task["state"] == "RUNNING"]
        return tasks[0]["worker_id"] == self.address if tasks else None


def committed(bootstrap: str) -> list[str]:
    settings = {"bootstrap.servers": bootstrap, "group.id": "none", "isolation.level": "read_committed"}
    consumer = Consumer({**settings, "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    lines = []
    while (message := consumer.poll(30)) is not None and message.error() is None:
        lines.append(message.value().decode())
    consumer.close()
    return lines


def check(klamm: str, folder: Path) -> str:
    source, copy = folder / "source.txt", folder / "copy.txt"
    lines: list[str] = []

    def append() -> None:
        more = [f"line {number}" for number in range(len(lines), len(lines) + LINES)]
        lines.extend(more)
        with open(source, "a") as file:
            file.write("".join(line + "\n" for line in more))

    def copied() -> bool:
        return copy.exists() and len(set(copy.read_text().splitlines())) >= len(lines)

    append()
    with Cluster(klamm) as cluster:
        with Worker(cluster.bootstrap, folder, "worker-1") as one, Worker(cluster.bootstrap, folder, "worker-2") as two:
            for worker in (one, two):
                wait("the workers answer", lambda: worker.ask("") is not None)
            wait("the source is taken", lambda: one.ask("/source/config", {
                "connector.class": "FileStreamSource", "tasks.max": "1", "file": str(source), "topic": TOPIC,
                "exactly.once.support": "required", "batch.size": "100",
                "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "3",
            }) is not None)  # fmt: skip
            wait("the sink is taken", lambda: two.ask("/sink/config", {
                "connector.class": "FileStreamSink", "tasks.max": "1", "file": str(copy), "topics": TOPIC,
                "consumer.override.isolation.level": "read_committed",
            }) is not None)  # fmt: skip
            wait("the first lines are copied", copied)
            append()
            places: list[bool | None] = []
            wait("the source runs", lambda: places.append(one.has_task_of("source")) or places[-1] is not None)
            # The other worker goes on with the source.
            first, other = (one, two) if places[-1] else (two, one)
            first.kill()
            append()
            wait("the other worker has the source", lambda: other.has_task_of("source") is True)
            wait("the lines are copied without the worker", copied)
            for node in (1, 2, 3):
                cluster.kill(node)
                append()
                wait(f"the lines are copied without node {node}", copied)
                cluster.start(node)
        assert committed(cluster.bootstrap) == lines, "the topic differs from the file"
    repeated = len(copy.read_text().splitlines()) - len(lines)
    return f"{len(lines)} lines exactly once in the topic; the file sink lost none and repeated {repeated}"
