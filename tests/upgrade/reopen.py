"""Opens the stored data of earlier versions with this version, compares the content with the text stored next to
them, and continues writing.

    reopen.py KLAMM [NAME...]     NAME as in tests/data/klamm-NAME.tar.xz; all without one
"""
import subprocess
import sys
import time

import features
import kept
import storage
import validation
from cluster import say, until
from confluent_kafka import Consumer, Producer
from contents import describe, differences, from_text
from wire import Connection

LINES_SHOWN = 40
TOPIC = "of-this-version"


def reopen(klamm, name):
    expected = from_text(kept.text_of(name).read_text())
    with kept.Nodes(klamm) as cluster:
        kept.unpack(cluster, name)
        if f"topic {kept.JOURNALLED}" in expected:
            needs_the_journals(cluster)
        # The records are older than seven days, and retention may run before the metadata say that they are all kept.
        cluster.retention_check_ms = kept.OFTEN
        # A producer is forgotten after a day, unless its batches are found without a snapshot that says when they
        # arrived.
        for snapshot in cluster.scratch.glob("node-*/data/idempotent-0/*.snapshot"):
            snapshot.unlink()
        parts = [part for part in (features, validation, storage) if part.SECTION in expected]
        if features in parts:
            cluster.extra_settings += features.SETTINGS
        if storage in parts:
            cluster.extra_settings += storage.settings(cluster)
        cluster.start_all()
        found = describe(cluster)
        for part in parts:
            found |= part.describe(cluster)
        lines = differences(expected, found)
        more = f"\n… and {len(lines) - LINES_SHOWN} more lines" if len(lines) > LINES_SHOWN else ""
        assert not lines, f"{name} does not open as it was written:\n" + "\n".join(lines[:LINES_SHOWN]) + more
        say(f"{sum(len(lines) for lines in expected.values())} lines in {len(expected)} sections are as {name} wrote them")
        level_11_is_needed(cluster)
        cluster.run("scrub", "run")
        scrubs = cluster.json("scrub", "status")["brokers"]
        assert not any(one["segments_found"] for one in scrubs), f"the scrub takes old files for damage: {scrubs}"
        for part in parts:
            part.go_on(cluster)
        goes_on(cluster)
        for number, node in cluster.nodes.items():
            errors = [line for line in (node.folder / "log").read_text().splitlines() if " ERROR " in line]
            assert not errors, f"node {number} reports errors:\n" + "\n".join(errors[:LINES_SHOWN])


def level_11_is_needed(cluster):
    """An older node would ignore the record limit, and would make the unregistered controller a voter."""
    for line in (
        "klamm topic create capped max.decompressed.message.bytes=100",
        "klamm config alter --cluster max.decompressed.message.bytes=100",
        "kafka-cluster unregister-controller --id 9",
    ):
        command = [*line.split(), "--bootstrap-server", cluster.bootstrap()]
        done = subprocess.run(command, executable=cluster.klamm, capture_output=True, text=True, check=False)
        assert done.returncode != 0 and "need metadata level 11" in done.stderr, done


def needs_the_journals(cluster):
    """Checks that some records are in no file but the journals, so that only a replay can restore them."""
    values = [b"journalled record %d" % number for number in range(1, kept.JOURNALLED_RECORDS)]
    for node in cluster.nodes.values():
        files = {path: path.read_bytes() for path in node.data.rglob("*") if path.is_file()}
        for value in values:
            holders = [path.name for path, content in files.items() if value in content]
            assert holders == ["journal.0"], (node.number, value, holders)
    say(f"{len(values)} acknowledged records exist only in the journals")


def goes_on(cluster):
    """Writes new records to old and new topics, commits offsets of old groups, and repeats a batch of an old
    producer."""
    repeated_batch(cluster)
    cluster.run("topic", "create", TOPIC, "--partitions", "3", "--replication-factor", "3")
    before = {topic["topic"]: ends(cluster, topic["topic"]) for topic in cluster.json("topic", "list")}
    producer = Producer({"bootstrap.servers": cluster.bootstrap(), "enable.idempotence": True})
    failed = []
    for topic, offsets in before.items():
        for partition in offsets:
            producer.produce(topic, b"new", partition=partition, on_delivery=lambda error, _: error and failed.append(error))
    assert producer.flush(30) == 0 and not failed, failed
    for topic, offsets in before.items():
        assert ends(cluster, topic) == {partition: end + 1 for partition, end in offsets.items()}, topic
    for group, protocol in (("classic-group", "classic"), ("consumer-group", "consumer")):
        commits(cluster, group, protocol, before)
    cluster.run("topic", "delete", "codecs")
    assert "codecs" not in {topic["topic"] for topic in cluster.json("topic", "list")}
    say("records, commits and topics are added to them")


def ends(cluster, topic):
    (described,) = cluster.json("topic", "describe", topic)
    found = {}
    for partition in described["partitions"]:
        with Connection(cluster.nodes[partition["leader"]].kafka) as broker:
            found[partition["partition"]] = broker.log(topic, partition["partition"])[1]
    return found


def repeated_batch(cluster):
    """Sends the last batch of an idempotent producer again. It must be recognised and not appended."""
    (described,) = cluster.json("topic", "describe", "idempotent")
    with Connection(cluster.nodes[described["partitions"][0]["leader"]].kafka) as broker:
        _, end, batches = broker.log("idempotent", 0)
        # Offset 0, as in a producer's request: it doesn't know the offset.
        answer = broker.produce("idempotent", 0, bytes(8) + batches[-1].data[8:])
        assert answer == (0, batches[-1].base_offset), answer
        assert broker.log("idempotent", 0)[1] == end


def commits(cluster, group, protocol, before):
    """An old group continues where it was: it reads exactly the new records."""
    settings = {"bootstrap.servers": cluster.bootstrap(), "enable.auto.commit": False, "auto.offset.reset": "error"}
    consumer = Consumer({**settings, "group.id": group, "group.protocol": protocol})
    consumer.subscribe(["read"])
    read = []
    until(f"what is new for {group}", lambda: read.extend(consumer.consume(2, timeout=1)) or len(read) >= 2)
    assert sorted((one.partition(), one.offset()) for one in read) == sorted(before["read"].items()), read
    consumer.commit(asynchronous=False)
    consumer.close()
    offsets = {one["partition"]: one["offset"] for one in cluster.json("group", "offsets", group) if one["topic"] == "read"}
    assert offsets == {partition: end + 1 for partition, end in before["read"].items()}, offsets


def main():
    klamm, names = sys.argv[1], sys.argv[2:] or kept.names()
    assert names, f"{kept.DATA} holds no data of earlier versions"
    for name in names:
        began = time.monotonic()
        print(f"-- data of {name}", flush=True)
        reopen(klamm, name)
        print(f"   {name}: done in {time.monotonic() - began:.1f} s", flush=True)
    print(f"{len(names)} passed, 0 failed")


main()
