"""Kafka's own tools create a user and say what it may do, and the user does it."""
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from kafka_clients import CLIENTS, LINES, java
from secured import Node, Way


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    node = Node(tmp_path_factory.mktemp("java"))
    yield node
    node.stop()


def test_kafka_configs_and_kafka_acls(node: Node, topic_name: str) -> None:
    administrator = (node.addresses["SSL"], node.administrator)
    carol = Way("SASL_SSL", "SCRAM-SHA-256", user="carol", password="a long password")
    password = f"{carol.mechanism}=[password={carol.password}]"
    entity = ("--entity-type", "users", "--entity-name", carol.user)
    # Kafka 4.4 has moved this tool.
    is_older = any(Path(os.environ["KAFKA_HOME"]).glob("lib/kafka-tools-4.[0-3].*"))
    package = "kafka.admin" if is_older else "org.apache.kafka.tools"
    java(f"{package}.ConfigCommand", *administrator, "--alter", "--add-config", password, *entity)
    right = ("--allow-principal", f"User:{carol.user}", "--operation", "All", "--topic", topic_name)
    java("org.apache.kafka.tools.AclCommand", *administrator, "--add", *right)
    node.administer("topic", "create", topic_name, "--partitions", "1")
    assert CLIENTS["java"].write_and_read(node, carol, topic_name) == LINES
