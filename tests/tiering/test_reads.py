"""Consumers, searches, the console and mirrors read tiered records as if they were local."""

import json
import random
import subprocess
import threading
import time

import pytest
import topics
from confluent_kafka import KafkaError, TopicPartition
from harness import TIMEOUT, until

MIB = 1 << 20
# Every record leaves the disks soon after it is written.
REMOTE_ONLY = {"remote.storage.enable": "true", "local.retention.ms": 100, "retention.ms": -1}


def get_offset(cluster, topic, spec):
    """The answer of kafka-get-offsets for partition 0, or None."""
    program = cluster.folder / "bin/kafka-get-offsets"
    if not program.exists():
        cluster.run("install-kafka-commands bin")
    options = ["--bootstrap-server", cluster.bootstrap, "--topic", topic, "--time", str(spec)]
    output = subprocess.run([program, *options], capture_output=True, text=True, timeout=TIMEOUT, check=True).stdout
    return int(output.split(":")[2]) if output else None


def search(client, topic, timestamp):
    return client.offsets_for_times([TopicPartition(topic, 0, timestamp)], TIMEOUT)[0].offset


def number(message):
    assert not message.error(), message.error()
    return int(message.value().split()[0])


@pytest.mark.quick
def test_old_records_are_read_like_local_ones(start, tmp_path):
    cluster = start(nodes=1, bucket_url=f"file://{tmp_path}/bucket")
    node = cluster.nodes[1]
    topics.create(cluster, "events")
    aborting = topics.producer(cluster, **{"transactional.id": "aborting"})
    aborting.init_transactions(TIMEOUT)
    aborting.begin_transaction()
    # The transaction spans several objects, and its marker stays on the disk.
    for first in range(0, 2500, 500):
        topics.write(cluster, "events", [-1], using=aborting)
        topics.write(cluster, "events", range(first, first + 500))
    aborting.abort_transaction(TIMEOUT)
    topics.wait_until_tiered(cluster, "events", 1500)

    assert topics.read(cluster, "events") == list(range(2500))
    assert topics.read(cluster, "events", 700, **{"max.partition.fetch.bytes": 1}) == list(range(698, 2500))
    assert topics.read(cluster, "events", **{"isolation.level": "read_uncommitted"}).count(-1) == 5
    assert cluster.run("consume events --from 1 --max 1").split()[0] == "0"
    assert (get_offset(cluster, "events", "earliest"), get_offset(cluster, "events", 0)) == (0, 0)
    local_start = get_offset(cluster, "events", "earliest-local")
    assert 1500 <= local_start <= get_offset(cluster, "events", "latest-tiered") + 1
    until("nothing waits for its upload", lambda: get_offset(cluster, "events", "earliest-pending-upload") is None)
    assert node.metric("klamm_tier_cache_hits_total") > 0
    assert node.metric("klamm_tier_fetch_bytes_total") < 3 * MIB, "each block is downloaded once"


def test_a_slow_store_delays_only_the_partitions_that_need_it(store, start):
    # A replaced manifest must outlast the delay of its download.
    cluster = start(nodes=1, tier_delete_delay_ms=60_000, **store.settings)
    topics.create(cluster, "old", partitions=4, settings=REMOTE_ONLY)
    topics.create(cluster, "live", settings={})
    for partition in range(4):
        topics.write(cluster, "old", range(600), partition)
        topics.wait_until_tiered(cluster, "old", 600, partition)
    client, producer = topics.consumer(cluster, **{"enable.partition.eof": False}), topics.producer(cluster)
    old, delays = {partition: [] for partition in range(4)}, []
    with store.proxy.fault(method="GET", delay=2):
        client.assign([TopicPartition("live", 0, 0), *(TopicPartition("old", partition, 0) for partition in old)])
        deadline, sent_at = time.monotonic() + TIMEOUT, None
        while any(len(numbers) < 600 for numbers in old.values()):
            assert time.monotonic() < deadline, {partition: len(numbers) for partition, numbers in old.items()}
            if sent_at is None:
                topics.write(cluster, "live", [0], using=producer)
                sent_at = time.monotonic()
                # Uploads keep replacing the manifest of this partition.
                topics.write(cluster, "old", [600], using=producer)
            message = client.poll(0.1)
            if message is not None and message.topic() == "live":
                delays.append(time.monotonic() - sent_at)
                sent_at = None
            elif message is not None:
                old[message.partition()].append(number(message))
    client.close()
    assert [numbers[:600] for numbers in old.values()] == [list(range(600))] * 4
    assert len(delays) > 20 and max(delays) < 2, "no local record has waited for a GET"


