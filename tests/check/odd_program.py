"""A transactional program with the oddity that its argument names."""

import json
import os
import sys
import time
import uuid

from confluent_kafka import Consumer, Producer

oddity = sys.argv[1]
brokers = {"bootstrap.servers": os.environ["KLAMM_BOOTSTRAP"]}
# Like most programs, this one begins at the end of the topic.
settings = {"group.id": "odd", "enable.auto.commit": False, "group.protocol": "consumer"}
if oddity == "one-offset":
    # Otherwise, a partition that never gets a commit would lose inputs too, which is a second mistake.
    settings["auto.offset.reset"] = "earliest"
consumer = Consumer({**brokers, **settings})
producer = Producer({**brokers, "transactional.id": str(uuid.uuid4()) if oddity == "random-id" else "odd"})
producer.init_transactions()
consumer.subscribe([os.environ["KLAMM_INPUT"]])


def outputs_for(number):
    match oddity:
        case "filter":
            return [number] * (number % 3)
        case "drop-one" if number == 200:
            return []
        case "hang" if number >= 200:
            time.sleep(3600)
    return [number]


while True:
    records = [record for record in consumer.consume(100, timeout=0.05) if not record.error()]
    if not records:
        continue
    producer.begin_transaction()
    for record in reversed(records) if oddity == "reverse" else records:
        for number in outputs_for(json.loads(record.value())["id"]):
            value = json.dumps({"order": {"id": number}})
            producer.produce(os.environ["KLAMM_OUTPUT"], value, record.key(), headers={"order": str(number)})
    offsets = consumer.position(consumer.assignment())
    if oddity == "one-offset":
        offsets = [one for one in offsets if one.partition == records[-1].partition()]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
    producer.commit_transaction()
