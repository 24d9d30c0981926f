"""Describes the content of a running cluster as a text that can be read by people and compared line by line.

The text has sections, each after a line `== TITLE`. Sections whose title is in GROWING may get more lines later on;
all others must stay the same."""
import difflib
import hashlib
import json

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from wire import Connection, plain_records

GROWING = ("history", "internal topic")
SHOWN_BYTES_MAX = 200
# The attribute of a marker, which consumers do not return.
CONTROL_BATCH = 0x20


def describe(cluster):
    """The sections of a cluster whose partitions all have a leader."""
    sections = {"cluster": of_cluster(cluster)}
    topics = cluster.json("topic", "list", "--internal")
    for topic in sorted(topics, key=lambda topic: topic["topic"]):
        (described,) = cluster.json("topic", "describe", topic["topic"])
        if topic["internal"]:
            for partition in described["partitions"]:
                title = f"internal topic {topic['topic']}/{partition['partition']}"
                sections[title] = internal_records(cluster, topic["topic"], partition)
        else:
            sections[f"topic {topic['topic']}"] = of_topic(cluster, described)
            sections[f"history of topic {topic['topic']}"] = history(cluster, "topic", "why", topic["topic"])
    for group in sorted(cluster.json("group", "list"), key=lambda group: group["group"]):
        sections[f"group {group['group']}"] = of_group(cluster, group)
        if group["protocol_type"]:
            sections[f"history of group {group['group']}"] = history(cluster, "group", "why", group["group"])
    sections["history of the cluster"] = history(cluster, "cluster", "why")
    return sections


def of_cluster(cluster):
    described = cluster.json("cluster", "describe")
    changed = [entry for entry in cluster.json("config", "describe", "--cluster") if entry["source"] == "cluster"]
    lines = [f"id {described['cluster_id']}", "brokers " + numbers(sorted(broker["id"] for broker in described["brokers"]))]
    return lines + sorted(f"{entry['name']}={entry['value']}" for entry in changed)


def of_topic(cluster, described):
    lines = [f"id {described['topic_id']}"]
    lines += [f"{name}={value}" for name, value in sorted(described["configs"].items())]
    for partition in described["partitions"]:
        topic, number = described["topic"], partition["partition"]
        with leader(cluster, partition) as broker:
            start, end, batches = broker.log(topic, number)
            epochs = sorted({batch.leader_epoch for batch in batches})
            ends = [broker.end_of_epoch(topic, number, epoch) for epoch in epochs]
        lines.append(f"partition {number} on {numbers(partition['replicas'])}: offsets {start} to {end}")
        lines += [f"  leader epoch {epoch} ends at {end}" for epoch, end in ends]
        lines += records(cluster, topic, partition)
    return lines


def records(cluster, topic, partition):
    """The batches of a partition, each followed by its records."""
    with leader(cluster, partition) as broker:
        start, _, batches = broker.log(topic, partition["partition"])
    read = {message.offset(): message for message in consume(cluster, topic, partition["partition"], start)}
    lines, next_offset = [], None
    for batch in batches:
        assert next_offset in (None, batch.base_offset), f"{topic} has a gap: {next_offset} to {batch.base_offset}"
        next_offset = batch.last_offset + 1
        producer = ""
        if batch.producer_id >= 0:
            producer = f", producer {batch.producer_id} in epoch {batch.producer_epoch} from sequence {batch.base_sequence}"
        span = f"{batch.base_offset} to {batch.last_offset}"
        lines.append(f"  batch {span}: epoch {batch.leader_epoch}, {batch.codec}, checksum {batch.crc:08x}{producer}")
        held = [read.pop(offset) for offset in range(batch.base_offset, next_offset) if offset in read]
        count = 0 if batch.attributes & CONTROL_BATCH else batch.count
        assert len(held) == count, f"{len(held)} records were read of a batch of {count}"
        lines += [f"    {record(message)}" for message in held]
    assert not read, f"records outside of all batches: {sorted(read)}"
    return lines


