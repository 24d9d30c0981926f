"""Measures the machine itself: its steal time, its disk, and the resources that processes use."""

import contextlib
import mmap
import os
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

REPLICAS = 3
BLOCK_BYTES = 4 << 20
DISK_SECONDS = 2


class StealMeter:
    """Steal time is CPU time that a virtual machine's host has given to other guests."""

    def __init__(self) -> None:
        self._before = self._ticks()

    def percent(self) -> float:
        ticks = [now - then for now, then in zip(self._ticks(), self._before, strict=True)]
        return 100 * ticks[-1] / max(1, sum(ticks))

    @staticmethod
    def _ticks() -> list[int]:
        return [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]


def disk_megabytes_per_second() -> float:
    """The rate at which the disk stores three new files at once, with direct I/O and a final sync."""
    os.sync()
    with tempfile.TemporaryDirectory() as folder, mmap.mmap(-1, BLOCK_BYTES, mmap.MAP_PRIVATE) as block:
        # Scattered small pages would halve the rate of a virtual disk.
        with contextlib.suppress(OSError):
            block.madvise(mmap.MADV_HUGEPAGE)
        block.write(os.urandom(BLOCK_BYTES))
        start = time.monotonic()

        def write(number: int) -> int:
            descriptor = os.open(Path(folder) / str(number), os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
            with open(descriptor, "wb", buffering=0) as file:
                while time.monotonic() - start < DISK_SECONDS:
                    file.write(block)
                os.fdatasync(descriptor)
                return file.tell()

        with ThreadPoolExecutor(REPLICAS) as writers:
            return sum(writers.map(write, range(REPLICAS))) / 1e6 / (time.monotonic() - start)


def cpu_seconds(pids: list[str]) -> float:
    return sum(int(ticks) for pid in pids for ticks in _stat(pid)[11:13]) / os.sysconf("SC_CLK_TCK")


class JitMeter:
    """Measures how much of the JVMs' CPU time goes to their JIT compilers."""

    def __init__(self, pids: list[str]) -> None:
        self._pids = pids
        self._compilers, self._total = self._compiler_seconds(), cpu_seconds(pids)

    def percent(self) -> float:
        compilers = sum(now - self._compilers.get(task, 0) for task, now in self._compiler_seconds().items())
        return 100 * compilers / max(0.01, cpu_seconds(self._pids) - self._total)

    def _compiler_seconds(self) -> dict[Path, float]:
        return {task: used for pid in self._pids for task, used in thread_seconds(pid, "Compiler").items()}


def thread_seconds(pid: str, name: str = "") -> dict[Path, float]:
    """The CPU time of each thread whose name contains `name`."""
    seconds = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        # A thread may end at any time.
        with contextlib.suppress(OSError):
            if name in (task / "comm").read_text():
                seconds[task] = cpu_seconds([str(task.relative_to("/proc"))])
    return seconds


def rss_mib(pid: str) -> float:
    return int(_stat(pid)[21]) * mmap.PAGESIZE / (1 << 20)


def _stat(pid: str) -> list[str]:
    """The fields after the process's name, which may contain spaces."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
