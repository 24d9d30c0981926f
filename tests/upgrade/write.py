"""Writes the data directories of a small cluster that has been through a lot, and a text that describes their
content.

    write.py KLAMM NAME     NAME is the version's, as in tests/data/klamm-NAME.tar.xz
"""
import sys
import threading

import features
import kept
import storage
import validation
from cluster import say, until
from confluent_kafka import Consumer, ElectionType, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from contents import describe, to_text
from wire import CODECS, HEADER, Connection, batches

FIRST_MS = 1_712_562_180_000
HEADERS = [("trace", b"\x00\x01"), ("trace", b"again"), ("none", None), ("", b"")]
SHAPES = [
    {"value": b"without a key"},
    {"key": b"without a value"},
    {},
    {"key": b"", "value": b""},
    {"key": "Schloß".encode(), "value": b"with headers", "headers": HEADERS},
    {"key": b"long", "value": b"the stream narrows in the gorge; " * 400},
]
INTERNAL = ["__consumer_offsets", "__klamm_group_history"]


def produce(cluster, topic, records, partition=0, **settings):
    """Sends records as one batch, and waits until all are acknowledged."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap(), "acks": "all", "linger.ms": 50, **settings})
    failed = []
    for record in records:
        producer.produce(topic, partition=partition, on_delivery=lambda error, _: error and failed.append(error), **record)
    assert producer.flush(60) == 0 and not failed, failed


def at(number, **record):
    return {"timestamp": FIRST_MS + number * 10_000, **record}


def create(cluster, topic, partitions=1, *settings):
    options = [word for setting in settings for word in ("--config", setting)]
    cluster.run("topic", "create", topic, "--partitions", str(partitions), "--replication-factor", "3", *options)


def described(cluster, topic):
    (found,) = cluster.json("topic", "describe", topic)
    return found["partitions"]


def log(cluster, topic, partition=0):
    """The log start offset, the end offset and the batches of a log, as returned by its leader."""
    with Connection(cluster.nodes[described(cluster, topic)[partition]["leader"]].kafka) as broker:
        return broker.log(topic, partition)


def topics_of_all_kinds(cluster):
    create(cluster, "codecs", 3)
    for partition in range(3):
        for place, codec in enumerate(CODECS.values()):
            records = [at(place * 10 + number, **shape) for number, shape in enumerate(SHAPES)]
            produce(cluster, "codecs", records, partition, **{"compression.type": codec})
    create(cluster, "append-time", 1, "message.timestamp.type=LogAppendTime", "compression.type=zstd")
    produce(cluster, "append-time", SHAPES)
    create(cluster, "idempotent", 1, "max.message.bytes=2000000")
    for number in range(3):
        produce(cluster, "idempotent", [at(number, value=b"once")] * 4, **{"enable.idempotence": True})
    create(cluster, "replicated", 1, "klamm.durability=replicated")
    produce(cluster, "replicated", [at(number, value=b"written by all") for number in range(5)])
    create(cluster, "grown")
    produce(cluster, "grown", [at(0, key=b"k", value=b"before")])
    cluster.run("topic", "alter", "grown", "--partitions", "2", "--config", "retention.ms=3153600000000")
    until("the second partition", lambda: all(one["leader"] for one in described(cluster, "grown")) and len(described(cluster, "grown")) == 2)
    produce(cluster, "grown", [at(1, key=b"k", value=b"after")], 1)
    for topic in ("deleted", "created.again"):
        create(cluster, topic)
        produce(cluster, topic, [at(0, value=b"to be deleted")])
        cluster.run("topic", "delete", topic)
    create(cluster, "created.again")
    say("topics: " + " ".join(topic["topic"] for topic in cluster.json("topic", "list")))


def segments_that_go(cluster):
    """Writes ten batches of half a kilobyte, each in its own segment; the oldest ones are deleted."""
    create(cluster, "trimmed", 1, "segment.ms=1000", "retention.bytes=2000", "file.delete.delay.ms=0")
    for number in range(10):
        produce(cluster, "trimmed", [at(number, key=b"%d" % number, value=b"." * 500)])
    until("the deletion of old segments", lambda: log(cluster, "trimmed")[0] > 0)
    say(f"the log of topic trimmed begins at {log(cluster, 'trimmed')[0]}")


def member(cluster, group, protocol, *topics, **settings):
    """Joins a group, reads everything, commits and leaves."""
    common = {"bootstrap.servers": cluster.bootstrap(), "auto.offset.reset": "earliest", "enable.auto.commit": False}
    if protocol == "classic":
        settings = {"session.timeout.ms": 1_800_000, "max.poll.interval.ms": 1_800_000, **settings}
    consumer = Consumer({**common, "group.id": group, "group.protocol": protocol, **settings})
    consumer.subscribe(list(topics))
    until(f"a record for {group}", lambda: consumer.consume(1000, timeout=2))
    consumer.commit(asynchronous=False)
    consumer.close()


def groups_of_all_kinds(cluster):
    create(cluster, "read", 2)
    for partition in range(2):
        produce(cluster, "read", [at(number, value=b"for groups") for number in range(5)], partition)
    for protocol in ("classic", "consumer"):
        member(cluster, f"{protocol}-group", protocol, "read")
        # A static member stays when its process ends.
        member(cluster, f"{protocol}-static", protocol, "read", **{"group.instance.id": "one"})
    member(cluster, "deleted-group", "classic", "read")
    cluster.run("group", "delete", "deleted-group")
    alone = Consumer({"bootstrap.servers": cluster.bootstrap(), "group.id": "without-members"})
    alone.commit(offsets=[TopicPartition("read", 1, 3, metadata="read by hand", leader_epoch=0)], asynchronous=False)
    alone.close()
    say("groups: " + " ".join(group["group"] for group in cluster.json("group", "list")))


def compacted(cluster):
    """Gets the internal topics compacted on every node, and turns compaction off again."""
    for topic in INTERNAL:
        cluster.run("config", "alter", "--topic", topic, "segment.ms=1", "min.cleanable.dirty.ratio=0")
    for number in range(3):
        produce(cluster, "read", [at(number, value=b"read at once")])
        for protocol in ("classic", "consumer"):
            member(cluster, f"{protocol}-group", protocol, "read")
    for topic in INTERNAL:
        until(f"compaction of {topic}", lambda: is_compacted(cluster, topic))
        cluster.run("config", "alter", "--topic", topic, "min.compaction.lag.ms=9223372036854775807", "--delete", "segment.ms")
    # A leader returns the batches in its memory, which are not compacted.
    for number in cluster.nodes:
        cluster.stop(number)
    # Version 3a7357e deletes old records if retention runs before the metadata say how long a topic keeps its records.
    cluster.retention_check_ms = kept.SELDOM
    # Recovery points stand still from here on, so a simulated power loss may remove later batches from their segments.
    cluster.extra_settings += (f"checkpoint_interval_ms={kept.SELDOM}",)
    cluster.start_all()
    say("both internal topics are compacted")


def is_compacted(cluster, topic):
    """Whether all replicas are compacted, and in the same way. Compaction leaves batches without records."""

    def kept_offsets(node):
        logs = sorted(node.data.glob(f"{topic}-*/*.log"))
        return [(log.parent.name, batch.base_offset, batch.count) for log in logs for batch in batches(log.read_bytes())]

    try:
        first, *others = [kept_offsets(node) for node in cluster.nodes.values()]
    except FileNotFoundError:
        # Compaction has just joined two segments.
        return False
    return all(other == first for other in others) and any(count == 0 for _, _, count in first)


def leader_epochs(cluster):
    """Kills a leader and starts it again, so that two leaders have written records."""
    create(cluster, "epochs")
    produce(cluster, "epochs", [at(0, value=b"of the first leader")])
    first = described(cluster, "epochs")[0]["leader"]
    cluster.kill(first)
    produce(cluster, "epochs", [at(1, value=b"of the second leader")])
    cluster.start(first)
    cluster.all_in_sync()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap()})
    admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition("epochs", 0)]).result(30)
    until("the first leader's return", lambda: described(cluster, "epochs")[0]["leader"] == first)
    produce(cluster, "epochs", [at(2, value=b"of the first leader again")])
    found = [batch.leader_epoch for batch in log(cluster, "epochs")[2]]
    assert len(set(found)) == 3, found
    say(f"leader epochs {found}")


class Load(threading.Thread):
    """Writes to one partition until it is stopped, and counts the acknowledged records."""

    def __init__(self, cluster, topic, partition):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap(), "acks": "all", "linger.ms": 0})
        self.topic, self.partition = topic, partition
        self.acknowledged, self.ended = 0, threading.Event()

    def run(self):
        while not self.ended.wait(0.02):
            self.producer.produce(self.topic, on_delivery=self.delivered, partition=self.partition, **at(0, value=b"under load"))
            self.producer.flush()

    def delivered(self, error, _):
        assert not error, error
        self.acknowledged += 1


def killed_while_it_writes(cluster, number):
    """Kills a node under load, so that it lacks the records acknowledged afterwards."""
    create(cluster, "torn", 3)
    loads = [Load(cluster, "torn", partition) for partition in range(3)]
    for load in loads:
        load.start()
    until("the load", lambda: all(load.acknowledged >= 5 for load in loads))
    # A log defers its writes, and only a written batch can be torn.
    segments = list(cluster.nodes[number].data.glob("torn-*/*.log"))
    until("written batches", lambda: all(len(batches(segment.read_bytes())) > 1 for segment in segments))
    cluster.kill(number)
    enough = [load.acknowledged + 5 for load in loads]
    until("writes without the node", lambda: all(load.acknowledged >= count for load, count in zip(loads, enough)))
    for load in loads:
        load.ended.set()
    for load in loads:
        load.join()
    (topic,) = cluster.json("topic", "describe", "torn")
    data = cluster.nodes[number].data
    for partition in range(3):
        tear(data, topic, partition)
    assert (data / "replicated-0/unflushed").exists()
    say(f"node {number} was killed under load, and its logs are torn")


def small_batches(cluster):
    """Writes batches that become durable through the journal, except the first, which is synced with its segment."""
    create(cluster, kept.JOURNALLED)
    for number in range(kept.JOURNALLED_RECORDS):
        produce(cluster, kept.JOURNALLED, [at(number, value=b"journalled record %d" % number)])


def power_loss(cluster):
    """Kills all nodes, and removes the journalled batches from the segments of every replica."""
    (topic,) = cluster.json("topic", "describe", kept.JOURNALLED)
    for number in cluster.nodes:
        cluster.kill(number)
    for node in cluster.nodes.values():
        tear(node.data, topic, 0, batch=1)
        # The next start happens in another boot than the last run.
        (node.data / "boot-id").write_text("00000000-0000-4000-8000-000000000000")
    say("all nodes were killed, and some records exist only in their journals")


def tear(data, topic, partition, batch=-1):
    """Cuts a log in the middle of a batch, as a power loss may do to unflushed data."""
    newest = max((data / f"{topic['topic']}-{partition}").glob("*.log"))
    held = batches(newest.read_bytes())
    points = [line.split() for line in (data / "recovery-point-offset-checkpoint").read_text().splitlines()]
    flushed = [int(point[2]) for point in points if point[:2] == [topic["topic_id"], str(partition)]]
    assert len(held) > 1 and max(flushed, default=0) <= held[batch].base_offset, (partition, flushed, len(held))
    with open(newest, "r+b") as file:
        file.truncate(sum(len(whole.data) for whole in held[:batch]) + HEADER.size + 1)


def write(cluster, name):
    cluster.retention_check_ms = kept.OFTEN
    # One small journal for each node keeps the archive small.
    cluster.extra_settings = ("journal_bytes=2097152", "partition_threads=1", *features.SETTINGS, *storage.settings(cluster))
    cluster.start_all()
    cluster.run("config", "alter", "--cluster", "log.retention.ms=-1", "group.initial.rebalance.delay.ms=0", "num.partitions=2")
    segments_that_go(cluster)
    groups_of_all_kinds(cluster)
    features.write(cluster)
    validation.write(cluster)
    storage.write(cluster)
    compacted(cluster)
    topics_of_all_kinds(cluster)
    for number, node in cluster.nodes.items():
        until(f"a snapshot of the metadata on node {number}", lambda: list((node.data / "quorum").glob("*snapshot*")))
    leader_epochs(cluster)
    small_batches(cluster)
    features.write_paused_plan(cluster)
    killed_while_it_writes(cluster, 3)
    cluster.run("cluster", "cordon", "1")
    text = to_text(describe(cluster) | features.describe(cluster) | storage.describe(cluster) | validation.describe(cluster))
    missing = [codec for codec in CODECS.values() if f", {codec}, checksum" not in text]
    assert not missing, f"no batch has codec {missing}"
    power_loss(cluster)
    kept.pack(cluster, name)
    version = cluster.run("--version").strip()
    kept.text_of(name).write_text(f"What klamm-{name}.tar.xz holds, written by {version}; tests/upgrade/write-data made both.\n\n{text}")
    say(f"{kept.archive_of(name).name}: {kept.archive_of(name).stat().st_size >> 10} KiB")


def main():
    klamm, name = sys.argv[1:]
    with kept.Nodes(klamm) as cluster:
        write(cluster, name)


main()
