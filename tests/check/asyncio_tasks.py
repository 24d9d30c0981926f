"""An aiokafka program with a task for each record. It commits whole `batches`, or else each task commits its record."""

import asyncio
import os
import random
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition


async def main():
    brokers = {"bootstrap_servers": os.environ["KLAMM_BOOTSTRAP"]}
    consumer = AIOKafkaConsumer(os.environ["KLAMM_INPUT"], group_id="tasks", enable_auto_commit=False, **brokers)
    producer = AIOKafkaProducer(enable_idempotence=True, **brokers)
    await producer.start()
    await consumer.start()

    async def work(record):
        await asyncio.sleep(random.uniform(0.002, 0.02))
        await producer.send_and_wait(os.environ["KLAMM_OUTPUT"], record.value, record.key)
        if "batches" not in sys.argv:
            await consumer.commit({TopicPartition(record.topic, record.partition): record.offset + 1})

    while True:
        batches = await consumer.getmany(timeout_ms=100)
        await asyncio.gather(*(work(record) for records in batches.values() for record in records))
        if batches:
            await consumer.commit({partition: records[-1].offset + 1 for partition, records in batches.items()})


asyncio.new_event_loop().run_until_complete(main())
