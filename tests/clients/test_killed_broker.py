"""A killed broker stalls no third-party client for longer than it does without the brokers' help.

Each test runs beside a control cluster that neither holds requests nor prompts. LIBRARIES selects some libraries.
"""

import os
import statistics
import time
from contextlib import ExitStack

import pytest
from harness import Cluster, until
from steady import Client, Scene
from test_silent_host import PROMPTED, UNPROMPTED, check, selected

VICTIM, SURVIVORS = 3, (1, 2)
CONTROL = {"failover_hold_ms": 0, "prompted_clients": "none"}
# The first release that drops unlisted brokers, and a recent one.
DROPPING = ["confluent-kafka==2.10.0", "confluent-kafka"]
# Every library is held, whether or not the broker recognises it.
LIBRARIES = [*UNPROMPTED, *PROMPTED, DROPPING[0]]
INSTANCES = {"produce": 3, "consume": 3, "admin": 5}
# After any leader change, this release keeps validating its position instead of fetching.
STALLS_BY_ITSELF = Client("kafka-python==3.0.0", "consume")
WATCH_SECONDS = 12
OUTAGE_SECONDS = 3
# The kill may interrupt an admin client's call, which then takes its timeout of 2 s.
TOLERANCE_SECONDS = {"produce": 1.5, "consume": 1.5, "admin": 3}


def start(stack, **settings):
    partitions = {"offsets_topic_num_partitions": 6, "transaction_state_log_num_partitions": 6}
    cluster = stack.enter_context(Cluster(os.environ["KLAMM"], **partitions, **settings))
    return cluster, stack.enter_context(Scene(cluster.klamm, cluster.bootstrap, interval_ms=250))


def count(cluster, name):
    return sum(cluster.nodes[node].metric(f"klamm_kafka_{name}_total") for node in SURVIVORS)


@pytest.mark.parametrize("library", selected(LIBRARIES))
def test_bystanders_pause_no_longer_than_without_holds(library):
    with ExitStack() as stack:
        (control, control_scene), (cluster, scene) = start(stack, **CONTROL), start(stack)
        for each in (control_scene, scene):
            for role in TOLERANCE_SECONDS:
                for _ in range(INSTANCES[role]):
                    each.start_bystander(Client(library, role), SURVIVORS)
                each.wait_until_steady()
        bystanders = scene.running[:]
        for role in ("produce", "consume"):
            if Client(library, role) != STALLS_BY_ITSELF:
                scene.start(Client(library, role), coordinator=SURVIVORS[0])
        scene.wait_until_steady()
        assert count(cluster, "failover_holds") == 0

        began = time.monotonic()
        control.kill(VICTIM)
        cluster.kill(VICTIM)
        # No event shows that a stall will not come.
        time.sleep(WATCH_SECONDS)
        ended = time.monotonic()
        for one in scene.running[len(bystanders) :]:
            assert one.has_advanced_since(ended - WATCH_SECONDS / 2), f"the victim's {one.client} has not resumed"
        for one in scene.running + control_scene.running:
            one.stop()

        assert count(control, "failover_holds") == 0
        print(f"{library}: {count(cluster, 'failover_holds'):.0f} requests were held")
        for role, tolerance in TOLERANCE_SECONDS.items():
            pauses, usual = (
                sorted(round(one.longest_pause(began, ended), 1) for one in running if one.client.role == role)
                for running in (bystanders, control_scene.running)
            )
            print(f"{library}, {role}: pauses of {pauses} s, and {usual} s in the control")
            # Some libraries' admin clients keep asking a dead broker, by chance and in both clusters.
            assert (statistics.median if role == "admin" else max)(pauses) <= max(usual) + tolerance
        for one in bystanders:
            if one.client.role != "admin":
                assert not one.troubles, one.client
                for partition in one.partitions:
                    check(cluster, one, partition)


