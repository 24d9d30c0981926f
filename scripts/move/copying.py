"""The checks before promotion: the copy is exact and read-only, and it survives failures on both sides."""

import subprocess

from confluent_kafka.admin import ConfigResource, NewPartitions

from move import records
from move.clusters import NODES, ROOT, until
from move.scene import CODECS, HIGH_EPOCH, UNCOMPACTED_TOPICS, Scene, delete_records, load

# The index of the byte that holds the codec, in a batch without its leader epoch.
CODEC_BYTE = 18
# A client that retries the refusal takes longer than this.
REFUSAL_SECONDS_MAX = 15
PYTHON_PRODUCERS = {
    "confluent-kafka": """
from confluent_kafka import Producer
producer = Producer({"bootstrap.servers": bootstrap})
producer.produce("orders", b"0", on_delivery=lambda error, _: print(error))
producer.flush()""",
    "kafka-python-3.0.13": """
from kafka import KafkaProducer
KafkaProducer(bootstrap_servers=bootstrap).send("orders", b"0").get()""",
    "aiokafka": """
import aiokafka, asyncio
async def send():
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
        await producer.send_and_wait("orders", b"0")
asyncio.run(send())""",
}


def create_mirror(scene: Scene) -> str:
    topics = [*UNCOMPACTED_TOPICS, "compacted"]
    pattern = "|".join([*topics, "late"])
    plan = scene.create_mirror("old", pattern, "--acls", "--dry-run")
    assert all(word in plan.lower() for word in [*topics, "password"]), plan
    assert not scene.klamm.leaders("orders"), "the dry run created a topic"
    scene.create_mirror("old", pattern, "--acls")
    scene.klamm.run("mirror", "status", "old", "--until-caught-up")
    for topic in topics:
        scene.klamm.wait_for_copy(scene.kafka, topic)
    return f"{len(topics)} topics, as a user who may only read and describe"


def commit_offsets_with_epochs(scene: Scene) -> str:
    """A copied epoch would stall a consumer if it is above Klamm's, and look like a truncation if it is below."""
    local_epoch = 5
    scene.java.do("raise-epoch", scene.klamm, "low-epoch", local_epoch)
    records.write(records.producer(scene.kafka), "low-epoch", range(100))
    for topic, epochs in (("high-epoch", range(HIGH_EPOCH, 1000)), ("low-epoch", range(local_epoch))):
        assert (read := scene.consume_with_epochs(scene.kafka, topic)) == ["0", "0"], read
        for group in (f"java-{topic}", f"go-{topic}"):
            (commit,) = records.committed(scene.kafka, topic, group)
            assert commit.leader_epoch in epochs, f"{group} committed {commit}"
    return "Java and franz-go, with leader epochs above and below Klamm's"


def refuse_writes(scene: Scene) -> str:
    klamm = scene.klamm
    before = klamm.end_offsets("orders")
    answers = {"franz-go": scene.ask_franz_go("produce", klamm, "orders")}
    for command in ("produce", "transact", "delete-records", "add-partitions", "write-marker"):
        answers[f"Java {command}"] = scene.java.ask(command, klamm, "codec-none")
    programs = {
        "klamm": [klamm.klamm, "--bootstrap", klamm.bootstrap, "produce", "orders"],
        "kcat": ["kcat", "-P", "-b", klamm.bootstrap, "-t", "orders"],
    }
    for client, code in PYTHON_PRODUCERS.items():
        environment = subprocess.check_output([ROOT / "tests/clients/environment", client], text=True).strip()
        programs[client] = [f"{environment}/bin/python", "-c", f"bootstrap = {klamm.bootstrap!r}{code}"]
    for client, program in programs.items():
        done = subprocess.run(program, input="0\n", capture_output=True, text=True, timeout=REFUSAL_SECONDS_MAX)
        answers[client] = done.stdout + done.stderr
    assert all("policy" in answer.lower() for answer in answers.values()), answers
    assert "mirror" in answers["Java produce"], answers["Java produce"]
    assert klamm.end_offsets("orders") == before
    return ", ".join(answers)


def follow_changes(scene: Scene) -> str:
    kafka, klamm = scene.kafka, scene.klamm
    kafka.create_topic("late")
    records.write(records.producer(kafka), "late", range(100))
    kafka.admin.create_partitions([NewPartitions("orders", 8)])["orders"].result()
    kafka.run("topic", "alter", "orders", "--config", "max.message.bytes=2000000")
    delete_records(kafka, "trimmed", 177)
    klamm.wait_for_copy(kafka, "late")
    until("the partitions are added", lambda: len(klamm.leaders("orders")) == 8)
    until("the setting is copied", lambda: setting(scene, "orders", "max.message.bytes") == "2000000")
    until("the records are deleted", lambda: klamm.start_offsets("trimmed") == [177])
    until("the ACLs are copied", lambda: "User:mirror" in klamm.run("acl", "list"))
    return "a new topic, new partitions, a setting, deleted records and ACLs"


