"""Runs Kafka's Java programs: the clients in Driver.java, and MirrorMaker 2."""

import contextlib
import os
import select
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.clusters import KAFKA_HOME, KAFKA_VERSION, PEER

from move.clusters import QUICK_JVM, TIMEOUT_SECONDS, Cluster

# scripts/kafka-peer/pom.xml fetches MirrorMaker only with this release.
MIRROR_MAKER_VERSION = "4.3.1"
# These settings shorten MirrorMaker's start: it does not scan the jars, and runs no worker for the reverse direction.
MIRROR_MAKER_START = """
emit.heartbeats.enabled=false
kafka.plugin.discovery=service_load
klamm.plugin.discovery=service_load
offset.storage.partitions=1
status.storage.partitions=1
"""


@dataclass
class Driver:
    process: subprocess.Popen[str]

    def ask(self, command: str, cluster: Cluster, *arguments: object) -> str:
        """Returns the command's result, or the exception that it threw."""
        assert self.process.stdout
        print(command, cluster.bootstrap, *arguments, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], 2 * TIMEOUT_SECONDS)[0], f"Java's {command} is stuck"
        return str(self.process.stdout.readline()).strip()

    def do(self, command: str, cluster: Cluster, *arguments: object) -> None:
        answer = self.ask(command, cluster, *arguments)
        assert answer == "done", f"Java's {command} failed: {answer}"


@contextlib.contextmanager
def start_driver(folder: Path) -> Iterator[Driver]:
    command = _java(KAFKA_VERSION, QUICK_JVM, "-XX:+UseSerialGC", str(Path(__file__).with_name("Driver.java")))
    with (
        (folder / "java.log").open("w") as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True) as process,
    ):
        try:
            yield Driver(process)
        finally:
            process.kill()


@contextlib.contextmanager
def start_mirror_maker(folder: Path, properties: str, *jvm_options: str) -> Iterator[subprocess.Popen[bytes]]:
    """The properties must name the clusters `kafka` and `klamm`."""
    file = folder / "mirror-maker.properties"
    file.write_text(MIRROR_MAKER_START + properties)
    command = _java(MIRROR_MAKER_VERSION, *jvm_options, "org.apache.kafka.connect.mirror.MirrorMaker", str(file))
    with file.with_suffix(".log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield process
        finally:
            process.kill()


def _java(version: str, *arguments: str) -> list[str]:
    home = KAFKA_HOME if version == KAFKA_VERSION else f"{KAFKA_HOME}-{version}"
    subprocess.run([PEER, "setup"], check=True, env={**os.environ, "KAFKA_HOME": home, "KAFKA_VERSION": version})
    return ["java", f"-Dlog4j.configurationFile={home}/log4j2.properties", "-cp", f"{home}/lib/*", *arguments]
