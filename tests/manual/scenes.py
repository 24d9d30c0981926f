"""The topics, files and nodes that each page assumes, and the results that its commands should have.

A page without an entry in SCENES gets an empty cluster, and its commands only have to succeed.
"""

import re
import sys
import tomllib
from urllib.request import ProxyHandler, build_opener

from cluster import PATIENCE, free_ports, until
from confluent_kafka import Producer
from pages import ROOT
from terminal import Terminal, replaced


def free_addresses(count: int) -> list[str]:
    return [f"127.0.0.1:{port}" for port in free_ports(count)]


def first_block(page: str, language: str) -> str:
    return (ROOT / page).read_text().split(f"```{language}\n")[1].split("```")[0]


class Scene:
    # Maps the start of a command to a text that its output must contain.
    expected: dict[str, str] = {}
    # The options of `klamm dev` that the page needs.
    dev_options = ""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal

    def prepare(self) -> None:
        """Runs before the page's first command."""

    def run(self, command: str) -> str:
        # The terminal has already started the cluster, on free ports.
        if command == f"klamm dev {self.dev_options}".strip():
            return self.terminal.output(self.terminal.dev)
        return self.terminal.run(command)

    def write(self, name: str, text: str) -> None:
        (self.terminal.directory / name).write_text(text)

    def start_source(self, host: str, *topics: str) -> None:
        """Starts a one-node cluster for a mirror to copy, with 100 records in each topic."""
        kafka, grpc, http = free_addresses(3)
        addresses = {"listeners": f"HOST://{kafka}", "grpc_bind": grpc, "http_bind": http, "controllers": f"1@{grpc}"}
        self.terminal.start_node(node_id=1, data_dir=host, authorization="report", **addresses)
        self.terminal.replacements[f"{host}:9092"] = kafka
        for topic in topics:
            self.terminal.run(f"klamm --bootstrap {kafka} topic create {topic}")
            self.terminal.run(f"seq 100 | klamm --bootstrap {kafka} produce {topic}")


class Readme(Scene):
    expected = {"klamm consume": "hello", "klamm topic why": "leader 2"}

    def run(self, command: str) -> str:
        if command.startswith("klamm topic why"):  # Unlike a reader, the test can be faster than the failover.
            until("the failover", lambda: "leader 2" in self.terminal.run(command))
        return super().run(command)


class Operations(Scene):
    expected = {
        "klamm group reset-offsets": "nothing was changed",
        "klamm transaction list --state": "transfers-1",
        "klamm transaction describe": "partitions orders[0]",
        "klamm topic delete-records": "5000",
    }

    def prepare(self) -> None:
        self.terminal.run("klamm topic create orders --partitions 3")
        self.terminal.run("seq 1042 | klamm produce orders --partition 0")
        self.terminal.run("seq 6000 | klamm produce orders --partition 2")
        self.terminal.run("klamm consume orders --group billing --from beginning --max 1")
        # The coordinator writes the history in the background.
        until("the group's history", lambda: self.terminal.spawn("klamm group why billing").wait(PATIENCE) == 0)

    def run(self, command: str) -> str:
        if command.startswith("klamm transaction list --state"):
            self.open_transaction()
        return super().run(command)

    def open_transaction(self) -> None:
        producer = Producer({"bootstrap.servers": self.terminal.nodes[0]["kafka"], "transactional.id": "transfers-1"})
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        producer.produce("orders", b"uncommitted", partition=0)
        assert producer.flush(PATIENCE) == 0


class Schemas(Scene):
    expected = {"klamm consume": "12.5"}

    def prepare(self) -> None:
        self.write("invoice.avsc", first_block("docs/guide/schemas.md", "json"))


class ComingFromKafka(Scene):
    expected = {"klamm install-kafka-commands": "commands in bin\nwrote config/server.properties"}

    def prepare(self) -> None:
        self.write("server.properties", first_block("docs/guide/coming-from-kafka.md", "properties"))


class Mirroring(Scene):
    expected = {
        "klamm mirror create": "would copy 2 topics",
        "klamm mirror pause": "2 topics paused",
        "klamm mirror list": "orders|pay.*  50 MiB/s",
        "klamm mirror verify": "no difference in 200 records",
        "klamm topic describe": "read-only: mirror old",
        "klamm mirror promote": "1 topic promoted",
        "klamm mirror failover standby --yes": "shipments-0",
    }

    def prepare(self) -> None:
        self.start_source("kafka-1", "orders", "payments", "logs")
        self.start_source("primary-1", "shipments")

    def run(self, command: str) -> str:
        if "--watch" in command:
            return self.terminal.interrupt_when(command, lambda output: "2 topics copying" in output)
        if command.startswith("klamm mirror failover"):  # Its report needs progress that brokers record periodically.
            status = "klamm mirror status standby --output json"
            until("the recorded progress", lambda: re.search(r'"caught_up_at_ms": ?\d', self.terminal.run(status)))
        return super().run(command)


class Queues(Scene):
    expected = {
        "klamm consume": "1\n2\n3\n4\n",
        "klamm group describe": "total lag 6, in flight 0, redeliveries 0",
        "klamm group lag": "total lag 6",  # One record was rejected, and then replayed.
    }

    def run(self, command: str) -> str:
        if command.startswith("klamm deadletter list"):  # The broker writes dead letters in the background.
            until("the finished record", lambda: "total lag 5" in self.terminal.run("klamm group lag senders"))
            until("the dead letter", lambda: "reject" in self.terminal.run(command))
        return super().run(command)


