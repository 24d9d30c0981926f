"""The checks of promotion, of failover, and of the way back to Kafka."""

import re
import time

from move import records
from move.clusters import NODES, QUICK_JVM, ROOT, TIMEOUT_SECONDS, until
from move.copying import wait_for_more
from move.java import start_mirror_maker
from move.scene import CODECS, Scene, load

RUNBOOK = ROOT / "docs/guide/coming-from-kafka.md"
REFUSED = 4


def refuse_early_promotion(scene: Scene) -> str:
    kafka, klamm = scene.kafka, scene.klamm

    def assert_refused(topic: str) -> None:
        done = klamm.attempt("mirror", "promote", "old", "--topics", topic)
        assert done.returncode == REFUSED, done

    with load(kafka):
        wait_for_more(scene, "orders")
        assert_refused("orders")
    producer = records.transactional_producer(kafka, "open")
    producer.begin_transaction()
    records.write(producer, "transactions", range(10))
    klamm.wait_for_copy(kafka, "transactions")
    assert records.read(klamm, "transactions") == [], "an open transaction is visible"
    assert_refused("transactions")
    producer.commit_transaction(TIMEOUT_SECONDS)
    until("the commit is copied", lambda: len(records.read(klamm, "transactions")) == 10)
    return "while a producer writes, and while a transaction is open"


def kill_during_promotion(scene: Scene) -> str:
    """Both victims may be the same node. If they are not, the quorum is lost until they restart."""
    for codec in CODECS:
        promote_and_kill(scene, f"codec-{codec}")
    return f"the partition leader and the active controller, {len(CODECS)} times"


def promote_and_kill(scene: Scene, topic: str) -> None:
    kafka, klamm = scene.kafka, scene.klamm
    victims = {*klamm.leaders(topic), klamm.json("quorum", "describe")["leader"]}
    records.write(records.producer(kafka), topic, range(1000, 1100))
    records.read_in_group(kafka, topic, topic)
    klamm.run("mirror", "promote", "old", "--topics", topic, "--detach")
    time.sleep(scene.random.uniform(0, 1.2))
    for node in victims:
        klamm.kill(node)
    for node in victims:
        klamm.restart(node)
    until(f"{topic} is promoted", lambda: klamm.mirror_state("old", topic) == "promoted")
    klamm.wait_until_in_sync()
    records.write(records.producer(klamm), topic, range(1100, 1200))
    assert records.numbers_of(records.read(klamm, topic)) == list(range(1200)), f"{topic} is incomplete"
    assert records.numbers_of(records.read_in_group(klamm, topic, topic)) == list(range(1100, 1200))


def promote(scene: Scene) -> str:
    klamm = scene.klamm
    klamm.run("mirror", "promote", "old")
    for topic in ("high-epoch", "low-epoch"):
        assert (read := scene.consume_with_epochs(klamm, topic)) == ["1", "1"], f"{topic}: {read}"
    before = len(records.read(klamm, "orders"))
    scene.java.do("transact", klamm, "orders")
    scene.java.do("produce", klamm, "orders")
    assert (offset := scene.ask_franz_go("produce", klamm, "orders")).isdigit(), offset
    until("the new records are visible", lambda: len(records.read(klamm, "orders")) == before + 3)
    assert records.numbers_of(records.read(klamm, "month-old")) == list(range(100)), "retention deleted records"
    verified = klamm.json("mirror", "verify", "old", scene.login)
    assert verified["equal"], verified
    klamm.run("mirror", "delete", "old")
    return f"verify finds {verified['records']} equal records; Java and franz-go resume at their offsets, and write"


def go_back(scene: Scene) -> str:
    """Runs MirrorMaker 2 with the runbook's settings, but with shorter intervals."""
    kafka, klamm = scene.kafka, scene.klamm
    (properties,) = re.findall(r"```properties\n( *clusters.*?)```", RUNBOOK.read_text(), re.DOTALL)
    properties = properties.replace("klamm-1:9092", klamm.bootstrap).replace("kafka-1:9092", kafka.bootstrap)
    for task in ("sync.group.offsets", "emit.checkpoints", "refresh.groups"):
        properties += f"{task}.interval.seconds=2\n"
    processed = records.read_in_group(klamm, "orders", "returning")
    unread = range(-100, 0)
    records.write(records.producer(klamm), "orders", unread)
    expected = [*unread, *records.numbers_of(processed)]
    kafka.delete_topic("orders")
    with start_mirror_maker(scene.folder, properties, QUICK_JVM, "-XX:+UseSerialGC"):
        until("the group is back", lambda: records.committed(kafka, "orders", "returning"))
        until("the records are back", lambda: records.numbers_of(records.read(kafka, "orders")) == expected)
    resumed = records.numbers_of(records.read_in_group(kafka, "orders", "returning"))
    assert set(unread) <= set(resumed), "the group skipped records"
    return f"MirrorMaker 2 copied {len(expected)} records; a group skipped none and reread {len(resumed) - len(unread)}"


def fail_over(scene: Scene) -> str:
    kafka, klamm = scene.kafka, scene.klamm
    kafka.create_topic("disaster", 2)
    producer = records.transactional_producer(kafka, "disaster")
    producer.begin_transaction()
    records.write(producer, "disaster", range(100))
    producer.commit_transaction(TIMEOUT_SECONDS)
    producer.begin_transaction()
    records.write(producer, "disaster", range(-100, 0))
    scene.create_mirror("standby", "disaster")
    klamm.wait_for_copy(kafka, "disaster")
    for node in NODES:
        kafka.kill(node)
    report = klamm.run("mirror", "failover", "standby")
    assert "abort" in report.lower(), report
    records.write(records.producer(klamm), "disaster", range(100, 200))
    assert records.numbers_of(records.read(klamm, "disaster")) == list(range(200))
    return "all of Kafka is killed; the open transaction is aborted and reported"
