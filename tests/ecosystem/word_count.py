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