def kill_brokers(scene: Scene) -> str:
    kafka, klamm = scene.kafka, scene.klamm

    def wait_for_progress() -> None:
        for topic in ("orders", "compacted"):
            wait_for_more(scene, topic)

    with load(kafka):
        wait_for_progress()
        (source_leader,) = kafka.leaders("compacted")
        kafka.kill(source_leader)
        for node in scene.random.sample(NODES, len(NODES)):
            klamm.kill(node)
            wait_for_progress()
            klamm.restart(node)
            klamm.wait_until_in_sync()
        kafka.restart(source_leader)
        kafka.wait_until_in_sync()
        kafka.kill(second := source_leader % len(NODES) + 1)
        wait_for_progress()
        kafka.restart(second)
        kafka.wait_until_in_sync()
        klamm.run("mirror", "verify", "old", scene.login)
    return "two of Kafka's and all three of Klamm's, during transactions and compaction"


def wait_for_more(scene: Scene, topic: str) -> None:
    sizes = []

    def has_grown() -> bool:
        sizes.append(sum(scene.klamm.end_offsets(topic)))
        return sizes[-1] > sizes[0] + 200

    until(f"the copy of {topic} grows", has_grown)


def compare(scene: Scene) -> str:
    kafka, klamm = scene.kafka, scene.klamm
    compared = []
    for topic in UNCOMPACTED_TOPICS:
        klamm.wait_for_copy(kafka, topic)
        assert klamm.start_offsets(topic) == kafka.start_offsets(topic), f"{topic} starts elsewhere"
        assert records.read(klamm, topic) == records.read(kafka, topic), f"the committed records of {topic} differ"
        for partition in range(len(kafka.leaders(topic))):
            batches = list(records.batches(kafka, topic, partition))
            assert list(records.batches(klamm, topic, partition)) == batches, f"{topic}-{partition} differs"
            compared += batches
    assert len({batch[CODEC_BYTE] & 7 for batch in compared}) == len(CODECS), "a codec was not used"
    # Each side compacts on its own schedule, so only the latest record of each key must match.
    klamm.wait_for_copy(kafka, "compacted")
    original, copy = ({record.key: record for record in records.read(side, "compacted")} for side in (kafka, klamm))
    assert copy == original, "the compacted topic differs"
    assert setting(scene, "month-old", "retention.ms") == "-1"
    verified = klamm.json("mirror", "verify", "old", scene.login)
    assert verified["equal"] and verified["records"] > 0, verified
    return f"{len(compared)} batches are equal byte for byte; verify finds {verified['records']} equal records"


def setting(scene: Scene, topic: str, name: str) -> str:
    (settings,) = scene.klamm.admin.describe_configs([ConfigResource("topic", topic)]).values()
    return str(settings.result()[name].value)


def detect_recreated_topic(scene: Scene) -> str:
    kafka, klamm = scene.kafka, scene.klamm
    kafka.create_topic("recreated")
    records.write(records.producer(kafka), "recreated", range(10))
    scene.create_mirror("recreated", "recreated")
    klamm.wait_for_copy(kafka, "recreated")
    klamm.run("mirror", "pause", "recreated")
    kafka.delete_topic("recreated")
    kafka.create_topic("recreated")
    producer = records.producer(kafka)
    for first in (100, 110):
        records.write(producer, "recreated", range(first, first + 10))
    klamm.run("mirror", "resume", "recreated")
    until("the topic has failed", lambda: klamm.mirror_state("recreated", "recreated") == "failed")
    assert records.numbers_of(records.read(klamm, "recreated")) == list(range(10))
    assert klamm.attempt("mirror", "verify", "recreated", scene.login, seconds=3).returncode == 5
    klamm.run("mirror", "recopy", "recreated", "recreated")
    klamm.wait_for_copy(kafka, "recreated")
    klamm.run("mirror", "verify", "recreated", scene.login)
    return "the topic fails and keeps its records, verify reports the difference, and recopy repairs it"


def refuse_old_format(scene: Scene) -> str:
    if scene.kafka.version >= "3":
        return "does not apply, because only Kafka 2.x writes that format"
    scene.kafka.create_topic("legacy", 1, "message.format.version=0.10.2")
    producer = records.producer(scene.kafka, {"enable.idempotence": False})
    producer.produce("legacy", b"0" * 100)
    producer.flush()
    assert "format" in (plan := scene.create_mirror("legacy", "legacy", "--dry-run")), plan
    scene.create_mirror("legacy", "legacy")
    until("status names the format", lambda: "format" in scene.klamm.attempt("mirror", "status", "legacy").stdout)
    return "the dry run and the status name it"
