"""Runs Kafka's kafka-producer-perf-test, with the Java producer's default settings."""

import itertools
import re
import secrets
import subprocess
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench import machine
from bench.cases import Case, Question
from bench.clusters import KAFKA_HOME, PEER, Cluster, Report

PROGRESS = re.compile(r"(\d+) records sent, ")
TIMEOUT_SECONDS = 300
# The same rule as in franz-go/warmup.go. The windows are longer, because the client has a JIT compiler too.
WINDOW_SECONDS = 5
WINDOWS_MAX = 12
IMPROVEMENT_MIN = 1.05
STEADY_WINDOWS = 2


@dataclass(frozen=True)
class Window:
    seconds: float
    records: int
    cpu_seconds: float


def measure(case: Case, cluster: Cluster, topic: str, seconds: float) -> Report:
    subprocess.run([PEER, "setup"], check=True)
    with subprocess.Popen(_command(case, cluster, topic), stdout=subprocess.PIPE, text=True) as tool:
        watchdog = threading.Timer(TIMEOUT_SECONDS + seconds, tool.kill)
        watchdog.start()
        try:
            counts = (int(match[1]) for line in tool.stdout or [] if (match := PROGRESS.match(line)))
            began = time.monotonic()
            _warm_up(counts, cluster)
            warm_up_seconds = time.monotonic() - began
            window = _window(counts, cluster, seconds)
        finally:
            watchdog.cancel()
            tool.kill()
    megabytes = window.records * case.size / 1e6
    return {
        "seconds": window.seconds,
        "warm_up_seconds": warm_up_seconds,
        "records_per_second": window.records / window.seconds,
        "megabytes_per_second": megabytes / window.seconds,
        "brokers": {
            "cpu_seconds_per_gigabyte": window.cpu_seconds / megabytes * 1000,
            "rss_mib": [machine.rss_mib(pid) for pid in cluster.pids],
        },
    }


def _command(case: Case, cluster: Cluster, topic: str) -> list[str]:
    # With --record-size, the tool would spend most of its time generating random values.
    payload = Path(cluster.folder) / "payload"
    payload.write_text(secrets.token_hex(case.size // 2))
    command = ["java", "-Xmx512m", f"-Dlog4j.configurationFile={KAFKA_HOME}/log4j2.properties"]
    command += ["-cp", f"{KAFKA_HOME}/lib/*", "org.apache.kafka.tools.ProducerPerformance"]
    command += ["--bootstrap-server", cluster.bootstrap, "--topic", topic, "--payload-file", str(payload)]
    command += ["--num-records", "1000000000", "--throughput", "-1", "--reporting-interval", "1000"]
    if case.question is Question.TRANSACTIONS:
        command += ["--transaction-duration-ms", "100"]
    if cluster.certificates:
        command += ["--command-config", cluster.certificates.client]
    return command


def _warm_up(counts: Iterator[int], cluster: Cluster) -> None:
    best_rate = best_efficiency = 0.0
    steady = 0
    for _ in range(WINDOWS_MAX):
        window = _window(counts, cluster, WINDOW_SECONDS)
        rate, efficiency = window.records / window.seconds, window.records / window.cpu_seconds
        has_improved = rate >= best_rate * IMPROVEMENT_MIN or efficiency >= best_efficiency * IMPROVEMENT_MIN
        steady = 0 if has_improved else steady + 1
        if steady == STEADY_WINDOWS:
            return
        best_rate, best_efficiency = max(rate, best_rate), max(efficiency, best_efficiency)


def _window(counts: Iterator[int], cluster: Cluster, seconds: float) -> Window:
    """Sums the tool's progress reports, each of which counts the records acknowledged since the previous report."""
    start, cpu_seconds = time.monotonic(), machine.cpu_seconds(cluster.pids)
    for records in itertools.accumulate(counts):
        if (elapsed := time.monotonic() - start) >= seconds:
            return Window(elapsed, records, machine.cpu_seconds(cluster.pids) - cpu_seconds)
    raise subprocess.SubprocessError("kafka-producer-perf-test has failed or timed out")
