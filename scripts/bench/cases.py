"""The workloads of scripts/beside-kafka."""

from dataclasses import dataclass, replace
from enum import Enum


class Question(Enum):
    """Each question has its own table."""

    THROUGHPUT = "throughput"
    LATENCY = "latency"
    TRANSACTIONS = "transactions"
    IDLE = "idle"


# The loads of Kafka's kafka-producer-perf-test and of KeyedLoad.java. Every other load is a command of franz-bench.
PERF_TEST, KEYED = JAVA_LOADS = ("perf-test", "keyed")


@dataclass(frozen=True)
class Case:
    name: str
    title: str
    question: Question
    load: str = "produce"
    partitions: int = 6
    size: int = 1024
    rate: int = 0
    linger: str = "5ms"
    # 0 is the client's default.
    batch_bytes: int = 0
    # A codec also makes the values look like JSON.
    compression: str | None = None
    producers: int = 1
    # Consumer groups that read every record, for the load "tail".
    groups: int = 0
    # A large topic with this many partitions is deleted as the measurement begins.
    deleted_partitions: int = 0
    # Instead, another program deletes as many bytes from the brokers' disk.
    is_deletion_foreign: bool = False
    # Whether all connections use TLS, and the clients log in with SCRAM.
    is_secure: bool = False
    # Whether the case also runs on Kafka with fsync and on Klamm without fsync.
    compares_durability: bool = False


THROUGHPUT, LATENCY, TRANSACTIONS, IDLE = Question
PRODUCTION = [
    Case("tls-6", "TLS and SCRAM, 1 KiB, 6 partitions", THROUGHPUT, is_secure=True),
    Case("tls-tail", "TLS and SCRAM, end to end, 20,000/s", LATENCY, "tail", rate=20_000, is_secure=True),
    Case("lz4", "lz4, 1 KiB of JSON", THROUGHPUT, compression="lz4"),
    Case("zstd", "zstd, 1 KiB of JSON", THROUGHPUT, compression="zstd"),
    Case("groups", "1 KiB, three groups reading", THROUGHPUT, "tail", groups=3),
    Case("groups-20000", "end to end, 20,000/s, three groups", LATENCY, "tail", rate=20_000, groups=3),
    Case("producers-200", "5,000/s from 200 producers", LATENCY, rate=5000, producers=200),
]
JAVA = [
    Case("keys-100", "Java with keys, 10,000/s, 100 partitions", LATENCY, KEYED, 100, rate=10_000, producers=2),
    Case("keys-300", "Java with keys, 10,000/s, 300 partitions", LATENCY, KEYED, 300, rate=10_000, producers=2),
    Case("keys-full", "Java with keys and consumers, 200 partitions", THROUGHPUT, KEYED, 200, producers=2),
]
SHORT_LINGER = Case("linger-1", "20,000/s, linger 1 ms", LATENCY, rate=20_000, linger="1ms")
DELETED_600 = replace(SHORT_LINGER, name="deleted-600", title="deleting 1 GB in 600 partitions", deleted_partitions=600)
DELETIONS = [
    SHORT_LINGER,
    replace(SHORT_LINGER, name="deleted-6", title="deleting 1 GB in 6 partitions", deleted_partitions=6),
    DELETED_600,
    replace(DELETED_600, name="deleted-files", title="another program deletes as much", is_deletion_foreign=True),
]
CASES = [
    Case("full-6", "1 KiB, 6 partitions", THROUGHPUT, compares_durability=True),
    Case("small-6", "100 B, 6 partitions", THROUGHPUT, size=100),
    Case("java-6", "Java, 1 KiB, 6 partitions", THROUGHPUT, PERF_TEST),
    Case("rate-20000", "20,000/s, 6 partitions", LATENCY, rate=20_000, compares_durability=True),
    Case("rate-20000-100", "20,000/s, 100 partitions", LATENCY, partitions=100, rate=20_000),
    Case("rate-1000", "1,000/s, 6 partitions", LATENCY, rate=1000, linger="1ms"),
    Case("tail-20000", "end to end, 20,000/s, 6 partitions", LATENCY, "tail", rate=20_000),
    Case("tail-1000", "end to end, 1,000/s, 6 partitions", LATENCY, "tail", rate=1000, linger="1ms"),
    Case("transactions", "100 records of 100 B each", TRANSACTIONS, "transactions", size=100),
    Case("java-transactions", "Java, 1 KiB, a commit every 100 ms", TRANSACTIONS, PERF_TEST),
    Case("full-30", "1 KiB, 30 partitions", THROUGHPUT, partitions=30),
    Case("full-300", "1 KiB, 300 partitions", THROUGHPUT, partitions=300),
    Case("full-1000", "1 KiB, 1,000 partitions", THROUGHPUT, partitions=1000),
    Case("read", "consume from the page cache", THROUGHPUT, "read"),
    Case("behind", "consume, 10 s behind 40 MB/s", THROUGHPUT, "behind", rate=40_000, linger="50ms"),
    *PRODUCTION,
    *JAVA,
    *DELETIONS,
    Case("idle", "no topics", IDLE, "idle", 0),
    Case("active-1000", "1,000 partitions, 1 record/s each", IDLE, partitions=1000, rate=1000),
    Case("idle-4000", "4,000 idle partitions", IDLE, "idle", 4000),
    Case("idle-10000", "10,000 idle partitions", IDLE, "idle", 10_000),
]
SUITES = {question.value: [case for case in CASES if case.question is question] for question in Question}
SUITES["records"] = SUITES["throughput"] + SUITES["latency"]
SUITES["production"] = [case for case in CASES if case in PRODUCTION or case.load == "tail"]
SUITES["java"] = JAVA
SUITES["deletions"] = DELETIONS
SUITES["franz"] = [case for case in CASES if case.load not in JAVA_LOADS]
