"""Runs each check, and prints a table of the results. See `run`."""
import fnmatch
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from unittest import SkipTest

import connect
import mirror
import monitors
import share_tools
import spark
import streams_groups
import streams_smoke
import streams_warmups
import word_count
from kafka_clients import CLIENTS, pinned
from ordered_queues import check_order, check_takeover
from running import JARS, OLDER_KAFKA
from share_consumers import check_franz_go_tests, check_kills

HERE = Path(__file__).parent
KAFKA = next(JARS.glob("lib/kafka-clients-*.jar")).stem.removeprefix("kafka-clients-")


def client_test(environment: str, passed: str) -> Callable[[str, Path], str]:
    """Tests in `tests/clients`, and what to say if they pass."""

    def check(klamm: str, folder: Path) -> str:
        command = [HERE / "../clients/run", klamm, environment]
        with open(folder / "log", "wb") as log:
            subprocess.run(command, check=True, stdout=log, stderr=subprocess.STDOUT)
        return passed

    return check


KILLED = "counts words while each broker is killed and started again"
SMOKE = "Kafka's `StreamsSmokeTest`, exactly once, while each broker and each instance is killed"
RESTORED = "counts words exactly once; killed, and its state restored from the changelog"
SECURED = "writes and reads over each security protocol and login"
TOOLS = "; `kafka-configs` and `kafka-acls` create a user and its rights"
SHARED = "three share consumers accept and release records while each broker is killed and restarted"
ORDERED = "share consumers with key order and backoff, while each broker and a consumer are killed"
TAKEOVER = "one of two share consumers is killed"
SHARE_TOOLS = "`VerifiableShareConsumer`, `kafka-console-share-consumer` and `kafka-share-groups` in every mode"
# Name, program, version, what is checked, and the check: it returns what to say about a success, and raises otherwise.
CHECKS: list[tuple[str, str, str, str, Callable[[str, Path], str]]] = [
    ("streams", "Kafka Streams", KAFKA, f"at least once: {KILLED}", lambda *at: word_count.check(*at, "at_least_once")),
    ("streams-exactly-once", "Kafka Streams", KAFKA, f"exactly once: {KILLED}", lambda *at: word_count.check(*at, "exactly_once_v2")),
    ("streams-backups", "Kafka Streams", KAFKA, "exactly once: backups beside its deletions, and a restore into a new cluster", word_count.check_backups),
    ("streams-group", "Kafka Streams", KAFKA, f"streams group, at least once: {KILLED}", lambda *at: word_count.check(*at, "at_least_once", "streams")),
    ("streams-group-exactly-once", "Kafka Streams", KAFKA, f"streams group, exactly once: {KILLED}", lambda *at: word_count.check(*at, "exactly_once_v2", "streams")),
    ("streams-group-queries", "Kafka Streams", KAFKA, "interactive queries and standby tasks, while each broker and an instance are killed", lambda *at: streams_groups.check_queries(*at, KAFKA)),
    ("streams-group-releases", "Kafka Streams", KAFKA, "an application shuts down, and restarts with another topology", lambda *at: streams_groups.check_releases(*at, KAFKA)),
    ("streams-group-migration", "Kafka Streams", KAFKA, "an application with joins migrates from the classic protocol and back", lambda *at: streams_groups.check_migration(*at, KAFKA)),
    ("streams-group-static", "Kafka Streams", KAFKA, "an instance with static members restarts", lambda *at: streams_groups.check_static_members(*at, KAFKA)),
    ("streams-group-older", "Kafka Streams", OLDER_KAFKA, "interactive queries and standby tasks, while each broker and an instance are killed", lambda *at: streams_groups.check_queries(*at, OLDER_KAFKA)),
    ("streams-group-warmups", "Kafka Streams", KAFKA, "a new instance warms up while each broker is killed", lambda *at: streams_warmups.check_scale_out(*at, KAFKA, OLDER_KAFKA)),
    ("streams-group-tags", "Kafka Streams", KAFKA, "warm-ups of empty stores, rack tags, and the topology description", lambda *at: streams_warmups.check_empty_state_and_tags(*at, KAFKA)),
    ("streams-smoke-classic", "Kafka Streams", KAFKA, f"classic group: {SMOKE}", lambda *at: streams_smoke.check(*at, KAFKA, "classic")),
    ("streams-smoke-group", "Kafka Streams", KAFKA, f"streams group: {SMOKE}", lambda *at: streams_smoke.check(*at, KAFKA, "streams")),
    ("connect", "Kafka Connect", KAFKA, "file to topic exactly once, and back to a file; a worker is killed, then each broker", connect.check),
    ("mirror", "MirrorMaker 2", OLDER_KAFKA, "copies a topic and a group's offsets to a second cluster", mirror.check),
    ("quixstreams", "Quix Streams", pinned("quixstreams", "quixstreams"), RESTORED, client_test("quixstreams", "all counts exact")),
    ("spark", "Spark Structured Streaming", spark.VERSION, f"{KILLED}, then restarts from its checkpoint", spark.check),
    ("monitors", "kminion and Burrow", "newest", "lags beside a busy queue, while a topic is deleted", monitors.check),
    ("java", "Kafka's console producer and consumer", KAFKA, SECURED + TOOLS, client_test("java", "each way works")),
    ("java-older", "Java client and tools", OLDER_KAFKA, "users, ACLs and share groups", client_test(f"java-{OLDER_KAFKA}", "all work")),
    ("franz-go", "franz-go", CLIENTS["franz-go"].version, SECURED, client_test("franz-go", "each way works")),
    ("share-java", "Java client", KAFKA, SHARED, lambda *at: check_kills(*at, "java")),
    ("share-java-older", "Java client", OLDER_KAFKA, SHARED, lambda *at: check_kills(*at, "java", OLDER_KAFKA)),
    ("share-confluent-kafka", "confluent-kafka", CLIENTS["confluent-kafka"].version, SHARED, lambda *at: check_kills(*at, "confluent-kafka")),
    ("share-franz-go", "franz-go", CLIENTS["franz-go"].version, SHARED, lambda *at: check_kills(*at, "franz-go")),
    ("share-ordered-java", "Java client", KAFKA, ORDERED, lambda *at: check_order(*at, "java")),
    ("share-ordered-franz-go", "franz-go", CLIENTS["franz-go"].version, ORDERED, lambda *at: check_order(*at, "franz-go")),
    ("share-takeover-java", "Java client", KAFKA, TAKEOVER, lambda *at: check_takeover(*at, "java")),
    ("share-takeover-franz-go", "franz-go", CLIENTS["franz-go"].version, TAKEOVER, lambda *at: check_takeover(*at, "franz-go")),
    ("share-franz-go-tests", "franz-go", CLIENTS["franz-go"].version, "its own `TestShareGroup…` tests", check_franz_go_tests),
    ("share-tools", "Kafka's Java tools", KAFKA, SHARE_TOOLS, share_tools.check),
    ("share-tools-older", "Kafka's Java tools", OLDER_KAFKA, SHARE_TOOLS, lambda *at: share_tools.check(*at, OLDER_KAFKA)),
]


