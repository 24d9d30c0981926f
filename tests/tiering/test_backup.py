"""Restore points: their cuts, their cost, their expiry, and what operators see when none can be taken."""

import json
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import KafkaError, TopicPartition
from harness import TIMEOUT, until
from topics import consumer, create, leader, producer, read, value, wait_until_tiered, watermarks, write


@pytest.fixture
def bucket(tmp_path):
    return tmp_path / "bucket"


def turn_on(cluster, max_loss="1h", retention="1d"):
    """With the default, only the first point and those of `backup now` are taken."""
    cluster.run(f"config alter --cluster klamm.backup.retention.ms={retention} klamm.backup.max.loss.ms={max_loss}")


def status(cluster):
    return json.loads(cluster.attempt("--output=json backup status").stdout)


def fields(message):
    """The numbers and values of a Protobuf message with integers and strings."""
    at = 0

    def varint():
        nonlocal at
        number = shift = 0
        while True:
            byte, at = message[at], at + 1
            number, shift = number | (byte & 127) << shift, shift + 7
            if byte < 128:
                return number

    while at < len(message):
        tag, found = varint(), varint()
        if tag & 7 == 2:
            found, at = message[at : at + found], at + found
        yield tag >> 3, found


def ends(point):
    """The end of each partition in a stored point, by topic."""
    found = list(fields(point.read_bytes()[6:-4]))
    topics = [dict(fields(topic)) for number, topic in found if number == 8]
    entries = (dict(fields(entry)).get(3, 0) for number, entry in found if number == 9)
    return {topic[2].decode(): [next(entries) for _ in range(topic.get(3, 0))] for topic in topics}


def points(bucket):
    return sorted(bucket.glob("*/cluster/points/*.point"))


def objects(bucket, suffix="data"):
    return sorted(bucket.glob(f"*/cluster/partitions/*/*/*.{suffix}"))


def offsets(cluster, topic, partition):
    """The offsets of a partition's records."""
    client, found = consumer(cluster), []
    try:
        client.assign([TopicPartition(topic, partition, 0)])
        while not (message := client.poll(TIMEOUT)).error():
            found.append(message.offset())
        assert message.error().code() == KafkaError._PARTITION_EOF
        return found
    finally:
        client.close()


def restored(start, bucket, tmp_path, nodes=1):
    target = start(nodes=nodes, bucket_url=f"file://{tmp_path}/target")
    target.run(f"cluster restore --from file://{bucket} --yes")
    return target


def test_no_point_cuts_through_a_commit(start, bucket):
    cluster, names, done = start(bucket_url=f"file://{bucket}"), ["a", "b", "c"], threading.Event()
    for name in names:
        create(cluster, name, partitions=3, settings={})

    def commit_until_done(name):
        client = producer(cluster, **{"transactional.id": name, "linger.ms": 0})
        client.init_transactions(TIMEOUT)
        while not done.is_set():
            client.begin_transaction()
            for partition in range(3):
                client.produce(name, b"x", partition=partition)
            client.commit_transaction(TIMEOUT)

    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(commit_until_done, name) for name in names]
        try:
            turn_on(cluster)
            until("all producers commit", lambda: all(watermarks(cluster, name)[1] > 2 for name in names))
            for _ in range(15):
                cluster.run("backup now")
            cluster.kill(status(cluster)["broker"])
            for _ in range(5):
                cluster.run("backup now")
        finally:
            done.set()
        for load in loads:
            load.result()

    # A transaction's marker follows its record. A new coordinator may repeat the marker, so the offsets can differ.
    records = {(name, partition): offsets(cluster, name, partition) for name in names for partition in range(3)}

    def committed(name, cut):
        return {sum(at + 1 < end for at in records[name, partition]) for partition, end in enumerate(cut[name])}

    cuts = [ends(point) for point in points(bucket)]
    commits = [[committed(name, cut) for name in names] for cut in cuts]
    assert all(len(counts) == 1 for cut in commits for counts in cut), (commits, cuts)
    assert len({min(cut[0]) for cut in commits}) >= 10, "the producers ran between the cuts"


