"""Encodes Kafka requests, including ones that client libraries refuse to send."""

from collections.abc import Sequence
from struct import pack


def header(key: int, version: int) -> bytes:
    return pack(">hhih", key, version, 1, 0)


def string(text: str) -> bytes:
    return pack(">h", len(text)) + text.encode()


def array(items: Sequence[bytes]) -> bytes:
    return pack(">i", len(items)) + b"".join(items)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def compact(text: str) -> bytes:
    return varint(len(text) + 1) + text.encode()


def one_topic(name: str, partitions: Sequence[bytes]) -> bytes:
    return array([string(name) + array(partitions)])


def create_topics(partitions: dict[str, int]) -> bytes:
    topics = [string(name) + pack(">ihii", count, 1, 0, 0) for name, count in partitions.items()]
    return header(19, 2) + array(topics) + pack(">i?", 30_000, False)


def create_partitions(topic: str, count: int) -> bytes:
    return header(37, 0) + array([string(topic) + pack(">ii", count, -1)]) + pack(">i?", 30_000, False)


def delete_topic(topic: str) -> bytes:
    return header(20, 5) + b"\0\2" + compact(topic) + pack(">ib", 30_000, 0)


def delete_records(topic: str) -> bytes:
    return header(21, 0) + one_topic(topic, [pack(">iq", 0, -1)]) + pack(">i", 30_000)


def metadata(topic: str) -> bytes:
    """This version creates a missing topic."""
    return header(3, 1) + array([string(topic)])


def find_coordinator(key_type: int, keys: int) -> bytes:
    return header(10, 4) + bytes([0, key_type]) + varint(keys + 1) + compact("") * keys + b"\0"


def offset_commit(group: str) -> bytes:
    offsets = one_topic("t", [pack(">iq", 0, 0) + string("m" * 4096)])
    return header(8, 2) + string(group) + pack(">ihq", -1, 0, -1) + offsets


def offset_fetch(group: str, partitions: Sequence[int]) -> bytes:
    return header(9, 1) + string(group) + one_topic("t", [pack(">i", number) for number in partitions])


def join_group(group: str) -> bytes:
    protocols = array([string("range") + pack(">i", 0)])
    return header(11, 4) + string(group) + pack(">iih", 10_000, 10_000, 0) + string("consumer") + protocols


def consumer_group_heartbeat(group: str) -> bytes:
    member = compact("") + pack(">ibbi", 0, 0, 0, 10_000)
    return header(68, 0) + b"\0" + compact(group) + member + b"\2" + compact("t") + b"\0\1\0"


def share_fetch(partitions: int) -> bytes:
    """Opens a share session with the partitions of an unknown topic."""
    entries = varint(partitions + 1) + b"".join(pack(">ibb", number, 1, 0) for number in range(partitions))
    fields = compact("queue") + compact("member") + pack(">6i", 0, 0, 0, 1024, 1, 1)
    return header(78, 1) + b"\0" + fields + b"\2" + b"\7" * 16 + entries + b"\0\1\0"


def init_producer_id(transactional_id: str) -> bytes:
    return header(22, 0) + string(transactional_id) + pack(">i", 10_000)


def describe_configs(times: int) -> bytes:
    return header(32, 3) + array([b"\4" + string("1") + pack(">i", -1)] * times) + b"\1\1"


def with_many_entries(count: int) -> dict[str, bytes]:
    """Requests whose entries are tiny and cannot be merged."""
    names = array([string(f"{number:x}") for number in range(count)])

    def partitions(fields: bytes) -> bytes:
        return one_topic("t", [pack(">i", number) + fields for number in range(count)])

    return {
        "Produce": header(0, 3) + pack(">hhi", -1, 1, 30_000) + partitions(pack(">i", -1)),
        "Fetch": header(1, 4) + pack(">iiiib", -1, 0, 0, 1024, 0) + partitions(pack(">qi", 0, 1024)),
        "ShareFetch": share_fetch(count),
        "ListOffsets": header(2, 1) + pack(">i", -1) + partitions(pack(">q", -1)),
        "Metadata": header(3, 4) + names + b"\0",
        "OffsetFetch": offset_fetch("a", range(count)),
        "FindCoordinator": find_coordinator(0, count),
        "DescribeGroups": header(15, 0) + names,
        "CreateTopics": create_topics({f"{number:x}": 1 for number in range(count)}),
        "DeleteRecords": header(21, 0) + partitions(pack(">q", 0)) + pack(">i", 30_000),
        "AlterReplicaLogDirs": header(34, 1) + array([string("/") + partitions(b"")]),
        "AlterClientQuotas": header(49, 0) + array([array([]) + array([])] * count) + b"\0",
    }


def fetch(topic: str, partitions: Sequence[int]) -> bytes:
    """Reads from offset 0, with the sizes and the wait that Java and librdkafka have by default."""
    wanted = [pack(">iqi", partition, 0, 1 << 20) for partition in partitions]
    return header(1, 4) + pack(">iiiib", -1, 500, 1, 50 << 20, 0) + one_topic(topic, wanted)
