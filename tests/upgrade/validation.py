"""Stored data of metadata level 10: schemas, a topic that validates its records, and a group setting.

The same versions write bucket format 2, which storage.py restores.
"""

from pathlib import Path

from cluster import Cluster, say
from features import run, values

# Only the descriptions of archives with this data have this section.
SECTION = "schemas"
TOPIC = "validated"
SCHEMAS = {
    f"{TOPIC}-value.avsc": '{"type": "record", "name": "Invoice", "fields": [{"name": "id", "type": "long"}]}',
    "labels.proto": 'syntax = "proto3"; message Labels { map<string, string> labels = 1; }',
}


def registry(cluster: Cluster) -> str:
    return f"--registry=http://{cluster.nodes[1].http}"


def write_invoice(cluster: Cluster, number: int) -> None:
    cluster.run("produce", TOPIC, f"--value-schema={TOPIC}-value", registry(cluster), input=f'{{"id": {number}}}\n')


def write(cluster: Cluster) -> None:
    for name, text in SCHEMAS.items():
        file = Path(cluster.scratch, name)
        file.write_text(text)
        cluster.run("schema", "register", file.stem, str(file), registry(cluster))
    checks = "confluent.value.schema.validation=true klamm.schema.validation.payload=true"
    run(
        cluster,
        f"topic create {TOPIC} --partitions 1 {checks}",
        "config alter --cluster group.consumer.assignment.interval.ms=50",
        # Compaction would change the records that the description lists.
        "config alter --topic _schemas min.compaction.lag.ms=9223372036854775807",
    )
    write_invoice(cluster, 1)
    say("schemas and a validated topic")


def describe(cluster: Cluster) -> dict[str, list[str]]:
    schemas = [cluster.json("schema", "show", Path(name).stem, registry(cluster)) for name in SCHEMAS]
    return {SECTION: values(schemas, "subject version id schema")}


def go_on(cluster: Cluster) -> None:
    """Afterwards, the topic accepts any record."""
    cluster.run("produce", TOPIC, input="not an invoice\n", code=4)
    write_invoice(cluster, 2)
    invoices = cluster.run("consume", TOPIC, "--from=beginning", "--stop-at-end", registry(cluster))
    assert invoices.split() == ['{"id":1}', '{"id":2}'], invoices
    run(cluster, f"config alter --topic {TOPIC} klamm.schema.validation.mode=report")
    say("the topic validates records against the old schema")
