"""Nodes that restart from a volume snapshot, without a partition's folder, or with a damaged quorum store."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from harness import TIMEOUT, until
from topics import leader, read, write


def create_on(cluster, topic, nodes, minimum):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    new = NewTopic(topic, 1, replica_assignment=[nodes], config={"min.insync.replicas": str(minimum)})
    admin.create_topics([new])[topic].result(TIMEOUT)


def write_around_snapshot(cluster, topics, node, snapshot):
    """The snapshot of the running node has 10 of each topic's 100 records."""
    for topic in topics:
        write(cluster, topic, range(10))
    cluster.pause(node)
    shutil.copytree(cluster.nodes[node].disks()[0], snapshot)
    cluster.heal()
    for topic in topics:
        write(cluster, topic, range(10, 100))


def restore(snapshot, target):
    shutil.rmtree(target)
    shutil.move(snapshot, target)


def doctor(cluster):
    return cluster.attempt("doctor").stdout


@pytest.fixture
def outage(start, tmp_path):
    """Both replicas were down, and broker 3 is back from a snapshot. `strict` needs both replicas for a write."""
    cluster = start(nodes=1)
    nodes = [cluster.add(), cluster.add()]
    cluster.run("config alter --cluster klamm.election.wait.ms=600000")
    minimums = {"strict": 2, "lax": 1, "busy": 1}
    for topic, minimum in minimums.items():
        create_on(cluster, topic, nodes, minimum)
    write_around_snapshot(cluster, minimums, 3, tmp_path / "snapshot")
    for node in nodes:
        cluster.stop(node)
    restore(tmp_path / "snapshot", cluster.nodes[3].disks()[0])
    cluster.start(3, wait=False)
    until("broker 3 waits", lambda: all("compare logs" in cluster.run(f"topic why {topic}") for topic in minimums))
    return cluster


def test_an_old_copy_waits_for_the_intact_replica(outage):
    for topic in ("strict", "lax"):
        assert "compare logs with broker 2" in outage.run(f"topic why {topic}")
    assert "compare logs with broker 2" in doctor(outage)
    outage.heal()
    assert read(outage, "strict") == read(outage, "lax") == list(range(100))
    assert "set aside" not in outage.run("doctor")


def test_an_unverified_leader_steps_down_unless_it_has_committed_records(outage):
    outage.run("config alter --cluster klamm.election.wait.ms=1")
    until("doctor reports the election", lambda: "after an unverified election" in doctor(outage))
    assert "unverified" in outage.run("topic why strict")
    outage.run("config alter --cluster klamm.election.wait.ms=600000")
    write(outage, "busy", [500])
    outage.heal()
    assert read(outage, "strict") == read(outage, "lax") == list(range(100))
    assert read(outage, "busy") == [*range(10), 500]
    report = outage.attempt("doctor")
    assert report.returncode != 0 and "the leader of busy-0 has lost committed records" in report.stdout
    assert "unverified" not in report.stdout
    (aside,) = outage.nodes[2].disks()[0].glob("*-aside")
    shutil.rmtree(aside)
    until("doctor passes", lambda: outage.attempt("doctor").returncode == 0)


def test_an_outdated_store_disqualifies_all_logs_but_the_last_copies(start, tmp_path):
    cluster = start()
    create_on(cluster, "shared", [3, 1, 2], 2)
    create_on(cluster, "alone", [3], 1)
    snapshot, disk = tmp_path / "snapshot", cluster.nodes[3].disks()[0]
    write_around_snapshot(cluster, ["shared", "alone"], 3, snapshot)
    identity, ages = "quorum/quorum.identity", set()
    # The other controllers have heard of one age by the time the next is written.
    until("the store ages twice", lambda: ages.add((disk / identity).read_bytes()) or len(ages) == 3)
    for node in cluster.nodes:
        cluster.kill(node)
    restore(snapshot, disk)
    with ThreadPoolExecutor() as pool:
        list(pool.map(cluster.start, [3, 2, 1]))
    assert read(cluster, "shared") == list(range(100))
    assert read(cluster, "alone") == list(range(10))
    report = cluster.attempt("doctor")
    assert report.returncode != 0 and "acknowledged records of alone-0 may be lost" in report.stdout


@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_a_single_node_reports_lost_and_old_folders(start, tmp_path, ending):
    cluster = start(nodes=1, checkpoint_interval_ms=100)
    (disk,) = cluster.nodes[1].disks()
    topics = ["missing", "emptied", "older", "intact"]
    for topic in topics:
        create_on(cluster, topic, [1], 1)
    write_around_snapshot(cluster, topics, 1, tmp_path / "snapshot")
    getattr(cluster, ending)(1)
    shutil.rmtree(disk / "missing-0")
    for file in (disk / "emptied-0").iterdir():
        file.unlink()
    restore(tmp_path / "snapshot/older-0", disk / "older-0")
    for _ in range(2):
        cluster.start(1, wait=False)
        assert read(cluster, "intact") == list(range(100))
        assert leader(cluster, "missing") == leader(cluster, "emptied") == -1
        # After a kill, the journal may still have the records.
        assert leader(cluster, "older") == -1 or read(cluster, "older") == list(range(100))
        report = cluster.attempt("doctor")
        assert report.returncode != 0 and "its directory is missing" in report.stdout
        cluster.stop(1)


def test_a_young_single_node_recovers_from_a_damaged_store(start):
    cluster = start(nodes=1)
    (disk,) = cluster.nodes[1].disks()
    until("there is a spare copy", (disk / "quorum/metadata.spare").exists)
    create_on(cluster, "t", [1], 1)
    write(cluster, "t", range(100))
    address = json.loads((cluster.data / "cluster.json").read_text())["nodes"][0]["grpc"]
    cluster.stop(1)
    store = disk / "quorum/raft/db"
    store.write_bytes(bytes(byte ^ 1 for byte in store.read_bytes()))
    assert "metadata.spare" in cluster.run(f"quorum recover --node 1 --address {address} --data-dir {disk}")
    cluster.start(1)
    assert read(cluster, "t") == list(range(100))
