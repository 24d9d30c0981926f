"""Kafka Streams' own WordCountDemo, while each broker is killed and started again."""
from pathlib import Path

from counting import Counts, Words, create
from harness import Cluster
from running import Java
from streams_runner import describe

DEMO = "org.apache.kafka.streams.examples.wordcount.WordCountDemo"
INPUT, OUTPUT = "streams-plaintext-input", "streams-wordcount-output"
TIMES = 100


def check(klamm: str, folder: Path, guarantee: str, protocol: str = "classic") -> str:
    settings = {"processing.guarantee": guarantee, "state.dir": folder / "state", "commit.interval.ms": 100, "group.protocol": protocol}
    with Cluster(klamm) as cluster:
        create(cluster.bootstrap, INPUT, OUTPUT)
        words = Words(cluster.bootstrap, INPUT)
        counts = Counts(cluster.bootstrap, OUTPUT, lambda value: int.from_bytes(value))
        with Java(folder, "word-count", DEMO, {"bootstrap.servers": cluster.bootstrap, **settings}):
            for node in (1, 2, 3):
                words.write(TIMES)
                counts.wait_for_more()
                cluster.kill(node)
                words.write(TIMES)
                counts.wait_for_all(words.times)
                cluster.start(node)
            words.write(TIMES)
            counts.wait_for_all(words.times)
            assert describe(cluster, "streams-wordcount")["type"] == protocol
    if counts.are_exact(words.times):
        return f"{counts.total()} counts, all exact"
    extra = counts.total() - words.times * len(counts.of)
    assert guarantee == "at_least_once", f"{extra} counts too many, or out of order"
    return f"every word counted at least {words.times} times; {counts.total()} counts instead of {words.times * len(counts.of)}"


def check_backups(klamm: str, folder: Path) -> str:
    """Streams deletes the records of its repartition topic after every commit, and so during every upload."""
    settings = {"processing.guarantee": "exactly_once_v2", "commit.interval.ms": 100, "repartition.purge.interval.ms": 100}
    bucket, points = f"file://{folder}/bucket", 20

    def application(cluster: Cluster, name: str) -> Java:
        return Java(folder, name, DEMO, {"bootstrap.servers": cluster.bootstrap, "state.dir": folder / f"{name}-state", **settings})

    with Cluster(klamm, bucket_url=bucket, retention_check_interval_ms=100, tier_copy_bytes_per_second_max=100_000) as cluster:
        create(cluster.bootstrap, INPUT, OUTPUT)
        cluster.run("config alter --cluster klamm.backup.max.loss.ms=1h")
        words, counts = Words(cluster.bootstrap, INPUT), Counts(cluster.bootstrap, OUTPUT, int.from_bytes)
        with application(cluster, "original"):
            for _ in range(points):
                if words.times:
                    counts.wait_for_all(words.times)
                words.write(TIMES)
                cluster.run("backup now")
        assert not list(folder.glob("bucket/*/cluster/points/*.partial")), "a partition has missed a point"
        counts.consumer.close()
    with Cluster(klamm) as restored:
        restored.run(f"cluster restore --from {bucket}")
        counts = Counts(restored.bootstrap, OUTPUT, int.from_bytes)
        with application(restored, "restored"):
            counts.wait_for_all(words.times)
        counts.consumer.close()
    assert counts.are_exact(words.times), "the counts differ after the restore"
    return f"{points} complete restore points; {counts.total()} counts, all exact after the restore"
