"""Runs the share consumers of third-party clients as processes with a common interface.

A worker takes the bootstrap servers and a name for both its topic and its group. Record values are numbers. The worker
releases the first delivery of each multiple of ten, and accepts all other deliveries. After each commit, it prints one
line per record: the value, the delivery count, and `released`, `confirmed` or `unconfirmed`. Before it acknowledges the
records of a poll, it prints `received`, the time in milliseconds, and `VALUE:COUNT` for each record.
"""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

HERE = Path(__file__).parent
TIMEOUT_SECONDS = 60


class Delivery(NamedTuple):
    value: int
    delivery_count: int
    outcome: str


class Receipt(NamedTuple):
    time_ms: int
    value: int
    delivery_count: int


class Queue:
    """A new topic of consecutive numbers, and a group of the same name that starts at the earliest offset."""

    def __init__(self, bootstrap: str, name: str, partitions: int, keys: int = 0) -> None:
        assert keys % partitions == 0, "each key must stay in one partition"
        self.bootstrap, self.name, self.partitions, self.keys, self.produced = bootstrap, name, partitions, keys, 0
        admin = AdminClient({"bootstrap.servers": bootstrap})
        earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
        group = ConfigResource("group", name, incremental_configs=[earliest])
        admin.incremental_alter_configs([group])[group].result(TIMEOUT_SECONDS)
        admin.create_topics([NewTopic(name, partitions, 3)])[name].result(TIMEOUT_SECONDS)
        self._producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})

    def produce(self, count: int) -> None:
        errors = []
        for value in range(self.produced, self.produced + count):
            partition, key = value % self.partitions, str(value % self.keys) if self.keys else None
            self._producer.produce(
                self.name, str(value), key, partition=partition, on_delivery=lambda error, _: errors.append(error)
            )
        self._producer.flush(TIMEOUT_SECONDS)
        assert errors == [None] * count, f"{len(errors)} of {count} writes ended, with {set(errors)}"
        self.produced += count


@dataclass
class Process:
    process: subprocess.Popen[bytes]
    output: Path
    is_killed: bool = False

    def kill(self) -> None:
        self.is_killed = True
        self.process.kill()
        self.process.wait()

    def lines(self) -> list[str]:
        """The complete lines so far. The process must not have ended by itself."""
        log = self.output.with_suffix(".log")
        assert self.is_killed or self.process.poll() is None, f"a consumer exited: {log.read_text()[-2000:]}"
        return self.output.read_text().split("\n")[:-1]

    def deliveries(self) -> list[Delivery]:
        lines = (line.split() for line in self.lines() if not line.startswith("received"))
        return [Delivery(int(value), int(count), outcome) for value, count, outcome in lines]

    def receipts(self) -> list[Receipt]:
        polls = (line.split()[1:] for line in self.lines() if line.startswith("received"))
        return [Receipt(int(time), *map(int, record.split(":"))) for time, *records in polls for record in records]


@contextlib.contextmanager
def start(command: list[str], output: Path) -> Iterator[Process]:
    with (
        output.open("w") as stdout,
        output.with_suffix(".log").open("w") as stderr,
        subprocess.Popen(command, stdout=stdout, stderr=stderr) as process,
    ):
        try:
            yield Process(process, output)
        finally:
            process.kill()


def jvm(kafka_home: Path) -> list[str]:
    logging = f"-Dlog4j.configurationFile={kafka_home}/log4j2.properties"
    return ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", logging, "-cp", f"{kafka_home}/lib/*"]


def worker_command(client: str, folder: Path, kafka_home: Path) -> list[str]:
    """Builds the client's worker in `folder` if necessary. Java uses the jars in `kafka_home`."""
    if client == "confluent-kafka":
        return [sys.executable, str(HERE / "share_worker_confluent.py")]
    if client == "franz-go":
        subprocess.run(["go", "build", "-o", folder, "./share-worker"], check=True, cwd=HERE / "franz-go")
        return [str(folder / "share-worker")]
    return [*jvm(kafka_home), str(HERE / "ShareWorker.java")]
