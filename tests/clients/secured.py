"""One node with a listener for each of Kafka's security protocols, its certificates, and a user with few rights."""
import itertools
import os
import subprocess
import sys
import urllib.request
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "lib"))
from harness import Server, free_ports, single_node, until

ADMINISTRATOR, USER, PASSWORD = "admin", "alice", "pass = word, ü"
PROTOCOLS = ("SSL", "SASL_PLAINTEXT", "SASL_SSL")
MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
LOGIN_MODULES = {
    "PLAIN": "plain.PlainLoginModule",
    "SCRAM-SHA-256": "scram.ScramLoginModule",
    "SCRAM-SHA-512": "scram.ScramLoginModule",
    "OAUTHBEARER": "oauthbearer.OAuthBearerLoginModule",
}
# In seconds. Much longer than any step takes, so only a hang reaches it.
PATIENCE = 60


@dataclass(frozen=True)
class Way:
    """How to connect: a security protocol, and what shows who connects. The password of OAUTHBEARER is a token."""

    protocol: str
    mechanism: str | None = None
    certificate: bool = False
    user: str = USER
    password: str = PASSWORD

    def __str__(self) -> str:
        return " ".join(filter(None, (self.protocol, self.mechanism, "with a certificate" if self.certificate else "")))


WAYS = [Way("SSL"), Way("SSL", certificate=True)]
WAYS += [Way(protocol, mechanism) for protocol in PROTOCOLS[1:] for mechanism in MECHANISMS]


class Node:
    """Nobody may do anything without rights but one administrator, who has a certificate and creates the users."""

    def __init__(self, folder: Path, **settings: object) -> None:
        """`settings` are added to the node's, or replace them."""
        self.folder, self.klamm, self.files = folder, os.environ["KLAMM"], itertools.count()
        self.run("security", "init", str(folder), "--node", "localhost", "--client", ADMINISTRATOR, "--client", USER)
        grpc, self.http, *ports = free_ports(2 + len(PROTOCOLS))
        self.addresses = {name: f"localhost:{port}" for name, port in zip(PROTOCOLS, ports)}
        all_settings = single_node(folder / "data", f"127.0.0.1:{grpc}", f"127.0.0.1:{self.http}") | {
            "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in zip(PROTOCOLS, ports)),
            "advertised_listeners": ",".join(f"{name}://{address}" for name, address in self.addresses.items()),
            "ssl_keystore_location": self.keystore,
            "ssl_truststore_location": self.authority,
            "ssl_client_auth": "requested",
            "sasl_enabled_mechanisms": ",".join(MECHANISMS),
            "authorization": "on",
            "super_users": f"User:CN={ADMINISTRATOR}",
        } | settings
        self.process = Server(self.klamm, all_settings, "--end-with-parent", log=folder / "log")
        self.process.wait_until_ready()
        self.administrator = self.properties(Way("SSL", certificate=True, user=ADMINISTRATOR))
        self.create_user(USER, PASSWORD)
        for principal in (USER, f"CN={USER}", "ANONYMOUS"):
            mine = ["--allow-principal", f"User:{principal}", "--topic", "mine-", "--resource-pattern-type", "prefixed"]
            self.administer("acl", "create", *mine, "--operation", "all")
            self.administer("acl", "create", "--allow-principal", f"User:{principal}", "--group", "*", "--operation", "read")

    @property
    def authority(self) -> str:
        return str(self.folder / "ca.pem")

    @property
    def keystore(self) -> Path:
        return self.folder / "node-localhost.pem"

    @property
    def certificate(self) -> str:
        """The private key of a client and its certificate."""
        return self.certificate_of(USER)

    def certificate_of(self, user: str) -> str:
        return str(self.folder / f"client-{user}.pem")

    def properties(self, way: Way) -> str:
        """A file of settings as Kafka's own tools take it, and `klamm --command-config`."""
        settings = {"security.protocol": way.protocol}
        if "SSL" in way.protocol:
            settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.authority}
        if way.certificate:
            settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": self.certificate_of(way.user)}
        file = self.folder / f"{next(self.files)}.properties"
        if way.mechanism:
            login = f' username="{way.user}" password="{way.password}"'
            if way.mechanism == "OAUTHBEARER":
                login, token = "", file.with_suffix(".token")
                token.write_text(way.password)
                handler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"
                settings |= {"sasl.oauthbearer.token.endpoint.url": f"file://{token}", "sasl.login.callback.handler.class": handler}
            module = f"org.apache.kafka.common.security.{LOGIN_MODULES[way.mechanism]}"
            settings |= {"sasl.mechanism": way.mechanism, "sasl.jaas.config": f"{module} required{login};"}
        lines = "".join(f"{name}={value}\n" for name, value in settings.items())
        # Java reads other characters than ASCII only in this form.
        file.write_text("".join(char if char.isascii() else f"\\u{ord(char):04x}" for char in lines))
        return str(file)

    def run(self, *words: str, typed: str = "") -> None:
        subprocess.run([self.klamm, *words], check=True, stdout=subprocess.DEVNULL, input=typed.encode())

    def administer(self, *words: str, typed: str = "") -> None:
        self.run("--bootstrap", self.addresses["SSL"], "--command-config", self.administrator, *words, typed=typed)

    def create_user(self, name: str, password: str) -> None:
        self.administer("user", "create", name, typed=f"{password}\n")

    def told(self) -> str:
        """What the node has logged so far."""
        return (self.folder / "log").read_text()

    def refused_logins(self) -> int:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http}/metrics", timeout=5) as answer:
            lines = answer.read().decode().splitlines()
        return next(int(line.split()[-1]) for line in lines if line.startswith("klamm_kafka_logins_refused_total"))

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(30)
