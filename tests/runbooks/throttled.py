"""The offsets topic grows from one replica to three under load. Commits succeed while the copies are throttled."""
import re

from cluster import Cluster, say, until

OFFSETS, RATE = "__consumer_offsets", "follower.replication.throttled.rate"


def run(klamm: str) -> None:
    with Cluster(klamm) as cluster:
        cluster.start_all()
        cluster.run("topic", "create", "orders", "--partitions", "1")
        commit(cluster, 1)
        cluster.run("topic", "alter", OFFSETS, "--replication-factor", "1", "--execute")
        cluster.under_load()
        cluster.run("config", "alter", "--cluster", f"{RATE}=0")
        cluster.run("config", "alter", "--topic", OFFSETS, "follower.replication.throttled.replicas=*")
        start = ["--execute", "--detach", "--rate", "unlimited"]
        cluster.run("topic", "alter", OFFSETS, "--replication-factor", "3", *start)
        until("the start of all moves", lambda: all(len(one["replicas"]) == 3 for one in partitions(cluster)))
        until("a throttled copy", lambda: total(cluster, "throttled_replicas") >= 2)
        commit(cluster, 2)
        assert total(cluster, "follower_throttled_bytes_total") == 0
        cluster.run("config", "alter", "--cluster", f"{RATE}=1048576")
        until("the end of the moves", lambda: all(len(one["isr"]) == 3 for one in partitions(cluster)))
        assert total(cluster, "follower_throttled_bytes_total") > 0
        commit(cluster, 3)
        cluster.verdict()
        say("offsets were committed before, during and after the throttled moves")


def commit(cluster: Cluster, offset: int) -> None:
    cluster.write("orders", ["line"])
    cluster.run("group", "reset-offsets", "readers", "--topic", "orders", "--to", "end", "--execute")
    assert [entry["offset"] for entry in cluster.json("group", "offsets", "readers")] == [offset]


def partitions(cluster: Cluster) -> list[dict[str, list[int]]]:
    return list(cluster.json("topic", "describe", OFFSETS)[0]["partitions"])


def total(cluster: Cluster, metric: str) -> float:
    pages = "".join((node.ask("/metrics") or (0, ""))[1] for node in cluster.nodes.values())
    return sum(float(value) for value in re.findall(rf"^klamm_broker_{metric} (\S+)", pages, re.MULTILINE))
