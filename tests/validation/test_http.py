"""The REST Proxy routes."""

import asyncio
import gzip
import json
import os
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf.duration_pb2 import Duration
from harness import TIMEOUT, Cluster, Server, free_ports, package, single_node, until
from support import (
    IDS,
    ORDER,
    PAYLOADS,
    Stream,
    Writer,
    b64,
    framed,
    new_topic,
    post,
    records,
    register,
    registry,
    v3_path,
    values,
    verdicts,
)


def text(value, **more):
    return {"value": {"type": "STRING", "data": value}, **more}


def test_confluents_deserialisers_read_each_format(shared):
    client, node = registry(shared), shared.nodes[1]
    decimal = [{"type": "bytes", "logicalType": "decimal", "precision": 4}]
    proto = 'syntax = "proto3"; message Span { int64 seconds = 1; }'
    for kind, schema, good, bad, deserialise, expected in [
        (
            "avro",
            ORDER,
            {"id": 1, "note": {"string": "a"}},
            {"id": 1, "note": "a"},
            AvroDeserializer(client),
            {"id": 1, "note": "a"},
        ),
        ("avro", decimal, {"bytes": "1"}, None, AvroDeserializer(client), 49),
        (
            "jsonschema",
            {"type": "object", "required": ["a"]},
            {"a": 1},
            {},
            JSONDeserializer(None, None, client),
            {"a": 1},
        ),
        ("protobuf", proto, {"seconds": 5}, {"hours": 1}, ProtobufDeserializer(Duration), Duration(seconds=5)),
    ]:
        topic, inline = new_topic(shared, PAYLOADS), schema if kind == "protobuf" else json.dumps(schema)
        status, answer = post(node, f"/topics/{topic}", records([good], value_schema=inline), kind)
        assert (status, answer.get("offsets")) == (
            200,
            [{"partition": 0, "offset": 0, "error_code": None, "error": None}],
        )
        schema_id = answer["value_schema_id"]
        status, answer = post(node, f"/topics/{topic}", records([good, bad], value_schema_id=schema_id), kind)
        assert (status, answer["message"].split(":")[0]) == (422, "records[1].value")
        for choice in [{}, {"schema_id": schema_id}, {"schema_version": 1}, {"type": kind.upper(), "schema": inline}]:
            _, answer = post(node, v3_path(node, topic), {"value": {"data": good, **choice}})
            assert (answer["value"]["type"], answer["value"]["schema_id"]) == (kind.upper(), schema_id)
        context = SerializationContext(topic, "value")
        assert [deserialise(value, context) for value in values(shared, topic)] == [expected] * 5


def test_json_keys_are_compact_and_hashed_like_javas(shared):
    topic, node = new_topic(shared, partitions=2), shared.nodes[2]
    keys = ["a", "ä", {"z": 10**25, "a": [1, None]}, *range(10)]
    assert post(node, f"/topics/{topic}", records([1]), "json")[0] == 200
    shared.run(f"topic alter {topic} --partitions 7")
    until(
        "the node knows the partitions",
        lambda: node.request("GET", f"/why/partition?topic={topic}&partition=6")[0] == 200,
    )
    post(node, f"/topics/{topic}", {"records": [{"key": key, "value": None} for key in keys]}, "json")
    stored = {(record.key, record.partition) for record in shared.read(topic) if record.value is None}
    writer = Writer(shared, topic, partitioner="murmur2")
    for key in keys:
        writer.send(b"", key=json.dumps(key, separators=(",", ":"), ensure_ascii=False))
    assert stored == {(report.key(), report.partition()) for report in writer.flush()}


