"""What leaders write to the bucket and delete from it: through retention, frozen leaders, and a lost quorum."""

import json
import shutil
import time

import pytest
import topics
from harness import until

MIB = 1 << 20


@pytest.fixture
def bucket(tmp_path):
    return tmp_path / "bucket"


def objects(bucket, suffix):
    """The names of the objects of partitions. A folder may vanish during the search."""
    try:
        return sorted(path.name for path in bucket.glob(f"*/*/*/*{suffix}"))
    except FileNotFoundError:
        return objects(bucket, suffix)


def ranges(names):
    return sorted((int(name.split("-")[-3]), int(name.split("-")[-2])) for name in names)


def is_exact(names, start, end):
    """Whether the data objects hold these offsets, each once, and no object lies wholly outside them."""
    found = ranges(names)
    follow = all(before[1] == after[0] for before, after in zip(found, found[1:], strict=False))
    return bool(found) and follow and found[0][0] <= start < found[0][1] and found[-1][1] == end


@pytest.mark.quick
def test_objects_are_written_checked_expired_and_purged(start, bucket):
    cluster = start(nodes=1, bucket_url=f"file://{bucket}", tier_delete_delay_ms=200)
    topics.create(cluster, "events")
    topics.write(cluster, "events", range(3000))
    until("everything is tiered", lambda: cluster.json("topic tiers events")["partitions"][0]["tiered_end"] == 3000)
    assert is_exact(objects(bucket, ".data"), 0, 3000)

    cluster.run("topic alter events retention.bytes=1MiB")
    until("retention moves the log start", lambda: topics.watermarks(cluster, "events")[0])
    [tiers] = cluster.json("topic tiers events")["partitions"]
    first = tiers["log_start"]
    assert MIB <= tiers["tiered_bytes"] < MIB + (256 << 10)
    until("the expired objects are deleted", lambda: is_exact(objects(bucket, ".data"), first, 3000))
    assert topics.read(cluster, "events", first) == list(range(first, 3000))

    [checked] = cluster.json(f"bucket check file://{bucket} --deep")
    assert (checked["topic"], checked["log_start"], checked["tiered_end"]) == ("events", first, 3000)
    damaged, missing = sorted(bucket.glob("*/*/*/*.data"))[:2]
    damaged.write_bytes(damaged.read_bytes().replace(b"xx", b"xy", 1))
    missing.unlink()
    for option, faulty in [("", [missing]), ("--deep", [damaged, missing])]:
        done = cluster.attempt(f"bucket check file://{bucket} {option}")
        assert (done.returncode, [path for path in (damaged, missing) if path.name in done.stdout]) == (5, faulty)
    assert cluster.attempt(f"bucket check file://{bucket} --topic other").returncode == 5
    assert "no cluster has written" in cluster.attempt(f"bucket check file://{bucket.parent}").stderr

    cluster.run("topic delete events --purge")
    until("the topic's objects are deleted", lambda: not objects(bucket, ""))


def test_an_object_costs_at_most_two_requests_and_the_rate_is_kept(store, start):
    slow = {"tier_upload_interval_ms": 3_600_000, "tier_delete_delay_ms": 600_000, "tier_object_bytes": 32 * MIB}
    cluster = start(nodes=1, tier_copy_bytes_per_second_max=2 * MIB, **slow, **store.settings)
    topics.create(cluster, "events")
    began, node = time.monotonic(), cluster.nodes[1]
    topics.write(cluster, "events", range(8500))
    topics.wait_until_tiered(cluster, "events", 7500)
    until("only the open segment waits", lambda: 0 < node.metric("klamm_tier_copy_lag_bytes", topic="events") < MIB)
    data, manifests = store.proxy.seen("PUT", r"\.data$"), store.proxy.seen("PUT", r"\.manifest$")
    assert len(data) == 8 and len(manifests) <= 9
    assert len(store.proxy.seen(key=r"^[^?]*\.(data|manifest|page)$")) == len(data) + len(manifests)
    assert len(store.proxy.seen("LIST")) <= 6, "only the first two searches for a second writer list objects"
    copied = sum(store.sizes(".data").values())
    assert node.metric("klamm_tier_copy_bytes_total") == copied
    assert time.monotonic() - began > 0.9 * copied / (2 * MIB)
    assert node.metric("klamm_tier_oldest_waiting_seconds", topic="events") > 0


