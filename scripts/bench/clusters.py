"""Starts a cluster of three brokers, of Klamm or of Apache Kafka, for one measurement after another."""
import contextlib
import glob
import json
import os
import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import harness
from bench.encrypted import MECHANISM, Certificates, Login, Started, addresses, klamm_nodes

HERE = os.path.dirname(os.path.abspath(__file__))
PEER = os.path.join(HERE, "..", "kafka-peer", "cluster")
KAFKA_HOME = os.environ.get("KAFKA_HOME") or os.path.join(tempfile.gettempdir(), "kafka-peer")
KAFKA_VERSION = subprocess.check_output([PEER, "version"], text=True).strip()

# What a measurement tells of one case.
Report = dict[str, Any]


@dataclass(frozen=True)
class Cluster:
    """A running cluster. `klamm` is the binary whose commands manage it."""

    klamm: str
    bootstrap: str
    pids: list[str]
    # Where Klamm's nodes keep their data.
    folder: str
    # Set if the brokers use TLS.
    certificates: Certificates | None = None
    login: Login | None = None

    def run(self, *arguments: str) -> Any:
        command = [self.klamm, "--output", "json", "--bootstrap", self.bootstrap, "--timeout", "120", *arguments]
        if self.certificates:
            command[1:1] = ["--command-config", self.certificates.client]
        output = subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
        return json.loads(output) if output.strip() else None

    def kafka_command(self, name: str, *arguments: str) -> str:
        """Runs Klamm's version of a Kafka command, because a starting JVM would disturb a measurement."""
        command = [name, "--bootstrap-server", self.bootstrap, *arguments]
        if self.certificates:
            command += ["--command-config", self.certificates.client]
        return subprocess.run(command, executable=self.klamm, check=True, stdout=subprocess.PIPE, text=True).stdout

    def create_topic(self, name: str, partitions: int, *settings: str) -> None:
        flags = [f"--config={setting}" for setting in settings]
        self.run("topic", "create", name, "--partitions", str(partitions), "--replication-factor", "3", *flags)

    def wait_for_journals(self) -> None:
        """Klamm's nodes create their journals in the background, and then mark them."""
        marks = f"{self.folder}/node-*/data/.needs-journal.0"
        harness.until("the nodes have their journals", lambda: len(glob.glob(marks)) == len(self.pids))

    def wait_for_brokers(self) -> None:
        """Kafka's ports are open before its controller is ready."""
        end = time.monotonic() + 120
        while len(self.run("cluster", "describe")["brokers"]) < 3:
            assert time.monotonic() < end, "the brokers do not get together"
            time.sleep(0.2)


@dataclass(frozen=True)
class System:
    """What is measured: a binary of Klamm, or Kafka, at one durability. Kafka gets its durability from the topics."""

    name: str
    klamm: str
    program: str | None = None
    durability: str | None = None
    tls: bool = False
    kafka_settings: tuple[str, ...] = ()
    # Only without TLS.
    klamm_settings: tuple[tuple[str, Any], ...] = ()

    @contextlib.contextmanager
    def start(self, data: str = "") -> Iterator[Cluster]:
        with contextlib.nullcontext(data) if data else tempfile.TemporaryDirectory() as folder:
            certificates = Certificates.make(self.klamm, folder) if self.tls else None
            start = self._start_klamm if self.program else self._start_kafka
            with start(folder, certificates) as (bootstrap, pids, with_scram):
                login = Login(with_scram, "bench", secrets.token_hex(16)) if with_scram else None
                cluster = Cluster(self.klamm, bootstrap, pids, folder, certificates, login)
                cluster.wait_for_brokers()
                if login:
                    user = ["--entity-type", "users", "--entity-name", login.user]
                    credential = f"{MECHANISM}=[password={login.password}]"
                    cluster.kafka_command("kafka-configs", "--alter", *user, "--add-config", credential)
                if self.program and self.durability:
                    # For the log of the transactions, too.
                    cluster.run("config", "alter", "--cluster", f"klamm.durability={self.durability}")
                yield cluster

    @contextlib.contextmanager
    def _start_kafka(self, _: str, certificates: Certificates | None) -> Iterator[Started]:
        port = int(os.environ.get("KAFKA_PORT", "19092"))
        environment = {**os.environ, "KAFKA_HOME": KAFKA_HOME, "KAFKA_PORT": str(port)}
        settings = []
        if certificates:
            environment["KAFKA_PROTOCOL"], settings = "SSL", certificates.settings_of_kafka()
            environment["KAFKA_SASL_PORT"] = str(port + 3)
        subprocess.run([PEER, "setup"], check=True, env=environment)
        try:
            subprocess.run([PEER, "start", *settings, *self.kafka_settings], check=True, env=environment)
            pids = [read(os.path.join(KAFKA_HOME, f"node{node}.pid")) for node in (1, 2, 3)]
            yield addresses(range(port, port + 3)), pids, addresses(range(port + 3, port + 6)) if certificates else None
        finally:
            subprocess.run([PEER, "stop"], check=True, env=environment)
            for node in (1, 2, 3):
                shutil.rmtree(os.path.join(KAFKA_HOME, f"data{node}"), ignore_errors=True)

    @contextlib.contextmanager
    def _start_klamm(self, folder: str, certificates: Certificates | None) -> Iterator[Started]:
        if certificates:
            with klamm_nodes(str(self.program), folder, certificates) as started:
                yield started
            return
        with harness.Cluster(str(self.program), data=folder, log_level="warn", **dict(self.klamm_settings)) as dev:
            yield dev.bootstrap, [str(node.pid()) for node in dev.nodes.values()], None


def read(path: str) -> str:
    with open(path, encoding="utf-8") as file:
        return file.read().strip()