def test_the_console_and_a_mirror_do_not_take_a_slow_store_for_a_gap(store, start):
    cluster, copy = start(nodes=1, **store.settings), start(nodes=1)
    for topic in ("exported", "mirrored"):
        topics.create(cluster, topic, settings=REMOTE_ONLY)
        topics.write(cluster, topic, range(600))
        topics.wait_until_tiered(cluster, topic, 600)
    with store.proxy.fault(method="GET", delay=1):
        copy.run(f"mirror create old --from {cluster.bootstrap} --topics mirrored")
        status, text = cluster.nodes[1].request("GET", "/api/topics/exported/export?format=json&from=oldest")
        assert (status, [int(row["offset"]) for row in json.loads(text)]) == (200, list(range(600)))
        copy.run("mirror status old --until-caught-up")
    assert topics.read(copy, "mirrored") == list(range(600))


@pytest.mark.parametrize("damage", ["missing", "short", "corrupt"])
def test_a_damaged_object_causes_no_election_and_no_reset(cluster, store, damage):
    topics.create(cluster, "events")
    topics.write(cluster, "events", range(3000))
    topics.wait_until_tiered(cluster, "events", 1000)
    node = cluster.nodes[topics.leader(cluster, "events")]
    key = min(store.sizes(".data"), key=lambda key: int(key.rpartition("/")[2].split("-")[1]))
    intact = store.get(key)
    if damage == "missing":
        store.delete(key)
    else:
        store.put(key, intact[:-1] if damage == "short" else intact[:100] + b"?" + intact[101:])

    client = topics.consumer(cluster, **{"auto.offset.reset": "latest"})
    client.assign([TopicPartition("events", 0, 0)])
    until("the broker reports the object", lambda: client.poll(0.1) or key in node.log())
    assert client.poll(2) is None and node.metric("klamm_tier_fetch_damaged_total") > 0
    assert topics.read(cluster, "events", 2500) == list(range(2500, 3000))
    store.put(key, intact)
    first = client.poll(TIMEOUT)
    assert number(first) == 0
    topics.write(cluster, "events", [3000])
    client.assign([TopicPartition("events", 0, 3000)])
    assert client.poll(TIMEOUT).leader_epoch() == first.leader_epoch()
    client.close()
    assert node.metric("klamm_broker_disk_failures_total") == 0


def test_five_hundred_partitions_pass_through_a_small_cache(store, start):
    cluster = start(nodes=1, tier_cache_bytes_max=16 * MIB, **store.settings)
    node, count, records = cluster.nodes[1], 500, 150
    topics.create(cluster, "wide", partitions=count, settings={"retention.ms": -1})
    producer = topics.producer(cluster)
    for partition in range(count):
        topics.write(cluster, "wide", range(records), partition, producer)
    cluster.run("topic alter wide remote.storage.enable=true local.retention.ms=100")
    for partition in range(count):
        topics.wait_until_tiered(cluster, "wide", records, partition)

    client, before = topics.consumer(cluster), node.metric("klamm_tier_fetch_bytes_total")
    client.assign([TopicPartition("wide", partition, 0) for partition in range(count)])
    positions = [0] * count

    def has_read_everything():
        for message in client.consume(10_000, 0.2):
            if not message.error() or message.error().code() != KafkaError._PARTITION_EOF:
                assert number(message) == positions[message.partition()]
                positions[message.partition()] += 1
        assert node.metric("klamm_tier_cache_bytes") <= 16 * MIB
        return min(positions) == records

    until("every partition is read", has_read_everything)
    client.close()
    size = sum(store.sizes(".data").values())
    assert size > 4 * 16 * MIB and node.metric("klamm_tier_fetch_bytes_total") - before < 2 * size


