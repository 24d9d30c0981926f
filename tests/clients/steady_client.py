"""The client that steady.py describes, with confluent-kafka, kafka-python or aiokafka, whichever is installed."""

import asyncio
import importlib.util
import itertools
import json
import os
import sys
import time

ROLE, BOOTSTRAP, TOPIC, NAME = sys.argv[1:5]
PARTITIONS = [int(number) for number in sys.argv[5].split(",")]
SETTINGS = dict(setting.split("=") for setting in sys.argv[6:])
INTERVAL_SECONDS = int(os.environ["INTERVAL_MS"]) / 1000
VISITED = [(topic, partition) for topic in os.environ["VISITED"].split() for partition in range(3)]


def report(*words):
    os.write(1, f"{' '.join(map(str, words))}\n".encode())


def numbers():
    for number in itertools.count():
        report("sending")
        yield number


def python_settings():
    return {"bootstrap_servers": BOOTSTRAP.split(","), **{name: json.loads(text) for name, text in SETTINGS.items()}}


def librdkafka_producer():
    """With the setting `offsets-of=GROUP`, each transaction also commits its number as that group's offset."""
    from confluent_kafka import Consumer, Producer, TopicPartition

    def delivered(error, record):
        if error:
            report("error", error)
        elif ROLE == "produce":
            report("record", record.partition(), record.value().decode())

    group = SETTINGS.pop("offsets-of", None)
    work_seconds = float(SETTINGS.pop("seconds-before-commit", 0))
    lists_topics = SETTINGS.pop("lists-topics", None)
    written = [] if SETTINGS.pop("offsets-only", None) else PARTITIONS
    membership = group and Consumer({"group.id": group}).consumer_group_metadata()
    own = {"transactional.id": NAME} if ROLE == "transact" else {}
    producer = Producer({"bootstrap.servers": BOOTSTRAP, **own, **SETTINGS})
    if ROLE == "transact":
        producer.init_transactions()
    for number in numbers():
        if ROLE == "transact":
            producer.begin_transaction()
        for partition in written:
            producer.produce(TOPIC, str(number), partition=partition, on_delivery=delivered)
        if group:
            producer.flush()
            if lists_topics:
                producer.list_topics()
            producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, number)], membership)
            time.sleep(work_seconds)
        if ROLE == "transact":
            producer.commit_transaction()
            for partition in PARTITIONS:
                report("record", partition, number)
        due = time.monotonic() + INTERVAL_SECONDS
        while (rest := due - time.monotonic()) > 0:
            producer.poll(max(rest, 0.001))


def librdkafka_consumer():
    import confluent_kafka

    settings = {"bootstrap.servers": BOOTSTRAP, "group.id": NAME, **SETTINGS}
    if ROLE == "share":
        consumer = confluent_kafka.ShareConsumer(settings)
        consumer.subscribe([TOPIC])
    else:
        consumer = confluent_kafka.Consumer(settings)
        for partition in VISITED:
            consumer.get_watermark_offsets(confluent_kafka.TopicPartition(*partition), timeout=60)
        consumer.subscribe([TOPIC], on_revoke=lambda _, partitions: partitions and report("revoked"))
    while True:
        for record in consumer.poll(1) if ROLE == "share" else consumer.consume(1, 1):
            if record.error():
                report("error", record.error())
            else:
                report("record", record.partition(), record.offset())


def keep_listing(list_groups):
    for number in itertools.count():
        try:
            list_groups()
            report("record", 0, number)
        except Exception as error:
            report("error", repr(error))
        time.sleep(INTERVAL_SECONDS)


def librdkafka_admin():
    from confluent_kafka import KafkaException
    from confluent_kafka.admin import AdminClient

    def list_groups():
        if errors := admin.list_consumer_groups(request_timeout=2).result().errors:
            raise KafkaException(*errors)

    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    admin.list_topics(TOPIC)
    keep_listing(list_groups)


def kafka_python_admin():
    from kafka import KafkaAdminClient

    admin = KafkaAdminClient(**python_settings())
    admin.describe_topics([TOPIC])
    keep_listing(getattr(admin, "list_groups", None) or admin.list_consumer_groups)


def aiokafka_admin():
    from aiokafka.admin import AIOKafkaAdminClient

    async def connect():
        admin = AIOKafkaAdminClient(**python_settings())
        await admin.start()
        await admin.describe_topics([TOPIC])
        return admin

    with asyncio.Runner() as runner:
        admin = runner.run(connect())
        keep_listing(lambda: runner.run(admin.list_consumer_groups()))


def kafka_python_producer():
    from kafka import KafkaProducer

    producer = KafkaProducer(**python_settings())
    for number in numbers():
        for partition in PARTITIONS:
            sent = producer.send(TOPIC, b"%d" % number, partition=partition)
            sent.add_callback(lambda stored, number=number: report("record", stored.partition, number))
            sent.add_errback(lambda error: report("error", repr(error)))
        time.sleep(INTERVAL_SECONDS)


def listener(base):
    methods = {
        "on_partitions_revoked": lambda _, partitions: partitions and report("revoked"),
        "on_partitions_assigned": lambda _, partitions: None,
    }
    return type("Listener", (base,), methods)()


def kafka_python_consumer():
    from kafka import ConsumerRebalanceListener, KafkaConsumer, TopicPartition

    consumer = KafkaConsumer(group_id=NAME, **python_settings())
    for partition in VISITED:
        consumer.end_offsets([TopicPartition(*partition)])
    consumer.subscribe([TOPIC], listener=listener(ConsumerRebalanceListener))
    while True:
        for record in itertools.chain.from_iterable(consumer.poll(1000).values()):
            report("record", record.partition, record.offset)


async def aiokafka_producer():
    from aiokafka import AIOKafkaProducer

    def delivered(sent, number):
        if sent.exception():
            report("error", repr(sent.exception()))
        else:
            report("record", sent.result().partition, number)

    async with AIOKafkaProducer(**python_settings()) as producer:
        for number in numbers():
            for partition in PARTITIONS:
                sent = await producer.send(TOPIC, b"%d" % number, partition=partition)
                sent.add_done_callback(lambda sent, number=number: delivered(sent, number))
            await asyncio.sleep(INTERVAL_SECONDS)


async def aiokafka_consumer():
    from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener, TopicPartition

    async with AIOKafkaConsumer(group_id=NAME, **python_settings()) as consumer:
        for partition in VISITED:
            await consumer.end_offsets([TopicPartition(*partition)])
        consumer.subscribe([TOPIC], listener=listener(ConsumerRebalanceListener))
        async for record in consumer:
            report("record", record.partition, record.offset)


def main():
    if importlib.util.find_spec("confluent_kafka"):
        producer, consumer, admin = librdkafka_producer, librdkafka_consumer, librdkafka_admin
    elif importlib.util.find_spec("aiokafka"):
        producer, consumer, admin = aiokafka_producer, aiokafka_consumer, aiokafka_admin
    else:
        producer, consumer, admin = kafka_python_producer, kafka_python_consumer, kafka_python_admin
    client = {"produce": producer, "transact": producer, "admin": admin}.get(ROLE, consumer)
    # Only a coroutine function returns.
    asyncio.run(client())


if __name__ == "__main__":
    main()
