"""Tokens that not every client has: long ones, bad ones, and those that `klamm` reads from a file. `openssl` signs them."""
import base64
import json
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from kafka_clients import CLIENTS, LINES, PATIENCE
from secured import USER, Node, Way

AUDIENCE = "klamm"


def encoded(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).rstrip(b"=").decode()


class Issuer:
    """An identity provider that has one key, and publishes it in a file."""

    def __init__(self, folder: Path) -> None:
        self.key, self.keys = folder / "issuer.pem", folder / "keys.json"
        self.openssl("genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out", str(self.key))
        modulus = self.openssl("rsa", "-in", str(self.key), "-noout", "-modulus").decode().strip().removeprefix("Modulus=")
        key = {"kty": "RSA", "kid": "1", "use": "sig", "alg": "RS256", "n": encoded(bytes.fromhex(modulus)), "e": "AQAB"}
        self.keys.write_text(json.dumps({"keys": [key]}))

    def openssl(self, *words: str, content: bytes = b"") -> bytes:
        return subprocess.run(["openssl", *words], input=content, capture_output=True, check=True).stdout

    def settings(self, *mechanisms: str) -> dict[str, str]:
        """Those of a node that offers these mechanisms and accepts this issuer's tokens."""
        return {
            "sasl_enabled_mechanisms": ",".join(mechanisms),
            "sasl_oauthbearer_jwks_endpoint_url": f"file://{self.keys}",
            "sasl_oauthbearer_expected_audience": AUDIENCE,
        }

    def token(self, audience: str = AUDIENCE, lifetime: float = 3600, **claims: object) -> str:
        claims |= {"sub": USER, "aud": audience, "exp": int(time.time() + lifetime)}
        message = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        signature = self.openssl("dgst", "-sha256", "-sign", str(self.key), content=message.encode())
        return f"{message}.{encoded(signature)}"


@pytest.fixture(scope="module")
def issuer(tmp_path_factory: pytest.TempPathFactory) -> Issuer:
    return Issuer(tmp_path_factory.mktemp("issuer"))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, issuer: Issuer) -> Iterator[Node]:
    node = Node(tmp_path_factory.mktemp("tokens"), **issuer.settings("OAUTHBEARER", "SCRAM-SHA-512"))
    yield node
    node.stop()


def write_and_read(node: Node, token: str, topic: str) -> None:
    node.administer("topic", "create", topic, "--partitions", "1")
    way = Way("SASL_SSL", "OAUTHBEARER", password=token)
    assert CLIENTS[os.environ["CLIENT"]].write_and_read(node, way, topic) == LINES


def test_a_token_may_be_long(node: Node, issuer: Issuer, topic_name: str) -> None:
    groups = [f"group {number}" for number in range(1000)]
    write_and_read(node, issuer.token(groups=groups), f"mine-{topic_name}")


def test_the_token_of_another_program_is_refused(node: Node, issuer: Issuer, topic_name: str) -> None:
    before = node.refused_logins()
    with pytest.raises(Exception):
        write_and_read(node, issuer.token(audience="another program"), f"mine-{topic_name}")
    assert node.refused_logins() > before and "unexpected audience" in node.told()


def test_klamm_reads_its_token_from_a_file(node: Node, issuer: Issuer) -> None:
    for token, expected in ((issuer.token(), ""), (issuer.token(lifetime=-3600), "invalid_token")):
        settings = node.properties(Way("SASL_SSL", "OAUTHBEARER", password=token))
        command = [node.klamm, "--bootstrap", node.addresses["SASL_SSL"], "--command-config", settings, "topic", "list"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
        assert (done.returncode == 0) == (not expected) and expected in done.stderr, done
