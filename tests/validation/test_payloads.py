"""Compares the broker's verdicts with independent libraries, on random values and on mutations of their bytes."""

import io
import json
import os
import re
from pathlib import Path

import fastavro
import jsonschema
import pytest
from google.protobuf import descriptor_pb2, message_factory
from google.protobuf.message import DecodeError
from support import NUMBERS, PAYLOADS, QUICK, avro, b64, framed, new_topic, post, records, register, values, verdicts

SCHEMAS = int(os.environ.get("SCHEMAS", 5 if QUICK else 100))
Field = descriptor_pb2.FieldDescriptorProto


@pytest.fixture
def judge(shared):
    """Registers a schema, and returns the broker's error for each payload."""
    topic, node = new_topic(shared, PAYLOADS), shared.nodes[1]
    node.request("PUT", f"/config/{topic}-value", {"compatibility": "NONE"})

    def errors(schema, kind, payloads, **more):
        schema_id = register(node, f"{topic}-value", schema, kind, **more)
        return verdicts(node, topic, [framed(schema_id, payload) for payload in payloads])

    yield errors
    for one in shared.nodes.values():
        assert "panicked" not in one.log()
        assert int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{one.pid()}/status").read_text())[1]) < 512 << 10


def mutated(rng, data):
    start = rng.randint(0, len(data))
    piece = rng.choice([b"", rng.randbytes(1), b"\xfe\xff\xff\xff\x7f", data[start : start + 9] * 3])
    return data[:start] + piece + data[start + rng.randrange(3) :]


def integer(rng, bits):
    return rng.getrandbits(rng.randrange(bits)) * rng.choice([-1, 1])


def word(rng):
    return "".join(rng.choices("ab\0é😀", k=rng.randrange(4)))


def avro_type(rng, depth):
    """A random schema, and a function that makes its values."""
    name = f"T{next(NUMBERS)}"
    simple = [
        ("boolean", lambda: rng.random() < 0.5),
        ("int", lambda: integer(rng, 32)),
        ("long", lambda: integer(rng, 64)),
        ("float", rng.random),
        ("double", rng.random),
        ("string", lambda: word(rng)),
        ("bytes", lambda: rng.randbytes(rng.randrange(4))),
        ({"type": "fixed", "name": name, "size": 3}, lambda: rng.randbytes(3)),
        ({"type": "enum", "name": name, "symbols": list("ABC")}, lambda: rng.choice("ABC")),
    ]
    if depth == 0:
        return rng.choice(simple)
    fields = {f"f{number}": wrapped(rng, *avro_type(rng, rng.randrange(depth))) for number in range(rng.randint(1, 5))}
    schema = {"type": "record", "name": name, "fields": [{"name": key, "type": of} for key, (of, _) in fields.items()]}
    return schema, lambda: {key: make() for key, (_, make) in fields.items()}


def wrapped(rng, schema, make):
    return rng.choice(
        [
            (schema, make),
            (["null", schema], lambda: rng.choice([None, make()])),
            ({"type": "array", "items": schema}, lambda: [make() for _ in range(rng.randrange(3))]),
            ({"type": "map", "values": schema}, lambda: {"k" + word(rng): make() for _ in range(rng.randrange(3))}),
        ]
    )


def test_avro_agrees_with_fastavro(judge, rng):
    for _ in range(SCHEMAS):
        schema, make = avro_type(rng, 3)
        good = [avro(schema, make()) for _ in range(20)]
        assert not any(judge(schema, "AVRO", good)), schema
        changed = [mutated(rng, data) for data in good * 3]
        for data, error in zip(changed, judge(schema, "AVRO", changed), strict=True):
            if not error:
                source = io.BytesIO(data)
                fastavro.schemaless_reader(source, schema)
                assert not source.read(), (schema, data)
        assert all(judge(schema, "AVRO", [data[:-1] for data in good])), schema