def main() -> None:
    klamm, wanted = sys.argv[1], sys.argv[2:] or ["*"]
    names = [check[0] for check in CHECKS]
    if unknown := [pattern for pattern in wanted if not fnmatch.filter(names, pattern)]:
        sys.exit(f"no such check: {', '.join(unknown)}; the checks are {', '.join(names)}")
    failed = False
    print("| program | version | what is checked | result |\n| --- | --- | --- | --- |", flush=True)
    for name, program, its_version, what, check in CHECKS:
        if not any(fnmatch.fnmatch(name, pattern) for pattern in wanted):
            continue
        folder, began = Path(tempfile.mkdtemp(prefix=f"klamm-{name}-")), time.monotonic()
        try:
            result = f"passed: {check(klamm, folder)}"
            subprocess.run(["rm", "-r", folder], check=True)
        except SkipTest as reason:
            print(f"{name}: skipped, {reason}", file=sys.stderr)
            result = "not run"
            subprocess.run(["rm", "-r", folder], check=True)
        except Exception as error:
            failed, result = True, f"**failed**: {error}; the logs are in {folder}"
        print(f"| {program} | {its_version} | {what} | {result} ({time.monotonic() - began:.0f} s) |", flush=True)
    sys.exit(failed)


if __name__ == "__main__":
    main()
