"""The prompts after a broker has gone silent harm no client that Klamm is tested with.

The producers and share consumers use only the surviving brokers, and all coordinators survive. Without a prompt, no
application here would see an error, so none may see one now, even without retries. A bystander needs nothing from the
silent broker, so it must pause no longer than it does without prompts. LIBRARIES selects some libraries.
"""

import os
import time
from contextlib import ExitStack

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
    "kafka-python-3.0.13": (1, [*PYTHON_CLIENTS, ("produce", "enable_idempotence=false retries=0")]),
    "aiokafka": (1, [*PYTHON_CLIENTS, ("produce", "enable_idempotence=true")]),
    "kcat": (1, [("consume", "")]),
}  # fmt: skip
# The oldest release and a recent one of each range in the broker's prompts/software.rs.
PROMPTED = [
    "confluent-kafka==2.0.2", "confluent-kafka", "franz-go==1.21.0", "franz-go", "java==2.8.2", "java==4.4.0",
    "kafka-python==3.0.0", "kafka-python-3.0.13", "aiokafka==0.12.0", "aiokafka",
]  # fmt: skip
UNPROMPTED = ["kafka-python-2.0.2", "kafka-python-2.3.3"]
PROMPTED_PRODUCERS = {"confluent-kafka": "enable.idempotence=true", "franz-go": ""}
# A prompted client asks a random broker for metadata, and only the silent broker can stall it.
BYSTANDERS = 12
# A client that waits for the silent broker loses at least 10 s, the shortest default timeout of these libraries.
WATCH_SECONDS, TOLERANCE_SECONDS = 20, 5


def selected(libraries):
    return [library for library in libraries if library in os.environ.get("LIBRARIES", library).split()]


def prompts(cluster):
    return sum(cluster.nodes[node].metric("klamm_kafka_metadata_prompts_total") for node in SURVIVORS)


@pytest.mark.parametrize("library", selected(CASES))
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


@pytest.mark.parametrize("library", selected(UNPROMPTED + PROMPTED))
def test_bystanders_pause_no_longer_than_without_prompts(library):
    # Both clusters run at once, so a busy machine slows them alike.
    with ExitStack() as stack:
        control, control_clients = start_bystanders(stack, library, prompted_clients="none")
        cluster, clients = start_bystanders(stack, library)
        began = time.monotonic()
        control.pause(SILENT)
        cluster.pause(SILENT)
        if library in PROMPTED:
            until("the bystanders are prompted", lambda: prompts(cluster) >= len(clients))
        # No event shows that a stall will not come.
        time.sleep(WATCH_SECONDS)
        ended = time.monotonic()
        for one in clients + control_clients:
            one.stop()
        control.resume(SILENT)
        cluster.resume(SILENT)

        for role in sorted({one.client.role for one in clients}):
            pauses, usual = (
                sorted(round(one.longest_pause(began, ended), 1) for one in running if one.client.role == role)
                for running in (clients, control_clients)
            )
            print(f"{library}, {role}: pauses of {pauses} s, and {usual} s in the control")
            assert usual[-1] < WATCH_SECONDS - TOLERANCE_SECONDS, "the control stalled too, so this run shows nothing"
            assert pauses[-1] <= usual[-1] + TOLERANCE_SECONDS
        assert (prompts(control), prompts(cluster) > 0) == (0, library in PROMPTED)
        for one in clients:
            assert not one.troubles, one.client
            for partition in one.partitions:
                check(cluster, one, partition)


def start_bystanders(stack, library, **settings):
    cluster = stack.enter_context(Cluster(os.environ["KLAMM"], offsets_topic_num_partitions=6, **settings))
    scene = stack.enter_context(Scene(cluster.klamm, cluster.bootstrap, interval_ms=1000))
    producer = PROMPTED_PRODUCERS.get(library.partition("==")[0])
    for number in range(1, BYSTANDERS + 1):
        has_own_id = library.startswith("kafka-python") and number % 4 == 0
        scene.start_bystander(Client(library, "consume", 'client_id="billing"' if has_own_id else ""), SURVIVORS)
        if producer is not None:
            scene.start(Client(library, "produce", producer), coordinator=SURVIVORS[0], avoided=SILENT)
        # More clients that start at once could starve the brokers.
        if number % 4 == 0:
            scene.wait_until_steady()
    assert prompts(cluster) == 0
    return cluster, scene.running


def check(cluster, one, partition):
    numbers = one.numbers[partition]
    if one.client.writes():
        stored = [int(record.value) for record in cluster.read(one.topic) if record.partition == partition]
        assert stored == list(range(len(stored))) and numbers == stored[: len(numbers)], one.client
    else:
        # A share consumer that had lost a lock or an acknowledgement would see a record again.
        assert numbers == list(range(numbers[0], numbers[0] + len(numbers))), one.client