@pytest.mark.parametrize("step", ["data", "manifest"])
def test_a_frozen_leader_leaves_only_garbage(cluster, store, step):
    topics.create(cluster, "events")
    topics.write(cluster, "events", range(2000))
    until("everything is uploaded", lambda: is_exact(store.sizes(".data"), 0, 2000))
    frozen = topics.leader(cluster, "events")
    epoch = max(key.rpartition("/")[2][:10] for key in store.sizes(".data"))
    with store.proxy.fault(method="PUT", key=rf"/{epoch}-[^/]*\.{step}$", hang=True) as hanging:
        topics.write(cluster, "events", range(2000, 3000))
        until("the leader's PUT hangs", lambda: hanging.hits)
        cluster.run(f"dev pause {frozen}")
        until("another broker leads", lambda: topics.leader(cluster, "events") not in (frozen, -1))
        topics.write(cluster, "events", range(3000, 4000))
        topics.wait_until_tiered(cluster, "events", 3000, nodes=cluster.nodes.keys() - {frozen})
    cluster.run(f"dev resume {frozen}")
    topics.wait_until_tiered(cluster, "events", 3000)
    # The next leader searches for orphans after the late PUTs have arrived.
    cluster.kill(topics.leader(cluster, "events"))
    until("the orphans are deleted", lambda: is_exact(store.sizes(".data"), 0, 4000))
    until("one manifest is left", lambda: len(store.sizes(".manifest")) == 1)
    assert topics.read(cluster, "events") == list(range(4000))


def test_retention_continues_during_an_outage_and_uploads_resume_at_the_log_start(store, start):
    cluster = start(nodes=1, **store.settings)
    topics.create(cluster, "events", settings=topics.TIERED | {"retention.bytes": 2 * MIB})
    topics.write(cluster, "events", range(1500))
    topics.wait_until_tiered(cluster, "events", 500)
    node = cluster.nodes[1]
    with store.proxy.fault(status=503):
        topics.write(cluster, "events", range(1500, 8000))
        until("records that were never uploaded leave the disk", lambda: topics.local_start(node, "events") > 4500)
        until("the outage is reported", lambda: node.metric("klamm_tier_delayed_partitions") == 1)

    def is_settled():
        return is_exact(store.sizes(".data"), topics.watermarks(cluster, "events")[0], 8000)

    until("the bucket holds only the retained records", is_settled)
    first = topics.watermarks(cluster, "events")[0]
    assert 4500 < first <= 6000 and topics.read(cluster, "events", first) == list(range(first, 8000))
    until("the delay is no longer reported", lambda: node.metric("klamm_tier_delayed_partitions") == 0)


@pytest.mark.parametrize("enabled_later", [False, True], ids=["stale-pointer", "enabled-later"])
def test_a_recovery_from_an_old_backup_adopts_the_newest_manifest(start, bucket, tmp_path, enabled_later):
    cluster = start(nodes=1, bucket_url=f"file://{bucket}")
    node, backup = cluster.nodes[1], tmp_path / "metadata"
    enable = "topic alter events remote.storage.enable=true"
    topics.create(cluster, "events", settings=topics.TIERED | {"remote.storage.enable": str(not enabled_later).lower()})
    topics.write(cluster, "events", range(2000))
    if not enabled_later:
        topics.wait_until_tiered(cluster, "events", 1000)
    cluster.run(f"quorum backup --to {backup} --http {node.http[0]}:{node.http[1]}")
    stale = set(objects(bucket, ".manifest"))
    cluster.run(enable)
    topics.write(cluster, "events", range(2000, 5000))
    topics.wait_until_tiered(cluster, "events", 4000)
    cluster.run("topic delete-records events --partition 0 --before 700")
    until("expired objects are deleted", lambda: is_exact(objects(bucket, ".data"), 700, 5000))
    until("the backup's manifest is deleted", lambda: not stale & set(objects(bucket, ".manifest")))

    [layout] = json.loads((node.folder.parent / "cluster.json").read_text())["nodes"]
    end = 5000
    # The second recovery must find what the first one has tiered.
    for _ in range(2):
        cluster.stop(1)
        data = node.disks()[0]
        (data / "quorum").rename(tmp_path / f"quorum-{end}")
        cluster.run(f"quorum recover --data-dir {data} --node 1 --address {layout['grpc']} --from {backup}")
        if end == 5000:
            # The first of these two generations never reaches the bucket.
            cluster.run(f"quorum recover --data-dir {data} --node 1 --address {layout['grpc']}")
        cluster.start(1)
        cluster.run(enable)
        topics.write(cluster, "events", range(end, end + 2500))
        end += 2500
        cluster.run("config alter --cluster klamm.recovery.hold=false")
        topics.wait_until_tiered(cluster, "events", end - 1100)
        assert topics.read(cluster, "events", 700) == list(range(700, end))
    assert len(list(bucket.glob("*/root"))) == 4
    [checked] = cluster.json(f"bucket check file://{bucket}")
    assert (checked["log_start"], checked["problems"]) == (700, [])


