"""A reader's terminal: a scratch directory with a `klamm dev` cluster, in which bash runs a page's commands."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cluster import PATIENCE, until

# The pages use release builds, while the test finds the binaries under test on the PATH.
PROGRAMS = {"cargo run -- ": "klamm ", "cargo run --release -p klamm-sim -- ": "klamm-sim "}
PROGRAMS["target/release/"] = ""
# Other commands could change the machine, or listen on its well-known ports.
RUNNABLE = re.compile(
    r"(echo|printf|seq|bin/kafka-console-[a-z-]+|klamm-sim|klamm-faults|klamm(?! server| dev -| healthcheck)) "
    r"|curl -s localhost:7080/|mv klamm-data |klamm dev( --bucket| --disks \d)+$"
)


def replaced(text: str, replacements: dict[str, str]) -> str:
    for old, new in replacements.items():
        text = text.replace(old, new)
    return text


def is_runnable(command: str) -> bool:
    return RUNNABLE.match(replaced(command, PROGRAMS)) is not None


class Terminal:
    def __init__(self, directory: Path, dev_options: str) -> None:
        self.directory = directory
        self.replacements = dict(PROGRAMS)
        self.processes: list[subprocess.Popen[bytes]] = []
        self.nodes: list[dict[str, str]] = []
        # ACLs can be created in this mode, but deny nothing.
        self.dev_command = f"exec klamm dev --port 0 --console-port 0 --set authorization=report {dev_options}"
        self.dev = self.spawn(self.dev_command)

    def wait_for_cluster(self) -> None:
        """Waits for the nodes, and maps the pages' example addresses to theirs."""
        self.wait_for(self.dev, lambda: re.search("^ready ", self.output(self.dev), re.MULTILINE))
        self.nodes = json.loads((self.directory / "klamm-data/cluster.json").read_text())["nodes"]
        for index, (host, node) in enumerate(zip("abc", self.nodes, strict=True)):
            for kind, port in (("kafka", 9092), ("grpc", 9190), ("http", 7080)):
                self.replacements[f"{host}.example:{port}"] = node[kind]
                self.replacements[f"localhost:{port + index}"] = node[kind]

    def close(self) -> None:
        for process in reversed(self.processes):
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)
                with suppress(subprocess.TimeoutExpired):
                    process.wait(PATIENCE)
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)

    def localised(self, command: str) -> str:
        """Adapts a page's command to this cluster, and makes sure that it cannot reach another one."""
        assert self.dev.poll() is None, f"the cluster has stopped:\n{self.output(self.dev)}"
        command = replaced(command, self.replacements)
        foreign = set(re.findall(r"[\w.-]+:\d{4,5}\b", command)) - set(self.replacements.values())
        assert not foreign, f"{command}: scenes.py must map {foreign} to a node of the test"
        return command

    def spawn(self, command: str) -> subprocess.Popen[bytes]:
        with open(self.directory / f"output-{len(self.processes)}", "w") as output:
            process = subprocess.Popen(
                ["bash", "-e", "-o", "pipefail", "-c", command],
                cwd=self.directory,
                env={**os.environ, "no_proxy": "127.0.0.1", "PATH": f"{os.environ['BINARIES']}:{os.environ['PATH']}"},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        self.processes.append(process)
        return process

    def output(self, process: subprocess.Popen[bytes]) -> str:
        return (self.directory / f"output-{self.processes.index(process)}").read_text(errors="replace")

    def wait_for(self, process: subprocess.Popen[bytes], condition: Callable[[], object]) -> None:
        until(f"progress of {process.args[-1]}", lambda: process.poll() is not None or condition())
        assert process.poll() is None, f"{process.args[-1]} exited early:\n{self.output(process)}"

    def finish(self, process: subprocess.Popen[bytes]) -> str:
        code = process.wait(2 * PATIENCE)
        assert code == 0, f"{process.args[-1]} exited with {code}:\n{self.output(process)}"
        return self.output(process)

    def run(self, command: str) -> str:
        return self.finish(self.spawn(command))

    def interrupt_when(self, command: str, condition: Callable[[str], object]) -> str:
        """Runs a long command, and presses Ctrl-C once the condition holds for its output so far."""
        process = self.spawn(f"exec {command}")
        self.wait_for(process, lambda: condition(self.output(process)))
        process.send_signal(signal.SIGINT)
        return self.finish(process)

    def start_node(self, **settings: object) -> None:
        """Starts a node besides those of `klamm dev`, and waits until it is ready."""
        options = " ".join(f"--set '{key}={value}'" for key, value in settings.items())
        node = self.spawn(f"exec klamm server {options}")
        check = f"klamm healthcheck --address {settings['http_bind']}"
        self.wait_for(node, lambda: self.spawn(check).wait(PATIENCE) == 0)