def test_the_status_names_the_loss_and_its_cause(start, bucket):
    cluster = start(bucket_url=f"file://{bucket}")
    assert "Backups are off" in cluster.run("backup status")
    assert "klamm.backup.max.loss.ms" in cluster.attempt("backup now").stderr
    create(cluster, "lonely", replicas=1, settings={})
    turn_on(cluster, max_loss="2s")
    until("points are taken unasked", lambda: len(cluster.json("backup list")) >= 2)

    lost = leader(cluster, "lonely")
    cluster.kill(lost)
    until("the cause is shown", lambda: "partition lonely-0 has no leader" in str(status(cluster)["problem"]))
    until("the limit is exceeded", lambda: cluster.attempt("backup status").returncode == 5)
    for node in set(cluster.nodes) - {lost}:
        assert cluster.nodes[node].metric("klamm_backup_possible_loss_seconds") >= 2
    failed = cluster.attempt("--timeout=2s backup now")
    assert failed.returncode == 1 and "lonely-0 has no leader" in failed.stderr

    cluster.run("topic alter lonely klamm.backup.enable=false")
    cluster.run("backup now")
    assert (status(cluster)["problem"], status(cluster)["excluded_topics"]) == (None, ["lonely"])
    assert ends(points(bucket)[-1])["lonely"] == []


def test_partial_points_save_the_other_partitions_while_one_has_no_leader(start, bucket, tmp_path):
    cluster = start(bucket_url=f"file://{bucket}")
    for name, replicas in ("lonely", 1), ("orders", 3):
        create(cluster, name, replicas=replicas, settings={})
        write(cluster, name, range(10))
    turn_on(cluster, max_loss="1s", retention="0")
    cluster.run("backup now")
    lost = leader(cluster, "lonely")
    cluster.kill(lost)
    until("the points are partial", lambda: "are partial" in str(status(cluster)["problem"]))
    write(cluster, "orders", range(10, 20))
    restore = f"cluster restore --from file://{bucket}"

    def ends_with(options):
        preview = cluster.json(f"{restore} --dry-run {options}")
        return {topic["topic"]: topic["end_offsets"] for topic in preview["topics"]}

    until("a partial point has the records", lambda: ends_with("--accept-omissions=offline")["orders"] == [20])
    until("only the last complete point is left", lambda: len(points(bucket)) == 1)
    assert ends_with("") == {"lonely": [10], "orders": [10]}
    assert "--accept-omissions=offline uses it" in cluster.run(f"{restore} --dry-run")

    target = start(nodes=1)
    assert "offline lonely-0" in target.run(f"{restore} --accept-omissions=offline,replicas")
    assert (read(target, "lonely"), read(target, "orders")) == (list(range(10)), list(range(20)))

    cluster.start(lost)
    cluster.run("backup now")
    assert status(cluster)["problem"] is None
    until("the partial points expire", lambda: not list(bucket.glob("*/cluster/points/*.partial")))


def test_points_expire_while_backups_are_off(start, bucket, tmp_path):
    cluster = start(nodes=1, bucket_url=f"file://{bucket}")
    create(cluster, "orders", settings={})
    turn_on(cluster)
    for number in range(3):
        write(cluster, "orders", [number])
        cluster.run("backup now")
    cluster.run("config alter --cluster klamm.backup.max.loss.ms=-1")
    assert len(points(bucket)) >= 3
    cluster.run("config alter --cluster klamm.backup.retention.ms=0")
    until("only the newest point is left", lambda: len(points(bucket)) == len(objects(bucket, "index")) == 1)
    assert read(restored(start, bucket, tmp_path), "orders") == [0, 1, 2]


def test_backups_go_on_after_a_quorum_recovery(start, bucket, tmp_path):
    cluster, metadata = start(nodes=1, bucket_url=f"file://{bucket}"), tmp_path / "metadata"
    node, names = cluster.nodes[1], ["tiered", "plain"]

    def write_and_back_up(numbers):
        for name in names:
            write(cluster, name, numbers)
        until("the records are tiered", lambda: cluster.json("topic tiers tiered")["partitions"][0]["waiting"] == 0)
        cluster.run("backup now")

    create(cluster, "tiered")
    create(cluster, "plain", settings={})
    turn_on(cluster)
    cluster.run(f"quorum backup --to {metadata} --http {node.http[0]}:{node.http[1]}")
    write_and_back_up(range(1500))
    wait_until_tiered(cluster, "tiered")
    before, (old,) = cluster.json("backup list")[0], bucket.glob("*/cluster")

    [layout] = json.loads((node.folder.parent / "cluster.json").read_text())["nodes"]
    cluster.stop(1)
    data = node.disks()[0]
    (data / "quorum").rename(tmp_path / "lost-quorum")
    cluster.run(f"quorum recover --data-dir {data} --node 1 --address {layout['grpc']} --from {metadata}")
    cluster.start(1)
    write_and_back_up(range(1500, 3000))
    assert before in cluster.json("backup list")
    earlier = start(nodes=1)
    earlier.run(f"cluster restore --from file://{bucket} --as-of @{before['until_ms']} --accept-omissions=tier")
    assert all(read(earlier, name) == list(range(1500)) for name in names)

    turn_on(cluster, max_loss="1s", retention="0")
    (new,) = set(bucket.glob("*/cluster")) - {old}
    first = min(new.glob("points/*"))
    until("the new generation is swept", lambda: not first.exists())
    assert list(old.glob("points/*")), "the recovery hold keeps the old points"
    cluster.run("config alter --cluster klamm.recovery.hold=false")
    until("the old generation's backup is deleted", lambda: not any(files for _, _, files in os.walk(old)))
    cluster.kill(1)
    target = restored(start, bucket, tmp_path)
    assert all(read(target, name) == list(range(3000)) for name in names)