def test_a_bad_request_names_its_cause_and_writes_nothing(shared):
    topic, node = new_topic(shared), shared.nodes[1]
    path, batch = f"/topics/{topic}", v3_path(node, topic) + ":batch"
    padded = ORDER | {"fields": [{"name": "a", "type": "string", "default": "x" * 9000}]}
    for where, body, kind, code, cause in [
        ("/topics/absent", records([1]), "json", 40401, "absent"),
        (f"{path}/partitions/1", records([1]), "json", 40402, "Partition 1"),
        ("/topics/__consumer_offsets", records([1]), "json", 40301, "internal"),
        (path, records([1]), "xml", 415, "Content-Type"),
        (path, b'{"records":[{"value":1}', "json", 400, "EOF"),
        (path, records(["test"]), "", 415, "Content-Type"),
        (path, {"records": [["a", "b"]]}, "json", 400, "records[0]"),
        (path, records([1], value_schema='"int"'), "json", 422, "must name avro"),
        (path, gzip.compress(b"{}"), "json", 400, "Content-Encoding"),
        (path, '{"records":[{"value":"ä"}]}'.encode("latin-1"), "json", 400, "UTF-8 at byte 22"),
        (path, records([]), "json", 422, "empty"),
        (path, {"records": [{"valeu": 1}]}, "json", 422, "valeu"),
        (path, records(["YQ", "?"]), "binary", 400, "records[1].value: invalid base64"),
        (path, {"records": [{"key": 1}]}, "avro", 42201, "key_schema"),
        (path, records([1]), "avro", 42202, "value_schema"),
        (path, records([1], value_schema="int"), "avro", 42205, "Invalid schema"),
        (path, records([1], value_schema_id=99999), "avro", 42205, "99999"),
        (path, records(["x" * (5 << 18)]), "json", 413, "1310720 bytes"),
        (path, {"records": [{}] * 131_073}, "json", 413, "131072 records"),
        (path, records([{}] * 1000, value_schema=json.dumps(padded)), "avro", 413, "encoded request"),
        (path, records([[0] * 11_000], value_schema=json.dumps(padded)), "avro", 413, "10240 values"),
        (path, records([1], value_schema='"int"'), "avro", 40801, "incompatible"),
        (f"/v3/clusters/other{path}/records", text("a"), "", 404, "this cluster's id is"),
        (batch, {"entries": [text("a", id="1")] * 2}, "", 400, "distinct"),
        (batch, {"entries": [text("a")]}, "", 400, "needs an id"),
        ("/consumers/group", {}, "", 404, "producing"),
    ]:
        status, answer = post(node, where, body, kind)
        assert (status, answer["error_code"]) == (int(str(code)[:3]), code), answer
        assert cause in answer["message"]
    assert post(node, path, records([1]), "json", Origin="http://elsewhere.invalid")[0] == 403
    assert json.loads(node.request("GET", f"{path}/partitions/0/offsets")[1])["end_offset"] == 0
    assert len(json.loads(node.request("GET", path)[1])["partitions"][0]["replicas"]) == 3
    assert topic in json.loads(node.request("GET", "/topics")[1])


def test_every_encoding_of_a_body_stores_the_same_record(shared):
    topic, node = new_topic(shared), shared.nodes[1]
    routes = [
        (f"/topics/{topic}", records(["ä😀"]), "json"),
        (v3_path(node, topic), text('"ä😀"'), ""),
        (v3_path(node, topic) + ":batch", {"entries": [text('"ä😀"', id="1")]}, ""),
        (f"/subjects/{topic}-value/versions", {"schema": '"int"'}, ""),
    ]
    compressed = {"Content-Encoding": "gzip"}
    for path, body, kind in routes:
        for encoding in ["utf-8", "utf-16-le", "utf-16-be"]:
            data = ("\ufeff" + json.dumps(body, ensure_ascii=False)).encode(encoding)
            assert post(node, path, data, kind)[0] in (200, 207)
            assert post(node, path, gzip.compress(data), kind, **compressed)[0] in (200, 207)
    path, body, kind = routes[0]
    assert post(node, path, gzip.compress(json.dumps(body).encode())[:-1], kind, **compressed)[0] == 400
    assert post(node, path, gzip.compress(b" " * (7 << 20)), kind, **compressed)[0] == 413
    assert values(shared, topic) == ['"ä😀"'.encode()] * 18


def test_a_pool_of_https_connections_is_served(tmp_path):
    klamm, (kafka, grpc, http) = os.environ["KLAMM"], free_ports(3)
    subprocess.run([klamm, "security", "init", tmp_path / "keys", "--node", "1=127.0.0.1"], check=True)
    settings = single_node(tmp_path / "data", f"127.0.0.1:{grpc}", f"127.0.0.1:{http}")
    settings |= {
        "listeners": f"PLAINTEXT://127.0.0.1:{kafka}",
        "http_ssl_keystore_location": tmp_path / "keys/node-1.pem",
    }
    tls = ssl.create_default_context(cafile=tmp_path / "keys/ca.pem")

    async def is_served():
        with suppress(OSError):
            reader, writer = await asyncio.open_connection("127.0.0.1", http, ssl=tls)
            with closing(writer):
                writer.write(b"GET /topics HTTP/1.1\r\nHost: localhost\r\n\r\n")
                return b" 200 " in await reader.readline()

    async def pool():
        return await asyncio.gather(*(is_served() for _ in range(50)))

    with Server(klamm, settings, log=tmp_path / "log"):
        until("the node is ready", lambda: asyncio.run(is_served()))
        assert asyncio.run(pool()) == [True] * 50


@pytest.mark.slow
@pytest.mark.parametrize(("count", "last_code"), [(5_000, 200), (100_000, 408)])
def test_a_client_that_reads_late_learns_what_was_stored(shared, count, last_code):
    topic, node = new_topic(shared), shared.nodes[1]
    stream = Stream(node, v3_path(node, topic))
    stream.socket.settimeout(4 * TIMEOUT)
    stream.send(json.dumps(text("x" * 1000)) * count)
    stream.send("")
    codes = [answer["error_code"] for answer in iter(stream.answer, None)]
    assert (set(codes[:-1]), codes[-1]) == ({200}, last_code)
    assert json.loads(node.request("GET", f"/topics/{topic}/partitions/0/offsets")[1])["end_offset"] == codes.count(200)


