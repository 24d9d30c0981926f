"""Runs one node, and kills it if its resident memory ever exceeds a cap."""

import json
import re
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import POLL_SECONDS, TIMEOUT, Cluster

CAP_MIB = 400
SETTINGS = {
    "offsets_topic_num_partitions": 2,
    "transaction_state_log_num_partitions": 2,
    "memory_bytes_max": CAP_MIB << 20,
    "response_memory_bytes_max": 16 << 20,
    "socket_request_bytes_max": 8 << 20,
    "request_memory_bytes_max": 16 << 20,
}


class Node:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.server = cluster.nodes[1]
        self.peak_mib = 0

    def restart(self) -> None:
        self.measure()
        self.cluster.kill(1)
        self.cluster.start(1)

    def watch(self, finished: threading.Event) -> None:
        """Enforces the cap. An rlimit would count address space that the allocator reserves but never uses."""
        while not finished.wait(POLL_SECONDS):
            self.measure()
            if self.peak_mib > CAP_MIB:
                return self.cluster.kill(1)

    def measure(self) -> None:
        try:
            status = Path(f"/proc/{self.server.pid()}/status").read_text()
        except (OSError, ValueError):  # The node is restarting.
            return
        if peak := re.search(r"VmHWM:\s*(\d+)", status):
            self.peak_mib = max(self.peak_mib, int(peak[1]) >> 10)

    def command(self, line: str, refused_by: str = "") -> None:
        """Runs a klamm command. With `refused_by`, the command must fail and name that setting."""
        done = self.cluster.attempt(line)
        output = done.stdout + done.stderr
        assert (done.returncode != 0) == bool(refused_by) and refused_by in output, f"{line}: {output}"

    def configure(self, settings: str) -> None:
        self.command(f"config alter --cluster {settings}")

    def http(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        status, text = self.server.request(method, path, body)
        return status, json.loads(text)

    def kafka(self, request: bytes) -> bytes:
        """Returns the response after its correlation id, or nothing if the node closes the connection."""
        with socket.create_connection(self.server.kafka, TIMEOUT) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            with connection.makefile("rb") as stream:
                return stream.read(int.from_bytes(stream.read(4), "big"))[4:]


@contextmanager
def capped_node(klamm: str) -> Iterator[Node]:
    with Cluster(klamm, nodes=1, **SETTINGS) as cluster:
        node, finished = Node(cluster), threading.Event()
        threading.Thread(target=node.watch, args=[finished], daemon=True).start()
        try:
            yield node
        finally:
            finished.set()
            node.measure()
            assert node.peak_mib <= CAP_MIB, f"the node used {node.peak_mib} MiB; the cap is {CAP_MIB} MiB"
