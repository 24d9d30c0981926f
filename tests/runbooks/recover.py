"""Two of three controllers lose their stores. The survivor rebuilds the quorum, and no topic or record is lost."""

import shutil

from cluster import Cluster, say

LINES = [f"order {number}" for number in range(100)]


def run(klamm: str) -> None:
    with Cluster(klamm, "Recovering a lost quorum") as cluster:
        cluster.start_all()
        cluster.run("topic", "create", "orders", "--partitions", "3", "--replication-factor", "3")
        cluster.write("orders", LINES)
        for number in (3, 2, 1):
            cluster.kill(number)
        for number in (2, 3):
            shutil.rmtree(cluster.nodes[number].data / "quorum")
        cluster.typed("klamm quorum recover --data-dir /var/lib/klamm --node 1 --address a.example:9190")
        cluster.start_all()
        assert cluster.voter_numbers() == [1]
        cluster.typed("klamm quorum add 2 b.example:9190")
        assert cluster.voter_numbers() == [1, 2]
        assert sorted(cluster.read("orders")) == sorted(LINES)
        say("the new quorum accepts voters, and all records are readable")
