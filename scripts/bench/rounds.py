"""One round of measurements, in which each system takes its turn with every case."""

import contextlib
import os
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path

from bench import franz, machine, perf_test
from bench.cases import PERF_TEST, Case, Question
from bench.clusters import KAFKA_HOME, Cluster, Report, System

TOPIC_PARTITIONS_MAX = 1000
STEAL_PERCENT_MAX = 5
DELETION_TIMEOUT_SECONDS = 300
# Many small requests of both kinds make the JVM compile the produce, replication and fetch paths.
JIT_LOAD = Case("warm-up", "", Question.LATENCY, "tail", rate=20_000)
JIT_WINDOW_SECONDS = 20
WINDOW_SECONDS = 3

Run = tuple[Case, System]
Start = Callable[[], AbstractContextManager[Cluster]]


@dataclass
class Round:
    seconds: float
    tries_max: int
    warms_up_jvm: bool
    save: Callable[[Report], None]
    failed: list[str] = field(default_factory=list)
    disk_megabytes_per_second: float = field(default_factory=machine.disk_megabytes_per_second)

    def run(self, runs: list[Run]) -> None:
        """Kafka keeps its JVMs for all cases with load. Every other run gets a new cluster."""
        shared = [(case, system) for case, system in runs if not system.program and case.question is not Question.IDLE]
        if shared:
            self._run_on_warm_kafka(shared)
        for case, system in runs:
            if (case, system) not in shared:
                self._record(case, system, system.start)

    def _run_on_warm_kafka(self, runs: list[Run]) -> None:
        kafka = runs[0][1]
        with kafka.start() as cluster:
            if self.warms_up_jvm:
                with _reused(cluster):
                    topic = _create_topics(JIT_LOAD, cluster, [])
                    report = franz.measure(JIT_LOAD, cluster, topic, JIT_WINDOW_SECONDS, 1)
                print(f"Kafka warmed up for {report['warm_up_seconds']:.0f} s", file=sys.stderr)
            for case, system in runs:
                self._record(case, system, lambda: _reused(cluster))

    def _record(self, case: Case, system: System, start: Start) -> None:
        """Saves the first try on a calm host, or else the calmest try."""
        tries: list[Report] = []
        try:
            while len(tries) < self.tries_max and all(report["steal_percent"] >= STEAL_PERCENT_MAX for report in tries):
                with start() as cluster:
                    tries.append(self._measure(case, system, cluster))
        except (subprocess.SubprocessError, AssertionError) as error:
            print(f"{case.name}, {system.name}: failed: {error}", file=sys.stderr)
            self.failed.append(f"{case.name}, {system.name}")
        else:
            self.save(min(tries, key=lambda report: float(report["steal_percent"])))

    def _measure(self, case: Case, system: System, cluster: Cluster) -> Report:
        is_kafka_with_fsync = not system.program and system.durability == "fsync"
        topic = _create_topics(case, cluster, ["flush.messages=1"] if is_kafka_with_fsync else [])
        # The previous case's writes and deletions must not reach the disk during this one.
        os.sync()
        steal = machine.StealMeter()
        if case.load == PERF_TEST:
            report = perf_test.measure(case, cluster, topic, self.seconds)
        else:
            window = 15 + 3 * case.partitions // 1000 if case.question is Question.IDLE else WINDOW_SECONDS
            report = franz.measure(case, cluster, topic, window, self.seconds)
        host = {"steal_percent": steal.percent(), "disk_megabytes_per_second": self.disk_megabytes_per_second}
        return {"case": case.name, "system": system.name, **host, **report}


def _create_topics(case: Case, cluster: Cluster, settings: list[str]) -> str:
    """Returns the first topic, which gets the load."""
    prefix = f"bench-{uuid.uuid4().hex[:8]}"
    for first in range(0, case.partitions, TOPIC_PARTITIONS_MAX):
        cluster.create_topic(f"{prefix}-{first}", min(TOPIC_PARTITIONS_MAX, case.partitions - first), *settings)
    return f"{prefix}-0"


@contextlib.contextmanager
def _reused(kafka: Cluster) -> Iterator[Cluster]:
    """Afterwards deletes the case's topics, and waits until their files are gone."""
    try:
        yield kafka
    finally:
        kafka.kafka_command("kafka-topics", "--delete", "--if-exists", "--topic", "bench-.*")
        deadline = time.monotonic() + DELETION_TIMEOUT_SECONDS
        while any(Path(KAFKA_HOME).glob("data*/bench-*")):
            if time.monotonic() > deadline:
                raise SystemExit(f"Kafka did not delete its topics within {DELETION_TIMEOUT_SECONDS} s")
            time.sleep(0.2)
