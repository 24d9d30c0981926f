"""The stored data of metadata levels 3 to 8: how to write it, describe it, and continue to use it after an upgrade.

contents.py describes the records of the topics that are created here.
"""

import json
import subprocess
from functools import partial
from typing import Any

from cluster import PATIENCE, Cluster, say, until
from confluent_kafka import AcknowledgeType, Producer, ShareConsumer

# Only the descriptions of archives with this data have this section.
SECTION = "quotas"
SETTINGS = (
    "cluster_id=kept for upgrades",
    "cluster_defaults=group.share.delivery.count.limit=4",
    # The topic is deleted before the archive is made, and must not return.
    "initial_topics=initial:1:3",
    "initial_users=alice=secret",
    "initial_acls=allow User:alice read topic:codecs",
    "authorization=report",
    # Neither the killed member nor the transactional id may expire, however old the archive is.
    "group_share_session_timeout_ms=1800000",
    "transactional_id_expiration_ms=3153600000000",
    "transaction_state_log_num_partitions=1",
)
# No test listens on this loopback address, so a reopened mirror cannot mistake another cluster for its source.
SOURCE_HOST = "127.38.0.1"
ACCEPT, RELEASE, REJECT = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT


def run(cluster: Cluster, *lines: str) -> None:
    for line in lines:
        cluster.run(*line.split())


def write(cluster: Cluster) -> None:
    run(
        cluster,
        "topic delete initial",
        "config alter --broker 2 log.level=warn",
        "quota set --user alice --client export producer_byte_rate=1MiB consumer_byte_rate=2MiB",
        "quota set --default-user request_percentage=900",
        "quota set --ip 192.0.2.7 connection_creation_rate=20",
    )
    write_transactions(cluster)
    write_share_groups(cluster)
    write_mirrors(cluster)
    write_finished_moves(cluster)
    say("settings, quotas, users, transactions, share groups, mirrors, moves and plans")


def transaction(cluster: Cluster, value: str, commit: bool) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap(), "transactional.id": "kept"})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce("transactional", value)
    assert producer.flush(PATIENCE) == 0
    (producer.commit_transaction if commit else producer.abort_transaction)(PATIENCE)


def write_transactions(cluster: Cluster) -> None:
    run(cluster, "topic create transactional --partitions 1")
    transaction(cluster, "committed", commit=True)
    transaction(cluster, "aborted", commit=False)
    # Compaction would change the records that the description lists.
    run(cluster, "config alter --topic __transaction_state min.compaction.lag.ms=9223372036854775807")


def take_jobs(cluster: Cluster, acknowledgements: dict[bytes, AcknowledgeType]) -> dict[bytes, int]:
    """Fetches from the queue once, and acknowledges the jobs. Returns their delivery counts."""
    settings = {"bootstrap.servers": cluster.bootstrap(), "share.acknowledgement.mode": "explicit", "log_level": 3}
    with ShareConsumer({**settings, "group.id": "workers"}) as consumer:
        consumer.subscribe(["jobs"])
        jobs = until("a delivery", lambda: consumer.poll(1))
        for job in jobs:
            consumer.acknowledge(job, acknowledgements[job.value()])
        assert list(consumer.commit_sync().values()) == [None]
        return {job.value(): job.delivery_count() for job in jobs}


def write_share_groups(cluster: Cluster) -> None:
    run(
        cluster,
        "topic create jobs --partitions 1",
        "topic create dlq.jobs --partitions 1 --config errors.deadletterqueue.group.enable=true",
        "config alter --group workers share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.jobs",
    )
    # Finished and unfinished jobs alternate, so the state is more than a start offset.
    jobs = {b"0": ACCEPT, b"1": RELEASE, b"2": ACCEPT, b"3": REJECT, b"4": RELEASE}
    cluster.write("jobs", [job.decode() for job in jobs])
    assert take_jobs(cluster, jobs) == dict.fromkeys(jobs, 1)
    until("the dead letter", lambda: cluster.read("dlq.jobs"))
    # A killed member stays in its group.
    command = [cluster.klamm, "--bootstrap", cluster.bootstrap(), "consume", "dlq.jobs", "--share-group", "auditors"]
    run(cluster, "config alter --group auditors share.auto.offset.reset=earliest")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as member:
        try:
            until("the member", lambda: "auditors" in cluster.run("group", "list"))
            until("its acknowledgement", lambda: start_offsets(cluster, "auditors") == [1])
        finally:
            member.kill()


def start_offsets(cluster: Cluster, group: str) -> list[int]:
    return [partition["start_offset"] for partition in cluster.json("group", "offsets", group)]


def write_mirrors(cluster: Cluster) -> None:
    """Leaves a paused mirror with a read-only topic, a promoted topic and a deleted topic."""
    with Cluster(cluster.klamm, nodes=1) as source:
        node = source.nodes[1]
        node.kafka = node.kafka.replace("127.0.0.1", SOURCE_HOST)
        source.start_all()
        for topic in ("mirrored", "promoted", "excluded"):
            run(source, f"topic create {topic} --partitions 1 --config retention.ms=-1")
            source.write(topic, ["copied"])
        run(
            cluster,
            f"mirror create old --from {node.kafka} --topics mirrored|promoted|excluded --rate 1MiB",
            "mirror status old --until-caught-up",
            "mirror promote old --topics promoted",
            "topic delete excluded",
            "mirror pause old",
        )
    cluster.write("promoted", ["written after the promotion"])