def test_a_first_backup_shows_progress_and_survives_its_leader(start, bucket, tmp_path):
    cluster, count = start(bucket_url=f"file://{bucket}", tier_copy_bytes_per_second_max=1 << 20), 9000
    create(cluster, "large", settings={})
    write(cluster, "large", range(count))
    turn_on(cluster)
    until("progress is shown", lambda: status(cluster)["bytes_left"] and objects(bucket, "progress"))
    cluster.kill(leader(cluster, "large"))
    before = {path.name for path in objects(bucket)}
    cluster.run("backup now")

    (index,) = objects(bucket, "index")[-1:]
    assert sum(name.encode() in index.read_bytes() for name in before) >= 8
    assert read(restored(start, bucket, tmp_path, nodes=3), "large") == list(range(count))


def test_expired_points_go_and_lost_objects_come_back(start, bucket, tmp_path):
    cluster = start(nodes=1, bucket_url=f"file://{bucket}")
    for name in ("kept", "deleted"):
        create(cluster, name, settings={})
        write(cluster, name, range(600))
    turn_on(cluster, max_loss="1s", retention="0")
    for number in range(600, 620):
        write(cluster, "kept", [number])
        cluster.run("backup now")
    cluster.run("topic delete deleted")

    def is_tidy():
        folders = {path.parent for path in objects(bucket)}
        return len(folders) == 1 and len(objects(bucket, "index")) == 1 and len(objects(bucket)) <= 12

    until("only the newest point's objects are left", is_tidy)
    assert len(points(bucket)) < 10
    oldest = objects(bucket)[0]
    oldest.unlink()
    until("the partition is uploaded again", lambda: "are missing from the bucket" in cluster.nodes[1].log())
    cluster.run("backup now")
    cluster.run("backup now")
    cluster.kill(1)
    assert read(restored(start, bucket, tmp_path), "kept") == list(range(620))


def test_a_deleted_key_stays_deleted_when_its_tombstone_expires_unseen(start, bucket, tmp_path):
    cluster = start(nodes=1, bucket_url=f"file://{bucket}")
    eager = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 0}
    create(cluster, "state", settings=eager)
    client = producer(cluster)

    def put(key, content):
        client.produce("state", content, key=key)
        assert client.flush(TIMEOUT) == 0

    put("deleted", value(1))
    put("kept", value(2))
    turn_on(cluster)
    cluster.run("backup now")
    put("deleted", None)
    (folder,) = cluster.nodes[1].disks()[0].glob("state-0")

    def has_expired():
        put("clock", value(3))
        recopy = folder / "recopy-offset"
        return recopy.exists() and int(recopy.read_text().split()[0]) > 2

    until("the tombstone has expired", has_expired)
    cluster.run("backup now")
    assert set(read(restored(start, bucket, tmp_path), "state")) == {2, 3}


def test_only_changes_cost_requests_and_an_outage_is_reported(cluster, store):
    create(cluster, "idle", partitions=10, settings={})
    create(cluster, "busy", settings={})
    for partition in range(10):
        write(cluster, "idle", [0], partition)
    turn_on(cluster)
    cluster.run("backup now")

    def requests():
        seen = [request for method in ("GET", "PUT") for request in store.proxy.seen(method, "/cluster/")]
        return [(request.method, request.key) for request in seen]

    write(cluster, "busy", [0])
    cluster.run("backup now")
    before = set(requests())
    write(cluster, "busy", [1], using=producer(cluster, **{"enable.idempotence": False}))
    cluster.run("backup now")
    added = sorted((method, key.rsplit(".")[-1]) for method, key in set(requests()) - before)
    assert added == [("GET", "point"), ("PUT", "data"), ("PUT", "index"), ("PUT", "point")]

    listed = cluster.json("backup list")
    with store.proxy.fault(method="PUT", key=r"/cluster/.*\.data$", status=503):
        write(cluster, "busy", [2])
        assert cluster.attempt("--timeout=1s backup now").returncode == 1
        assert "busy-0" in status(cluster)["problem"] and cluster.json("backup list") == listed
    until("the request is fulfilled after all", lambda: status(cluster)["newest"]["time_ms"] > listed[0]["time_ms"])
