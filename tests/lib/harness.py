"""Starts Klamm for the Python tests and benchmarks.

    with Cluster(klamm, nodes=3, group_max_size=8) as cluster:
        cluster.run("topic create orders")
        cluster.kill(2)
        cluster.run("produce orders", stdin="hello\\n")

Tests that run under pytest get such a cluster from cluster_fixture.py. A test that chooses the listeners or the
command line of each node starts a `Server` for each.

If TEST_SEED is set, as under scripts/test, each start of a node draws its number of data threads from that seed.
"""

import json
import os
import random
import shlex
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, nullcontext, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, Self

sys.path.append(str(Path(__file__).resolve().parents[2] / "deploy/python"))
import klamm as package

TIMEOUT = 60
POLL_SECONDS = 0.02
LOG_LINES_SHOWN = 40
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until[Found](what: str, condition: Callable[[], Found]) -> Found:
    deadline = time.monotonic() + TIMEOUT
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(POLL_SECONDS)
    return found


def free_ports(count: int) -> list[int]:
    """Leaves each port in TIME_WAIT, so that a server can bind it but the kernel gives it to no other socket."""
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        for listener in listeners:
            with socket.create_connection(listener.getsockname()):
                listener.accept()[0].close()
        return [listener.getsockname()[1] for listener in listeners]


def steal_ticks() -> tuple[int, int]:
    """The CPU time that the hypervisor has withheld, and all CPU time."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[7], sum(ticks)


@cache
def _random_of(seed: str, test: str) -> random.Random:
    print(f"TEST_SEED={seed}", file=sys.stderr)
    return random.Random(f"{seed} {test}")


def seeded() -> random.Random | None:
    """The random numbers of the current test. Without TEST_SEED there are none, so benchmarks keep the defaults."""
    seed, test = os.environ.get("TEST_SEED"), os.environ.get("PYTEST_CURRENT_TEST", "")
    return _random_of(seed, test.partition("::")[2]) if seed else None


def drawn_threads() -> list[str]:
    """The arguments of `klamm server` that vary its data threads. Later arguments override them."""
    chance = seeded()
    return [f"--set=partition_threads={chance.randint(1, 8)}", f"--set=journal_bytes={8 << 20}"] if chance else []


class Program:
    """A background process. Its standard output and standard error go to one file."""

    def __init__(self, command: list[str], log: Path) -> None:
        self.command, self.log = command, log
        with log.open("w") as output:
            self.process = subprocess.Popen(
                command, cwd=log.parent, stdin=subprocess.PIPE, stdout=output, stderr=output, text=True
            )

    def lines(self) -> list[str]:
        """The complete lines that the program has printed so far."""
        return self.log.read_text(errors="replace").split("\n")[:-1]

    def wait_for_line(self, start: str) -> str:
        def printed() -> str:
            code = self.process.poll()
            found = next((line for line in self.lines() if line.startswith(start)), "")
            assert found or code is None, f"{self.command[0]} exited with {code} before it printed {start!r}"
            return found

        return until(f"{self.command[0]} prints {start!r}", printed)

    def close(self) -> None:
        self.process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(TIMEOUT)
        self.process.kill()
        self.process.wait()


@dataclass(frozen=True)
class Node:
    folder: Path
    kafka: tuple[str, int]
    http: tuple[str, int]

    def pid(self) -> int:
        return int((self.folder / "klamm.pid").read_text())

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def disks(self) -> list[Path]:
        """The data directories. The first one holds the quorum."""
        return [self.folder / "data", *sorted(self.folder.glob("data-[2-9]"))]

    def configure(self, **settings: object) -> None:
        """Replaces the settings that only this node has. They apply from its next start."""
        (self.folder / "settings").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

    def metric(self, name: str, **labels: object) -> float:
        """The sum of the metric's samples that have these labels."""
        status, text = self.request("GET", "/metrics")
        assert status == 200, text
        samples = (line.rpartition(" ") for line in text.splitlines() if line.startswith((f"{name} ", f"{name}{{")))
        wanted = [f'{label}="{value}"' for label, value in labels.items()]
        return sum(float(value) for series, _, value in samples if all(label in series for label in wanted))

    def request(self, method: str, path: str, body: object = None) -> tuple[int, str]:
        """Sends an HTTP request, with the body as JSON. Returns the response's status and text."""
        host, port = self.http
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{host}:{port}{path}", data, headers, method=method)
        try:
            with WITHOUT_PROXY.open(request, timeout=TIMEOUT) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def is_in_sync(self) -> bool:
        try:
            return all(self.request("GET", path)[0] == 200 for path in ("/readyz", "/in-sync"))
        except OSError:
            return False


