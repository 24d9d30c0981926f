"""Compares a mirror with MirrorMaker 2, and times the promotion of 100 partitions.

Each round adds a backlog to a Kafka topic. The mirror and MirrorMaker take turns to copy it into the same Klamm
cluster, where franz-go writes 1,000 records/s to another topic. Needs Java, Maven and Go.
"""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from bench import franz, machine
from bench.clusters import System
from bench.tables import spread

from move import records
from move.clusters import TIMEOUT_SECONDS, Cluster, say, scratch, until
from move.java import start_mirror_maker

PARTITIONS = 12
RECORD_BYTES = 1024
BASELINE_SECONDS = 3
POLL_SECONDS = 0.05
RATE_LIMIT_MIB = 50
# One replica at the source, and three for each of the two copies.
STORED_COPIES = 7
# One task per core, with large batches and buffers. The session must outlast the mirror's turn.
MIRROR_MAKER = f"""
clusters=kafka,klamm
kafka->klamm.enabled=true
kafka->klamm.topics=backlog
replication.factor=3
tasks.max={len(os.sched_getaffinity(0))}
emit.checkpoints.enabled=false
sync.topic.acls.enabled=false
offset.lag.max=10000
kafka.consumer.max.poll.records=5000
kafka.consumer.receive.buffer.bytes=-1
kafka.consumer.max.partition.fetch.bytes=2097152
kafka->klamm.producer.override.batch.size=524288
kafka->klamm.producer.override.linger.ms=20
kafka->klamm.producer.override.send.buffer.bytes=-1
kafka->klamm.producer.override.max.request.size=8388608
kafka->klamm.producer.override.enable.idempotence=true
kafka->klamm.producer.override.max.in.flight.requests.per.connection=5
klamm.session.timeout.ms=300000
klamm.rebalance.timeout.ms=300000
"""


@dataclass(frozen=True)
class Run:
    start: float
    end: float
    megabytes_per_second: float
    cpu_seconds_per_gigabyte: float
    steal_percent: float


@dataclass
class Copier:
    name: str
    topic: str
    resume: Callable[[], object]
    pause: Callable[[], object]
    runs: list[Run] = field(default_factory=list)


