"""Each way to connect that Kafka has, with the client that CLIENT names. Its user may only use topics of its own."""
import os
from collections.abc import Iterator

import pytest
from kafka_clients import CLIENTS, LINES
from secured import MECHANISMS, WAYS, Node, Way
from test_oauthbearer import Issuer, issuer  # noqa: F401 (a fixture)

CLIENT = CLIENTS[os.environ["CLIENT"]]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, issuer: Issuer) -> Iterator[Node]:
    node = Node(tmp_path_factory.mktemp("secured"), **issuer.settings(*MECHANISMS, "OAUTHBEARER"))
    yield node
    node.stop()


def write_and_read(node: Node, way: Way, topic: str) -> None:
    node.administer("topic", "create", topic, "--partitions", "1")
    assert CLIENT.write_and_read(node, way, topic) == LINES


def usable(mechanism: str | None) -> None:
    if mechanism in CLIENT.lacks:
        pytest.skip(CLIENT.lacks[mechanism])


def refused(node: Node, way: Way, topic: str) -> None:
    """Some clients don't say why they give up; the node does."""
    with pytest.raises(Exception):
        write_and_read(node, way, topic)


@pytest.mark.parametrize("way", WAYS, ids=str)
def test_what_is_written_is_read(node: Node, way: Way, topic_name: str) -> None:
    usable(way.mechanism)
    write_and_read(node, way, f"mine-{topic_name}")


def test_a_token_is_a_login(node: Node, issuer: Issuer, topic_name: str) -> None:
    usable("OAUTHBEARER")
    write_and_read(node, Way("SASL_SSL", "OAUTHBEARER", password=issuer.token()), f"mine-{topic_name}")


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_wrong_password_is_refused(node: Node, mechanism: str, topic_name: str) -> None:
    usable(mechanism)
    before = node.refused_logins()
    refused(node, Way("SASL_SSL", mechanism, password="wrong"), f"mine-{topic_name}")
    assert node.refused_logins() > before


@pytest.mark.parametrize("way", [Way("SASL_SSL", "PLAIN"), Way("SSL", certificate=True)], ids=str)
def test_a_topic_of_others_is_refused(node: Node, way: Way, topic_name: str) -> None:
    refused(node, way, f"theirs-{topic_name}")
    assert f"Topic:theirs-{topic_name}" in node.told()
