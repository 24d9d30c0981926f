"""Measures share groups with the Java clients in Queues.java and KeyOrder.java."""

import contextlib
import itertools
import os
import select
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.clusters import HERE, KAFKA_HOME, PEER, Cluster, Report
from bench.machine import JitMeter, StealMeter
from bench.rounds import JIT_PERCENT_MAX

TIMEOUT_SECONDS = 300
BACKLOG_RECORDS_MIN, BACKLOG_RECORDS_MAX = 20_000, 1_500_000
# The warm-up and the rounds share a topic and a group. New ones could get a leader or coordinator with a cold JVM.
SPEED_QUEUE = "speed"
# The kinds of group that KeyOrder.java compares, with their settings. A classic group has none.
KEY_ORDER_GROUPS = {"classic": None, "unordered": "false", "key order": "true"}
# Java's default for max.poll.records, and a value that suits 10 ms of work per record.
POLL_RECORDS = (500, 10)


@dataclass
class Driver:
    process: subprocess.Popen[str]
    log: Path
    # The intended duration of a latency measurement, and of a drain.
    seconds: int

    def warm_up(self, cluster: Cluster, consumers: int, seconds_max: float) -> None:
        """Repeats the measurement until the JIT compilers of the brokers and of the client calm down."""
        deadline = time.monotonic() + seconds_max
        with self._group(cluster, SPEED_QUEUE, consumers):
            while time.monotonic() < deadline:
                report = self._measure(cluster)
                brokers, client = report["jit_percent"], report["client_jit_percent"]
                print(f"warming up: JIT {brokers:.0f} % in the brokers, {client:.0f} % in the client", file=sys.stderr)
                if max(brokers, client) < JIT_PERCENT_MAX:
                    return

    def measure(self, cluster: Cluster, consumers: int) -> Report:
        with self._group(cluster, SPEED_QUEUE, consumers):
            return self._measure(cluster)

    def kill_leader(self, cluster: Cluster, consumers: int, backoff_ms: int) -> tuple[int, float]:
        """Returns the killed broker, and the gap in deliveries in milliseconds."""
        with self._group(cluster, f"bench-{uuid.uuid4().hex[:8]}", consumers, backoff_ms) as leader:
            return leader, self._ask("kill", cluster.pids[leader - 1])[0]

    def measure_key_order(self, cluster: Cluster) -> Iterator[Report]:
        """Needs KeyOrder.java. Each group works on the same backlog from its beginning."""
        cluster.create_topic("keyed", 1)
        self._ask("fill", cluster.bootstrap, "keyed")
        os.sync()
        for number, (poll_records, (kind, ordered)) in enumerate(
            itertools.product(POLL_RECORDS, KEY_ORDER_GROUPS.items())
        ):
            group, steal = f"workers-{number}", StealMeter()
            if ordered:
                settings = ["share.auto.offset.reset=earliest", f"klamm.share.key.order.enable={ordered}"]
                cluster.run("config", "alter", "--group", group, *settings)
            elif poll_records != POLL_RECORDS[0]:
                continue
            rate, disorders = self._ask("work", group, "share" if ordered else "classic", poll_records, self.seconds)
            if disorders and kind != "unordered":
                raise SystemExit(f"{kind}: {disorders:.0f} records were processed out of order")
            yield {
                "group": kind,
                "poll_records": poll_records,
                "records_per_second": rate,
                "disorders": disorders,
                "steal_percent": steal.percent(),
            }

    def _measure(self, cluster: Cluster) -> Report:
        # Earlier writes must not reach the disk during a measurement.
        os.sync()
        steal, brokers, client = StealMeter(), JitMeter(cluster.pids), JitMeter([str(self.process.pid)])
        p50, p99 = self._ask("latency", self.seconds)
        # A trial run sizes the backlog, because a cold JVM would need minutes for the largest one.
        backlog = int(self._drain(BACKLOG_RECORDS_MIN) * self.seconds)
        backlog = min(max(backlog, BACKLOG_RECORDS_MIN), BACKLOG_RECORDS_MAX)
        return {
            "records_per_second": self._drain(backlog),
            "backlog_records": backlog,
            "p50_ms": p50,
            "p99_ms": p99,
            "steal_percent": steal.percent(),
            "jit_percent": brokers.percent(),
            "client_jit_percent": client.percent(),
        }

    def _drain(self, records: int) -> float:
        self._ask("fill", records)
        os.sync()
        return self._ask("drain")[0]

    @contextlib.contextmanager
    def _group(self, cluster: Cluster, name: str, consumers: int, backoff_ms: int = 0) -> Iterator[int]:
        """Starts the consumers of the topic and group with this name, and yields the partition's leader."""
        if name not in cluster.kafka_command("kafka-topics", "--list").split():
            cluster.run("config", "alter", "--group", name, "share.auto.offset.reset=earliest")
            cluster.create_topic(name, 1)
        yield int(self._ask("join", cluster.bootstrap, name, consumers, backoff_ms)[0])
        self._ask("leave")

    def _ask(self, *command: object) -> list[float]:
        assert self.process.stdout
        print(*command, file=self.process.stdin, flush=True)
        ready = select.select([self.process.stdout], [], [], TIMEOUT_SECONDS)[0]
        answer = self.process.stdout.readline() if ready else ""
        if not answer:
            raise SystemExit(f"The Java client failed at '{command[0]}'. Its log ends:\n{self.log.read_text()[-4000:]}")
        return [float(word) for word in answer.split()]


@contextlib.contextmanager
def start_driver(seconds: int, program: str = "Queues.java") -> Iterator[Driver]:
    subprocess.run([PEER, "setup"], check=True)
    command = ["java", "-Xms1g", "-Xmx1g", f"-Dlog4j.configurationFile={KAFKA_HOME}/log4j2.properties"]
    command += ["-cp", f"{KAFKA_HOME}/lib/*", f"{HERE}/{program}"]
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True) as process,
    ):
        try:
            yield Driver(process, Path(log.name), seconds)
        finally:
            process.kill()


def restart_kafka_broker(kafka: Cluster, node: int) -> None:
    """Returns when the broker's replicas are in sync again."""
    subprocess.run([PEER, "restart", str(node)], check=True)
    kafka.pids[node - 1] = subprocess.check_output([PEER, "pid", str(node)], text=True).strip()
    kafka.wait_for_brokers()
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while kafka.kafka_command("kafka-topics", "--describe", "--under-replicated-partitions").strip():
        if time.monotonic() > deadline:
            raise SystemExit(f"Kafka's broker {node} did not catch up within {TIMEOUT_SECONDS} s")
        time.sleep(0.5)
