"""Runs a transcript against a fresh node.

A line that starts with "$ " is a shell command. The lines after it are its standard output, followed by "[exit N]" if
the command fails. Lines that start with "# " are comments. $A is the node's address and $B is "--bootstrap-server $A".
$LIB is the folder of shared test programs.
"""

import difflib
import os
import random
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import Server, single_node

TIMEOUT_SECONDS = 120
# Values that differ between runs.
MASKS = [
    (r"127\.\d+\.\d+\.\d+", "HOST"),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
    (r"(?<=Id: |ID: )[\w-]{22}", "ID"),
    (r"(?<=CreateTime:)\d+", "TIME"),
]


def loopback_address() -> str:
    """Returns a random address of fixed length, because column widths depend on it."""
    return "127." + ".".join(str(random.randint(100, 250)) for _ in range(3))


@contextmanager
def node(klamm: Path, directory: Path, host: str) -> Iterator[int]:
    """Yields the node's process group. All processes in the group are killed at the end."""
    settings = single_node(directory / "data", f"{host}:29190", f"{host}:27080") | {
        "listeners": f"PLAINTEXT://{host}:29092",
        "authorization": "on",
        "super_users": "User:ANONYMOUS",
        "log_level": "error",
        "cluster_defaults": "group.initial.rebalance.delay.ms=0",
    }
    with Server(klamm, settings, process_group=0) as server:
        try:
            server.wait_until_ready()
            yield server.pid
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


def play(path: Path, klamm: Path, tools: Path) -> Iterator[tuple[str, str, str]]:
    """Yields the expected text, the actual text and the standard error of each entry."""
    host = loopback_address()
    environment = os.environ | {
        "PATH": f"{tools}:{os.environ['PATH']}",
        "KLAMM": str(klamm),
        "LIB": str(Path(__file__).resolve().parents[1] / "lib"),
        "A": f"{host}:29092",
        "B": f"--bootstrap-server {host}:29092",
        "LC_ALL": "C.UTF-8",
    }
    with tempfile.TemporaryDirectory() as directory, node(klamm, Path(directory), host) as group:
        for entry in re.split(r"^(?=[$#] )", path.read_text(), flags=re.MULTILINE):
            if not entry.startswith("$ "):
                yield entry, entry, ""
                continue
            command = entry.splitlines()[0]
            done = subprocess.run(
                ["bash", "-o", "pipefail", "-c", command[2:]],
                input="",
                capture_output=True,
                text=True,
                cwd=directory,
                env=environment,
                timeout=TIMEOUT_SECONDS,
                process_group=group,
            )
            output = "".join(line.rstrip() + "\n" for line in done.stdout.replace(directory, "DIR").splitlines())
            for pattern, mask in MASKS:
                output = re.sub(pattern, mask, output)
            status = f"[exit {done.returncode}]\n" if done.returncode else ""
            yield entry, f"{command}\n{output}{status}", done.stderr


def check(path: Path, klamm: Path, tools: Path) -> Iterator[bool]:
    for expected, actual, errors in play(path, klamm, tools):
        if expected != actual:
            difference = difflib.unified_diff(
                expected.splitlines(True), actual.splitlines(True), path.name, str(tools), n=100
            )
            print("".join(difference) + errors, flush=True)
        if expected.startswith("$ "):
            yield expected == actual


def record(path: Path, klamm: Path, tools: Path) -> None:
    entries = []
    for _, actual, errors in play(path, klamm, tools):
        print(actual + "".join(f"stderr: {line}\n" for line in errors.splitlines()[:3]), end="", flush=True)
        entries.append(actual)
    path.write_text("".join(entries))
