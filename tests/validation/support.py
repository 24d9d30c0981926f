"""Topics, schemas and requests for the tests in this folder."""

import base64
import http.client
import io
import itertools
import json
import os
import socket
from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Any

import fastavro
from confluent_kafka import ElectionType, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.schema_registry import SchemaRegistryClient
from harness import TIMEOUT, Cluster, Node, package, until

QUICK = bool(os.environ.get("QUICK"))
IDS = {"confluent.value.schema.validation": "true"}
PAYLOADS = IDS | {"klamm.schema.validation.payload": "true"}
ORDER = {
    "type": "record",
    "name": "shop.Order",
    "fields": [{"name": "id", "type": "long"}, {"name": "note", "type": ["null", "string"], "default": None}],
}
NUMBERS = itertools.count()


def new_topic(cluster: Cluster, settings: Mapping[str, str] | None = None, partitions: int = 1) -> str:
    name = f"topic{next(NUMBERS)}"
    cluster.create_topic(name, partitions=partitions, settings=settings)
    return name


def register(node: Node, subject: str, schema: object, kind: str = "AVRO", **more: object) -> int:
    body = {"schema": schema if kind == "PROTOBUF" else json.dumps(schema), "schemaType": kind, **more}
    status, text = node.request("POST", f"/subjects/{subject}/versions", body)
    assert status == 200, text
    return int(json.loads(text)["id"])


def registry(cluster: Cluster) -> Any:
    return SchemaRegistryClient({"url": ",".join("http://{}:{}".format(*node.http) for node in cluster.nodes.values())})


def framed(schema_id: int, payload: bytes = b"") -> bytes:
    return schema_id.to_bytes(5, "big") + payload


def avro(schema: Any, value: object) -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, value)
    return out.getvalue()


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def values(cluster: Cluster, topic: str) -> list[bytes | None]:
    return [record.value for record in cluster.read(topic)]


def violations(node: Node, topic: str) -> Any:
    return json.loads(node.request("GET", f"/why/violations?topic={topic}")[1])


def alter(cluster: Cluster, topic: str, setting: str, mode: str) -> None:
    """Changes a setting, and waits until every node validates in this mode."""
    cluster.run(f"config alter --topic {topic} {setting}")
    until(f"the mode is {mode}", lambda: all(violations(one, topic)["mode"] == mode for one in cluster.nodes.values()))


def elect(cluster: Cluster, topic: str, preferred: int) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})

    def leads() -> bool:
        admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition(topic, 0)]).result()
        return bool(cluster.find(package.leader(topic)).node == preferred)

    until(f"node {preferred} leads again", leads)


class Writer:
    """A librdkafka producer that collects its delivery reports."""

    def __init__(self, cluster: Cluster, topic: str, **settings: Any) -> None:
        self.topic = topic
        self.reports: list[Any] = []
        named = {name.replace("_", "."): value for name, value in settings.items()}
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 2, **named})
        self.producer.list_topics(topic, TIMEOUT)

    def send(self, value: bytes | None, **fields: Any) -> None:
        self.producer.produce(self.topic, value, on_delivery=lambda _, message: self.reports.append(message), **fields)

    def flush(self) -> list[Any]:
        assert self.producer.flush(TIMEOUT) == 0
        reports, self.reports = self.reports, []
        return reports

    def error(self, value: bytes | None, **fields: Any) -> str | None:
        """Writes one record, and returns the name of its error."""
        self.send(value, **fields)
        error = self.flush()[0].error()
        return str(error.name()) if error else None


def post(node: Node, path: str, body: object, kind: str = "", method: str = "POST", **headers: str) -> tuple[int, Any]:
    """`kind` is a format of v2. A body of bytes is sent as it is."""
    headers.setdefault("Content-Type", f"application/vnd.kafka.{kind}.v2+json" if kind else "application/json")
    with closing(http.client.HTTPConnection(*node.http, timeout=TIMEOUT)) as connection:
        connection.request(method, path, body if isinstance(body, bytes) else json.dumps(body).encode(), headers)
        response = connection.getresponse()
        return response.status, json.load(response)


def records(items: Iterable[object], **more: object) -> dict[str, object]:
    return {"records": [{"value": item} for item in items], **more}


def verdicts(node: Node, topic: str, payloads: Iterable[bytes], **headers: str) -> list[str | None]:
    """The broker's error for each value. Unlike stock clients, the HTTP routes report on each record separately."""
    status, answer = post(node, f"/topics/{topic}", records(map(b64, payloads)), "binary", **headers)
    assert status == 200, answer
    return [outcome["error"] for outcome in answer["offsets"]]


def v3_path(node: Node, topic: str) -> str:
    cluster_id = json.loads(node.request("GET", "/v3/clusters")[1])["data"][0]["cluster_id"]
    return f"/v3/clusters/{cluster_id}/topics/{topic}/records"


class Stream:
    """A chunked request whose response is read while the request is open."""

    def __init__(self, node: Node, path: str, **headers: str) -> None:
        self.socket = socket.create_connection(node.http, TIMEOUT)
        headers |= {"Host": "localhost", "Content-Type": "application/json", "Transfer-Encoding": "chunked"}
        lines = [f"POST {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        self.socket.sendall("\r\n".join(lines).encode())
        self.response = http.client.HTTPResponse(self.socket)
        self.response.begin()
        assert self.response.status == 200, self.response.read()

    def send(self, text: str) -> None:
        """An empty text ends the request."""
        self.socket.sendall(b"%x\r\n%s\r\n" % (len(text.encode()), text.encode()))

    def answer(self) -> Any:
        """None at the end of the response."""
        line = self.response.readline()
        assert not line or line.endswith(b"\r\n")
        return json.loads(line) if line else None
