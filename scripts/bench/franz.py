"""Measures a cluster with the Go client franz-go."""
import functools
import json
import os
import shutil
import subprocess

from bench.cases import Case, Question
from bench.clusters import HERE, Cluster, Report

WARM_UP_WINDOWS_MAX = 12
KEYS = 100_000


@functools.cache
def build() -> str:
    """The path of the program. Go builds it again only if its source has changed."""
    if not shutil.which("go"):
        raise SystemExit("The measurements with franz-go need Go (https://go.dev/dl).")
    target = os.environ.get("CARGO_TARGET_DIR") or os.path.join(HERE, "..", "..", "target")
    program = os.path.join(os.path.abspath(target), "clients", "franz-bench")
    subprocess.run(["go", "build", "-o", program, "."], check=True, cwd=os.path.join(HERE, "franz-go"))
    return program


def measure(case: Case, cluster: Cluster, topic: str, window_seconds: float, seconds: float) -> Report:
    windows = WARM_UP_WINDOWS_MAX if window_seconds else 0
    login = cluster.login if case.is_secure else None
    brokers = login.bootstrap if login else cluster.bootstrap
    command = [build(), case.load, "-brokers", brokers, "-topic", topic, "-pids", ",".join(cluster.pids)]
    command += ["-bytes", str(case.size), "-rate", str(case.rate), "-linger", case.linger]
    command += ["-producers", str(case.producers), "-groups", str(case.groups)]
    if case.producers > 1:
        # Without keys, all producers would visit the partitions in step.
        command += ["-keys", str(KEYS)]
    if case.batch_bytes:
        command += ["-batch-bytes", str(case.batch_bytes)]
    if case.compression:
        command += ["-json", "-compression", case.compression]
    if case.question is Question.LATENCY:
        command += ["-sync-in", cluster.folder]
    if login:
        command += ["-scram", f"{login.user}:{login.password}"]
    if cluster.certificates:
        command += ["-ca", cluster.certificates.authority]
    command += ["-warm-up", f"{window_seconds}s", "-warm-ups-max", str(windows), "-time", f"{seconds}s"]
    report: Report = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    return report
