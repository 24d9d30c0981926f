"""A kafka-python consumer meets a failed commit and the loss of its coordinator."""

import klamm
import pytest
from kafka import KafkaConsumer
from kafka.errors import CommitFailedError, RebalanceInProgressError


def test_a_group_catches_up(klamm_cluster):
    klamm_cluster.create_topic("orders", partitions=1)
    klamm_cluster.write("orders", ["first"])
    consumer = KafkaConsumer(
        "orders",
        bootstrap_servers=klamm_cluster.bootstrap,
        group_id="billing",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    )
    assert next(consumer).value == b"first"

    fault = klamm_cluster.inject("fail-commit", group="billing")
    with pytest.raises((CommitFailedError, RebalanceInProgressError)):
        consumer.commit()
    assert klamm_cluster.wait_for_fault(fault).fired == 1

    klamm_cluster.kill(klamm.coordinator("billing"))
    klamm_cluster.write("orders", ["second"])
    assert b"second" in (record.value for record in consumer)
    consumer.commit()
    klamm_cluster.wait_for_group("billing")
    consumer.close()
