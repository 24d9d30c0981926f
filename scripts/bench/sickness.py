"""Makes one broker sick from outside its process, so that Klamm and Apache Kafka get the same fault.

The caller must be root, in a network namespace and a mount namespace of its own. Each fault lasts for a `with` block.
"""

import contextlib
import itertools
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

DISK_BYTES = 8 << 30
PORT_REFRESH_SECONDS = 0.2
FOREVER = threading.TIMEOUT_MAX


def run(line: str, *arguments: str | Path) -> None:
    subprocess.run([*line.split(), *arguments], check=True, stdout=subprocess.DEVNULL)


@contextlib.contextmanager
def own_disk(folder: Path) -> Iterator[None]:
    """Mounts a new file system at `folder`, so that `stalling_disk` affects no other broker."""
    image = folder.with_suffix(".ext4")
    folder.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    run("mkfs.ext4 -q -E lazy_journal_init=1,nodiscard", image)
    run("mount -o loop,noinit_itable", image, folder)
    try:
        (folder / "lost+found").rmdir()
        yield
    finally:
        run("umount", folder)


@contextlib.contextmanager
def in_turns(*steps: tuple[Callable[[], None], float]) -> Iterator[None]:
    """Repeats the steps, each an action and the seconds to wait after it. The last action also ends the block."""
    done, failures = threading.Event(), []

    def repeat() -> None:
        try:
            for number, (action, seconds) in itertools.cycle(enumerate(steps, 1)):
                action()
                if number == len(steps) and done.is_set():
                    return
                done.wait(seconds)
        except (OSError, subprocess.CalledProcessError) as error:
            failures.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    if failures:
        raise failures[0]


def pausing_process(pid: int, stopped: float, running: float) -> contextlib.AbstractContextManager[None]:
    return in_turns((lambda: os.kill(pid, signal.SIGSTOP), stopped), (lambda: os.kill(pid, signal.SIGCONT), running))


def stalling_disk(folder: Path, frozen: float, working: float) -> contextlib.AbstractContextManager[None]:
    """A frozen file system blocks buffered writes too. Slow syncs alone would not delay Kafka."""
    return in_turns((lambda: run("fsfreeze -f", folder), frozen), (lambda: run("fsfreeze -u", folder), working))


def ports_of(pid: int) -> set[int]:
    """The local ports of the process's TCP sockets."""
    targets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            targets.add(os.readlink(descriptor))
    tables = [path for name in ("tcp", "tcp6") if (path := Path(f"/proc/{pid}/net/{name}")).exists()]
    rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    return {int(row[1].rpartition(":")[2], 16) for row in rows if f"socket:[{row[9]}]" in targets}


@contextlib.contextmanager
def _firewall(pid: int, hook: str, rule: str) -> Iterator[None]:
    """In `rule`, `@ports` stands for the process's ports, including those of later connections."""
    known: set[int] = set()

    def add_ports() -> None:
        if new := ports_of(pid) - known:
            known.update(new)
            run("nft", f"add element inet sick ports {{ {', '.join(map(str, new))} }}")

    chain = f"chain rules {{ type filter hook {hook} priority 0; {rule}; }}"
    run("nft", f"table inet sick {{ set ports {{ type inet_service; }}; {chain}; }}")
    try:
        with in_turns((add_ports, PORT_REFRESH_SECONDS)):
            yield
    finally:
        run("nft delete table inet sick")


def lossy_link(pid: int, percent: int) -> contextlib.AbstractContextManager[None]:
    """Drops some of the packets that the process should receive."""
    return _firewall(pid, "input", f"tcp dport @ports numgen random mod 100 < {percent} drop")


@contextlib.contextmanager
def narrow_link(pid: int, rate: str) -> Iterator[None]:
    """Limits the rate at which the process sends. Other packets have no class, and bypass the queue."""
    run("tc qdisc add dev lo root handle 1: htb")
    try:
        run(f"tc class add dev lo parent 1: classid 1:1 htb rate {rate}")
        run(f"tc qdisc add dev lo parent 1:1 tbf rate {rate} burst 16k latency 50ms")
        with _firewall(pid, "output", 'tcp sport @ports meta priority set "1:1"'):
            yield
    finally:
        run("tc qdisc delete dev lo root")
