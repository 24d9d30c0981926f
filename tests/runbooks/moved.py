"""A partition moves from brokers 1, 2, 3 to 4, 5, 6. The controller then goes back to metadata from before the move,
when the new brokers did not exist yet. Every record must be served again."""
import shutil

from cluster import Cluster, say, until

LINES = [f"line {number}" for number in range(1000)]


def run(klamm: str) -> None:
    for source in ("backup", "store"):
        with Cluster(klamm, nodes=6) as cluster:
            save_and_move(cluster)
            recover(cluster, source)
            say(f"after a recovery from an old {source}, brokers 4, 5 and 6 serve all records")


def replicas(cluster: Cluster) -> list[int]:
    (described,) = cluster.json("topic", "describe", "orders")
    return sorted(described["partitions"][0]["replicas"])


def start(cluster: Cluster, *numbers: int) -> None:
    for number in numbers:
        roles = "broker,controller" if number == 1 else "broker"
        cluster.start(number, f"controllers={cluster.voters([1])}", f"roles={roles}")
    for number in numbers:
        cluster.until_good(number, "/in-sync")


def save_and_move(cluster: Cluster) -> None:
    start(cluster, 1, 2, 3)
    cluster.run("topic", "create", "orders", "--partitions", "1", "--replication-factor", "3")
    cluster.write("orders", LINES[:500])
    cluster.run("quorum", "backup", "--to", str(cluster.scratch / "backup"), "--http", cluster.nodes[1].http)
    cluster.stop(1)
    shutil.copytree(cluster.nodes[1].data / "quorum", cluster.scratch / "store")
    start(cluster, 1, 4, 5, 6)
    cluster.run("topic", "move", "orders/0", "--to", "4,5,6")
    until("the release of the old logs", lambda: not any(cluster.folders(old, "orders-0") for old in (1, 2, 3)))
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
    until("the return to brokers 4, 5 and 6", lambda: replicas(cluster) == [4, 5, 6])
    assert cluster.read("orders") == LINES
    cluster.write("orders", ["after the recovery"])
    assert not any(cluster.folders(new, "orders-0.+") for new in (4, 5, 6))
