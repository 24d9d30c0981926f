"""One round of measurements, in which the systems take turns with each case."""

import contextlib
import functools
import os
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path

from bench import deletions, franz, machine, perf_test
from bench.cases import CASES, JAVA_LOADS, Case, Question
from bench.clusters import KAFKA_HOME, Cluster, Report, System
from bench.encrypted import NODES

# Kafka deletes each case's topics before the next case begins.
RETENTION_CHECK = "log.retention.check.interval.ms=1000"
KAFKA_SETTINGS = ("log.segment.delete.delay.ms=1000", "log.initial.task.delay.ms=1000", RETENTION_CHECK)
# Without retention, a fast case would write more than 30 GB. Segments of the default size would never expire.
RETAINED_BYTES = 2 << 30
SEGMENT_BYTES = 128 << 20
TOPIC_PARTITIONS_MAX = 1000
STEAL_PERCENT_MAX = 5
DELETION_TIMEOUT_SECONDS = 300
# Many small requests make the JVM compile the produce, replication, fetch and transaction paths.
JIT_LOAD_SECONDS = {"tail-1000": 18, "transactions": 5, "full-6": 5}
# These cases take further paths. They join the warm-up only if they are measured.
OPTIONAL_JIT_LOAD_SECONDS = {"lz4": 2, "zstd": 2, "groups-20000": 3, "producers-200": 4}
JIT_PERCENT_MAX = 10
JIT_PASSES_MAX = 15
WINDOW_SECONDS = 3
# Both systems get these settings.
TOPIC_SETTINGS = ("min.insync.replicas=2",)

Run = tuple[Case, System]
Start = Callable[[], AbstractContextManager[Cluster]]


@dataclass
class Round:
    seconds: float
    # The length of one step of a case's warm-up.
    window_seconds: float
    tries_max: int
    # The Kafka cluster for all cases with load. Every other run gets a new cluster.
    kafka: Cluster | None
    save: Callable[[Report], None]
    failed: list[str] = field(default_factory=list)
    disk_megabytes_per_second: float = field(default_factory=machine.disk_megabytes_per_second)

    def run(self, runs: list[Run]) -> None:
        for case, system in runs:
            kafka = None if system.program else self.kafka
            self._record(case, system, functools.partial(reused, kafka) if kafka else system.start)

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
        settings = ["flush.messages=1"] if is_kafka_with_fsync else []
        if case.question is Question.THROUGHPUT and case.load in ("produce", "tail"):
            retention = f"retention.bytes={RETAINED_BYTES // case.partitions}"
            settings += [retention, f"segment.bytes={SEGMENT_BYTES}", "file.delete.delay.ms=0"]
            if system.program:
                for node in NODES:
                    broker = ["--entity-type", "brokers", "--entity-name", str(node)]
                    cluster.kafka_command("kafka-configs", "--alter", *broker, "--add-config", RETENTION_CHECK)
        topic = _create_topics(case, cluster, settings)
        # The previous case's writes and deletions must not reach the disk during this one.
        os.sync()
        steal, jit = machine.StealMeter(), machine.JitMeter(cluster.pids)
        if case.load in JAVA_LOADS:
            report = perf_test.measure(case, cluster, topic, self.seconds)
        elif case.deleted_partitions:
            with deletions.during(case, system, cluster):
                # A warm-up would outlast the deletion.
                report = franz.measure(case, cluster, topic, 0, self.seconds)
        else:
            window = 15 + 3 * case.partitions // 1000 if case.question is Question.IDLE else self.window_seconds
            report = franz.measure(case, cluster, topic, window, self.seconds)
        host = {"steal_percent": steal.percent(), "disk_megabytes_per_second": self.disk_megabytes_per_second}
        return {"case": case.name, "system": system.name, "jit_percent": jit.percent(), **host, **report}


def warm_up(kafka: Cluster, measured: list[Case]) -> None:
    """Applies load until the rate stops rising and the JIT compilers calm down."""
    loads = {case.name: OPTIONAL_JIT_LOAD_SECONDS.get(case.name) for case in measured} | JIT_LOAD_SECONDS
    best, steady = 0.0, 0
    for _ in range(JIT_PASSES_MAX):
        jit, reports = machine.JitMeter(kafka.pids), {}
        with reused(kafka):
            for case in CASES:
                if seconds := loads.get(case.name):
                    reports[case.name] = franz.measure(case, kafka, _create_topics(case, kafka, []), 0, seconds)
        rate, percent = reports["full-6"]["megabytes_per_second"], jit.percent()
        print(f"warming up: {rate:.0f} MB/s; JIT took {percent:.0f} % of Kafka's CPU time", file=sys.stderr)
        steady = 0 if rate >= best * perf_test.IMPROVEMENT_MIN else steady + 1
        best = max(best, rate)
        if steady >= perf_test.STEADY_WINDOWS and percent < JIT_PERCENT_MAX:
            return
    print(f"warning: Kafka is still warming up after {JIT_PASSES_MAX} passes", file=sys.stderr)


def _create_topics(case: Case, cluster: Cluster, settings: list[str]) -> str:
    """Returns the first topic, which gets the load."""
    prefix = f"bench-{uuid.uuid4().hex[:8]}"
    for first in range(0, case.partitions, TOPIC_PARTITIONS_MAX):
        partitions = min(TOPIC_PARTITIONS_MAX, case.partitions - first)
        cluster.create_topic(f"{prefix}-{first}", partitions, *TOPIC_SETTINGS, *settings)
    return f"{prefix}-0"


@contextlib.contextmanager
def reused(kafka: Cluster) -> Iterator[Cluster]:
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
