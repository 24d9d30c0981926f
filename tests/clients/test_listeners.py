"""One node from a server.properties with three differently secured listeners, and the client that CLIENT names."""

import base64
import itertools
import os
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import Server, free_ports
from kafka_clients import CLIENTS, LINES
from secured import ADMINISTRATOR, PATIENCE, Node, Way

CLIENT = CLIENTS[os.environ["CLIENT"]]
# Every password contains this word, so one search finds a leak.
SECRET = "hunter2"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"

SERVICE = Way("SSL", certificate=True, user="billing")
PARTNER = Way("SASL_SSL", "PLAIN", certificate=True, user="carol", password=f"{SECRET}-carol")
OPERATOR = Way("SASL_PLAINTEXT", "PLAIN", user=ADMINISTRATOR, password=f"{SECRET}-admin")


def output(*command: str | Path) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def inline(pem: str) -> str:
    """PEM text as the value of a property."""
    return pem.strip().replace("\n", " \\\n  ")


class ThreeListeners(Node):
    """SERVICES and PARTNERS have a CA each. PARTNERS and INTERNAL have their own users."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.klamm, self.files = folder, os.environ["KLAMM"], itertools.count()
        for authority, clients in [("services", ["billing", "bob"]), ("partners", ["carol", ADMINISTRATOR])]:
            names = [word for client in clients for word in ("--client", client)]
            self.run("security", "init", str(folder / authority), "--node", "localhost", *names)
        Path(self.authority).write_text("".join(file.read_text() for file in folder.glob("*/ca.pem")))
        grpc, self.http, *ports = free_ports(5)
        self.addresses = {way.protocol: f"localhost:{ports.pop()}" for way in (SERVICE, PARTNER, OPERATOR)}
        self.settings = folder / "server.properties"
        self.settings.write_text(self.server_properties(grpc))
        own = {"http_bind": f"127.0.0.1:{self.http}", "http_login_listeners": "INTERNAL"}
        self.process = Server(self.klamm, own, "--end-with-parent", str(self.settings), log=folder / "log")
        self.process.wait_until_ready()
        self.administrator = self.properties(OPERATOR)
        # The rights are for the mapped name and for the login, not for the certificates' subjects.
        users = ["--allow-principal", "User:billing", "--allow-principal", "User:carol"]
        self.administer("acl", "create", *users, "--topic", "*", "--group", "*", "--operation", "all")

    def server_properties(self, grpc: int) -> str:
        services, partners = (self.folder / name / "node-localhost.pem" for name in ("services", "partners"))
        key = output("openssl", "pkcs8", "-topk8", "-in", services, "-passout", f"pass:{SECRET}-key")
        store = self.folder / "partners.p12"
        output("openssl", "pkcs12", "-export", "-in", partners, "-out", store, "-passout", f"pass:{SECRET}-store")
        names = ("SERVICES", "PARTNERS", "INTERNAL")
        listeners = ",".join(map("://".join, zip(names, self.addresses.values(), strict=True)))
        return f"""
            node.id=1
            process.roles=broker,controller
            controller.quorum.voters=1@127.0.0.1:{grpc}
            controller.listener.names=CONTROLLER
            log.dirs={self.folder / "data"}
            listeners={listeners},CONTROLLER://127.0.0.1:{grpc}
            listener.security.protocol.map=SERVICES:SSL,PARTNERS:SASL_SSL,INTERNAL:SASL_PLAINTEXT
            authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
            super.users=User:{ADMINISTRATOR}
            sasl.enabled.mechanisms=PLAIN
            ssl.keystore.location={store}
            ssl.keystore.password={SECRET}-store
            ssl.truststore.location={self.folder / "partners/ca.pem"}
            listener.name.services.ssl.keystore.key={inline(key)}
            listener.name.services.ssl.key.password={SECRET}-key
            listener.name.services.ssl.keystore.certificate.chain={inline(output("openssl", "x509", "-in", services))}
            listener.name.services.ssl.truststore.certificates={inline((self.folder / "services/ca.pem").read_text())}
            listener.name.services.ssl.client.auth=required
            listener.name.services.ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/
            listener.name.services.ssl.enabled.protocols=TLSv1.3
            listener.name.partners.ssl.client.auth=required
            listener.name.partners.ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
            listener.name.partners.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
            listener.name.partners.plain.sasl.jaas.config={PLAIN} user_carol="{SECRET}-carol" user_bob="{SECRET}-bob";
            listener.name.internal.plain.sasl.jaas.config={PLAIN} user_admin="{SECRET}-admin";
        """

    def certificate_of(self, user: str) -> str:
        return str(next(self.folder.glob(f"*/client-{user}.pem")))

    def administer(self, *words: str, typed: str = "") -> None:
        self.ask(*words)

    def ask(self, *words: str) -> str:
        address = self.addresses[OPERATOR.protocol]
        return output(self.klamm, "--bootstrap", address, "--command-config", self.administrator, *words)

    def http_status(self, path: str, way: Way) -> int:
        login = base64.b64encode(f"{way.user}:{way.password}".encode()).decode()
        headers = {"Authorization": f"Basic {login}"}
        request = urllib.request.Request(f"http://127.0.0.1:{self.http}{path}", headers=headers)
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
                return int(answer.status)
        except urllib.error.HTTPError as refusal:
            return refusal.code


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ThreeListeners]:
    node = ThreeListeners(tmp_path_factory.mktemp("listeners"))
    yield node
    node.stop()


@pytest.mark.parametrize("way", [SERVICE, PARTNER, OPERATOR], ids=str)
def test_each_listener_serves_its_clients(node: ThreeListeners, way: Way, topic_name: str) -> None:
    node.administer("topic", "create", topic_name, "--partitions", "1")
    assert CLIENT.write_and_read(node, way, topic_name) == LINES


# Each case is wrong in one respect only.
STRANGERS = {
    "a partner's certificate for services": Way("SSL", certificate=True, user=ADMINISTRATOR),
    "a service's certificate for partners": Way("SASL_SSL", "PLAIN", True, "bob", f"{SECRET}-bob"),
    "a partner without a certificate": Way("SASL_SSL", "PLAIN", False, PARTNER.user, PARTNER.password),
    "an internal user for partners": Way("SASL_SSL", "PLAIN", True, OPERATOR.user, OPERATOR.password),
    "an internal user by SCRAM": Way("SASL_SSL", "SCRAM-SHA-512", True, OPERATOR.user, OPERATOR.password),
    "a partner inside": Way("SASL_PLAINTEXT", "PLAIN", False, PARTNER.user, PARTNER.password),
}


@pytest.mark.parametrize("case", STRANGERS)
def test_no_listener_accepts_the_clients_of_another(node: ThreeListeners, case: str) -> None:
    way = STRANGERS[case]
    # Listing topics needs no permission, so only the handshake or the login can fail.
    command = [node.klamm, "--bootstrap", node.addresses[way.protocol], "--command-config", node.properties(way)]
    done = subprocess.run([*command, "topic", "list"], capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode != 0
    assert "fatal alert" in done.stderr or "Authentication failed" in done.stderr


def test_each_listener_has_its_own_certificate_and_ciphers(node: ThreeListeners) -> None:
    def handshake(way: Way, authority: str, *options: str) -> str:
        trust: list[str | Path] = ["-verify_return_error", "-CAfile", node.folder / authority / "ca.pem"]
        own = ["-cert", node.certificate_of(way.user)]
        return output("openssl", "s_client", "-connect", node.addresses[way.protocol], *trust, *own, *options)

    assert "New, TLSv1.3" in handshake(SERVICE, "services")
    assert "New, TLSv1.2, Cipher is ECDHE-ECDSA-AES256-GCM-SHA384" in handshake(PARTNER, "partners")
    with pytest.raises(AssertionError, match="alert"):
        handshake(SERVICE, "services", "-tls1_2")


def test_operators_see_the_settings_but_no_secret(node: ThreeListeners) -> None:
    assert [node.http_status("/metadata/backup", way) for way in (OPERATOR, PARTNER)] == [200, 401]
    with urllib.request.urlopen(f"http://127.0.0.1:{node.http}/metrics", timeout=PATIENCE) as answer:
        metrics = answer.read().decode()
    assert "listener_name_services_ssl_keystore_certificate_chain" in metrics and "partners.p12" in metrics
    described = node.ask("config", "describe", "--broker", "1")
    translated = output(node.klamm, "config", "translate", node.settings)
    assert "listener.name.partners.ssl.client.auth" in described
    assert 'listener_name_partners_ssl_client_auth = "required"' in translated
    for text in (described, translated, metrics, node.ask("doctor"), node.told()):
        assert SECRET not in text and "-----BEGIN" not in text
