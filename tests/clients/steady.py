"""Runs third-party clients that write or read steadily, as processes with a common interface.

A client's arguments are ROLE BOOTSTRAP TOPIC NAME PARTITIONS [SETTING...]. The roles are `produce`, `transact`,
`consume`, `share` and `admin`, and NAME is the group or the transactional id. A producer sends the next number to each
of PARTITIONS every INTERVAL_MS, an environment variable. The client prints `sending` before each number, `record
PARTITION NUMBER` for each acknowledged number or consumed offset, `revoked` when it loses partitions, and `error TEXT`.
If the variable VISITED names a topic, a group consumer first connects to the leaders of that topic. An admin client
describes TOPIC once, and then keeps listing the groups of all brokers; each listing counts as a record of partition 0.
The cluster may be Klamm's or Kafka's.
"""

import contextlib
import itertools
import os
import socket
import struct
import subprocess
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple, Self

from harness import host_and_port, until

HERE = Path(__file__).resolve().parent
# The old releases of the clients have no builds for later versions.
OLD_PYTHON = "python3.11"
BROKERS = (1, 2, 3)
FEED, ASIDE, LOAD = "feed", "aside", "load"
FIND_COORDINATOR = 10


class Client(NamedTuple):
    """`library` is a name in requirements/, or `java`, `franz-go` or `kcat`. NAME==VERSION is another release."""

    library: str
    role: str
    settings: str = ""

    def writes(self) -> bool:
        return self.role in ("produce", "transact")


class Running:
    """A client's process, and its reports so far."""

    def __init__(
        self, client: Client, command: Sequence[str], topic: str, partitions: Sequence[int], log: Path
    ) -> None:
        self.client, self.topic, self.partitions, self.log = client, topic, partitions, log
        self.numbers: dict[int, list[int]] = defaultdict(list)
        self.times: dict[int, list[float]] = defaultdict(list)
        self.sent_at: list[float] = []
        self.troubles: list[str] = []
        with log.open("w") as errors:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True)
        self._listener = threading.Thread(target=self._listen)
        self._listener.start()

    def _listen(self) -> None:
        for line in self.process.stdout or []:
            kind, *words = line.split()
            if kind == "record":
                self.numbers[int(words[0])].append(int(words[1]))
                self.times[int(words[0])].append(time.monotonic())
            elif kind == "sending":
                self.sent_at.append(time.monotonic())
            else:
                self.troubles.append(line.strip())

    def has_advanced_since(self, moment: float) -> bool:
        assert self.process.poll() is None, f"{self.client} has exited: {self.troubles} {self.log.read_text()[-2000:]}"
        return all(self.times[one] and self.times[one][-1] > moment for one in self.partitions)

    def longest_pause(self, begin: float, end: float) -> float:
        """The longest time without a record in any one partition."""
        moments = ([begin, *(at for at in self.times[one] if begin < at < end), end] for one in self.partitions)
        return max(later - earlier for times in moments for earlier, later in itertools.pairwise(times))

    def latencies(self, begin: float, end: float) -> list[float]:
        """The latencies of the records sent in this period, in order of size. A pending record counts with its age."""
        now, numbers = time.monotonic(), [number for number, at in enumerate(self.sent_at[:]) if begin <= at < end]
        answers = [dict(zip(self.numbers[one][:], self.times[one][:], strict=False)) for one in self.partitions]
        return sorted(times.get(number, now) - self.sent_at[number] for times in answers for number in numbers)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        self._listener.join()


