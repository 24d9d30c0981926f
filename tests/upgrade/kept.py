"""Stored data directories of earlier versions: three nodes that write or open them, their archive, and the text
next to it."""
import tarfile
from pathlib import Path

from cluster import Cluster

DATA = Path(__file__).resolve().parents[1] / "data"
# A topic whose segments hold only the first of its records on every node. The other records are in the journals.
JOURNALLED, JOURNALLED_RECORDS = "journalled", 6
# How often retention looks for old segments, in milliseconds.
OFTEN, SELDOM = 100, 3_600_000
# Stored data get older than a cluster normally keeps offsets, group histories and absent members.
SETTINGS = [
    "offsets_retention_minutes=2147483647",
    "group_history_retention_minutes=2147483647",
    "group_consumer_session_timeout_ms=1800000",
    "offsets_topic_num_partitions=2",
    # Few, so that later entries replace earlier ones and there is something to compact.
    "group_history_entries=5",
    "disk_reserve_bytes=65536",
]


class Nodes(Cluster):
    """Three nodes with both roles. Their addresses are new each time, since a node uses its settings and not its
    store."""

    retention_check_ms = SELDOM
    extra_settings = ()

    def start(self, number):
        often = f"retention_check_interval_ms={self.retention_check_ms}"
        super().start(number, f"controllers={self.voters()}", often, *SETTINGS, *self.extra_settings)

    def http(self):
        return [node.http for node in self.nodes.values() if node.process and node.process.poll() is None]


def archive_of(name):
    return DATA / f"klamm-{name}.tar.xz"


def text_of(name):
    return DATA / f"klamm-{name}.txt"


def names():
    """The versions that have stored data."""
    return sorted(path.name.removeprefix("klamm-").removesuffix(".tar.xz") for path in DATA.glob("klamm-*.tar.xz"))


def pack(cluster, name):
    """Archives the bucket and the data directories of all nodes, which must have been stopped."""

    def without_owner(member):
        member.uid = member.gid = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(archive_of(name), "w:xz", preset=9) as archive:
        for number, node in cluster.nodes.items():
            archive.add(node.data, f"node-{number}/data", filter=without_owner)
        archive.add(cluster.scratch / "bucket", "bucket", filter=without_owner)


def unpack(cluster, name):
    with tarfile.open(archive_of(name)) as archive:
        archive.extractall(cluster.scratch, filter="data")
