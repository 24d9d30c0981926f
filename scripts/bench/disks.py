"""Mounts an emulated disk of `klamm-faults`, with the throughput and the IOPS of a benchmark's options."""

import argparse
import contextlib
import subprocess
import sys
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def disk(options: argparse.Namespace, folder: str) -> Iterator[Callable[[], int]]:
    """Yields a function that returns the bytes written."""
    command = [options.faults, "disks", folder, "--disk-latency=1"]
    command += [f"--disk-throughput={options.throughput}", f"--disk-iops={options.iops}"]
    # In its own session, the program survives Ctrl-C until the brokers have stopped, and then unmounts the disk.
    with subprocess.Popen(command, 0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as program:

        def written() -> int:
            assert program.stdin and program.stdout
            program.stdin.write(b"\n")
            return int(program.stdout.readline() or sys.exit(f"{folder} is not mounted"))

        written()
        yield written
