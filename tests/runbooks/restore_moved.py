"""A partition moves to three other brokers after a backup. Restoring that backup must not lose the moved logs."""
import shutil

from cluster import Cluster, say, until

LINES = [f"line {number}" for number in range(1000)]
OLD, NEW = (1, 2, 3), (4, 5, 6)


def run(klamm: str) -> None:
    with Cluster(klamm, nodes=6) as cluster:
        first, backup = cluster.nodes[1], str(cluster.scratch / "backup")
        for number in OLD:
            start(cluster, number)
        shape = ["--partitions", "1", "--replication-factor", "3"]
        cluster.run("topic", "create", "orders", *shape, "--config", "file.delete.delay.ms=0")
        cluster.write("orders", LINES[:500])
        cluster.run("quorum", "backup", "--to", backup, "--http", first.http)

        for number in NEW:
            start(cluster, number)
        cluster.run("topic", "move", "orders/0", "--to", "4,5,6")
        until("the deletions", lambda: not any(cluster.folders(number, "orders-0.*") for number in OLD))
        cluster.write("orders", LINES[500:])

        for number, node in cluster.nodes.items():
            cluster.kill(number)
            shutil.rmtree(node.data / "quorum", ignore_errors=True)
        controller = ["--data-dir", str(first.data), "--node", "1", "--address", first.grpc]
        cluster.run("quorum", "recover", "--from", backup, *controller, bootstrap=first.kafka)
        # The brokers that the backup lists return first, without any records.
        for number in OLD + NEW:
            start(cluster, number)
        assert cluster.read("orders") == LINES
        cluster.write("orders", ["after the restore"])
        assert not any(cluster.folders(number, "orders-0.+") for number in NEW)
        say("a partition that moved after the backup has all of its records")


def start(cluster: Cluster, number: int) -> None:
    roles = [] if number == 1 else ["roles=broker"]
    cluster.start(number, f"controllers={cluster.voters([1])}", *roles)
    cluster.until_good(number, "/readyz")