def internal_records(cluster, topic, partition):
    """Only the records: each replica is compacted separately, so their batches may differ."""
    with leader(cluster, partition) as broker:
        batches = broker.log(topic, partition["partition"])[2]
    held = [one for batch in batches for one in plain_records(batch)]
    return [f"{offset}: key {shown(key)}, value {shown(value)}" for offset, key, value in held]


def record(message):
    kind, at = message.timestamp()
    clock = {1: "created", 2: "appended"}.get(kind, "without time")
    headers = "".join(f", header {name}={shown(value)}" for name, value in message.headers() or [])
    return f"{message.offset()} {clock} {at}: key {shown(message.key())}, value {shown(message.value())}{headers}"


def shown(value):
    if value is None:
        return "null"
    if len(value) > SHOWN_BYTES_MAX:
        return f"{len(value)} bytes with SHA-256 {hashlib.sha256(value).hexdigest()}"
    return repr(value)[1:]


def consume(cluster, topic, partition, start):
    settings = {"bootstrap.servers": cluster.bootstrap(), "group.id": "none", "enable.auto.commit": False}
    # The consumer reports the end of the partition only after a fetch has waited in vain.
    settings |= {"isolation.level": "read_uncommitted", "fetch.wait.max.ms": 1}
    consumer = Consumer({**settings, "enable.partition.eof": True, "auto.offset.reset": "error"})
    consumer.assign([TopicPartition(topic, partition, start)])
    found = []
    try:
        while True:
            message = consumer.poll(30)
            # Compared with None, since a message without a value counts as false.
            assert message is not None, f"{topic}/{partition}: {len(found)} records, then nothing for 30 s"
            if message.error() is None:
                found.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                return found
            else:
                raise KafkaException(message.error())
    finally:
        consumer.close()


def of_group(cluster, group):
    (described,) = cluster.json("group", "describe", group["group"])
    lines = [f"{described['type']}, {described['state']}, protocol type {described['protocol_type']!r}"]
    for member in described["members"]:
        owned = [f"{one['topic']}/{one['partition']}" for one in member["assignment"]]
        lines.append(f"member {member['instance'] or member['member']} has {' '.join(sorted(owned)) or 'nothing'}")
    for offset in cluster.json("group", "offsets", group["group"]):
        place = f"{offset['topic']}/{offset['partition']}"
        if described["type"] == "share":
            lines.append(f"{place} starts at {offset['start_offset']}, lag {offset['lag']}")
        else:
            lines.append(f"{place} at {offset['offset']}, epoch {offset['leader_epoch']}, text {offset['metadata']!r}")
    return lines


def history(cluster, *command):
    """The events as values, since their descriptions may change between versions."""
    addresses = ["--http", ",".join(cluster.http())] if command[0] != "group" else []
    entries = cluster.json(*command, *addresses)
    return [f"{entry['at_ms']} {json.dumps(entry['happened'], sort_keys=True)}" for entry in entries]


def leader(cluster, partition):
    assert partition["leader"], f"nobody leads {partition}"
    return Connection(cluster.nodes[partition["leader"]].kafka)


def numbers(list_of):
    return ",".join(str(number) for number in list_of)


def to_text(sections):
    return "".join(f"== {title}\n" + "".join(f"{line}\n" for line in lines) + "\n" for title, lines in sections.items())


def from_text(text):
    sections, lines = {}, []
    for line in text.splitlines():
        if line.startswith("== "):
            lines = sections.setdefault(line.removeprefix("== "), [])
        elif line:
            lines.append(line)
    return sections


def differences(expected, found):
    """The differences, line by line: missing, changed and new lines. Empty if nothing has changed."""
    lines = []
    for title in dict.fromkeys([*expected, *found]):
        then, now = expected.get(title, []), found.get(title, [])
        if title.startswith(GROWING):
            now = now[: len(then)]
        lines += difflib.unified_diff(then, now, f"{title}, as written", f"{title}, as found", n=0, lineterm="")
        if (title in expected) != (title in found) and not title.startswith(GROWING):
            lines.append(f"{title}: {'gone' if title in expected else 'new'}")
    return lines
