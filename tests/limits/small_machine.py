"""Puts nodes under the limits of a small machine, and simulates clients that misbehave."""

import os
import re
import resource
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from harness import TIMEOUT, Cluster, Node

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def process_status(node: Node, field: str) -> int:
    return int(re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{node.pid()}/status").read_text())[0])


def grpc_address(node: Node) -> tuple[str, int]:
    host, port = re.findall(r"grpc_bind=([\d.]+):(\d+)", Path(f"/proc/{node.pid()}/cmdline").read_text())[-1]
    return host, int(port)


@contextmanager
def memory_cgroup(name: str, limit_bytes: int) -> Iterator[Path]:
    """Creates a cgroup below this process's own. In version 2, that one must be delegated and have no other process."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in groups:
        parent = Path(f"/sys/fs/cgroup/memory{groups['memory']}")
        limit, swap = "memory.limit_in_bytes", "memory.swappiness"
    else:
        parent = Path(f"/sys/fs/cgroup{groups['']}".removesuffix("/klamm-clients"))
        limit, swap = "memory.max", "memory.swap.max"
        # A cgroup that limits its children may not have processes of its own.
        (parent / "klamm-clients").mkdir(exist_ok=True)
        (parent / "klamm-clients/cgroup.procs").write_text(str(os.getpid()))
        (parent / "cgroup.subtree_control").write_text("+memory")
    group = parent / f"klamm-{os.getpid()}-{name}"
    group.mkdir()
    try:
        (group / limit).write_text(str(limit_bytes))
        if (group / swap).exists():
            (group / swap).write_text("0")
        yield group
    finally:
        group.rmdir()


def restart_within(cluster: Cluster, node_id: int, files: int, cgroup: Path | None = None) -> None:
    """A node reads its limits at its start, so it must inherit them from `klamm dev`."""
    supervisor = process_status(cluster.nodes[node_id], "PPid")
    resource.prlimit(supervisor, resource.RLIMIT_NOFILE, (files, files))
    if cgroup:
        (cgroup / "cgroup.procs").write_text(str(supervisor))
    cluster.kill(node_id)
    cluster.start(node_id)
    assert cluster.nodes[node_id].metric("klamm_node_file_limit") == files


def framed(request: bytes) -> bytes:
    return len(request).to_bytes(4, "big") + request


def exchange(connection: socket.socket, request: bytes) -> bytes:
    connection.sendall(framed(request))
    with connection.makefile("rb") as stream:
        return stream.read(int.from_bytes(stream.read(4), "big"))


@contextmanager
def deaf_clients(address: tuple[str, int], count: int, message: bytes = b"") -> Iterator[None]:
    """Opens connections that send the message, and never read."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with ExitStack() as connections:
        for _ in range(count):
            connection = connections.enter_context(socket.socket())
            connection.settimeout(TIMEOUT)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            with suppress(ConnectionResetError, BrokenPipeError):
                connection.connect(address)
                connection.sendall(message)
        yield


@contextmanager
def connection_burst(node: Node, count: int) -> Iterator[None]:
    """Opens this many idle connections to each of the node's ports."""
    with (
        deaf_clients(node.kafka, count),
        deaf_clients(node.http, count),
        deaf_clients(grpc_address(node), count // 2),
        deaf_clients(grpc_address(node), count // 2, HTTP2_PREFACE),
    ):
        yield
