"""Stored data of metadata level 9 and the bucket: a tier, a restore point, a deleted topic and an offset reset.

contents.py describes the records of the tiered topic, which it reads from the bucket.
"""

from pathlib import Path

from cluster import Cluster, say, until
from features import run, values

# Only the descriptions of archives with this data have this section.
SECTION = "deleted topics"
CENTURY_MS = 3_153_600_000_000
TIERED = [f"tiered record {number}" for number in range(4)]


def bucket(cluster: Cluster) -> Path:
    return Path(cluster.scratch, "bucket")


def settings(cluster: Cluster) -> tuple[str, ...]:
    bucket(cluster).mkdir(exist_ok=True)
    return f"bucket_url=file://{bucket(cluster)}", "tier_upload_interval_ms=100"


def write(cluster: Cluster) -> None:
    run(
        cluster,
        f"config alter --cluster klamm.deleted.topic.retention.ms={CENTURY_MS} klamm.backup.retention.ms={CENTURY_MS}",
        "config alter --group ordered klamm.share.key.order.enable=true share.release.backoff.mode=exponential",
        "topic create tiered --partitions 1 remote.storage.enable=true local.retention.ms=1 segment.ms=1",
        "topic create restorable --partitions 1",
        "topic create rewound --partitions 1",
    )
    for line in TIERED:
        cluster.write("tiered", [line])
    until("the deletion of uploaded segments", lambda: not any(cluster.scratch.glob(f"*/data/tiered-0/{0:020}.log")))
    for topic in ("restorable", "rewound"):
        cluster.write(topic, ["kept"])
    run(
        cluster,
        "topic delete restorable",
        "group reset-offsets rewinders --topic rewound --to end --execute",
        "group reset-offsets rewinders --topic rewound --to beginning --execute",
        "config alter --cluster klamm.backup.max.loss.ms=1h",
        "backup now",
        # Further restore points would change the description.
        "config alter --cluster klamm.backup.max.loss.ms=-1",
    )
    say("a tier, a restore point, a deleted topic and an offset reset")


def describe(cluster: Cluster) -> dict[str, list[str]]:
    ordered = [one for one in cluster.json("config", "describe", "--group", "ordered") if one["source"] == "group"]
    return {
        SECTION: values(cluster.json("topic", "list", "--deleted"), "topic topic_id"),
        "settings of group ordered": values(ordered, "name value"),
    }


def go_on(cluster: Cluster) -> None:
    """Undoes the deletion and the reset, restores the backup into a new cluster, and continues it in today's format."""
    run(cluster, "topic restore restorable", "group undo-reset rewinders --execute")
    assert cluster.read("restorable") == ["kept"]
    assert [partition["offset"] for partition in cluster.json("group", "offsets", "rewinders")] == [1]
    with Cluster(cluster.klamm, nodes=1) as restored:
        # In the checked bucket, this cluster's kill could leave a restore point without its spare copy.
        restored.start(1, f"controllers={restored.voters()}", *settings(restored))
        restored.all_in_sync()
        run(restored, f"cluster restore --from file://{bucket(cluster)} --accept-omissions=replicas")
        assert (restored.read("tiered"), restored.read("rewound")) == (TIERED, ["kept"])
    cluster.write("rewound", ["later"])
    run(
        cluster,
        f"cluster upgrade --http {cluster.nodes[1].http}",
        "config alter --cluster klamm.backup.max.loss.ms=1h",
        "backup now",
        "backup verify",
        "backup restore rewound --as again",
        f"bucket check file://{bucket(cluster)} --deep",
    )
    assert cluster.read("again") == ["kept", "later"]
    say("the deleted topic, the offsets and the backup are restored")