def test_avros_json_encoding_agrees_with_fastavro(shared, rng):
    topic, node, expected = new_topic(shared), shared.nodes[1], []
    node.request("PUT", f"/config/{topic}-value", {"compatibility": "NONE"})
    for _ in range(SCHEMAS):
        schema, make = avro_type(rng, 1)
        value, text = make(), io.StringIO()
        fastavro.json_writer(text, schema, [value])
        body = json.dumps(records([json.loads(text.getvalue())], value_schema=json.dumps(schema))).encode()
        assert post(node, f"/topics/{topic}", body, "avro")[0] == 200, body
        expected.append(avro(schema, value))
        assert post(node, "/topics/absent", mutated(rng, body), "avro")[0] in (400, 404, 422)
    assert [value[5:] for value in values(shared, topic)] == expected


def protobuf_file(rng):
    syntax = rng.choice(["proto2", "proto3"])
    file = descriptor_pb2.FileDescriptorProto(name="random.proto", syntax=syntax)
    message = file.message_type.add(name="M")
    scalars = sorted(set(Field.Type.values()) - {Field.TYPE_GROUP, Field.TYPE_MESSAGE, Field.TYPE_ENUM})
    labels = [Field.LABEL_OPTIONAL, Field.LABEL_REPEATED, *[Field.LABEL_REQUIRED] * (syntax == "proto2")]
    message.field.add(name="inner", number=1, type=Field.TYPE_MESSAGE, type_name=".M", label=Field.LABEL_REPEATED)
    for number in rng.sample(range(2, 30), 6):
        message.field.add(name=f"f{number}", number=number, type=rng.choice(scalars), label=rng.choice(labels))
    return file


def protobuf_value(rng, file, depth):
    def scalar(kind):
        special = {Field.TYPE_STRING: word(rng), Field.TYPE_BYTES: rng.randbytes(2), Field.TYPE_BOOL: True}
        is_unsigned = Field.Type.Name(kind).startswith(("TYPE_U", "TYPE_FIXED"))
        return special.get(kind, abs(integer(rng, 32)) if is_unsigned else integer(rng, 32))

    value = {"inner": [protobuf_value(rng, file, depth - 1) for _ in range(rng.randint(0, depth))]}
    for field in file.message_type[0].field[1:]:
        is_list = field.label == Field.LABEL_REPEATED
        value[field.name] = [scalar(field.type) for _ in range(rng.randrange(3))] if is_list else scalar(field.type)
    return value


def test_protobuf_agrees_with_googles_parser(judge, rng):
    for _ in range(SCHEMAS):
        file = protobuf_file(rng)
        schema, kind = b64(file.SerializeToString()), message_factory.GetMessages([file])["M"]
        good = [kind(**protobuf_value(rng, file, 2)).SerializeToString() for _ in range(20)]
        assert not any(judge(schema, "PROTOBUF", [b"\0" + data for data in good])), file
        changed = [mutated(rng, data) for data in good * 3]
        for data, error in zip(changed, judge(schema, "PROTOBUF", [b"\0" + data for data in changed]), strict=True):
            try:
                is_valid = kind.FromString(data).IsInitialized()
            except DecodeError:
                is_valid = False
            # Google's parser skips a field of the wrong wire type, and drops the bits of a varint beyond 64.
            assert is_valid == (not error) or re.search("wire type does not|invalid varint", error or ""), (file, data)


def json_value(rng, depth):
    if depth == 0 or rng.random() < 0.4:
        return rng.choice([None, True, rng.randrange(2, 9), 2.5, word(rng)])
    items = [json_value(rng, depth - 1) for _ in range(rng.randrange(4))]
    return rng.choice([items, dict(zip("abc", items, strict=False))])


def json_schema(rng, depth):
    kinds = rng.sample(["null", "boolean", "integer", "string", "array", "object"], 4)
    words = {"type": kinds, "minimum": 4, "maxLength": 2, "pattern": "^a|b", "required": ["b"], "uniqueItems": True}
    if depth:
        inner = [json_schema(rng, depth - 1) for _ in range(2)]
        words |= {"anyOf": inner, "oneOf": inner, "not": inner[0], "items": {"$ref": "#"}}
        words |= {"properties": {"a": inner[0]}, "additionalProperties": inner[1]}
    return dict(rng.sample(sorted(words.items()), 3))


