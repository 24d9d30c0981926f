"""Frees gigabytes on the brokers' disk while a measurement runs."""

import contextlib
import os
import shutil
import tempfile
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from bench import franz, machine
from bench.cases import Case
from bench.clusters import Cluster, System

# The load "fill" writes this many records.
RECORDS = 1_000_000
# The files are removed this long after the measurement has begun.
DELAY_SECONDS = 1


def during(case: Case, system: System, cluster: Cluster) -> contextlib.AbstractContextManager[None]:
    if case.is_deletion_foreign:
        return _of_files(case, cluster)
    _delete_topic(case, system, cluster)
    return contextlib.nullcontext()


def _delete_topic(case: Case, system: System, cluster: Cluster) -> None:
    if system.program:
        cluster.run("config", "alter", "--cluster", "klamm.deleted.topic.retention.ms=0")
    topic = "bench-deleted"
    cluster.create_topic(topic, case.deleted_partitions, f"file.delete.delay.ms={1000 * DELAY_SECONDS}")
    franz.measure(replace(case, load="fill", rate=0), cluster, topic, 0, 1)
    os.sync()
    cluster.kafka_command("kafka-topics", "--delete", "--topic", topic)


@contextlib.contextmanager
def _of_files(case: Case, cluster: Cluster) -> Iterator[None]:
    folder = Path(tempfile.mkdtemp(dir=cluster.folder))
    content = os.urandom(RECORDS * case.size // case.deleted_partitions)
    for number in range(machine.REPLICAS * case.deleted_partitions):
        (folder / str(number)).write_bytes(content)
    os.sync()
    removal = threading.Timer(DELAY_SECONDS, shutil.rmtree, [folder])
    removal.start()
    try:
        yield
    finally:
        removal.join()
