"""Counts words with Spark Structured Streaming while brokers are killed, and restarts the query from its checkpoint."""

import sys
import time
from collections import Counter
from pathlib import Path

import klamm
from pyspark.sql import SparkSession, functions
from pyspark.sql.streaming import StreamingQuery

LINES = ["it is a truth", "a truth universally acknowledged", "it is acknowledged"] * 100
TIMEOUT = 120
# If a leader dies during ListOffsets, Java's admin client waits for that broker until its timeout: 60 s by default.
SOURCE_TIMEOUTS = {"kafka.default.api.timeout.ms": "10000", "kafka.request.timeout.ms": "10000"}


def start_query(spark: SparkSession, cluster: klamm.Cluster, checkpoint: Path) -> StreamingQuery:
    brokers = {"kafka.bootstrap.servers": cluster.bootstrap}
    source = spark.readStream.format("kafka").options(**brokers, **SOURCE_TIMEOUTS)
    lines = source.options(subscribe="lines", startingOffsets="earliest").load()
    words = lines.select(functions.explode(functions.split(lines.value.cast("string"), " ")).alias("key"))
    counts = words.groupBy("key").count().selectExpr("key", "CAST(count AS STRING) AS value")
    sink = counts.writeStream.format("kafka").outputMode("update")
    return sink.options(**brokers, topic="counts", checkpointLocation=str(checkpoint)).start()


def wait_for_counts(cluster: klamm.Cluster, query: StreamingQuery, expected: Counter[str]) -> None:
    """A lost or repeated line makes a count differ for good."""
    deadline = time.monotonic() + TIMEOUT
    while (counts := {one.key.decode(): int(one.value) for one in cluster.read("counts")}) != expected:
        assert time.monotonic() < deadline, f"the counts are {counts}, not {dict(expected)}"
        # Raises the query's failure, if there is one.
        query.awaitTermination(1)


def main(jars: Path, folder: Path) -> None:
    settings = {
        "spark.jars": ",".join(map(str, jars.glob("*.jar"))),
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        "spark.sql.shuffle.partitions": "2",
        "spark.ui.enabled": "false",
    }
    spark = SparkSession.builder.master("local[2]").config(map=settings).getOrCreate()
    expected: Counter[str] = Counter()
    with klamm.Cluster(nodes=3) as cluster:

        def write() -> None:
            cluster.write("lines", LINES)
            expected.update(" ".join(LINES).split())

        for topic in ("lines", "counts"):
            cluster.create_topic(topic, partitions=3)
        query = start_query(spark, cluster, folder / "checkpoint")
        write()
        wait_for_counts(cluster, query, expected)
        for node in (1, 2, 3):
            write()
            cluster.kill(node)
            write()
            wait_for_counts(cluster, query, expected)
            cluster.heal()

        write()
        query.stop()
        lost_ack = cluster.inject("lose-ack", topic="counts")
        write()
        query = start_query(spark, cluster, folder / "checkpoint")
        wait_for_counts(cluster, query, expected)
        cluster.wait_for_fault(lost_ack)
        query.stop()
    spark.stop()
    print(f"{expected.total()} words, all counts exact")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
