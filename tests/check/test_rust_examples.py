"""The loops of the guide "Coming from rust-rdkafka" pass `klamm check`."""

import os
import subprocess
from pathlib import Path

import pytest
from harness import package, until
from test_check import check

TOPICS = ("{bootstrap}", "orders", "invoices")


def example(name):
    path = Path(os.environ.get("RUST_EXAMPLES") or Path(os.environ["KLAMM"]).parent / "examples") / name
    if not path.exists():
        pytest.skip(f"{path} is not built")
    return path


def loop(name):
    return example("from_rdkafka"), name, *TOPICS, "auto.commit.interval.ms=200", "heartbeat.interval.ms=200"


def test_quick_concurrent_tasks_commit_no_unfinished_record():
    check("passed", "--any-order --instances 1 --only stop-before-write", *loop("stream"))


@pytest.mark.parametrize("name", ["recv", "stream", "spawn", "commit", "process", "block", "pattern"])
def test_a_loop_survives_every_fault(name):
    order = "--any-order" if name in ("stream", "spawn") else ""
    check("passed", f"--outage 5s {order}", *loop(name))


def test_transactions_survive_every_fault():
    check("passed", "--outage 5s --guarantee exactly-once", example("exactly_once"), *TOPICS, "copier-{instance}")


def test_the_commit_of_a_starting_offset_is_retried():
    with package.Cluster(1, binary=os.environ["KLAMM"]) as cluster:
        for topic in ("orders", "invoices"):
            cluster.create_topic(topic, partitions=1)
        fault = cluster.inject("fail-commit", times=3)
        settings = ["group.protocol=consumer", "auto.commit.interval.ms=3600000"]
        line = [example("from_rdkafka"), "recv", cluster.bootstrap, "orders", "invoices", *settings]
        with subprocess.Popen(line) as program:
            try:
                cluster.wait_for_fault(fault)
                cluster.write("orders", ["first"])
                until("the record is copied", lambda: cluster.read("invoices"))
            finally:
                program.kill()
        cluster.evict("copier")
        line[1] = "read_to_end"
        assert "read 1 records and wrote 1" in subprocess.check_output(line, text=True)
