"""Finds and starts the `klamm` binary."""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ._types import Error

StrPath = str | os.PathLike[str]
STOP_TIMEOUT_SECONDS = 30


def binary_path() -> Path:
    """The binary that was installed with this package, whether or not its environment is active."""
    # The import is slow, and pytest loads this package in every run.
    from importlib import metadata

    # After `pip install --target`, the recorded path is wrong.
    candidates = [Path(__file__).parent.parent / "bin/klamm"]
    for distribution in metadata.distributions(name="klamm"):
        candidates += [Path(str(file.locate())) for file in distribution.files or [] if file.name == "klamm"]
    for candidate in candidates:
        if candidate.is_file():
            return candidate.resolve()
    raise Error("not-started", "the klamm binary is missing: install the package again, or pass `binary`")


def spawn(binary: StrPath | None, arguments: Sequence[StrPath], **options: Any) -> subprocess.Popen[bytes]:
    program = binary or binary_path()
    try:
        return subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, **options)
    except OSError as error:
        raise Error("not-started", f"cannot run {program}: {error}") from error


def stop(process: subprocess.Popen[bytes]) -> None:
    """SIGTERM lets the process end its nodes and remove their files."""
    process.terminate()
    try:
        process.wait(STOP_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