@pytest.mark.parametrize("library", selected(["confluent-kafka==2.0.2", *DROPPING]))
def test_a_second_kill_finds_no_client_backing_off_from_the_first_victim(library):
    with ExitStack() as stack:
        (control, control_scene), (cluster, scene) = start(stack, **CONTROL), start(stack)
        for each in (control_scene, scene):
            for role in ("produce", "consume") * 4:
                each.start(Client(library, role), coordinator=SURVIVORS[1])
            each.wait_until_steady()
        began = time.monotonic()
        for each in (control, cluster):
            each.kill(VICTIM)
        # The clients' backoff grows with each refused connection.
        time.sleep(OUTAGE_SECONDS)
        for each in (cluster, control):
            each.heal()
            each.kill(SURVIVORS[0])
        for each in (control_scene, scene) * 2:
            each.wait_until_steady()
        ended = time.monotonic()
        pauses, usual = (
            sorted(round(one.longest_pause(began, ended), 1) for one in each.running) for each in (scene, control_scene)
        )
        print(f"{library}: pauses of {pauses} s, and {usual} s in the control")
        assert max(pauses) <= max(usual) + TOLERANCE_SECONDS["consume"]
        # The control's elections are the same, so a long backoff would not stand out against the control.
        assert max(pauses) < OUTAGE_SECONDS


def start_processor(scene, library, group_at, transaction_at, settings=""):
    group = scene.name_at(group_at, is_transactional=False)
    scene.start(Client(library, "transact", f"offsets-of={group} {settings}"), transaction_at)


@pytest.mark.parametrize("fault", ["kill", "stop"])
@pytest.mark.parametrize("library", selected(["confluent-kafka==2.0.2", *DROPPING]))
def test_transactions_with_offsets_outlast_the_groups_coordinator(library, fault):
    with ExitStack() as stack:
        (control, control_scene), (cluster, scene) = start(stack, **CONTROL), start(stack)
        for each in (control_scene, scene):
            for transaction_at in (VICTIM, SURVIVORS[0]):
                # A listing of all topics drops the dead broker, so that only a prompt can free the producer.
                for settings in ("", "seconds-before-commit=2", "lists-topics=true"):
                    start_processor(each, library, VICTIM, transaction_at, settings)
        affected = len(scene.running)
        # To its coordinator, a slow commit looks like the hang.
        start_processor(scene, library, *SURVIVORS, "seconds-before-commit=2")
        control_scene.wait_until_steady()
        scene.wait_until_steady()
        assert count(cluster, "coordinator_prompts") == 0

        began = time.monotonic()
        getattr(control, fault)(VICTIM)
        getattr(cluster, fault)(VICTIM)
        for one, committed in [(one, len(one.numbers[0])) for one in scene.running]:
            until(f"{one.client} commits", lambda one=one, before=committed: len(one.numbers[0]) >= before + 5)
        ended = time.monotonic()
        for name, each in (("helped", scene), ("control", control_scene)):
            pauses = [round(one.longest_pause(began, ended), 1) for one in each.running]
            print(f"{library}, {fault}, {name}: pauses of {pauses} s within {ended - began:.1f} s")
        # A fault in the middle of a transaction can cause a prompt in that transaction, and one in the next.
        assert count(cluster, "coordinator_prompts") <= (2 * affected if library in DROPPING else 0)
        for one in scene.running:
            one.stop()
            assert not one.troubles, one.client
            for partition in one.partitions:
                check(cluster, one, partition)


@pytest.mark.parametrize("library", selected(DROPPING))
def test_a_producer_without_a_connection_to_a_survivor_finds_the_new_coordinator(library):
    """A producer that sends no records connects to one random broker. Its first lookup fails if that is the victim."""
    with ExitStack() as stack:
        cluster, scene = start(stack)
        for _ in range(18):
            start_processor(scene, library, VICTIM, SURVIVORS[0], "offsets-only=true")
        scene.wait_until_steady()
        cluster.kill(VICTIM)
        # The first commit may belong to offsets from before the kill.
        scene.wait_until_steady()
        scene.wait_until_steady()
