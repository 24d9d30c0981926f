"""Runs Kafka's kafka-producer-perf-test or KeyedLoad.java, with the Java clients' default settings."""

import re
import secrets
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench import machine
from bench.cases import KEYED, Case, Question
from bench.clusters import HERE, KAFKA_HOME, PEER, Cluster, Report

PROGRESS = re.compile(r"(\d+) records (?:sent|consumed),")
LATENCY_COUNT = re.compile(r" (\d+):(\d+)")
PERCENTILES = {"p50": 0.5, "p99": 0.99, "p999": 0.999}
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
    # The records by their end-to-end latency in milliseconds.
    latencies: Counter[int]


def measure(case: Case, cluster: Cluster, topic: str, seconds: float) -> Report:
    subprocess.run([PEER, "setup"], check=True)
    with subprocess.Popen(_command(case, cluster, topic), stdout=subprocess.PIPE, text=True) as tool:
        watchdog = threading.Timer(TIMEOUT_SECONDS + seconds, tool.kill)
        watchdog.start()
        try:
            counts = (match for line in tool.stdout or [] if (match := PROGRESS.match(line)))
            began = time.monotonic()
            _warm_up(counts, cluster)
            warm_up_seconds = time.monotonic() - began
            window = _window(counts, cluster, seconds)
        finally:
            watchdog.cancel()
            tool.kill()
    megabytes = window.records * case.size / 1e6
    latencies = sorted(window.latencies.elements())
    ranks = {name: latencies[int(share * len(latencies))] for name, share in PERCENTILES.items() if latencies}
    return {
        "end_to_end_ms": ranks,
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
    command = ["java", "-Xmx512m", f"-Dlog4j.configurationFile={KAFKA_HOME}/log4j2.properties"]
    command += ["-cp", f"{KAFKA_HOME}/lib/*"]
    if case.load == KEYED:
        command += [f"{HERE}/KeyedLoad.java", cluster.bootstrap, topic]
        command += map(str, (case.size, case.rate, case.producers))
        return command + ([cluster.certificates.client] if cluster.certificates else [])
    # With --record-size, the tool would spend most of its time generating random values.
    payload = Path(cluster.folder) / "payload"
    payload.write_text(secrets.token_hex(case.size // 2))
    command += ["org.apache.kafka.tools.ProducerPerformance"]
    command += ["--bootstrap-server", cluster.bootstrap, "--topic", topic, "--payload-file", str(payload)]
    command += ["--num-records", "1000000000", "--throughput", "-1", "--reporting-interval", "1000"]
    if case.question is Question.TRANSACTIONS:
        command += ["--transaction-duration-ms", "100"]
    if cluster.certificates:
        command += ["--command-config", cluster.certificates.client]
    return command


def _warm_up(counts: Iterator[re.Match[str]], cluster: Cluster) -> None:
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


def _window(counts: Iterator[re.Match[str]], cluster: Cluster, seconds: float) -> Window:
    """Sums the tool's progress reports, each of which counts the records completed since the previous report."""
    start, cpu_seconds = time.monotonic(), machine.cpu_seconds(cluster.pids)
    records, latencies = 0, Counter[int]()
    for progress in counts:
        records += int(progress[1])
        latencies.update({int(ms): int(count) for ms, count in LATENCY_COUNT.findall(progress.string)})
        if (elapsed := time.monotonic() - start) >= seconds:
            return Window(elapsed, records, machine.cpu_seconds(cluster.pids) - cpu_seconds, latencies)
    raise subprocess.SubprocessError("the Java client has failed or timed out")
