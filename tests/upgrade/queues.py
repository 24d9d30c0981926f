"""Share groups and their settings are refused until `klamm cluster upgrade`, and work afterwards."""

import struct
import subprocess

import wire
from cluster import PATIENCE, Cluster, say, until

# An upgraded node must start with this default, although an old controller does not know it.
DEFAULT = "cluster_defaults=group.share.delivery.count.limit=3"
SETTING = "config alter --group workers share.auto.offset.reset=earliest"
TOPIC = "topic create dlq.kept --config errors.deadletterqueue.group.enable=true"
CONSUME = "consume kept --share-group workers --max"
SHARE_GROUP_HEARTBEAT = (76, 1)
UNSUPPORTED_VERSION = 35


def join(address: str) -> tuple[int, bytes]:
    """Sends a first heartbeat to one node, and returns the error code and the response."""
    with wire.Connection(address) as connection:
        # Header tags, group, member, epoch, no rack, one topic, tags.
        body = b"\0\x08workers\x02m" + struct.pack(">i", 0) + b"\0\x02\x05kept\0"
        answer = connection.call(SHARE_GROUP_HEARTBEAT, body)
        return answer.take("bih")[2], answer.data


def are_refused(cluster: Cluster) -> None:
    upgraded = all(node.klamm == cluster.klamm for node in cluster.nodes.values())
    for node in cluster.nodes.values():
        if node.klamm == cluster.klamm:
            error, response = join(node.kafka)
            assert error == UNSUPPORTED_VERSION and b"klamm cluster upgrade" in response, response
        for command in (SETTING, TOPIC, f"{CONSUME} 1"):
            line = [cluster.klamm, "--bootstrap", node.kafka, *command.split()]
            done = subprocess.run(line, capture_output=True, text=True, timeout=PATIENCE)
            assert done.returncode == 4, done
            assert not upgraded or "klamm cluster upgrade" in done.stderr, done
    assert "workers" not in cluster.run("group", "list")
    say("share groups and their settings are refused at the old metadata level")


def work(cluster: Cluster) -> None:
    def settings() -> dict[str, str]:
        return {entry["name"]: entry["value"] for entry in cluster.json("config", "describe", "--group", "workers")}

    until("the nodes' default", lambda: settings()["share.delivery.count.limit"] == "3")
    cluster.run(*SETTING.split())
    cluster.run(*TOPIC.split())
    records = sorted(cluster.read("kept"))
    consumed: list[str] = []
    for count in (100, len(records) - 100):
        consumed += cluster.run(*CONSUME.split(), str(count)).splitlines()
    assert sorted(consumed) == records
    say("after the upgrade: a share group gets each of the old version's records once")
