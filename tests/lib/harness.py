"""The cluster that the Python tests share: `klamm dev` on free ports, in a temporary folder.

    with Cluster(klamm, nodes=3, group_max_size=8) as cluster:
        cluster.run("topic create orders")
        cluster.kill(2)
        cluster.run("produce orders", stdin="hello\\n")

Tests that run under pytest get such a cluster from cluster_fixture.py.
"""

import json
import shlex
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

TIMEOUT = 60
POLL_SECONDS = 0.02
LOG_LINES_SHOWN = 40
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(POLL_SECONDS)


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

    def wait_for_line(self, start: str) -> None:
        def is_printed() -> bool:
            code = self.process.poll()
            found = any(line.startswith(start) for line in self.lines())
            assert found or code is None, f"{self.command[0]} exited with {code} before it printed {start!r}"
            return found

        until(f"{self.command[0]} prints {start!r}", is_printed)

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


def host_and_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


class Cluster:
    """Runs for the length of a `with` block. If the block fails, the end of each program's output is printed."""

    def __init__(self, klamm: str, nodes: int = 3, disks: int = 1, **settings: object) -> None:
        self.klamm = str(Path(klamm).resolve())
        self._options = [f"--nodes={nodes}", *(f"--set={name}={value}" for name, value in settings.items())]
        if disks > 1:
            self._options.append(f"--disks={disks}")
        self._programs: list[Program] = []
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        self.folder = Path(self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="klamm-test-")))
        try:
            self._start_nodes()
        except BaseException as error:
            self.__exit__(type(error))
            raise
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        with self._cleanup:
            if error:
                self.print_logs()

    def _start_nodes(self) -> None:
        self.spawn(self.klamm, "dev", "--port=0", "--console-port=0", *self._options).wait_for_line("ready ")
        self._read_layout()

    def _read_layout(self) -> None:
        data = self.folder / "klamm-data"
        layout = json.loads((data / "cluster.json").read_text())
        self.bootstrap: str = layout["bootstrap"]
        self.nodes = {
            node["id"]: Node(data / f"node-{node['id']}", host_and_port(node["kafka"]), host_and_port(node["http"]))
            for node in layout["nodes"]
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
        node: int = self.json("dev add")["node"]
        self._read_layout()
        return node

    def kill(self, node: int) -> None:
        self.run(f"dev kill {node}")

    def stop(self, node: int) -> None:
        self.run(f"dev stop {node}")

    def start(self, node: int) -> None:
        """Starts a killed or stopped node, and waits until it has caught up."""
        self.run(f"dev start {node}")
        until(f"node {node} is in sync", self.nodes[node].is_in_sync)