def write_finished_moves(cluster: Cluster) -> None:
    """Moves a partition to a fourth broker, which a plan then removes."""
    run(cluster, "topic create moved --partitions 1")
    cluster.write("moved", ["moved twice"])
    cluster.add_node(4)
    Cluster.start(cluster, 4, "roles=broker", f"controllers={cluster.voters([1, 2, 3])}", "journal_bytes=2097152")
    cluster.all_in_sync()
    run(cluster, "topic move moved/0 --to 4,1,2")
    until("the move", lambda: replicas(cluster, "moved") == [4, 1, 2])
    run(cluster, "cluster remove 4 --execute")
    cluster.stop(4)
    del cluster.nodes[4]


def write_paused_plan(cluster: Cluster) -> None:
    """Leaves a move in progress."""
    run(cluster, "topic create moving --partitions 1 --replication-factor 2 --config min.insync.replicas=1")
    run(cluster, "topic move moving/0 --to 1,2")
    until("the move", lambda: replicas(cluster, "moving") == [1, 2])
    cluster.run("produce", "moving", "--compression", "none", input=f"{'.' * 600_000}\n" * 3)
    run(cluster, "topic alter moving --replication-factor 3 --execute --rate 1KiB --detach")
    until("the plan's move", lambda: cluster.json("cluster", "moves"))
    run(cluster, "cluster plan pause")


def replicas(cluster: Cluster, topic: str) -> list[int]:
    return list(cluster.json("topic", "describe", topic)[0]["partitions"][0]["replicas"])


def describe(cluster: Cluster) -> dict[str, list[str]]:
    def ask(line: str) -> Any:
        return cluster.json(*line.split())

    def settings(owner: str, name: object) -> list[str]:
        entries = ask(f"config describe --{owner} {name}")
        return values([entry for entry in entries if entry["source"] == owner], "name value")

    def mirror_with_ends() -> Any:
        """After a failover, the log ends are briefly unknown."""
        status = ask("mirror status old")
        ends = [partition["end_offset"] for topic in status["topics"] for partition in topic["partitions"]]
        return None not in ends and status

    plan, mirror = ask("cluster plan"), until("the mirror's log ends", mirror_with_ends)
    mirrored = [{**topic, **partition} for topic in mirror["topics"] for partition in topic["partitions"]]
    return {
        SECTION: values(ask("quota list"), "entity quotas"),
        "users": values(ask("user list"), "user credentials"),
        "ACLs": values(ask("acl list"), "permission principal host operation resource_type pattern_type resource_name"),
        "settings of broker 2": settings("broker", 2),
        "settings of group workers": settings("group", "workers"),
        "cordoned brokers": values([one for one in ask("cluster describe")["brokers"] if one["cordoned"]], "id"),
        "transactions": values(ask("transaction describe kept"), "transactional_id state producer_id producer_epoch"),
        "plan": values([plan], "id state started_at_ms moves_done") + values(plan["moves"], "topic from to started"),
        "moves": values(ask("cluster moves"), "topic partition replicas adding removing"),
        "mirror": values([mirror], "from source_cluster_id topics_pattern rate_limit paused closed")
        + values(mirrored, "topic state copied_end_offset end_offset"),
    }


def values(items: list[dict[str, Any]], keys: str) -> list[str]:
    """One line for each item, with only the given keys, since later versions may print more."""
    assert items, f"nothing has {keys}"
    return sorted(", ".join(f"{key} {json.dumps(item[key], sort_keys=True)}" for key in keys.split()) for item in items)


def go_on(cluster: Cluster) -> None:
    """Finishes what the earlier version left unfinished. Afterwards, every topic is writable."""
    options = ["--from=beginning", "--stop-at-end", "--isolation=read-committed"]
    committed = partial(cluster.run, "consume", "transactional", *options)
    transaction(cluster, "new", commit=True)
    until("the new transaction", lambda: "new" in committed())
    assert committed().split() == ["committed", "new"]

    assert take_jobs(cluster, {b"1": ACCEPT, b"4": ACCEPT}) == {b"1": 2, b"4": 2}
    assert start_offsets(cluster, "workers") == [5]

    cluster.run("produce", "mirrored", input="read-only\n", code=4)
    run(cluster, "mirror failover old", "mirror delete old")
    assert cluster.read("mirrored") == ["copied"]

    run(cluster, "cluster uncordon 1", "cluster plan rate unlimited", "cluster plan resume")
    until("the end of the move", lambda: not cluster.json("cluster", "moves"))
    assert sorted(replicas(cluster, "moving")) == [1, 2, 3]
    say("the transactional id, the queue, the mirror and the plan continue")
