"""A partition moves from brokers 1, 2, 3 to 4, 5, 6. The controller then goes back to metadata from before the move,
when the new brokers did not exist yet. Every record must be served again, also if the move dropped a replica."""
import shutil
from typing import Any

from cluster import Cluster, say, until

LINES = [f"line {number}" for number in range(1000)]


def run(klamm: str) -> None:
    for source in ("backup", "store"):
        with Cluster(klamm, nodes=6) as cluster:
            save_and_move(cluster, "4,5,6")
            recover(cluster, source)
            check_served(cluster, [4, 5, 6])
            say(f"after a recovery from an old {source}, brokers 4, 5 and 6 serve all records")
    with Cluster(klamm, "If a moved partition stays offline", nodes=6) as cluster:
        save_and_move(cluster, "4,5")
        recover(cluster, "backup")
        assert "ADDING" in cluster.typed("klamm topic describe orders")
        assert (partition(cluster)["leader"], partition(cluster)["adding"]) == (None, [4, 5])
        cluster.typed("klamm topic move orders/0 --to 4,5")
        check_served(cluster, [4, 5])
        say("a partition with fewer logs than replicas is served once it is assigned to their brokers")


def partition(cluster: Cluster) -> dict[str, Any]:
    (described,) = cluster.json("topic", "describe", "orders")
    return dict(described["partitions"][0])


def start(cluster: Cluster, *numbers: int) -> None:
    for number in numbers:
        roles = "broker,controller" if number == 1 else "broker"
        cluster.start(number, f"controllers={cluster.voters([1])}", f"roles={roles}")
    for number in numbers:
        cluster.until_good(number, "/in-sync")


def save_and_move(cluster: Cluster, target: str) -> None:
    start(cluster, 1, 2, 3)
    cluster.run("topic", "create", "orders", "--partitions", "1", "--replication-factor", "3")
    cluster.write("orders", LINES[:500])
    cluster.run("quorum", "backup", "--to", str(cluster.scratch / "backup"), "--http", cluster.nodes[1].http)
    cluster.stop(1)
    shutil.copytree(cluster.nodes[1].data / "quorum", cluster.scratch / "store")
    start(cluster, 1, 4, 5, 6)
    cluster.run("topic", "move", "orders/0", "--to", target)
    until("the release of the old logs", lambda: not any(cluster.folders(old, "orders-0") for old in (1, 2, 3)))
    cluster.run("topic", "alter", "orders", "--config", f"min.insync.replicas={len(target.split(',')) - 1}")
    # Broker 4 misses the second half, so it must not win the election.
    cluster.kill(4)
    cluster.write("orders", LINES[500:])


def recover(cluster: Cluster, source: str) -> None:
    """A restore stops all nodes. During a recovery from a store, the other brokers keep running."""
    node = cluster.nodes[1]
    stopped = list(cluster.nodes) if source == "backup" else [1, 4]
    for number in stopped:
        cluster.kill(number)
        shutil.rmtree(cluster.nodes[number].data / "quorum", ignore_errors=True)
    arguments = ["--data-dir", str(node.data), "--node", "1", "--address", node.grpc]
    if source == "backup":
        arguments += ["--from", str(cluster.scratch / "backup")]
    else:
        shutil.copytree(cluster.scratch / "store", node.data / "quorum")
    cluster.run("quorum", "recover", *arguments, bootstrap=node.kafka)
    for number in stopped:
        start(cluster, number)


def check_served(cluster: Cluster, holders: list[int]) -> None:
    until(f"the return to brokers {holders}", lambda: sorted(partition(cluster)["replicas"]) == holders)
    assert cluster.read("orders") == LINES
    cluster.write("orders", ["after the recovery"])
    assert not any(cluster.folders(new, "orders-0.+") for new in holders)