@dataclass
class Bench:
    folder: Path
    kafka: Cluster
    klamm: Cluster
    pids: list[str]

    def fill(self, topic: str, megabytes: int) -> None:
        command = [franz.build(), "fill", "-brokers", self.kafka.bootstrap, "-topic", topic]
        subprocess.check_output([*command, "-records", str(megabytes * 1_000_000 // RECORD_BYTES)])

    def copy(self, copier: Copier) -> Run:
        """The clock starts when the first records arrive, so that the delay of resuming does not count."""
        os.sync()
        wanted, before = sum(self.kafka.end_offsets("backlog")), sum(self.klamm.end_offsets(copier.topic))
        steal, cpu_seconds = machine.StealMeter(), machine.cpu_seconds(self.pids)
        start = progressed = time.time()
        copier.resume()
        copied = before
        while (size := sum(self.klamm.end_offsets(copier.topic))) < wanted:
            if size == before:
                start = time.time()
            if size > copied:
                copied, progressed = size, time.time()
            assert time.time() - progressed < TIMEOUT_SECONDS, f"{copier.name} is stuck"
            time.sleep(POLL_SECONDS)
        end, megabytes = time.time(), (wanted - before) * RECORD_BYTES / 1e6
        cpu_seconds = machine.cpu_seconds(self.pids) - cpu_seconds
        run = Run(start, end, megabytes / (end - start), 1000 * cpu_seconds / megabytes, steal.percent())
        copier.pause()
        say(f"{copier.name}: {run.megabytes_per_second:.0f} MB/s, {run.steal_percent:.1f} % steal")
        return run

    def mirror(self, name: str) -> Copier:
        run = self.klamm.run
        return Copier(name, "backlog", lambda: run("mirror", "resume", "old"), lambda: run("mirror", "pause", "old"))

    @contextlib.contextmanager
    def mirror_maker(self) -> Iterator[Copier]:
        """The process is suspended between its turns, so that it keeps its compiled code."""
        servers = f"kafka.bootstrap.servers={self.kafka.bootstrap}\nklamm.bootstrap.servers={self.klamm.bootstrap}\n"
        with start_mirror_maker(self.folder, MIRROR_MAKER + servers, "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC") as jvm:
            self.pids.append(str(jvm.pid))
            backlog = self.kafka.end_offsets("backlog")
            until("MirrorMaker has caught up", lambda: self.klamm.end_offsets("kafka.backlog") == backlog)
            send = jvm.send_signal
            yield Copier("MirrorMaker 2", "kafka.backlog", lambda: send(signal.SIGCONT), lambda: send(signal.SIGSTOP))
            self.pids.pop()

    @contextlib.contextmanager
    def local_producer(self) -> Iterator[None]:
        self.klamm.create_topic("live", 6)
        command = [franz.build(), "produce", "-brokers", self.klamm.bootstrap, "-topic", "live", "-rate", "1000"]
        command += ["-warm-up", "1s", "-time", "24h", "-latencies", str(self.folder / "latencies")]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as producer:
            try:
                yield
            finally:
                producer.send_signal(signal.SIGINT)
        assert producer.returncode == 0, "the local producer failed"

    def latency_ms(self, start: float, end: float, share: float) -> float:
        """Selects records by their send time, so that a stall at the end of the interval counts."""
        lines = (map(int, line.split()) for line in (self.folder / "latencies").read_text().splitlines())
        latencies = sorted(latency for at, latency in lines if start <= (at - latency) / 1e6 < end)
        return latencies[int(share * len(latencies))] / 1000

    def row(self, copier: Copier) -> str:
        columns = [
            [run.megabytes_per_second for run in copier.runs],
            [run.cpu_seconds_per_gigabyte for run in copier.runs],
            *([self.latency_ms(run.start, run.end, share) for run in copier.runs] for share in (0.5, 0.99)),
            [run.steal_percent for run in copier.runs],
        ]
        return f"| {copier.name} | {' | '.join(map(spread, columns))} |"


def compare_copiers(bench: Bench, options: argparse.Namespace) -> None:
    bench.kafka.create_topic("backlog", PARTITIONS, "min.insync.replicas=1", replicas=1)
    bench.fill("backlog", 10)
    bench.klamm.run("mirror", "create", "old", "--from", bench.kafka.bootstrap, "--topics=backlog", "--rate=unlimited")
    bench.klamm.wait_for_copy(bench.kafka, "backlog")
    mirror, limited = bench.mirror("klamm mirror"), bench.mirror(f"klamm mirror --rate {RATE_LIMIT_MIB}MiB")
    with bench.local_producer():
        with bench.mirror_maker() as mirror_maker:
            copiers = [mirror_maker, mirror]
            for copier in copiers:
                copier.pause()
            baseline = time.time(), time.time() + BASELINE_SECONDS
            time.sleep(BASELINE_SECONDS)
            for number in range(-options.warm_ups, options.runs):
                say("warm-up" if number < 0 else f"run {number + 1}")
                bench.fill("backlog", options.megabytes)
                copiers.reverse()
                for copier in copiers:
                    run = bench.copy(copier)
                    if number >= 0:
                        copier.runs.append(run)
        bench.klamm.run("mirror", "rate", "old", f"{RATE_LIMIT_MIB}MiB")
        bench.fill("backlog", options.megabytes)
        limited.runs.append(bench.copy(limited))
    print(f"\n| copying {options.megabytes} MB | MB/s | CPU s/GB | producer's p50 ms | producer's p99 ms | steal % |")
    print("| --- | --: | --: | --: | --: | --: |")
    print(f"| no copy | | | {bench.latency_ms(*baseline, 0.5):.1f} | {bench.latency_ms(*baseline, 0.99):.1f} | |")
    print(*map(bench.row, (mirror_maker, mirror, limited)), sep="\n", flush=True)


def promotion_seconds(bench: Bench, topic: str) -> float:
    """The time from the producer's exit until `promote` returns. A group's offsets move with the topic."""
    bench.kafka.create_topic(topic, 100, "min.insync.replicas=1", replicas=1)
    bench.fill(topic, 1)
    records.read_in_group(bench.kafka, topic, topic)
    bench.klamm.run("mirror", "create", topic, "--from", bench.kafka.bootstrap, "--topics", topic)
    bench.klamm.wait_for_copy(bench.kafka, topic)
    bench.fill(topic, 1)
    start = time.monotonic()
    bench.klamm.run("mirror", "promote", topic)
    seconds = time.monotonic() - start
    bench.klamm.run("mirror", "verify", topic)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/prove mirror-maker", description=__doc__)
    parser.add_argument("klamm", help=argparse.SUPPRESS)
    parser.add_argument("--megabytes", type=int, default=400, help="the backlog of each round (default: 400)")
    parser.add_argument("--warm-ups", type=int, choices=range(11), default=3, metavar="0..10", help="default: 3")
    parser.add_argument("--runs", type=int, choices=range(1, 11), default=3, metavar="1..10", help="default: 3")
    parser.add_argument("--durability", choices=["fsync", "replicated"], default="fsync", help="default: fsync")
    options = parser.parse_args()
    rounds = options.warm_ups + options.runs + 1
    fitting = int(0.9 * shutil.disk_usage(tempfile.gettempdir()).free / 1e6 / STORED_COPIES / rounds)
    if not 10 <= options.megabytes <= fitting:
        parser.error(f"--megabytes must be at least 10, and the free disk space allows at most {fitting}")
    say(f"the disk writes {machine.disk_megabytes_per_second():.0f} MB/s, shared by three replicas")
    with (
        scratch() as folder,
        System("Kafka", options.klamm, kafka_settings=("offsets.topic.num.partitions=3",)).start() as old,
        System("Klamm", options.klamm, options.klamm, options.durability).start() as new,
    ):
        bench = Bench(folder, Cluster(old.klamm, old.bootstrap), Cluster(new.klamm, new.bootstrap), old.pids + new.pids)
        compare_copiers(bench, options)
        steal = machine.StealMeter()
        times = [1000 * promotion_seconds(bench, f"wide-{run}") for run in range(options.runs)]
        print(f"\npromote of 100 partitions: {spread(times)} ms, {steal.percent():.1f} % steal")


if __name__ == "__main__":
    main()
