"""Third-party share consumers with key order and backoff, and the takeover of a dead consumer's partition."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import time
from pathlib import Path

from confluent_kafka.admin import AdminClient
from harness import Cluster
from running import wait
from share_consumers import judge, producing, wait_for_each
from share_tools import kafka_home
from share_workers import TIMEOUT_SECONDS, Process, Queue, Receipt, start, worker_command

# Workers release multiples of ten, and this number of keys spreads those failures over all keys.
WORKERS, PARTITIONS, KEYS = 3, 3, 63
BACKOFF_MS = 200
SETTINGS = [
    "klamm.share.key.order.enable=true",
    "share.release.backoff.mode=fixed",
    f"share.release.backoff.ms={BACKOFF_MS}",
    "share.delivery.count.limit=10",
]
# Far below the session timeout, and far above the expected time, so that a busy machine passes.
TAKEOVER_MS_MAX = 10_000


def check_order(klamm: str, folder: Path, client: str) -> str:
    """Kills each broker together with a worker, which hits every leader and the coordinator."""
    command = worker_command(client, folder, kafka_home(None))
    with Cluster(klamm) as cluster, contextlib.ExitStack() as stack:
        run(cluster, "config", "alter", "--group", "jobs", *SETTINGS)
        queue = Queue(cluster.bootstrap, "jobs", PARTITIONS, KEYS)
        command += [queue.bootstrap, queue.name]
        starting = (stack.enter_context(start(command, folder / f"worker-{number}")) for number in itertools.count())
        workers = list(itertools.islice(starting, WORKERS))
        with producing(queue, 5):
            for node in (1, 2, 3):
                wait_for_each(workers[-WORKERS:])
                workers[-WORKERS].kill()
                cluster.kill(node)
                wait_until_processed(workers, queue.produced + KEYS * 3)
                cluster.start(node)
                workers.append(next(starting))
            wait_for_each(workers[-WORKERS:])
        wait_until_processed(workers, queue.produced)
        receipts = sorted(receipt for worker in workers for receipt in worker.receipts())
        judge_order(receipts)
        backoffs = judge_backoff(receipts)
        summary = judge([worker.deliveries() for worker in workers], queue.produced)
        return f"{summary}; every key in order, {backoffs:,} backoffs kept"


def is_processed(receipt: Receipt) -> bool:
    return receipt.value % 10 != 0 or receipt.delivery_count > 1


def wait_until_processed(workers: list[Process], count: int) -> None:
    """Uses receipts, because a killed worker does not report its last acknowledgements."""

    def processed() -> set[int]:
        return {receipt.value for worker in workers for receipt in worker.receipts() if is_processed(receipt)}

    wait(f"all of the first {count} records are processed", lambda: processed().issuperset(range(count)))


def judge_order(receipts: list[Receipt]) -> None:
    """Receipts within one millisecond are sorted by value, so only the failed deliveries prove their order."""
    processed = set()
    for receipt in receipts:
        earlier = receipt.value - KEYS
        assert earlier < 0 or earlier in processed, f"{receipt} overtook record {earlier} of its key"
        if is_processed(receipt):
            processed.add(receipt.value)


def judge_backoff(receipts: list[Receipt]) -> int:
    """Returns the number of checked retries."""
    released_ms: dict[int, int] = {}
    checked = 0
    for receipt in receipts:
        if not is_processed(receipt):
            released_ms.setdefault(receipt.value, receipt.time_ms)
        elif receipt.value in released_ms:
            waited = receipt.time_ms - released_ms[receipt.value]
            assert waited >= BACKOFF_MS, f"{receipt} came {waited} ms after its release"
            checked += 1
    assert checked, "no record was retried"
    return checked


def check_takeover(klamm: str, folder: Path, client: str) -> str:
    command = worker_command(client, folder, kafka_home(None))
    with Cluster(klamm) as cluster:
        alone = takeover_ms(cluster, command, "alone", kills_coordinator=False)
        together = takeover_ms(cluster, command, "together", kills_coordinator=True)
    assert max(alone, together) < TAKEOVER_MS_MAX, f"the takeovers took {alone} and {together} ms"
    return f"its partition is read again after {alone} ms, or {together} ms if the coordinator dies too"


def takeover_ms(cluster: Cluster, command: list[str], name: str, *, kills_coordinator: bool) -> int:
    """Two workers read one partition each. Returns the time from the death of one until the other reads both."""
    queue = Queue(cluster.bootstrap, name, 2)
    command = [*command, queue.bootstrap, name]
    with (
        start(command, cluster.folder / f"{name}-victim") as victim,
        start(command, cluster.folder / f"{name}-survivor") as survivor,
        producing(queue, 4),
    ):
        # The second round begins after both workers have joined.
        for _ in range(2):
            wait_for_each([victim, survivor])
        members = json.loads(run(cluster, "group", "members", name))
        assert [len(member["assignment"]) for member in members] == [1, 1], members
        pid = cluster.nodes[coordinator(queue)].pid()
        killed_ms = time.time_ns() // 1_000_000
        if kills_coordinator:
            os.kill(pid, signal.SIGKILL)
        victim.kill()
        orphan = victim.receipts()[-1].value % 2

        def taken_over() -> list[int]:
            return [at for at, value, _ in survivor.receipts() if at > killed_ms and value % 2 == orphan]

        wait("the survivor reads both partitions", lambda: bool(taken_over()))
        return taken_over()[0] - killed_ms


def coordinator(queue: Queue) -> int:
    """The leader of the partition that Java's hash code of the group id selects."""
    code = 0
    for character in queue.name:
        code = (code * 31 + ord(character)) % 2**32
    cluster = AdminClient({"bootstrap.servers": queue.bootstrap}).list_topics(timeout=TIMEOUT_SECONDS)
    partitions = cluster.topics["__consumer_offsets"].partitions
    return int(partitions[min(code, 2**32 - code) % len(partitions)].leader)


def run(cluster: Cluster, *arguments: str) -> str:
    command = [cluster.klamm, "--output", "json", "--bootstrap", cluster.bootstrap, *arguments]
    return subprocess.check_output(command, text=True)
