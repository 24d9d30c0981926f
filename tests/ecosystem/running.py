"""Clusters of three nodes, and Java programs that use them."""
import json
import os
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Self

JARS = Path(os.environ.get("KAFKA_HOME") or Path(tempfile.gettempdir()) / "kafka-peer")
# In seconds. Much longer than any step takes, so only a hang reaches it.
PATIENCE = 300


def wait(what: str, reached: Callable[[], bool]) -> None:
    """Waits for what only a question can tell."""
    end = time.monotonic() + PATIENCE
    while not reached():
        if time.monotonic() > end:
            raise TimeoutError(f"waited {PATIENCE} s until {what}")
        time.sleep(0.2)


class Cluster:
    """Three nodes that `klamm dev` runs on free ports."""

    def __init__(self, klamm: str, folder: Path) -> None:
        self.klamm, self.folder = klamm, folder
        command = [klamm, "dev", "--nodes", "3", "--port", "0", "--in", str(folder)]
        with open(f"{folder}.log", "wb") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)

    def __enter__(self) -> Self:
        assert self.process.stdout
        lines = (line.split() for line in self.process.stdout)
        self.bootstrap = next((words[1] for words in lines if words[:1] == ["ready"]), "")
        if not self.bootstrap:
            raise RuntimeError(f"the cluster did not start: {Path(f'{self.folder}.log').read_text()[-2000:]}")
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.process.terminate()
        self.process.wait()

    def act(self, action: str, node: int) -> None:
        subprocess.run([self.klamm, "dev", action, str(node), "--in", str(self.folder)], check=True, stdout=subprocess.DEVNULL)

    def kill(self, node: int) -> None:
        self.act("kill", node)

    def start(self, node: int) -> None:
        """Returns when the node is ready."""
        self.act("start", node)
        nodes = json.loads((self.folder / "cluster.json").read_text())["nodes"]
        address = next(one["http"] for one in nodes if one["id"] == node)
        wait(f"node {node} is ready", lambda: answers(f"http://{address}/readyz"))


def answers(url: str) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=5) as answer:
            return bool(answer.status == 200)
    except OSError:
        return False


class Java:
    """A Java program with a file of settings. Its output is in NAME.log."""

    def __init__(self, folder: Path, name: str, program: str, settings: dict[str, object]) -> None:
        file, self.log = folder / f"{name}.properties", folder / f"{name}.log"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        logging = f"-Dlog4j.configurationFile={JARS}/log4j2.properties"
        # Programs that run for a minute start sooner with the simple compiler and collector.
        command = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", logging, "-cp", f"{JARS}/lib/*", program, str(file)]
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.kill()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