class Scene(contextlib.ExitStack):
    """Clients on a cluster of three brokers. Klamm's client feeds the consumers, so no slow producer delays them."""

    def __init__(self, klamm: str, bootstrap: str, interval_ms: int = 25) -> None:
        super().__init__()
        self.klamm, self.bootstrap, self.interval_ms = klamm, bootstrap, interval_ms
        self.running: list[Running] = []
        self.feeders: list[subprocess.Popen[bytes]] = []
        self._names = (f"name-{number}" for number in itertools.count())

    def __enter__(self) -> Self:
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self._create(FEED)
        return self

    def _create(self, topic: str, leaders: Sequence[int] = BROKERS, hosts: Sequence[int] = BROKERS) -> dict[int, int]:
        """Returns the leader of each partition."""
        lists = ([leader, *(other for other in hosts if other != leader)] for leader in leaders)
        assignment = ",".join(":".join(map(str, replicas)) for replicas in lists)
        create = ["kafka-topics", "--bootstrap-server", self.bootstrap, "--create", "--topic", topic]
        create += ["--replica-assignment", assignment]
        subprocess.run(create, executable=self.klamm, check=True, stdout=subprocess.DEVNULL)
        return dict(enumerate(leaders))

    def start_load(self, record_bytes: int) -> None:
        """Fills the links between the brokers with larger records."""
        self._feed(LOAD, list(self._create(LOAD)), record_bytes)

    def _feed(self, topic: str, partitions: Sequence[int], record_bytes: int = 1) -> None:
        for partition in partitions:
            command = [self.klamm, "-b", self.bootstrap, "--timeout=300", "produce", topic, f"--partition={partition}"]
            # The topic exists, but a new Kafka broker may not know it yet. With --create, the producer waits for it.
            feeder = subprocess.Popen([*command, "--create"], stdin=subprocess.PIPE, bufsize=0)
            self.feeders.append(self.enter_context(feeder))
            self.callback(feeder.kill)
            threading.Thread(target=feed, args=(feeder, self.interval_ms, record_bytes), daemon=True).start()

    def start(self, client: Client, coordinator: int, avoided: int | None = None) -> None:
        """The client uses one partition on each broker, except on `avoided`."""
        topic, partitions = f"topic-{len(self.running)}", list(range(len(BROKERS)))
        if client.writes():
            partitions = [partition for partition, leader in self._create(topic).items() if leader != avoided]
        elif avoided:
            partitions = list(self._create(topic, [broker for broker in BROKERS if broker != avoided]))
            self._feed(topic, partitions)
        else:
            topic = FEED
            if all(one.topic != FEED or one.client.role == "admin" for one in self.running):
                self._feed(FEED, partitions)
        self._launch(client, coordinator, topic, partitions)

    def start_bystander(self, client: Client, survivors: Sequence[int]) -> None:
        """The client's replicas and coordinator are on the survivors. A consumer's other connections are idle."""
        partitions = range(len(survivors))
        if client.role == "admin":
            self._launch(client, survivors[0], FEED, [0])
            return
        if client.writes():
            topic = f"topic-{len(self.running)}"
            self._launch(client, survivors[0], topic, list(self._create(topic, survivors, survivors)))
            return
        if all(one.topic != ASIDE for one in self.running):
            self._create(ASIDE, survivors, survivors)
            self._feed(ASIDE, partitions)
        self._launch(client, survivors[0], ASIDE, partitions, visited=FEED)

    def _launch(
        self, client: Client, coordinator: int, topic: str, partitions: Sequence[int], visited: str = ""
    ) -> None:
        name = self.name_at(coordinator, is_transactional=client.role == "transact")
        arguments = [client.role, self.bootstrap, topic, name, ",".join(map(str, partitions)), *client.settings.split()]
        if client.library == "kcat":
            command = ["kcat", "-b", self.bootstrap, "-u", "-f", r"record %p %o\n", "-G", name, topic]
        else:
            variables = [f"INTERVAL_MS={self.interval_ms}", f"VISITED={visited}"]
            command = ["env", *variables, *program(client.library, self.folder), *arguments]
        self.running.append(Running(client, command, topic, partitions, self.folder / f"{name}.log"))
        self.callback(self.running[-1].stop)

    def wait_until_steady(self) -> None:
        now = time.monotonic()
        for one in self.running:
            until(f"{one.client} works", lambda one=one: one.has_advanced_since(now))  # type: ignore[misc]

    def name_at(self, coordinator: int, *, is_transactional: bool) -> str:
        """An unused group or transactional id that this broker coordinates."""
        return next(name for name in self._names if self._coordinator(name, is_transactional) == coordinator)

    def _coordinator(self, name: str, is_transactional: bool) -> int:
        def found() -> tuple[int] | None:
            request = struct.pack(">hhihh", FIND_COORDINATOR, 1, 0, 0, len(name))
            request += name.encode() + bytes([is_transactional])
            with socket.create_connection(host_and_port(self.bootstrap.split(",")[0])) as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)
                stream = connection.makefile("rb")
                response = stream.read(int.from_bytes(stream.read(4)))
            error, message_length = struct.unpack_from(">hh", response, 8)
            return None if error else struct.unpack_from(">i", response, 12 + max(message_length, 0))

        answer = until(f"{name} has a coordinator", found)
        assert answer
        return answer[0]


def feed(feeder: subprocess.Popen[bytes], interval_ms: int, record_bytes: int) -> None:
    with contextlib.suppress(OSError, ValueError):
        while feeder.stdin:
            feeder.stdin.write(b"x" * record_bytes + b"\n")
            time.sleep(interval_ms / 1000)


def program(library: str, folder: Path) -> list[str]:
    """Builds or installs the library's client if necessary."""
    name, _, version = library.partition("==")
    if name == "franz-go":
        return go_program(version, folder)
    if name == "java":
        return java_program(version, folder)
    command = [HERE / "environment", library]
    if version:
        (folder / "requirements.txt").write_text(library)
        command = [HERE / "environment", f"steady-{name}-{version}", folder / "requirements.txt", OLD_PYTHON]
    environment = subprocess.check_output(command, text=True).strip()
    return [f"{environment}/bin/python", str(HERE / "steady_client.py")]


def go_program(version: str, folder: Path) -> list[str]:
    binary, options = folder / f"steady{version}", []
    if not binary.exists():
        if version:
            module = folder / f"{version}.mod"
            module.write_text(f"module steady\ngo 1.27\nrequire github.com/twmb/franz-go v{version}\n")
            options = [f"-modfile={module}", "-mod=mod"]
        subprocess.run(["go", "build", *options, "-o", binary, "./steady"], check=True, cwd=HERE / "franz-go")
    return [str(binary)]


def java_program(version: str, folder: Path) -> list[str]:
    home = os.environ.get("KAFKA_HOME") or os.path.join(tempfile.gettempdir(), "kafka-peer")
    setup = [HERE / "../../scripts/kafka-peer/cluster", "setup"]
    if not (folder / "SteadyClient.class").exists():
        subprocess.run(setup, check=True)
        compiler = ["javac", "-proc:none", "-cp", f"{home}/lib/*", "-d", str(folder)]
        subprocess.run([*compiler, HERE / "SteadyClient.java"], check=True)
    if version:
        home += f"-{version}"
        subprocess.run(setup, check=True, env={**os.environ, "KAFKA_HOME": home, "KAFKA_VERSION": version})
    options = ["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    options += [f"-Dlog4j.configurationFile={home}/log4j2.properties", "-cp", f"{folder}:{home}/lib/*"]
    return ["java", *options, "SteadyClient"]
