"""Moves, plans, quotas and broker settings are refused until `klamm cluster upgrade`, and work afterwards."""

import subprocess

from cluster import PATIENCE, Cluster, say, until

MOVE = "topic move kept/0 --to 2,3"
QUOTA = "quota set --client limited producer_byte_rate=1MiB"
SETTING = "config alter --broker 2 log.level=warn"
BALANCE = "cluster balance --execute"


def are_refused(cluster: Cluster) -> None:
    """Every node must refuse, whichever version it runs. Once all are upgraded, they also name the remedy."""
    upgraded = all(node.klamm == cluster.klamm for node in cluster.nodes.values())
    for node in cluster.nodes.values():
        for command in (MOVE, BALANCE, QUOTA, SETTING, "cluster cordon 2"):
            line = [cluster.klamm, "--bootstrap", node.kafka, *command.split()]
            done = subprocess.run(line, capture_output=True, text=True, timeout=PATIENCE)
            assert done.returncode == 4, done
            assert not upgraded or "klamm cluster upgrade" in done.stderr, done
    say("moves, plans, quotas and broker settings are refused at the old metadata level")


def work(cluster: Cluster) -> None:
    def replicas() -> list[int]:
        return list(cluster.json("topic", "describe", "kept")[0]["partitions"][0]["replicas"])

    records = sorted(cluster.read("kept"))
    cluster.run(*MOVE.split())
    until("the move", lambda: replicas() == [2, 3])
    cluster.run("topic", "alter", "kept", "--replication-factor", "3", "--execute")
    until("the third replica", lambda: sorted(replicas()) == [1, 2, 3])

    cluster.add_node(4)
    cluster.start(4, "roles=broker", f"controllers={cluster.voters([1, 2, 3])}")
    cluster.all_in_sync()
    cluster.run(*BALANCE.split())
    assert cluster.replica_counts()[4] > 0
    cluster.run("cluster", "remove", "4", "--execute")
    cluster.stop(4)
    del cluster.nodes[4]
    assert sorted(cluster.read("kept")) == records

    cluster.run(*QUOTA.split())
    cluster.run(*SETTING.split())
    cluster.stop(2)
    cluster.start(2)
    cluster.all_in_sync()
    assert [quota["quotas"] for quota in cluster.json("quota", "list")] == [{"producer_byte_rate": 1 << 20}]
    settings = {entry["name"]: entry["value"] for entry in cluster.json("config", "describe", "--broker", "2")}
    assert settings["log.level"] == "warn", settings
    cluster.run("config", "alter", "--broker", "2", "--delete", "log.level")
    say("after the upgrade: a move, three plans, a quota and a broker setting")
