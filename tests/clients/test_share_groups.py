"""The share consumer of the client that CLIENT names."""

import os
import time
from pathlib import Path

from share_workers import Delivery, Queue, start, worker_command

RECORDS = 200


def test_only_released_records_are_delivered_again(topic_name: str, tmp_path: Path) -> None:
    queue = Queue(os.environ["BOOTSTRAP"], topic_name, partitions=3)
    queue.produce(RECORDS)
    expected = [Delivery(value, 1, "confirmed" if value % 10 else "released") for value in range(RECORDS)]
    expected += [Delivery(value, 2, "confirmed") for value in range(0, RECORDS, 10)]
    command = worker_command(os.environ["CLIENT"], tmp_path, Path(os.environ.get("KAFKA_HOME", "")))
    with start([*command, queue.bootstrap, queue.name], tmp_path / "worker") as worker:
        # pytest's timeout bounds the wait.
        while len(worker.deliveries()) < len(expected):
            time.sleep(0.05)
        assert sorted(worker.deliveries()) == sorted(expected)
