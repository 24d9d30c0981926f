"""The prompts after a broker has gone silent harm no client that Klamm is tested with.

The producers and share consumers use only the surviving brokers, and all coordinators survive. Without a prompt, no
application here would see an error, so none may see one now, even without retries. LIBRARIES selects some libraries.
"""

import os
import time

import pytest
from harness import Cluster, until
from steady import Client, Scene

SILENT, SURVIVORS = 3, (1, 2)
PYTHON_CLIENTS = [("produce", ""), ("consume", "")]
# Each library's clients, and how many prompts they get at least.
CASES = {
    "confluent-kafka": (7, [
        ("produce", "enable.idempotence=true"), ("produce", "enable.idempotence=true retries=1 linger.ms=0"),
        ("produce", "retries=0"), ("transact", ""), ("consume", ""), ("consume", "group.protocol=consumer"),
        ("share", ""),
    ]),
    "franz-go": (5, [
        ("produce", ""), ("produce", "no-retries"), ("produce", "no-retries no-idempotence"),
        ("transact", "no-retries"), ("consume", ""), ("share", ""),
    ]),
    "java": (3, [
        ("produce", "retries=1"), ("produce", "enable.idempotence=false retries=0"), ("transact", ""), ("consume", ""),
        ("consume", "group.protocol=consumer"), ("share", ""),
    ]),
    "kafka-python-2.0.2": (1, PYTHON_CLIENTS),
    "kafka-python-2.3.3": (1, PYTHON_CLIENTS),
    "kafka-python-3.0.12": (1, [*PYTHON_CLIENTS, ("produce", "enable_idempotence=false retries=0")]),
    "aiokafka": (1, [*PYTHON_CLIENTS, ("produce", "enable_idempotence=true")]),
    "kcat": (1, [("consume", "")]),
}  # fmt: skip


def prompts(cluster):
    return sum(cluster.nodes[node].metric("klamm_kafka_metadata_prompts_total") for node in SURVIVORS)


@pytest.mark.parametrize("library", os.environ.get("LIBRARIES", "").split() or CASES)
def test_a_prompt_is_harmless(library):
    prompts_min, clients = CASES[library]
    with Cluster(os.environ["KLAMM"]) as cluster, Scene(cluster.klamm, cluster.bootstrap) as scene:
        for role, settings in clients:
            avoided = None if role == "consume" else SILENT
            scene.start(Client(library, role, settings), coordinator=SURVIVORS[0], avoided=avoided)
        scene.wait_until_steady()
        assert prompts(cluster) == 0

        began = time.monotonic()
        cluster.pause(SILENT)
        until("the clients are prompted", lambda: prompts(cluster) >= prompts_min)
        prompted = time.monotonic()
        # A client needs a moment to act on its prompt.
        for one in scene.running:
            while not one.has_advanced_since(prompted + 2):
                assert time.monotonic() < prompted + 120, f"{one.client} does not recover"
                time.sleep(0.1)
        ended = time.monotonic()
        for one in scene.running:
            one.stop()
            print(f"{one.client}: the longest pause was {one.longest_pause(began, ended):.1f} s")
        assert prompts(cluster) <= len(SURVIVORS) * len(clients)
        cluster.resume(SILENT)

        for one in scene.running:
            assert not one.troubles, one.client
            for partition in one.partitions:
                check(cluster, one, partition)


def check(cluster, one, partition):
    numbers = one.numbers[partition]
    if one.client.writes():
        stored = [int(record.value) for record in cluster.read(one.topic) if record.partition == partition]
        assert stored == list(range(len(stored))) and numbers == stored[: len(numbers)], one.client
    else:
        # A share consumer that had lost a lock or an acknowledgement would see a record again.
        assert numbers == list(range(numbers[0], numbers[0] + len(numbers))), one.client
