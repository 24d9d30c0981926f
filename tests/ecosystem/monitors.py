"""Runs the lag monitors kminion and Burrow beside a busy queue, while a topic with committed offsets is deleted."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from unittest import SkipTest

from confluent_kafka import Consumer, TopicPartition
from harness import WITHOUT_PROXY, Cluster, free_ports, until
from share_workers import HERE as CLIENTS
from share_workers import Queue

PACKAGES = {"kminion": "github.com/redpanda-data/kminion/v2", "Burrow": "github.com/linkedin/Burrow"}
BURROW = """
[logging]
level = "warn"
[httpserver.default]
address = "127.0.0.1:{port}"
[client-profile.default]
kafka-version = "3.6.0"
[cluster.klamm]
class-name = "kafka"
client-profile = "default"
servers = {servers}
offset-refresh = 1
topic-refresh = 1
[consumer.klamm]
class-name = "kafka"
client-profile = "default"
cluster = "klamm"
servers = {servers}
"""


def installed(program: str, folder: Path) -> str:
    """The program on the path, or else its newest release."""
    if found := shutil.which(program):
        return found
    environment = {**os.environ, "GOBIN": str(folder)}
    module = f"{PACKAGES[program]}@latest"
    if subprocess.run(["go", "list", "-m", module], check=False, stdout=subprocess.DEVNULL).returncode:
        raise SkipTest(f"{program} cannot be downloaded")
    subprocess.run(["go", "install", module], check=True, env=environment)
    return str(folder / program)


def page(port: int, path: str) -> str:
    with suppress(OSError), WITHOUT_PROXY.open(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
        return str(response.read().decode())
    return ""


def check(klamm: str, folder: Path) -> str:
    programs = {name: installed(name, folder) for name in PACKAGES}
    kminion_port, burrow_port = free_ports(2)
    with Cluster(klamm, offsets_topic_num_partitions=3) as cluster:
        for topic in ("kept", "gone"):
            cluster.run(f"topic create {topic} --partitions 1")
            cluster.run(f"produce {topic}", stdin="a\nb\nc\n")
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "readers"})
        consumer.commit(offsets=[TopicPartition("kept", 0, 1), TopicPartition("gone", 0, 1)], asynchronous=False)
        consumer.close()
        queue = Queue(cluster.bootstrap, "jobs", 3)
        worker = cluster.spawn(sys.executable, str(CLIENTS / "share_worker_confluent.py"), cluster.bootstrap, "jobs")

        settings = [f"KAFKA_BROKERS={cluster.bootstrap}", "MINION_CONSUMERGROUPS_SCRAPEMODE=offsetsTopic"]
        settings += ["EXPORTER_HOST=127.0.0.1", f"EXPORTER_PORT={kminion_port}"]
        kminion = cluster.spawn("env", *settings, programs["kminion"])
        servers = json.dumps(cluster.bootstrap.split(","))
        (cluster.folder / "burrow.toml").write_text(BURROW.format(port=burrow_port, servers=servers))
        burrow = cluster.spawn(programs["Burrow"], "--config-dir", str(cluster.folder))

        lag = 'kminion_kafka_consumer_group_topic_lag{group_id="readers",topic_name="%s"} 2'
        until("kminion shows the lag", lambda: lag % "gone" in page(kminion_port, "/metrics"))
        cluster.run("topic delete gone")
        for _ in range(200):
            queue.produce(10)
            time.sleep(0.02)
        until("all jobs end", lambda: sum(line.endswith(" confirmed") for line in worker.lines()) >= queue.produced)
        until("kminion forgets the topic", lambda: "gone" not in (page(kminion_port, "/metrics") or "gone"))
        metrics = page(kminion_port, "/metrics")
        assert lag % "kept" in metrics and re.search(r'cluster_version="(at least )?v4\.', metrics), metrics
        groups = page(burrow_port, "/v3/kafka/klamm/consumer")
        shown = page(burrow_port, "/v3/kafka/klamm/consumer/readers")
        assert '"kept"' in shown and "~deleted" not in shown and "placeholder" not in groups, (shown, groups)

        # Burrow warns about the records of a share group's members on Kafka too.
        unknown = [json.loads(line)["version"] for line in burrow.lines() if '"reason":"key version"' in line]
        assert set(unknown) <= {10, 11, 14}, unknown
        assert not [line for line in kminion.lines() if "~deleted" in line or "failed to decode" in line]
        return f"right lags, and {len(unknown)} warnings from Burrow during {queue.produced} jobs"