def test_a_stream_answers_in_order_while_it_is_open(shared):
    topic, node = new_topic(shared), shared.nodes[3]
    # A load balancer opens many streams from one address.
    stream, oversized, truncated, *_ = (Stream(node, "/kafka" + v3_path(node, topic)) for _ in range(10))
    headers = [{"name": "a", "value": "Yg=="}, {"name": "a"}]
    for letter in json.dumps(text("}", headers=headers, timestamp="2020-01-01T01:00:00.5+01:00")):
        stream.send(letter)
    assert stream.answer()["timestamp"] == "2020-01-01T00:00:00.5Z"
    assert shared.read(topic)[0].headers == [("a", b"b"), ("a", None)]
    stream.send(json.dumps(text(1)) + json.dumps(text("a", partition_id=9)) + "\n{}")
    assert [stream.answer()["error_code"] for _ in range(3)] == [400, 40402, 200]
    # The stream is longer than any single request may be.
    stream.send(json.dumps(text("x" * 10_000)) * 200)
    stream.send("")
    assert [answer["offset"] for answer in iter(stream.answer, None)] == list(range(2, 202))
    oversized.send('{"value":"' + "x" * (5 << 18))
    truncated.send("{")
    truncated.send("")
    assert [one["error_code"] for ended in (oversized, truncated) for one in iter(ended.answer, None)] == [413, 400]

    status, answer = post(node, v3_path(node, topic) + ":batch", {"entries": [text(1, id="a"), text("b", id="b")]})
    assert (status, answer["failures"][0]["id"], answer["successes"][0]["offset"]) == (207, "a", 202)


def test_requests_share_a_producer_and_a_bad_record_fails_alone(shared, rng):
    topic, node = new_topic(shared, IDS), shared.nodes[1]
    prefix = framed(register(node, f"{topic}-value", ORDER))
    producers = node.metric("klamm_broker_producers")
    requests = [[prefix * (rng.random() < 0.9) + b"%d/%d" % (one, at) for at in range(10)] for one in range(40)]
    with ThreadPoolExecutor(8) as threads:
        bodies = (records(map(b64, sent)) for sent in requests)
        answers = list(threads.map(lambda body: post(node, f"/topics/{topic}", body, "binary")[1], bodies))
    stored = values(shared, topic)
    for sent, answer in zip(requests, answers, strict=True):
        offsets = sorted(outcome["offset"] for outcome in answer["offsets"] if outcome["error_code"] != 50002)
        assert [stored[offset] for offset in offsets] == [value for value in sent if value.startswith(prefix)]
    assert len(set(stored)) == len(stored)
    assert node.metric("klamm_broker_producers") - producers < len(requests) / 2


@pytest.mark.slow
def test_success_needs_the_in_sync_replicas(impatient):
    cluster = impatient
    topic, node = new_topic(cluster, {"min.insync.replicas": "3"}), cluster.nodes[1]
    assert verdicts(node, "created-on-demand", [b"a"]) == verdicts(node, topic, [b"a"]) == [None]
    cluster.delete_topic("created-on-demand")
    until("the node knows of the deletion", lambda: node.request("GET", "/why/topic?topic=created-on-demand")[0] == 404)
    assert verdicts(node, "created-on-demand", [b"a"]) == [None]
    cluster.pause(min({2, 3} - {cluster.find(package.leader(topic)).node}))
    status, answer = post(node, f"/topics/{topic}", records([1]), "json")
    assert (status, answer["offsets"][0]["error_code"]) == (503, 50003)
    assert "may have been written" in answer["offsets"][0]["error"]


@pytest.mark.slow
def test_a_throttled_flood_is_refused_and_delays_nobody_else():
    with (
        Cluster(os.environ["KLAMM"], nodes=1, memory_bytes_max=512 << 20, http_produce_timeout_ms=3000) as cluster,
        ThreadPoolExecutor(60) as threads,
    ):
        flooded, topic, node = new_topic(cluster), new_topic(cluster, IDS), cluster.nodes[1]
        cluster.run("quota set --client klamm-rest producer_byte_rate=1MiB")
        body, stop, statuses = json.dumps(records(["x" * 2000] * 100)).encode(), threading.Event(), set()

        def flood():
            while not stop.is_set():
                statuses.add(post(node, f"/topics/{flooded}", body, "json")[0])

        floods = [threads.submit(flood) for _ in range(60)]
        try:
            until("the memory is in use", lambda: 429 in statuses)
            writer = Writer(cluster, topic, retries=0)
            for number in range(100):
                assert writer.error(framed(register(node, f"{topic}-value", ORDER | {"doc": str(number)}))) is None
                assert node.request("GET", "/healthz")[0] == 200
        finally:
            stop.set()
        for one in floods:
            one.result()
        assert statuses == {200, 429}
        assert node.metric("klamm_http_produce_overloaded_total") > 0
