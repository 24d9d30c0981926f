"""Prints how an idempotent producer behaves after a refusal. The topic must refuse every value but null.

continues: a later record is stored. commits: the transaction commits anyway.
recovers: after an abort, the next one commits.

Arguments: LIBRARY BOOTSTRAP TOPIC
"""

import asyncio
import importlib
import inspect
import json
import sys
from typing import Any

LIBRARY, BOOTSTRAP, TOPIC = sys.argv[1:]
IS_ASYNC = LIBRARY == "aiokafka"


async def succeeds(call: Any, *arguments: object) -> bool:
    try:
        result = call(*arguments)
        while IS_ASYNC and inspect.isawaitable(result):
            result = await result
        if hasattr(result, "get"):
            result.get()
    except Exception as error:
        print(repr(error), file=sys.stderr)
        return False
    return True


async def refused(transactional_id: str | None) -> Any:
    """A producer whose second record was refused."""
    settings = {"bootstrap_servers": BOOTSTRAP, "enable_idempotence": True, "transactional_id": transactional_id}
    if IS_ASYNC:
        producer = importlib.import_module("aiokafka").AIOKafkaProducer(**settings)
        await producer.start()
    else:
        producer = importlib.import_module("kafka").KafkaProducer(**settings)
        if transactional_id:
            producer.init_transactions()
    assert not transactional_id or await succeeds(producer.begin_transaction)
    assert await sends(producer, None)
    assert not await sends(producer, b"invalid")
    return producer


async def sends(producer: Any, value: bytes | None) -> bool:
    return await succeeds(producer.send, TOPIC, value, b"key")


async def main() -> None:
    continues = await sends(await refused(None), None)
    commits = await succeeds((await refused(f"{TOPIC}-commit")).commit_transaction)
    producer = await refused(f"{TOPIC}-abort")
    recovers = await succeeds(producer.abort_transaction) and await succeeds(producer.begin_transaction)
    recovers = recovers and await sends(producer, None) and await succeeds(producer.commit_transaction)
    print(json.dumps({"continues": continues, "commits": commits, "recovers": recovers}))


asyncio.run(main())
