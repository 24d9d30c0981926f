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
    from confluent_kafka import Producer

    def delivered(error, record):
        if error:
            report("error", error)
        elif ROLE == "produce":
            report("record", record.partition(), record.value().decode())

    own = {"transactional.id": NAME} if ROLE == "transact" else {}
    producer = Producer({"bootstrap.servers": BOOTSTRAP, **own, **SETTINGS})
    if ROLE == "transact":
        producer.init_transactions()
    for number in numbers():
        if ROLE == "transact":
            producer.begin_transaction()
        for partition in PARTITIONS:
            producer.produce(TOPIC, str(number), partition=partition, on_delivery=delivered)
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
    writes = ROLE in ("produce", "transact")
    if importlib.util.find_spec("confluent_kafka"):
        (librdkafka_producer if writes else librdkafka_consumer)()
    elif importlib.util.find_spec("aiokafka"):
        asyncio.run(aiokafka_producer() if writes else aiokafka_consumer())
    else:
        (kafka_python_producer if writes else kafka_python_consumer)()


if __name__ == "__main__":
    main()
