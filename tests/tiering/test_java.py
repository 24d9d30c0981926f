"""Reads tiered records with Java's consumer."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from harness import TIMEOUT
from topics import create, producer, wait_until_tiered, write

JARS = Path(os.environ.get("KAFKA_HOME") or Path(tempfile.gettempdir()) / "kafka-peer") / "lib"


@pytest.fixture(scope="module", autouse=True)
def jars():
    if not shutil.which("mvn"):
        pytest.skip("needs Java and Maven")
    subprocess.run([Path(__file__).parents[2] / "scripts/kafka-peer/cluster", "setup"], check=True)


def consume(cluster, count, isolation):
    """The numbers that Kafka's console consumer reads as a member of a new group."""
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{JARS}/*"]
    # The configuration inside one of the jars would write a log file into the working directory.
    java.append(f"-Dlog4j.configurationFile={JARS.parent}/log4j2.properties")
    options = {"bootstrap-server": cluster.bootstrap, "topic": "events", "isolation-level": isolation}
    options |= {"max-messages": count, "timeout-ms": TIMEOUT * 1000}
    command = [*java, "org.apache.kafka.tools.consumer.ConsoleConsumer", "--from-beginning"]
    command += [f"--{name}={setting}" for name, setting in options.items()]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    return [int(line.split()[0]) for line in done.stdout.splitlines() if line.endswith("xxx")]


def test_the_java_consumer_reads_both_tiers_from_a_slow_store(start, store):
    cluster = start(nodes=1, **store.settings)
    create(cluster, "events")
    client = producer(cluster, **{"transactional.id": "writer"})
    client.init_transactions(TIMEOUT)
    for numbers, end in (range(1500), "commit"), (range(1500, 3000), "abort"), (range(3000, 4500), "commit"):
        client.begin_transaction()
        write(cluster, "events", numbers, using=client)
        getattr(client, f"{end}_transaction")(TIMEOUT)
    wait_until_tiered(cluster, "events", 3500)
    # Each download outlasts the consumer's fetch.max.wait.ms.
    with store.proxy.fault(method="GET", key=r"\.data$", delay=0.6):
        assert consume(cluster, 3000, "read_committed") == [*range(1500), *range(3000, 4500)]
    assert store.proxy.seen("GET", r"\.data$")
    assert consume(cluster, 4500, "read_uncommitted") == list(range(4500))