class Streams(Scene):
    def prepare(self) -> None:
        self.terminal.run("klamm topic create lines --partitions 2")
        member = ROOT / "tests/lib/streams_member.py"
        self.terminal.spawn(f"exec {sys.executable} {member} {self.terminal.nodes[0]['kafka']} word-count lines")
        until("the tasks", lambda: "Stable" in self.terminal.run("klamm group list"))


class Scaling(Scene):
    expected = {
        "klamm cluster balance": "to copy",
        "klamm cluster balance --execute": "is done",
        "klamm cluster remove": "can be switched off",
        "klamm cluster why": "remove broker 1",
        "klamm cluster plan pause": "is paused",
        "klamm cluster plan resume": "2 KiB/s",
        "klamm cluster plan cancel": "cancelled",
        "klamm cluster describe": "live,cordoned",
    }

    def prepare(self) -> None:
        """The page must also work on the cluster of the quick start and the tutorial."""
        self.terminal.run("klamm topic create orders --partitions 6")


class Install(Scene):
    expected = {"klamm config describe": "set for the cluster"}


class Quotas(Scene):
    expected = {"klamm quota list": "user=alice, client-id=nightly-export"}


class Security(Scene):
    expected = {"klamm --bootstrap": "created user alice", "klamm acl list": "Prefixed  User:bob"}

    def prepare(self) -> None:
        inside, clients, self.grpc, self.http = free_addresses(4)
        self.terminal.replacements |= {
            "10.0.0.1:9092": inside,
            "0.0.0.0:9093": clients,
            "kafka-1.example:9093": clients,
            "10.0.0.1": "127.0.0.1",
            "/etc/klamm": "certificates",
        }
        stores = {"truststore": "ca.pem", "keystore": "client-admin.pem"}
        lines = [f"ssl.{store}.type=PEM\nssl.{store}.location=certificates/{file}" for store, file in stores.items()]
        self.write("admin.properties", "\n".join(["security.protocol=SSL", *lines]))

    def run(self, command: str) -> str:
        output = super().run(f"{command} <<<'a long password'" if " user create " in command else command)
        if command.startswith("klamm security init"):
            self.start_secured_node()
        return output

    def start_secured_node(self) -> None:
        """Starts a node with the page's first settings block and the certificates that the page has just created."""
        block = first_block("docs/guide/security.md", "toml")
        parsed = tomllib.loads(replaced(block, self.terminal.replacements))
        settings = {key: ",".join(value) if isinstance(value, list) else value for key, value in parsed.items()}
        settings |= {"controllers": f"1@{self.grpc}", "grpc_bind": self.grpc, "http_bind": self.http}
        self.terminal.start_node(node_id=1, data_dir="secured", **settings)


class Verify(Scene):
    def run(self, command: str) -> str:
        if " verify " not in command:
            return super().run(command)
        metric = "coordinator_transactions_committed" if "--transactions" in command else "broker_produced_batches"
        # Without --http, the command would try port 7080 of this machine.
        command += f" --http {self.terminal.nodes[0]['http']}"
        # The page's earlier commands have already produced batches.
        goal = self.total(metric) + 200 if "--queue" in command else 3
        return self.terminal.interrupt_when(command, lambda _: self.total(metric) >= goal)

    def total(self, counter: str) -> int:
        direct = build_opener(ProxyHandler({}))
        pages = [direct.open(f"http://{node['http']}/metrics", timeout=PATIENCE).read() for node in self.terminal.nodes]
        return sum(map(int, re.findall(rf"\nklamm_{counter}_total (\d+)", b"".join(pages).decode())))


class Testing(Scene):
    expected = {"klamm-faults page": "| `kill-leader` | Klamm"}

    def prepare(self) -> None:
        self.terminal.replacements |= {"--seeds 0..1000": "--seeds 0..2", "--runs 20": "--runs 1"}

    def run(self, command: str) -> str:
        return super().run(f"{command} >FILE" if "--print-plan" in command else command)


class Disks(Scene):
    dev_options = "--disks 2"
    expected = {"klamm cluster disks": "node-3/data-2"}

    def prepare(self) -> None:
        """The page must also work on the cluster of the quick start."""
        self.terminal.run("klamm topic create orders --partitions 6")


class WithBucket(Scene):
    dev_options = "--bucket"


class TieredStorage(WithBucket):
    def run(self, command: str) -> str:
        if command.startswith("klamm topic tiers"):  # The page tells its reader to wait for the upload.
            bucket = self.terminal.directory / "klamm-data/bucket"
            until("the upload", lambda: any(bucket.rglob("*.data")) and any(bucket.rglob("*.manifest")))
        return super().run(command)


class Backup(WithBucket):
    expected = {"klamm backup verify": "intact", "klamm consume": "100"}

    def run(self, command: str) -> str:
        if not command.startswith("mv "):
            return super().run(command)
        self.terminal.close()
        output = super().run(command)
        self.terminal.dev = self.terminal.spawn(self.terminal.dev_command)
        self.terminal.wait_for_cluster()
        return output


SCENES = {
    "README.md": Readme,
    "docs/guide/backup.md": Backup,
    "docs/guide/coming-from-kafka.md": ComingFromKafka,
    "docs/guide/disks.md": Disks,
    "docs/guide/install.md": Install,
    "docs/guide/mirroring.md": Mirroring,
    "docs/guide/operations.md": Operations,
    "docs/guide/queues.md": Queues,
    "docs/guide/quotas.md": Quotas,
    "docs/guide/scaling.md": Scaling,
    "docs/guide/schemas.md": Schemas,
    "docs/guide/security.md": Security,
    "docs/guide/streams.md": Streams,
    "docs/contributing/testing.md": Testing,
    "docs/guide/tiered-storage.md": TieredStorage,
    "docs/guide/verify.md": Verify,
}