def test_json_schema_agrees_with_pythons_validator(judge, rng):
    for _ in range(SCHEMAS):
        schema = json_schema(rng, 2)
        payloads = [json.dumps(json_value(rng, 3), ensure_ascii=False).encode() for _ in range(40)]
        payloads += [mutated(rng, data) for data in payloads]
        for data, error in zip(payloads, judge(schema, "JSON", payloads), strict=True):
            try:
                is_valid = jsonschema.Draft7Validator(schema).is_valid(json.loads(data.decode()))
            except ValueError:
                is_valid = False
            assert is_valid == (not error), (schema, data, error)


def test_a_json_schema_finds_its_references(shared, judge):
    register(shared.nodes[1], "age", {"$id": "https://shop.invalid/age.json", "minimum": 0}, "JSON")
    for name, own in [
        ("age.json", {}),
        ("age.json", {"$id": "https://shop.invalid/a"}),
        ("https://shop.invalid/age.json", {}),
    ]:
        schema, reference = (
            {"properties": {"age": {"$ref": name}}, **own},
            {"name": name, "subject": "age", "version": 1},
        )
        good, bad = judge(schema, "JSON", [b'{"age":1}', b'{"age":-1}'], references=[reference])
        assert (good, "/age: the value is less than the minimum of 0" in bad) == (None, True)


def test_one_name_for_two_referenced_schemas_refuses_nothing(shared, judge):
    def named(name, subject):
        return {"name": name, "subject": subject, "version": 1}

    kinds = ["integer", "string"]
    for kind in kinds:
        register(shared.nodes[1], f"one-{kind}", {"type": kind}, "JSON")
        array = {"type": "array", "items": {"$ref": "common.json"}}
        register(shared.nodes[1], kind, array, "JSON", references=[named("common.json", f"one-{kind}")])
    schema, references = {"items": [{"$ref": kind} for kind in kinds]}, [named(kind, kind) for kind in kinds]
    errors = judge(schema, "JSON", [b'[[1],["a"]]', b"[1]"], references=references)
    assert [error is None for error in errors] == [True, False]


def chain(length, width, end):
    links = {f"d{at}": {"allOf": [{"$ref": f"#/definitions/d{at + 1}"}] * width} for at in range(length)}
    return {"definitions": links | {f"d{length}": end}, "allOf": [{"$ref": "#/definitions/d0"}]}


@pytest.mark.slow
def test_expensive_schemas_and_payloads_get_a_final_verdict(judge):
    for schema, payload, expected in [
        (chain(60, 2, {"type": "string"}), b'"a"', None),
        (chain(60, 2, {}), b"1", None),
        (
            {
                "definitions": chain(60, 2, {"maxLength": 1})["definitions"],
                "propertyNames": {"$ref": "#/definitions/d0"},
            },
            b'{"a":1}',
            None,
        ),
        (chain(3_000, 2, {"items": {"$ref": "#"}}), b"[" * 100 + b"]" * 100, "nested too deeply"),
        (chain(3_000, 1, {"items": {"$ref": "#"}}), b"[" * 100 + b"]" * 100, "nested too deeply"),
        (
            {
                "$defs": {str(at): {"items": {"$ref": f"#/$defs/{at + 1}"}} for at in range(17_000)} | {"17000": {}},
                "$ref": "#/$defs/0",
            },
            b"[[1]]",
            None,
        ),
        (chain(13_000, 1, {}), b"1", None),
        ({"pattern": "^(?=a)(a+)+\\1$"}, b'"' + b"a" * 60 + b'!"', "schema"),
        ({"pattern": "(.{1000}){1000}"}, b'"a"', None),
        ({}, b"[" * 100_000, "recursion limit"),
        ({}, b"[" + b"0," * 300_000 + b"0]", "too many values"),
        ({"uniqueItems": True}, json.dumps(list(range(90_000))).encode(), None),
    ]:
        (error,) = judge(schema, "JSON", [payload])
        assert expected in (error or "") if expected else not error, (str(schema)[:200], error)
