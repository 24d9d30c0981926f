"""Java programs that use a cluster."""
import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Self

JARS = Path(os.environ.get("KAFKA_HOME") or Path(tempfile.gettempdir()) / "kafka-peer")
# The previous release, which also provides MirrorMaker and the file connector.
OLDER_KAFKA = "4.3.1"
# In seconds. Much longer than any step takes, so only a hang reaches it.
PATIENCE = 300


def wait(what: str, reached: Callable[[], bool]) -> None:
    """Waits for what only a question can tell."""
    end = time.monotonic() + PATIENCE
    while not reached():
        if time.monotonic() > end:
            raise TimeoutError(f"waited {PATIENCE} s until {what}")
        time.sleep(0.2)


class Java:
    """A Java program with a file of settings. Its output is in NAME.log."""

    def __init__(self, folder: Path, name: str, program: str, settings: dict[str, object], jars: str = f"{JARS}/lib/*") -> None:
        file, self.log = folder / f"{name}.properties", folder / f"{name}.log"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        logging = f"-Dlog4j.configurationFile={JARS}/log4j2.properties"
        # Programs that run for a minute start sooner with the simple compiler and collector.
        command = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", logging, "-cp", jars, program, str(file)]
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.kill()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
