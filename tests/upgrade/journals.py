"""Kills a node with several data threads, and starts the other version on records that only the journals have.

journals.py OLD-KLAMM KLAMM
"""

import sys

from cluster import Cluster, say, until

PARTITIONS, BATCHES = 12, 3
SETTINGS = ("journal_bytes=1048576", "checkpoint_interval_ms=3600000")


def fill_and_kill(cluster: Cluster, topic: str) -> list[str]:
    """Returns the records. Each segment keeps only its first batch, which never goes to a journal."""
    data, records = cluster.nodes[1].data, []
    cluster.run("topic", "create", topic, "--partitions", str(PARTITIONS))
    for partition in range(PARTITIONS):
        for batch in range(BATCHES):
            records.append(f"{topic} {partition} {batch}")
            cluster.run("produce", topic, "--partition", str(partition), input=records[-1])
    cluster.kill(1)
    for log in data.glob(f"{topic}-*/*.log"):
        content = log.read_bytes()
        log.write_bytes(content[: 12 + int.from_bytes(content[8:12])])
    return sorted(records)


def main(old: str, new: str) -> None:
    with Cluster(old, nodes=1) as cluster:
        node = cluster.nodes[1]
        written: dict[str, list[str]] = {}
        for run, (node.klamm, threads, journals) in enumerate([(old, 4, 4), (new, 3, 1), (old, 2, 2), (new, 1, 1)]):
            cluster.start(1, f"controllers={cluster.voters()}", f"partition_threads={threads}", *SETTINGS)
            cluster.all_in_sync()
            opened = f"klamm_broker_journals_total {journals}"
            until("the journals are open", lambda line=opened: line in node.ask("/metrics")[1])
            assert len(list(node.data.glob("journal.*"))) == journals
            for topic, records in written.items():
                assert sorted(cluster.read(topic)) == records, f"{topic} has lost records in run {run}"
            written[f"run{run}"] = fill_and_kill(cluster, f"run{run}")
    say("each version has replayed the other one's journals")


main(*sys.argv[1:])
