"""Kafka's own StreamsSmokeTest with exactly-once processing, while brokers and instances are killed.

Its driver writes records for 90 seconds, and then verifies every output topic.
"""

import re
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from harness import Cluster
from running import PATIENCE, wait
from share_workers import Process
from streams_runner import HERE, Application

PROGRAM = "org.apache.kafka.streams.tests.StreamsSmokeTest"
TOPICS = "data echo max min min-suppressed min-raw dif sum sws-raw sws-suppressed cnt avg tagg fk"
PARTITIONS = 3
INSTANCES = (1, 2, 3)
# The driver writes 20,000 records. After each of these counts, a broker and an instance are killed.
KILLS = (2_000, 7_000, 12_000)


def produced(driver: Process) -> int:
    counts = re.findall(r"(\d+) records produced", driver.output.read_text())
    return int(counts[-1]) if counts else 0


def check(klamm: str, folder: Path, version: str, protocol: str) -> str:
    with Cluster(klamm) as cluster, Application(cluster, folder, "SmokeTest", version, 1) as smoke:
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        for created in admin.create_topics([NewTopic(name, PARTITIONS, 3) for name in TOPICS.split()]).values():
            created.result(PATIENCE)
        settings: dict[str, object] = {"group.protocol": protocol, "num.stream.threads": 2, "commit.interval.ms": 1000}
        instances = {number: smoke.launch(number, PROGRAM, ["process"], settings) for number in INSTANCES}
        smoke.wait_until_stable(protocol, 2 * len(INSTANCES))
        driver = smoke.launch(0, str(HERE / "streams/SmokeDriver.java"), [], {})
        for number, count in zip(INSTANCES, KILLS, strict=True):
            wait(f"the driver has written {count} records", lambda count=count: produced(driver) >= count)
            instances[number].kill()
            cluster.kill(number)
            instances[number] = smoke.launch(number, PROGRAM, ["process"], settings)
            wait("the driver writes without the broker", lambda count=count: produced(driver) >= count + 1500)
            cluster.start(number)
        driver.process.wait(2 * PATIENCE)
        smoke.wait_until_stable(protocol, 2 * len(INSTANCES))
        for output in folder.glob("instance-*.out"):
            assert "SMOKE-TEST-CLIENT-EXCEPTION" not in output.read_text(), f"an instance has failed: see {output.name}"
    lines = driver.output.read_text().splitlines()
    assert {"SUCCESS", "ALL-RECORDS-DELIVERED"} <= set(lines), f"the driver reports: {lines[-3:]}"
    assert "PROCESSED-MORE-THAN-GENERATED" not in lines, "some records were processed twice"
    return f"its driver verifies {produced(driver):,} records and all aggregates"