def test_uploads_go_on_under_a_leader_that_was_down_while_tiering_was_disabled(start, bucket):
    cluster = start(bucket_url=f"file://{bucket}")
    topics.create(cluster, "events", replicas=2, settings=topics.TIERED | {"remote.log.delete.on.disable": "true"})
    slow, quick = topics.producer(cluster).list_topics("events").topics["events"].partitions[0].replicas
    cluster.stop(slow)
    cluster.nodes[slow].configure(retention_check_interval_ms=3_600_000)
    cluster.start(slow)
    topics.write(cluster, "events", range(5500))
    topics.wait_until_tiered(cluster, "events", 4000, nodes=[quick])
    cluster.stop(quick)

    def tiers():
        return cluster.json("topic tiers events")["partitions"][0]

    cluster.run("topic alter events remote.storage.enable=false local.retention.bytes=-2")
    cluster.run("topic alter events remote.storage.enable=true remote.copy.lag.ms=-1 remote.copy.lag.bytes=3145728")
    until("the new tier has records", lambda: tiers()["tiered_end"])
    cluster.start(quick)
    first = topics.local_start(cluster.nodes[quick], "events")
    assert tiers()["log_start"] < tiers()["tiered_end"] < first
    cluster.stop(slow)
    cluster.run("topic alter events remote.copy.lag.ms=0")
    until("everything is tiered", lambda: tiers()["tiered_end"] == 5500)
    assert tiers()["log_start"] == first and topics.read(cluster, "events", first) == list(range(first, 5500))


def test_a_broker_with_another_bucket_uploads_nothing(start, bucket, tmp_path):
    cluster = start(bucket_url=f"file://{bucket}")
    until("the bucket is claimed", lambda: list(bucket.glob("*/root")))
    cluster.stop(3)
    cluster.nodes[3].configure(bucket_url=f"file://{tmp_path}/other")
    cluster.start(3)
    topics.create(cluster, "events", partitions=3)
    [led] = [partition for partition in range(3) if topics.leader(cluster, "events", partition) == 3]
    for partition in range(3):
        topics.write(cluster, "events", range(2500), partition)
    topics.wait_until_tiered(cluster, "events", 1000, (led + 1) % 3)
    until("the broker names the cause", lambda: "is not the bucket that this cluster uses" in cluster.nodes[3].log())
    assert [node.metric("klamm_bucket_usable") for node in cluster.nodes.values()] == [1, 1, 0]
    assert not [path for path in (tmp_path / "other").rglob("*") if path.is_file()]
    assert topics.local_start(cluster.nodes[1], "events", led) == 0

    cluster.stop(3)
    topics.wait_until_tiered(cluster, "events", 1000, led, nodes=[1, 2])
    assert topics.read(cluster, "events", partition=led) == list(range(2500))

    cluster.kill(1)
    cluster.kill(2)
    shutil.rmtree(next(bucket.glob("*/*/1")))
    done = cluster.attempt(f"bucket check file://{bucket}")
    assert done.returncode == 5 and "events-1: the partition has no manifest" in done.stdout


def test_disabling_and_enabling_at_once_deletes_only_the_old_tier(start, bucket):
    cluster = start(bucket_url=f"file://{bucket}")
    topics.create(cluster, "events")
    topics.write(cluster, "events", range(3500))
    topics.wait_until_tiered(cluster, "events", 3000)
    old = set(objects(bucket, ".data"))
    down = topics.leader(cluster, "events") % 3 + 1
    cluster.kill(down)
    cluster.run("topic alter events remote.storage.enable=false remote.log.delete.on.disable=true")
    cluster.run("topic alter events remote.storage.enable=true")
    topics.write(cluster, "events", range(3500, 6000))
    cluster.start(down)
    topics.wait_until_tiered(cluster, "events", 5000)
    until("the old tier is deleted", lambda: not old & set(objects(bucket, ".data")))
    first = topics.watermarks(cluster, "events")[0]
    assert 3000 <= first <= 3500 and topics.read(cluster, "events", first) == list(range(first, 6000))
    until("the new tier is complete", lambda: is_exact(objects(bucket, ".data"), first, 6000))


def test_a_formerly_compacted_log_is_tiered_across_a_change_of_leader(start, bucket):
    cluster = start(bucket_url=f"file://{bucket}", tier_object_bytes=1024, tier_copy_bytes_per_second_max=2000)
    compacted = {"cleanup.policy": "compact", "segment.bytes": MIB, "min.cleanable.dirty.ratio": 0.01}
    topics.create(cluster, "events", settings=compacted)
    producer = topics.producer(cluster, **{"enable.idempotence": False, "batch.size": 4000})
    for number in range(5000):
        producer.produce("events", topics.value(number), key=str(number) if number % 500 == 0 else "same", partition=0)
    assert producer.flush(60) == 0
    until("the log is compacted", lambda: len(topics.read(cluster, "events")) < 1200)
    cluster.run("topic alter events cleanup.policy=delete remote.storage.enable=true local.retention.bytes=1")
    until("the first objects are stored", lambda: len(objects(bucket, ".data")) > 2)
    leader = topics.leader(cluster, "events")
    cluster.kill(leader)
    cluster.run("config alter --cluster remote.log.manager.copy.max.bytes.per.second=100000000")
    topics.wait_until_tiered(cluster, "events", 4000, nodes=cluster.nodes.keys() - {leader})
    numbers = topics.read(cluster, "events")
    assert numbers == sorted(set(numbers)) and {*range(0, 5000, 500), 4999} <= set(numbers)
    assert cluster.json(f"bucket check file://{bucket} --deep")[0]["problems"] == []
