"""Writes lines to a topic and reads them back, with each client that others wrote.

The names in CLIENTS are those that `run` takes. Which of these clients is installed differs between environments.
"""
import asyncio
import contextlib
import importlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from secured import Node, Way

HERE = Path(__file__).parent
LINES = [b"line %d" % number for number in range(100)]
# In seconds. A client whose login is refused may try again until then.
PATIENCE = 30


def librdkafka_settings(node: Node, way: Way) -> dict[str, str]:
    # The nodes listen on 127.0.0.1 only, and localhost may have an IPv6 address, too.
    settings = {"bootstrap.servers": node.addresses[way.protocol], "broker.address.family": "v4"}
    settings["security.protocol"] = way.protocol
    if "SSL" in way.protocol:
        settings["ssl.ca.location"] = node.authority
    if way.certificate:
        own = node.certificate_of(way.user)
        settings |= {"ssl.certificate.location": own, "ssl.key.location": own}
    if way.mechanism:
        settings |= {"sasl.mechanism": way.mechanism, "sasl.username": way.user, "sasl.password": way.password}
    return settings


def with_confluent_kafka(node: Node, way: Way, topic: str) -> list[bytes]:
    from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

    settings, errors = librdkafka_settings(node, way), []
    if way.mechanism == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (way.password, time.time() + 3600)
    producer = Producer(settings | {"message.timeout.ms": "10000", "error_cb": errors.append})
    for line in LINES:
        producer.produce(topic, line, partition=0, on_delivery=lambda error, _: error and errors.append(error))
    while len(producer) and not errors:
        producer.poll(0.1)
    if errors:
        producer.purge()
        raise KafkaException(errors[0])
    consumer = Consumer(settings | {"group.id": "any", "auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    read = [message.value() for message in consumer.consume(len(LINES), PATIENCE)]
    consumer.close()
    return read


def token_provider(token: str) -> object:
    """Each version of kafka-python has its class in another place."""
    for place in ("kafka.net.sasl.oauth", "kafka.sasl.oauth", "kafka.oauth"):
        with contextlib.suppress(ImportError):
            found = importlib.import_module(place).AbstractTokenProvider
            return type("Provider", (found,), {"token": lambda _: token})()
    raise ImportError("kafka-python has no AbstractTokenProvider")


def with_kafka_python(node: Node, way: Way, topic: str) -> list[bytes]:
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition

    settings = {"bootstrap_servers": node.addresses[way.protocol], "security_protocol": way.protocol}
    if "SSL" in way.protocol:
        settings["ssl_cafile"] = node.authority
    if way.certificate:
        own = node.certificate_of(way.user)
        settings |= {"ssl_certfile": own, "ssl_keyfile": own}
    if way.mechanism:
        login = {"sasl_plain_username": way.user, "sasl_plain_password": way.password}
        if way.mechanism == "OAUTHBEARER":
            login = {"sasl_oauth_token_provider": token_provider(way.password)}
        settings |= {"sasl_mechanism": way.mechanism, **login}
    patience = {name: 5000 for name in ("max_block_ms", "bootstrap_timeout_ms") if name in KafkaProducer.DEFAULT_CONFIG}
    producer = KafkaProducer(**settings, **patience)
    sent = [producer.send(topic, line, partition=0) for line in LINES]
    for one in sent:
        one.get(PATIENCE)
    producer.close()
    consumer = KafkaConsumer(**settings, consumer_timeout_ms=PATIENCE * 1000)
    consumer.assign([TopicPartition(topic, 0)])
    consumer.seek_to_beginning()
    read = [message.value for _, message in zip(LINES, consumer)]
    consumer.close()
    return read


def with_aiokafka(node: Node, way: Way, topic: str) -> list[bytes]:
    return asyncio.run(write_and_read_with_aiokafka(node, way, topic))


async def write_and_read_with_aiokafka(node: Node, way: Way, topic: str) -> list[bytes]:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
    from aiokafka.abc import AbstractTokenProvider
    from aiokafka.helpers import create_ssl_context

    class Provider(AbstractTokenProvider):
        async def token(self) -> str:
            return way.password

    settings = {"bootstrap_servers": node.addresses[way.protocol], "security_protocol": way.protocol}
    if "SSL" in way.protocol:
        own = node.certificate_of(way.user) if way.certificate else None
        settings["ssl_context"] = create_ssl_context(cafile=node.authority, certfile=own, keyfile=own)
    if way.mechanism:
        login = {"sasl_plain_username": way.user, "sasl_plain_password": way.password}
        if way.mechanism == "OAUTHBEARER":
            login = {"sasl_oauth_token_provider": Provider()}
        settings |= {"sasl_mechanism": way.mechanism, **login}
    producer = AIOKafkaProducer(**settings)
    try:
        await producer.start()
        await asyncio.gather(*[await producer.send(topic, line, partition=0) for line in LINES])
    finally:
        await producer.stop()
    consumer = AIOKafkaConsumer(**settings)
    await consumer.start()
    where = TopicPartition(topic, 0)
    consumer.assign([where])
    await consumer.seek_to_beginning(where)
    read = [(await asyncio.wait_for(consumer.getone(), PATIENCE)).value for _ in LINES]
    await consumer.stop()
    return read


def typed(command: list[str], lines: Sequence[bytes] = (), **variables: str) -> list[bytes]:
    """Gives lines to a program, and returns those that it prints."""
    text = b"".join(line + b"\n" for line in lines)
    environment = {**os.environ, **variables}
    done = subprocess.run(command, input=text, stdout=subprocess.PIPE, check=True, timeout=PATIENCE, env=environment)
    return done.stdout.splitlines()


def with_kcat(node: Node, way: Way, topic: str) -> list[bytes]:
    settings = librdkafka_settings(node, way) | {"message.timeout.ms": "10000"}
    command = ["kcat", "-b", settings.pop("bootstrap.servers"), "-t", topic, "-p", "0"]
    command += [word for name, value in settings.items() for word in ("-X", f"{name}={value}")]
    typed([*command, "-P"], LINES)
    return typed([*command, "-C", "-o", "beginning", "-c", str(len(LINES)), "-q"])


def java(tool: str, address: str, properties: str, *words: str, lines: Sequence[bytes] = ()) -> list[bytes]:
    """Runs one of Kafka's own tools, as its scripts in `bin` do."""
    home = os.environ["KAFKA_HOME"]
    # Programs that run for a second start sooner with the simple compiler and collector.
    command = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{home}/lib/*"]
    # Where a token may come from.
    token = Path(properties).with_suffix(".token")
    command += [f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://{token}"]
    command += [f"-Dlog4j.configurationFile={home}/log4j2.properties", tool]
    return typed([*command, "--bootstrap-server", address, "--command-config", properties, *words], lines)


def with_java(node: Node, way: Way, topic: str) -> list[bytes]:
    to = (node.addresses[way.protocol], node.properties(way), "--topic", topic)
    # Stops at the first error, and waits for no more lines before it sends one.
    java("org.apache.kafka.tools.ConsoleProducer", *to, "--sync", "--timeout", "0", lines=LINES)
    from_the_start = ("--partition", "0", "--offset", "earliest", "--max-messages", str(len(LINES)))
    return java("org.apache.kafka.tools.consumer.ConsoleConsumer", *to, *from_the_start)


def with_franz_go(node: Node, way: Way, topic: str) -> list[bytes]:
    """`run` builds the program."""
    command = [os.environ["FRANZ_LINES"], "-broker", node.addresses[way.protocol], "-topic", topic]
    if "SSL" in way.protocol:
        command += ["-ca", node.authority]
    if way.certificate:
        command += ["-certificate", node.certificate_of(way.user)]
    if way.mechanism:
        command += ["-mechanism", way.mechanism, "-user", way.user]
    return typed(command, LINES, PASSWORD=way.password)


@dataclass(frozen=True)
class Client:
    title: str
    version: str
    write_and_read: Callable[[Node, Way, str], list[bytes]]
    # Mechanisms that it can't use, and why.
    lacks: dict[str, str] = field(default_factory=dict)


def found(file: str, pattern: str) -> str:
    """The version that a list of packages names."""
    match = re.search(pattern, (HERE / file).read_text())
    assert match, f"{file} names no version"
    return match[1]


def pinned(environment: str, package: str) -> str:
    return found(f"requirements/{environment}.txt", rf"(?m)^{package}==(\S+)")


CLIENTS = {
    name: Client("kafka-python", pinned(name, "kafka-python"), with_kafka_python)
    for name in ("kafka-python-2.0.2", "kafka-python-2.3.3", "kafka-python-3.0.13")
} | {
    "confluent-kafka": Client("confluent-kafka", pinned("confluent-kafka", "confluent-kafka"), with_confluent_kafka),
    "aiokafka": Client("aiokafka", pinned("aiokafka", "aiokafka"), with_aiokafka),
    "kcat": Client(
        "kcat",
        "1.7.1",
        with_kcat,
        {"OAUTHBEARER": "not tried: needs a token endpoint"},
    ),
    "franz-go": Client("franz-go", found("franz-go/go.mod", r"franz-go v(\S+)"), with_franz_go),
    "java": Client(
        "Java's producer and consumer",
        found("../../scripts/kafka-peer/cluster", r"KAFKA_VERSION:-([\d.]+)"),
        with_java,
    ),
}
