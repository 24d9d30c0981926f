"""A cluster of three `klamm server` processes that a measurement controls one by one."""

import contextlib
import socket
import struct
import time
import urllib.request
from pathlib import Path

from harness import Server, free_ports

from bench.clusters import Cluster
from bench.encrypted import NODES

TIMEOUT_SECONDS = 120
POLL_SECONDS_MIN = 0.01
POLL_SECONDS_MAX = 0.2
# Size, API key, version, correlation id, an empty client id, and no topics.
METADATA_REQUEST = struct.pack(">ihhihi", 14, 3, 1, 1, 0, 0)


class Nodes:
    """Three nodes that can be killed and restarted."""

    def __init__(self, klamm: str, folder: str) -> None:
        ports = iter(free_ports(3 * len(NODES)))
        self.kafka, self.grpc, self.http = ({node: next(ports) for node in NODES} for _ in range(3))
        self.cluster = Cluster(klamm, f"127.0.0.1:{self.kafka[1]}", [], folder)
        self.running: dict[int, Server] = {}

    def start(self, node: int, *runner: str) -> None:
        """`runner` is a command that runs the node, such as a profiler."""
        settings = {
            "node_id": node,
            "data_dir": Path(self.cluster.folder, f"node-{node}"),
            "controllers": ",".join(f"{other}@127.0.0.1:{port}" for other, port in self.grpc.items()),
            "listeners": f"PLAINTEXT://127.0.0.1:{self.kafka[node]}",
            "grpc_bind": f"127.0.0.1:{self.grpc[node]}",
            "http_bind": f"127.0.0.1:{self.http[node]}",
            "log_level": "error",
        }
        self.running[node] = Server(self.cluster.klamm, settings, "--end-with-parent", runner=runner)

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.running[node].kill()
        for node in nodes:
            self.running.pop(node).wait()

    def close(self) -> None:
        self.kill(*self.running)

    def pids(self) -> list[str]:
        return [str(process.pid) for process in self.running.values()]

    def get(self, node: int, path: str) -> bytes:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http[node]}{path}", timeout=10) as response:
            return bytes(response.read())

    def metric(self, node: int, name: str) -> float:
        return float(self.get(node, "/metrics").decode().partition(f"\n{name} ")[2].partition("\n")[0])

    def live_brokers(self, node: int) -> int:
        """A node publishes metadata after its replicas have applied them, and fencing includes the new leaders."""
        with socket.create_connection(("127.0.0.1", self.kafka[node]), timeout=10) as connection:
            connection.sendall(METADATA_REQUEST)
            # The number of brokers follows the size and the correlation id.
            with connection.makefile("rb") as response:
                return int.from_bytes(response.read(12)[8:], "big")

    def wait_until_in_sync(self) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (began := time.monotonic()) < deadline:
            with contextlib.suppress(OSError):
                if all(self.live_brokers(node) == len(self.running) for node in self.running):
                    # The node that started last is the most likely to be behind.
                    for node in reversed(self.running):
                        self.get(node, "/in-sync")
                    return
            # The health check visits every partition, so constant polling would slow the nodes down.
            time.sleep(min(max(POLL_SECONDS_MIN, 2 * (time.monotonic() - began)), POLL_SECONDS_MAX))
        raise SystemExit(f"the nodes were not in sync within {TIMEOUT_SECONDS} s")
