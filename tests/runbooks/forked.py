"""Node 1 returns from a snapshot, and forms a majority with node 3, which has missed the same writes. Only node 2 has
those records, above its stored high watermark. That node must stop, and the operator exports the records."""

import json
import shutil
import signal

from cluster import PATIENCE, Cluster, say, until
from steps import leaders, move

LOST = [f"lost {number}" for number in range(20)]


def run(klamm: str) -> None:
    with Cluster(klamm) as cluster:
        fork(cluster)
        holder = cluster.nodes[2]
        cluster.start(2)
        assert holder.process.wait(timeout=PATIENCE) != 0
        log = (holder.folder / "log").read_text()
        assert "the quorum has gone back in time" in log and "truncating the log" not in log

        old = holder.data.rename(cluster.scratch / "old")
        recover_from_node_3(cluster)
        (old / "orders-0").rename(old / "orders-0.old-stray")
        exported = cluster.run("set-aside", "export", "orders-0", "--data-dir", str(old)).splitlines()
        present = cluster.read("orders")
        missing = [line for line in exported if json.loads(line)["value"] not in present]
        cluster.run("set-aside", "import", "orders", input="\n".join(missing))
        assert cluster.read("orders") == ["first", "newer", *LOST]
        say("the forgotten records are in the topic again")


def recover_from_node_3(cluster: Cluster) -> None:
    """Node 2 may have exposed node 1's copy, which leaves only one voter."""
    for number in (1, 3):
        cluster.kill(number)
    shutil.rmtree(cluster.nodes[1].data / "quorum")
    survivor = cluster.nodes[3]
    arguments = ["--data-dir", str(survivor.data), "--node", "3", "--address", survivor.grpc]
    cluster.run("quorum", "recover", *arguments, bootstrap=survivor.kafka)
    cluster.start_all()


def fork(cluster: Cluster) -> None:
    for number in cluster.nodes:
        cluster.start(number, f"controllers={cluster.voters()}", "checkpoint_interval_ms=3600000")
    cluster.all_in_sync()
    # If the new controller fences node 2 after node 1, the election waits for node 2's log.
    cluster.run("config", "alter", "--cluster", "klamm.election.wait.ms=1000")
    cluster.run("topic", "create", "orders", "--partitions", "1", "--replication-factor", "3")
    move(cluster, "orders", [2, 1, 3])
    cluster.write("orders", ["first"])
    restored, snapshot = cluster.nodes[1], cluster.scratch / "snapshot"
    restored.process.send_signal(signal.SIGSTOP)
    shutil.copytree(restored.data, snapshot)
    cluster.kill(3)
    restored.process.send_signal(signal.SIGCONT)
    cluster.write("orders", LOST)
    # These changes make node 2 store that node 3's fence is committed, however soon the kill follows.
    for hours in (1, 2):
        cluster.run("topic", "alter", "orders", "--config", f"retention.ms={hours * 3_600_000}")
    for number in (2, 1):
        cluster.kill(number)
    shutil.rmtree(restored.data)
    snapshot.rename(restored.data)
    for number in (1, 3):
        cluster.start(number)
    cluster.until_good(3, "/readyz")
    until("a leader that lacks the records", lambda: leaders(cluster, "orders") <= {1, 3})
    cluster.write("orders", ["newer"])