class Server(subprocess.Popen[bytes]):
    """A `klamm server` process, which the end of a `with` block kills. `options` are those of `Popen`."""

    def __init__(
        self,
        klamm: str | Path,
        settings: Mapping[str, object],
        *arguments: str,
        log: Path | None = None,
        runner: Sequence[str] = (),
        **options: Any,
    ) -> None:
        """`runner` is a command that runs the node, such as a profiler."""
        self.http, self.log = settings.get("http_bind"), log
        command = [*runner, klamm, "server", *drawn_threads(), *arguments]
        command += [f"--set={key}={value}" for key, value in settings.items()]
        with log.open("a") if log else nullcontext() as output:
            quiet = subprocess.DEVNULL
            super().__init__(command, stdin=quiet, stdout=output or quiet, stderr=output, **options)

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.wait()

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            assert self.poll() is None, self.log.read_text() if self.log else "the node has exited"
            with suppress(OSError), WITHOUT_PROXY.open(f"http://{self.http}/readyz", timeout=2):
                return True
            return False

        until("the node is ready", is_ready)


def single_node(data: Path, grpc: str, http: str) -> dict[str, object]:
    """The settings of a cluster's only node, without its listeners."""
    return {"node_id": 1, "data_dir": data, "controllers": f"1@{grpc}", "grpc_bind": grpc, "http_bind": http}


def host_and_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


class Cluster(package.Cluster):
    """The Python package's cluster, but on a disk and with the default settings of a real node.

    It runs for the length of a `with` block. If the block fails, the end of each program's output is printed.
    """

    def __init__(self, klamm: str, nodes: int = 3, disks: int = 1, data: str = "", **settings: object) -> None:
        """`data` is a directory for the nodes' data and logs, which then outlast the cluster."""
        self.klamm = str(Path(klamm).resolve())
        self._options = [f"--nodes={nodes}", *(f"--set={name}={value}" for name, value in settings.items())]
        self._options += [f"--disks={disks}", f"--in={data or 'klamm-data'}"]
        if chance := seeded():
            self._options.append(f"--thread-seed={chance.getrandbits(32)}")
        self._programs: list[Program] = []
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        self.folder = Path(self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="klamm-test-")))
        try:
            folder = self.folder
            super().__init__(timeout=TIMEOUT, binary=self.klamm)
            self._cleanup.callback(self.shutdown)
            self.data, self.folder = self.folder, folder
            self._read_layout()
        except BaseException as error:
            self.__exit__(type(error))
            raise
        return self

    def __exit__(self, error: object, *_: object) -> None:
        with self._cleanup:
            if error:
                self.print_logs()

    def _launch(self, _: list[str]) -> Any:
        dev = self.spawn(self.klamm, "dev", "--output=json", "--port=0", "--console-port=0", *self._options)
        self._process = dev.process
        return json.loads(dev.wait_for_line("{"))

    def _read_layout(self) -> None:
        status = self.status()
        self.bootstrap = status.bootstrap
        self.nodes = {
            one.node: Node(self.data / f"node-{one.node}", host_and_port(one.kafka), host_and_port(one.http))
            for one in status.nodes
        }

    def print_logs(self) -> None:
        for program in self._programs:
            print(f"-- the last output of {shlex.join(program.command)}", *program.lines()[-LOG_LINES_SHOWN:], sep="\n")

    def spawn(self, *command: str) -> Program:
        """Starts a program in the cluster's folder. The program is stopped before the cluster is."""
        program = Program(list(command), self.folder / f"output-{len(self._programs)}")
        self._programs.append(program)
        self._cleanup.callback(program.close)
        return program

    def attempt(self, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a `klamm` command that may fail."""
        command = [self.klamm, f"--bootstrap={self.bootstrap}", *shlex.split(line)]
        return subprocess.run(command, cwd=self.folder, input=stdin, capture_output=True, text=True, timeout=TIMEOUT)

    def run(self, line: str, stdin: str = "") -> str:
        """Runs a `klamm` command that must succeed, and returns its standard output."""
        done = self.attempt(line, stdin)
        assert done.returncode == 0, f"klamm {line} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def json(self, line: str) -> Any:
        return json.loads(self.run(f"--output=json {line}"))

    def add(self) -> int:
        """Starts one more broker, and returns its id."""
        node = self.add_node().node
        self._read_layout()
        return node

    def start(self, node: int, wait: bool = True) -> None:
        """Starts a killed or stopped node, and waits until it has caught up."""
        super().start(node)
        if wait:
            until(f"node {node} is in sync", self.nodes[node].is_in_sync)
