"""Clusters whose connections all use TLS: those of clients, and those between brokers. A second listener adds SCRAM."""
import contextlib
import json
import os
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from harness import Server, free_ports

NODES = (1, 2, 3)
MECHANISM = "SCRAM-SHA-512"

# The addresses for clients, the process ids, and the addresses for clients that log in.
Started = tuple[str, list[str], str | None]


@dataclass(frozen=True)
class Login:
    bootstrap: str
    user: str
    password: str


@dataclass(frozen=True)
class Certificates:
    """PEM files. A node's has its private key, too. `client` has settings for `klamm --command-config`."""

    authority: str
    nodes: list[str]
    client: str

    @classmethod
    def make(cls, klamm: str, folder: str) -> "Certificates":
        nodes = [word for node in NODES for word in ("--node", f"{node}=127.0.0.1")]
        command = [klamm, "--output", "json", "security", "init", os.path.join(folder, "certificates"), *nodes]
        made = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
        client = os.path.join(folder, "client.properties")
        with open(client, "w", encoding="utf-8") as file:
            file.write(f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={made['ca']}\n")
        return cls(made["ca"], made["files"], client)

    def settings_of_kafka(self) -> list[str]:
        """For every broker: here they share a certificate."""
        return [
            # SASL_PLAINTEXT is only the name that scripts/kafka-peer/cluster gives to the second listener.
            "listener.security.protocol.map=SSL:SSL,CONTROLLER:SSL,SASL_PLAINTEXT:SASL_SSL",
            f"sasl.enabled.mechanisms={MECHANISM}",
            f"listener.name.sasl_plaintext.{MECHANISM.lower()}.sasl.jaas.config="
            "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "ssl.keystore.type=PEM",
            f"ssl.keystore.location={self.nodes[0]}",
            "ssl.truststore.type=PEM",
            f"ssl.truststore.location={self.authority}",
            # Clients have no certificate.
            "ssl.client.auth=requested",
        ]


@contextlib.contextmanager
def klamm_nodes(program: str, folder: str, certificates: Certificates) -> Iterator[Started]:
    """Starts three nodes."""
    ports = free_ports(12)
    kafka, grpc, http, scram = ports[:3], ports[3:6], ports[6:9], ports[9:]
    with contextlib.ExitStack() as running:
        servers = []
        for at, node in enumerate(NODES):
            settings = {
                "node_id": node,
                "data_dir": os.path.join(folder, f"node-{node}"),
                "controllers": ",".join(f"{other}@127.0.0.1:{port}" for other, port in zip(NODES, grpc)),
                "listeners": f"CLIENTS://127.0.0.1:{kafka[at]},LOGIN://127.0.0.1:{scram[at]}",
                "listener_security_protocol_map": "CLIENTS:SSL,LOGIN:SASL_SSL",
                "ssl_keystore_location": certificates.nodes[at],
                "grpc_bind": f"127.0.0.1:{grpc[at]}",
                "grpc_tls": "required",
                "grpc_ssl_keystore_location": certificates.nodes[at],
                "grpc_ssl_truststore_location": certificates.authority,
                "http_bind": f"127.0.0.1:{http[at]}",
                "log_level": "warn",
            }
            servers.append(running.enter_context(Server(program, settings, "--end-with-parent")))
        for server in servers:
            server.wait_until_ready()
        yield addresses(kafka), [str(server.pid) for server in servers], addresses(scram)


def addresses(ports: Iterable[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)
