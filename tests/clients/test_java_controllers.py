"""Kafka's tools for controllers, on a cluster whose controllers are not brokers."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from harness import WITHOUT_PROXY, Server, free_ports, until

CONTROLLERS, BROKER = (1, 2, 3), 4


@dataclass
class Nodes:
    folder: Path
    stack: ExitStack
    grpc: dict[int, str]
    servers: dict[int, Server] = field(default_factory=dict)
    bootstrap: str = ""

    def start(self, node: int) -> Server:
        grpc, http, kafka = (f"127.0.0.1:{port}" for port in free_ports(3))
        voters = ",".join(f"{voter}@{address}" for voter, address in self.grpc.items())
        settings = {"node_id": node, "data_dir": self.folder / str(node), "controllers": voters, "roles": "controller"}
        settings |= {"grpc_bind": self.grpc.get(node, grpc), "http_bind": http}
        if node not in CONTROLLERS:
            settings |= {"roles": "broker", "listeners": f"HOST://{kafka}"}
            self.bootstrap = kafka
        server = Server(os.environ["KLAMM"], settings, log=self.folder / f"{node}.log")
        self.servers[node] = self.stack.enter_context(server)
        return server


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with ExitStack() as stack:
        nodes = Nodes(tmp_path, stack, {node: f"127.0.0.1:{free_ports(1)[0]}" for node in CONTROLLERS})
        for server in [nodes.start(node) for node in (*CONTROLLERS, BROKER)]:
            server.wait_until_ready()
        yield nodes


def tool(line: str, exit_code: int = 0) -> str:
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{os.environ['KAFKA_HOME']}/lib/*"]
    command += f"org.apache.kafka.tools.{line}".split()
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert done.returncode == exit_code, done.stdout
    return done.stdout


def metrics(server: Server) -> bytes:
    with WITHOUT_PROXY.open(f"http://{server.http}/metrics") as response:
        return bytes(response.read())


def klamm(line: str) -> str:
    return subprocess.check_output([os.environ["KLAMM"], *line.split()], text=True)


def test_a_broker_removes_and_unregisters_controllers(nodes: Nodes, tmp_path: Path) -> None:
    quorum = f"MetadataQuorumCommand --bootstrap-server {nodes.bootstrap}"
    unregister = f"ClusterTool unregister-controller --bootstrap-server {nodes.bootstrap} --id"

    def directories() -> dict[str, str]:
        found = dict(re.findall(r"^(\d)\s+(\S+)", tool(f"{quorum} describe --replication"), re.MULTILINE))
        assert found.pop(str(BROKER), None), "Kafka lists a broker as an observer"
        return found

    def remove(node: str) -> str:
        return f"{quorum} remove-controller --controller-id {node} --controller-directory-id={before[node]}"

    before = directories()
    leader, first, second = before
    assert "is a voter" in tool(f"{unregister} {first}", exit_code=1)
    tool(remove(first))
    nodes.servers[int(first)].kill()
    assert directories() == before
    assert "no longer registered" in tool(f"{unregister} {first}")
    assert set(directories()) == {leader, second}
    assert f"Unregistered KRaft controller {second}" in tool(f"{remove(second)} --unregister")
    until("the running controller is an observer again", lambda: second in directories())
    until("both changes are audited", lambda: (tmp_path / "4.log").read_text().count("unregister controller") == 2)


def test_the_alternatives_to_bootstrap_controller(nodes: Nodes, tmp_path: Path) -> None:
    for address in (nodes.grpc[1], nodes.bootstrap):
        refusal = tool(f"MetadataQuorumCommand --bootstrap-controller {address} describe --status", exit_code=1)
        assert "use --bootstrap-server" in refusal
    nodes.servers[BROKER].kill()
    http = nodes.servers[1].http
    until("the history names the dead broker", lambda: re.search(r"\bfenced", klamm(f"cluster why --http {http}")))
    assert any(b"klamm_quorum_active_controller 1" in metrics(nodes.servers[node]) for node in CONTROLLERS)
    klamm(f"quorum backup --http {http} --to {tmp_path}/backup")
    klamm(f"quorum backup --check {tmp_path}/backup")
    nodes.start(BROKER + 1).wait_until_ready()
    change = "--alter --broker-defaults --add-config log.retention.ms=1000"
    assert "Completed" in tool(f"ConfigCommand --bootstrap-server {nodes.bootstrap} {change}")