def test_searches_agree_with_an_untiered_twin_during_uploads_and_deletions(start, tmp_path):
    cluster = start(nodes=1, bucket_url=f"file://{tmp_path}/bucket")
    print("seed", seed := random.randrange(1 << 32))
    chance, now = random.Random(seed), int(time.time() * 1000)
    topics.create(cluster, "tiered")
    topics.create(cluster, "twin", settings={})
    producer, client = topics.producer(cluster), topics.consumer(cluster)
    for step in range(20):
        for value in range(300):
            # The largest timestamp is in an early record, which soon is only in the bucket.
            age = 0 if (step, value) == (1, 7) else 30_000 - 1000 * step + chance.randrange(5000)
            for topic in ("tiered", "twin"):
                producer.produce(topic, topics.value(value), timestamp=now - age)
        assert producer.flush(TIMEOUT) == 0
        for target in [now + 1, *(now - chance.randrange(36_000) for _ in range(10))]:
            assert search(client, "tiered", target) == search(client, "twin", target), target
    topics.wait_until_tiered(cluster, "tiered", 4000)
    assert get_offset(cluster, "tiered", "max-timestamp") == get_offset(cluster, "twin", "max-timestamp") == 307
    client.close()


def test_a_search_ends_in_time_and_recent_ones_need_no_store(store, start):
    cluster = start(nodes=1, tier_list_offsets_timeout_ms=500, **store.settings)
    topics.create(cluster, "events", settings=REMOTE_ONLY)
    topics.write(cluster, "events", range(10))
    topics.wait_until_tiered(cluster, "events", 10)
    with store.proxy.fault(method="GET", hang=True):
        assert get_offset(cluster, "events", int(time.time() * 1000) + 1) is None
        with pytest.raises(subprocess.CalledProcessError) as failure:
            get_offset(cluster, "events", 0)
        assert "REQUEST_TIMED_OUT" in failure.value.stderr
    assert get_offset(cluster, "events", 0) == 0


def test_the_fetch_rate_is_limited_and_can_be_raised_during_a_read(start, tmp_path):
    cluster = start(nodes=1, bucket_url=f"file://{tmp_path}/bucket", tier_fetch_bytes_per_second_max=200_000)
    topics.create(cluster, "events", settings=REMOTE_ONLY)
    topics.write(cluster, "events", range(20_000))
    topics.wait_until_tiered(cluster, "events", 20_000)
    numbers, began = [], time.monotonic()
    reader = threading.Thread(target=lambda: numbers.extend(topics.read(cluster, "events")))
    reader.start()
    until("half a megabyte is downloaded", lambda: cluster.nodes[1].metric("klamm_tier_fetch_bytes_total") > 500_000)
    assert time.monotonic() - began > 2
    cluster.run("config alter --cluster remote.log.manager.fetch.max.bytes.per.second=1000000000")
    reader.join()
    assert numbers == list(range(20_000))


def test_a_follower_serves_tiered_records_to_its_rack(store, start):
    cluster = start(replica_selector_class="org.apache.kafka.common.replica.RackAwareReplicaSelector", **store.settings)
    topics.create(cluster, "events")
    follower = topics.leader(cluster, "events") % 3 + 1
    cluster.nodes[follower].configure(rack="near")
    cluster.stop(follower)
    cluster.start(follower)
    topics.write(cluster, "events", range(3000))
    topics.wait_until_tiered(cluster, "events", 1000)
    assert topics.read(cluster, "events", **{"client.rack": "near"}) == list(range(3000))
    readers = [number for number, node in cluster.nodes.items() if node.metric("klamm_tier_cache_hits_total")]
    assert readers == [follower]
