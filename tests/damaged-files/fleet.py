"""The nodes of one cluster, with an operator who restarts a node that exits, and requests to many partitions."""

import os
import re
import shutil
import signal
import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, Self

import wire
from harness import Node, Server, free_ports, until

SETTINGS = {
    "offsets_topic_num_partitions": 1,
    "transaction_state_log_num_partitions": 1,
    "retention_check_interval_ms": 1000,
    "checkpoint_interval_ms": 500,
    "tier_upload_interval_ms": 2000,
    "disk_reserve_bytes": 1 << 16,
    "journal_bytes": 1 << 20,
    "partition_threads": 1,
    "group_share_heartbeat_interval_ms": 100,
    "slow_request_ms": 0,
    "cluster_defaults": "auto.leader.rebalance.enable=false;auto.create.topics.enable=false",
}
# A node may exit once when it meets the damage, and once more to move an outdated store aside.
EXITS_MAX = 2
COMMAND_SECONDS = 180
# A single node without its metadata keeps running, but never becomes ready.
LOST_QUORUM = "refusing to form an empty quorum; run `klamm quorum recover`"


class Partition(NamedTuple):
    topic: str
    number: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.number}"


class State(NamedTuple):
    leader: int
    replicas: list[int]
    isr: list[int]


@dataclass(frozen=True)
class Setup:
    klamm: Path
    dynamic: Path
    old: Path | None
    has_scrub: bool
    folder: Path
    seed: int
    patience: float


class Refusal(Exception):
    """A single node refuses to start, and names the cause."""


def by_topic(entries: Mapping[Partition, tuple[Any, ...]]) -> list[tuple[str, list[Any]]]:
    topics = defaultdict(list)
    for (topic, number), values in entries.items():
        topics[topic].append((number, *values))
    return list(topics.items())


