"""Third-party share consumers while brokers are killed, and franz-go's own tests of share groups."""

import contextlib
import os
import re
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Cluster
from running import PATIENCE, wait
from share_tools import kafka_home
from share_workers import HERE, Delivery, Process, Queue, start, worker_command

# There are more workers than partitions, so the workers have to share.
WORKERS, PARTITIONS = 3, 2
RECORDS_PER_STEP = 1000
FRANZ_GO_TESTS = {"TestShareGroup", "TestShareGroupETL", "TestShareGroupAckOnClose", "TestShareGroupOffsetsAdmin"}


def check_kills(klamm: str, folder: Path, client: str, java_version: str | None = None) -> str:
    command = worker_command(client, folder, kafka_home(java_version))
    with Cluster(klamm) as cluster, contextlib.ExitStack() as stack:
        queue = Queue(cluster.bootstrap, "jobs", PARTITIONS)
        command += [queue.bootstrap, queue.name]
        workers = [stack.enter_context(start(command, folder / f"worker-{number}")) for number in range(WORKERS)]
        with producing(queue):
            # Killing every broker hits each leader, the group's coordinator and the active controller.
            for node in (1, 2, 3):
                wait_for_each(workers)
                cluster.kill(node)
                wait_for_all(workers, queue.produced + RECORDS_PER_STEP)
                cluster.start(node)
            wait_for_each(workers)
        wait_for_all(workers, queue.produced)
        return judge([worker.deliveries() for worker in workers], queue.produced)


@contextlib.contextmanager
def producing(queue: Queue, records_per_step: int = 25) -> Iterator[None]:
    stopped = threading.Event()

    def produce() -> None:
        while not stopped.wait(0.01):
            queue.produce(records_per_step)

    with ThreadPoolExecutor(1) as pool:
        producer = pool.submit(produce)
        try:
            yield
        finally:
            stopped.set()
            producer.result()


def wait_for_each(workers: list[Process]) -> None:
    def confirmed(worker: Process) -> int:
        return sum(delivery.outcome == "confirmed" for delivery in worker.deliveries())

    goals = [(worker, confirmed(worker) + RECORDS_PER_STEP // WORKERS) for worker in workers]
    wait("each worker has confirmed more records", lambda: all(confirmed(worker) >= goal for worker, goal in goals))


def wait_for_all(workers: list[Process], count: int) -> None:
    """Times out if a record is skipped. Unconfirmed acknowledgements count, because the response may have been lost."""

    def accepted() -> set[int]:
        return {value for worker in workers for value, _, outcome in worker.deliveries() if outcome != "released"}

    wait(f"all of the first {count} records are accepted", lambda: accepted().issuperset(range(count)))


def judge(histories: list[list[Delivery]], produced: int) -> str:
    """Clients prefetch, so two workers' histories have no common order. But if a confirmed record returns to another
    worker, that worker confirms it a second time."""
    confirmations: Counter[int] = Counter()
    for history in histories:
        confirmed = set()
        for value, _, outcome in history:
            assert value not in confirmed, f"record {value} returned to the worker that had confirmed it"
            if outcome == "confirmed":
                confirmed.add(value)
        confirmations.update(confirmed)
    twice = sorted(value for value, count in confirmations.items() if count > 1)
    assert not twice, f"{len(twice)} records were confirmed twice, beginning with {twice[:5]}"
    outcomes = Counter(delivery.outcome for history in histories for delivery in history)
    return (
        f"{produced:,} records, none skipped, no confirmed record returned; "
        f"{outcomes['released']:,} releases, {outcomes['unconfirmed']:,} unconfirmed acknowledgements"
    )


def check_franz_go_tests(klamm: str, folder: Path) -> str:
    """Go downloads the tests with the module. They skip themselves on a broker without ShareFetch version 2."""
    program, log = folder / "kgo.test", folder / "log"
    build = ["go", "test", "-c", "-vet=off", "-o", program, "github.com/twmb/franz-go/pkg/kgo"]
    subprocess.run(build, check=True, cwd=HERE / "franz-go")
    with Cluster(klamm) as cluster, log.open("w") as output:
        command = [program, "-test.run=^TestShareGroup", "-test.v", f"-test.timeout={PATIENCE}s"]
        environment = {**os.environ, "KGO_SEEDS": cluster.bootstrap, "KGO_TEST_RF": "3"}
        status = subprocess.run(command, stdout=output, stderr=output, env=environment, check=False).returncode
    results = {name: result for result, name in re.findall(r"--- (PASS|FAIL|SKIP): (\S+)", log.read_text())}
    assert status == 0 and set(results.values()) == {"PASS"}, f"exit code {status}, {results}"
    assert results.keys() >= FRANZ_GO_TESTS, f"only these tests ran: {results}"
    return f"{len(results)} tests, none skipped"
