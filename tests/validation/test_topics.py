"""Which records a validated topic accepts, and how it reports the others."""

import json
import os
import uuid

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource
from confluent_kafka.schema_registry import header_schema_id_serializer, record_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.type.interval_pb2 import Interval
from harness import Cluster, package, until
from support import (
    IDS,
    ORDER,
    PAYLOADS,
    QUICK,
    Writer,
    alter,
    avro,
    b64,
    elect,
    framed,
    new_topic,
    post,
    records,
    register,
    registry,
    v3_path,
    values,
    verdicts,
    violations,
)

INVALID = "INVALID_RECORD"
PERSON = {"title": "Person", "type": "object", "properties": {"age": {"type": "integer"}}}


def described(cluster, topic):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (future,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return {name: entry.value for name, entry in future.result().items()}


def test_settings_are_described_as_they_were_set(shared):
    topic = new_topic(shared, {"redpanda.key.schema.id.validation": "true"})
    switches = {name: value for name, value in described(shared, topic).items() if name.endswith(".validation")}
    assert switches == {"redpanda.key.schema.id.validation": "true", "confluent.value.schema.validation": "false"}
    writer = Writer(shared, topic)
    assert [writer.error(b"text", key=key) for key in (None, b"", framed(99999))] == [None, INVALID, INVALID]
    for line, reason in [
        (f"--topic {topic} confluent.key.schema.validation=false", "two names for one setting"),
        (f"--topic {topic} confluent.key.subject.name.strategy=Topic", "TopicNameStrategy"),
        (f"--topic {topic} errors.deadletterqueue.group.enable=true", "dead letters may be malformed"),
        ("--cluster confluent.value.schema.validation=true", "confluent.value.schema.validation"),
    ]:
        done = shared.attempt(f"config alter {line}")
        assert done.returncode != 0
        assert reason in done.stderr
    done = shared.attempt(f"config alter --topic {new_topic(shared)} klamm.schema.validation.payload=true")
    assert "has no effect" in done.stderr


@pytest.mark.parametrize("in_header", [False, True])
def test_confluents_serialisers_pass(shared, in_header):
    topic = new_topic(shared, PAYLOADS | {"confluent.value.subject.name.strategy": "RecordNameStrategy"})
    client, conf = registry(shared), {"subject.name.strategy": record_subject_name_strategy}
    if in_header:
        conf["schema.id.serializer"] = header_schema_id_serializer
    writer = Writer(shared, topic, compression_type="zstd")
    for serialise, value in [
        (AvroSerializer(client, json.dumps(ORDER), conf=conf), {"id": 1, "note": "ü"}),
        (AvroSerializer(client, '"long"', conf=conf), 42),
        (JSONSerializer(json.dumps(PERSON), client, conf=conf), {"age": 3}),
        (ProtobufSerializer(Interval, client, conf), Interval(start_time={"seconds": 1})),
        (ProtobufSerializer(Interval, client, conf), Interval()),
    ]:
        context = SerializationContext(topic, "value", [("__value_schema_id", framed(99999))] * in_header)
        data = serialise(value, context)
        assert writer.error(data, headers=context.headers) is None
        assert writer.error(data + b"\xff", headers=context.headers) == INVALID
    assert len(values(shared, topic)) == 5


def test_the_console_and_v3_keep_a_schema_id_in_its_header(shared):
    topic, node = new_topic(shared, PAYLOADS), shared.nodes[1]
    named = framed(register(node, f"{topic}-value", ORDER))
    header = {"name": "__value_schema_id", "value": named.hex(), "format": "hex"}
    message = {"value": '{"id": 42}', "valueFormat": "avro", "headers": [header]}
    assert post(node, f"/api/topics/{topic}/messages", message)[0] == 200
    forwarded = {"value": {"data": {"id": 42}}, "headers": [{"name": header["name"], "value": b64(framed(99999))}]}
    post(node, v3_path(node, topic), forwarded)
    expected = (avro(ORDER, {"id": 42}), [(header["name"], named)])
    assert [(record.value, record.headers) for record in shared.read(topic)] == [expected] * 2


def test_a_protobuf_map_keeps_its_style_and_an_old_schema_keeps_its_id(shared):
    topic, node = new_topic(shared, PAYLOADS), shared.nodes[1]
    text = (
        'syntax = "proto3"; message Order { %s message Created { string id = 1; } message Paid { int64 cents = 1; } }'
    )
    entry = "message TagsEntry { option map_entry = true; string key = 1; string value = 2; }"
    styles = [text % "map<string, string> tags = 1;", text % f"repeated .Order.TagsEntry tags = 1; {entry}"]
    short, spelled = (register(node, f"{topic}-value", style, "PROTOBUF") for style in styles)
    assert ["TagsEntry" in node.request("GET", f"/schemas/ids/{one}")[1] for one in (short, spelled)] == [False, True]
    paid = [framed(one, bytes([4, 0, 2 * index, 8, 5])) for one in (short, spelled) for index in (1, 2)]
    assert [error is None for error in verdicts(node, topic, paid)] == [True, True, False, True]

    # An import stores a version as 0.1.4 did.
    assert node.request("PUT", f"/mode/old-{topic}", {"mode": "IMPORT"})[0] == 200
    register(node, f"old-{topic}", styles[0], "PROTOBUF", id=short, version=1)
    assert node.request("DELETE", f"/mode/old-{topic}")[0] == 200
    assert [register(node, f"old-{topic}", style, "PROTOBUF") for style in styles] == [short, short]


def test_registration_warns_of_a_constraint_that_is_not_enforced(shared):
    topic, node = new_topic(shared, PAYLOADS), shared.nodes[1]
    (shared.folder / "word.json").write_text('{"type": "string", "pattern": "\\\\p{Unknown}"}')
    done = shared.attempt(f"schema register {topic}-value word.json --type json")
    assert "not enforced by payload validation" in done.stderr
    errors = verdicts(node, topic, [framed(int(done.stdout), data) for data in (b'"a"', b"1")])
    assert [error is None for error in errors] == [True, False]


def test_a_schema_is_valid_as_soon_as_another_node_has_registered_it(shared):
    topic = new_topic(shared, PAYLOADS)
    leader = shared.find(package.leader(topic)).node
    if not QUICK:
        shared.nodes[leader].configure(http_schema_registry="false")
        shared.stop(leader)
        shared.start(leader)
        elect(shared, topic, leader)
    other, writer = shared.nodes[leader % 3 + 1], Writer(shared, topic, linger_ms=0, retries=0)
    for number in range(20 if QUICK else 1000):
        schema_id = register(other, f"{topic}-value", ORDER | {"doc": f"{topic} {number}"})
        assert writer.error(framed(schema_id, b"\2\0")) is None
        # The next schema gets this id, so the miss must not be cached.
        assert writer.error(framed(schema_id + 1, b"\2\0")) == INVALID
    if not QUICK:
        shared.nodes[leader].configure()
        shared.stop(leader)
        shared.start(leader)


def test_every_version_of_the_subject_counts_until_it_is_gone(shared):
    topic, node = new_topic(shared, IDS), shared.nodes[1]
    subject = uuid.uuid4().hex
    old, new = (register(node, subject, ORDER | {"doc": subject + doc}) for doc in "ab")
    foreign = register(node, f"other-{subject}", "long")
    assert node.request("PUT", f"/config/{topic}-value", {"alias": subject})[0] == 200
    assert node.request("DELETE", f"/subjects/{subject}/versions/1")[0] == 200
    found = verdicts(node, topic, map(framed, [old, new, foreign, 99999]))
    assert found[:2] == [None, None]
    assert found[2].replace(f"schema {foreign}", "schema 99999") == found[3]
    assert node.request("DELETE", f"/subjects/{subject}/versions/1?permanent=true")[0] == 200
    until("the broker notices the deletion", lambda: verdicts(node, topic, [framed(old)])[0])

    topic = new_topic(shared, IDS)
    in_context = register(node, f":.staging:{topic}-value", ORDER)
    assert "is not registered" in verdicts(node, topic, [framed(in_context)])[0]


def test_reporting_stores_the_records_and_names_the_client(shared):
    topic, node = new_topic(shared, PAYLOADS | {"klamm.schema.validation.mode": "report"}, 3), shared.nodes[1]
    assert violations(node, topic)["missing_subjects"] == [f"{topic}-value"]
    bad = framed(register(node, f"{topic}-value", ORDER), b"\2\6")
    writer = Writer(shared, topic, client_id="billing")
    assert [writer.error(bad, partition=partition) for partition in range(3)] == [None] * 3
    alter(shared, topic, "klamm.schema.validation.mode=enforce", "enforce")
    assert writer.error(bad) == INVALID
    assert values(shared, topic) == [bad] * 3
    shown = shared.run(f"topic violations {topic}")
    for text in ["1 refused, 3 stored", "billing", "User:ANONYMOUS", "note: the union has no branch number 3"]:
        assert shown.count(text) == 1, shown
    labels = {"topic": topic, "cause": "payload", "action": "reported"}
    assert sum(one.metric("klamm_schema_violations_total", **labels) for one in shared.nodes.values()) == 3


def test_batches_of_every_size_and_codec_are_validated(shared):
    topic = new_topic(shared, PAYLOADS | {"compression.type": "lz4"})
    schema_id = register(shared.nodes[1], f"{topic}-value", {"type": "string"}, "JSON")
    for codec, size in [("none", 10), ("lz4", 10), ("zstd", 9 << 20)]:
        writer = Writer(shared, topic, compression_type=codec, message_max_bytes=10 << 20)
        text = b'"' + b"x" * size + b'"'
        assert [writer.error(framed(schema_id, data)) for data in (text, b"[%s]" % text)] == [None, INVALID]


@pytest.mark.slow
def test_a_mirror_copies_invalid_records_and_warns_of_a_missing_subject(shared):
    topic = new_topic(shared)
    shared.write(topic, ["invalid"])
    shared.run(
        f"config alter --topic {topic} redpanda.value.schema.id.validation=true klamm.schema.validation.mode=report"
    )
    with Cluster(os.environ["KLAMM"], nodes=1) as copy:
        node = copy.nodes[1]
        copy.run(f"mirror create old --from {shared.bootstrap} --topics {topic}")
        until("the settings are copied", lambda: violations(node, topic).get("mode") == "report")
        shared.run(f"config alter --topic {topic} --delete klamm.schema.validation.mode")
        until("the override is removed", lambda: violations(node, topic)["mode"] == "enforce")
        assert f"lacks the subject {topic}-value" in copy.run("mirror promote old --dry-run")
        assert f"lacks the subject {topic}-value" in copy.run("mirror promote old")
        assert values(copy, topic) == [b"invalid"]

        copy.run(f"mirror create schemas --from {shared.bootstrap} --topics _schemas")
        status, answer = post(node, f"/topics/{topic}", records([1], value_schema='"int"'), "avro")
        assert (status, "klamm mirror promote" in answer["message"]) == (422, True)


def test_a_refusal_fails_only_its_own_transaction_and_without_a_timeout(shared):
    topic = new_topic(shared, IDS)
    good = framed(register(shared.nodes[1], f"{topic}-value", ORDER))
    writer = Writer(shared, topic, transactional_id=topic, batch_num_messages=1)
    writer.producer.init_transactions()
    for committed, (position, count) in enumerate([(0, 20), (7, 20), (0, 1), (3, 4)], start=1):
        writer.producer.begin_transaction()
        with pytest.raises(KafkaException):
            for index in range(count):
                writer.send(b"bad" if index == position else good)
            writer.producer.commit_transaction()
        assert "_MSG_TIMED_OUT" not in {report.error().name() for report in writer.flush() if report.error()}
        writer.producer.abort_transaction()
        writer.producer.begin_transaction()
        writer.send(good)
        writer.producer.commit_transaction()
        assert len(shared.read(topic, count=committed)) == committed