class Fleet:
    """Unlike `klamm dev`, it can give each start another binary, other roles and a preloaded library."""

    is_cancelled = False

    def __init__(self, setup: Setup, folder: Path, size: int) -> None:
        self.setup, self.folder, self.ids = setup, folder, list(range(1, size + 1))
        self.kafka, self.grpc, self.http = (dict(enumerate(free_ports(size), 1)) for _ in range(3))
        self.binary = setup.klamm
        self.preload: Path | None = None
        self.running: dict[int, Server] = {}
        self.exits: Counter[int] = Counter()
        self.damaged: set[int] = set()
        self.refusal = ""
        # Partitions whose folder is removed if a node blames it for an exit, so that the other cases can go on.
        self.expendable: set[Partition] = set()
        self.blamed: set[Partition] = set()

    def __enter__(self) -> Self:
        self.folder.mkdir(exist_ok=True)
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.running)

    def note(self, text: str) -> None:
        with (self.folder / "steps").open("a") as steps:
            print(time.strftime("%T", time.gmtime()), text, file=steps)

    def data(self, node: int) -> Path:
        return self.folder / f"node-{node}"

    def node(self, node: int) -> Node:
        return Node(self.data(node), ("127.0.0.1", self.kafka[node]), ("127.0.0.1", self.http[node]))

    def launch(self, node: int, **own: object) -> None:
        self.note(f"start {node} {own or ''}")
        settings = SETTINGS | {
            "node_id": node,
            "data_dir": self.data(node),
            "controllers": ",".join(f"{one}@127.0.0.1:{port}" for one, port in self.grpc.items()),
            "listeners": f"HOST://127.0.0.1:{self.kafka[node]}",
            "grpc_bind": f"127.0.0.1:{self.grpc[node]}",
            "http_bind": f"127.0.0.1:{self.http[node]}",
            "bucket_url": f"file://{self.folder}/bucket",
        }
        if self.setup.has_scrub and self.binary == self.setup.klamm:
            settings["scrub_bytes_per_second"] = 0
        environment = os.environ | ({"LD_PRELOAD": str(self.preload)} if self.preload else {})
        binary = self.setup.dynamic if self.preload else self.binary
        self.running[node] = Server(binary, settings | own, log=self.folder / f"log-{node}", env=environment)

    def start(self, *nodes: int, **own: object) -> None:
        for node in nodes:
            self.launch(node, **own)
        self.wait("the started nodes are ready", lambda: all(map(self.is_ready, nodes)))

    def is_ready(self, node: int) -> bool:
        return self.node(node).request("GET", "/readyz")[0] == 200

    def stop(self, *nodes: int, how: int = signal.SIGTERM) -> None:
        self.note(f"{signal.Signals(how).name} {nodes}")
        for node in nodes:
            self.running[node].send_signal(how)
        until("the nodes have exited", lambda: all(self.running[node].poll() is not None for node in nodes))
        for node in nodes:
            del self.running[node]

    def kill(self, *nodes: int) -> None:
        self.stop(*nodes, how=signal.SIGKILL)

    @contextmanager
    def frozen(self, node: int) -> Iterator[None]:
        if process := self.running.get(node):
            process.send_signal(signal.SIGSTOP)
            with suppress(ChildProcessError):
                os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield
        finally:
            if process:
                process.send_signal(signal.SIGCONT)

    def supervise(self) -> None:
        """Restarts a damaged node that has exited. If it keeps refusing, the runbook gives it an empty disk."""
        if self.is_cancelled:
            raise SystemExit
        for node, process in list(self.running.items()):
            if (code := process.poll()) is None:
                if self.ids == list(self.damaged) == [1] and LOST_QUORUM in (self.folder / "log-1").read_text():
                    raise Refusal(LOST_QUORUM)
                continue
            lines = (self.folder / f"log-{node}").read_text(errors="replace").splitlines() or [""]
            words = " ".join([line for line in lines[-4:] if not re.search(" (INFO|WARN) ", line)])[-700:]
            assert node in self.damaged, f"an intact node exits: {node}, {words}"
            if blamed := [one for one in self.expendable - self.blamed if re.search(rf"/{one}\b", lines[-1])]:
                self.blamed.add(blamed[0])
                shutil.rmtree(self.data(node) / str(blamed[0]), ignore_errors=True)
            else:
                self.exits[node] += 1
            if self.exits[node] > EXITS_MAX:
                is_clear = code in (1, 2) and re.search(f"node-{node}|data directory|quorum's store", words)
                assert is_clear, f"a node refuses to start without naming the damaged place: code {code}, {words}"
                self.refusal = words
                if len(self.ids) == 1:
                    raise Refusal(words)
                self.note(f"node {node} gets an empty disk")
                shutil.rmtree(self.data(node))
                self.damaged.remove(node)
            self.launch(node)

    def wait[Found](self, what: str, condition: Callable[[], Found]) -> Found:
        began = time.monotonic()

        def attempt() -> Any:
            self.supervise()
            with suppress(OSError):
                if found := condition():
                    return found
            time.sleep(min(0.3, (time.monotonic() - began) / 5))

        return until(what, attempt)

    def command(self, line: str) -> subprocess.CompletedProcess[str]:
        bootstrap = ",".join(f"127.0.0.1:{self.kafka[node]}" for node in self.running)
        words = [str(self.binary), f"--bootstrap={bootstrap}", *line.split()]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(words, cwd=self.folder, input="", text=True, timeout=COMMAND_SECONDS, **output)
        self.note(f"klamm {line}: exit code {done.returncode}\n{done.stdout}")
        return done

    def run(self, line: str) -> str:
        done = self.command(line)
        assert done.returncode == 0, f"klamm {line} fails: {done.stdout[-500:]}"
        return done.stdout

    def call(self, api: wire.Api, *values: Any) -> Any:
        """Asks any broker, preferably an intact one."""
        for node in sorted(self.running, key=lambda node: node in self.damaged):
            with suppress(OSError):
                return wire.call(self.kafka[node], api, *values)
        raise ConnectionError("no broker answers")

    def states(self) -> dict[Partition, State]:
        topics = self.call(wire.METADATA, -1)[-1]
        return {Partition(name, row[1]): State(*row[2:]) for _, name, _, rows in topics for row in rows}

    def active_controller(self) -> int:
        topics = self.call(wire.DESCRIBE_QUORUM, [("__cluster_metadata", [0])])[-1]
        return max([0, *(row[2] for _, rows in topics for row in rows)])

    def ask(self, node: int, api: wire.Api, *values: Any) -> dict[Partition, Any]:
        """Sends a request whose dictionary has each partition's fields, and returns those of the response."""
        if {} in values:
            return {}
        topics = wire.call(self.kafka[node], api, *(by_topic(one) if isinstance(one, dict) else one for one in values))
        at = int(api == wire.EPOCH_END)
        return {Partition(name, row.pop(at)): row for name, rows in topics[-1] for row in rows}

    def by_leader(self, partitions: Iterable[Partition]) -> dict[int, list[Partition]]:
        states, led = self.states(), defaultdict(list)
        for partition in partitions:
            if partition in states and states[partition].leader in self.running:
                led[states[partition].leader].append(partition)
        return led

    def coordinator(self, key_type: int) -> int:
        """The internal topics have one partition each, so the key does not matter."""
        _, error, _, node = self.call(wire.FIND_COORDINATOR, "any", key_type)
        if error:
            raise ConnectionError(f"no coordinator, error {error}")
        return node

    def elect(self, leaders: Mapping[Partition, int]) -> bool:
        """Asks for clean elections, and returns whether the nodes lead already."""
        states = self.states()
        wrong = {one: node for one, node in leaders.items() if one in states and states[one].leader != node}
        orders = {
            one: ([node, *(other for other in self.ids if other != node)],)
            for one, node in wrong.items()
            if states[one].replicas[0] != node
        }
        if orders:
            self.call(wire.REASSIGN, 5000, by_topic(orders))
        if ready := {one: () for one, node in wrong.items() if node in states[one].isr}:
            self.call(wire.ELECT_LEADERS, by_topic(ready), 5000)
        return not wrong

    def lead(self, leaders: Mapping[Partition, int]) -> None:
        def is_settled() -> bool:
            return self.elect(leaders) and all(len(state.isr) == len(self.ids) for state in self.states().values())

        self.wait("the chosen nodes lead full ISRs", is_settled)
