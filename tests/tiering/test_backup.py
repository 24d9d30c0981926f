"""Restore points: their cuts, their cost, their expiry, and what operators see when none can be taken."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

from backups import (
    back_up,
    backed_up,
    points,
    recover_quorum,
    restored,
    save_metadata,
    status,
    turn_on,
    wait_until_uploaded,
)
from confluent_kafka import KafkaError, TopicPartition
from harness import TIMEOUT, until
from topics import consumer, create, leader, producer, read, value, wait_until_tiered, watermarks, write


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


def objects(bucket, suffix="data"):
    return sorted(bucket.glob(f"*/cluster/partitions/*/*/*.{suffix}"))


def indexes(bucket):
    return objects(bucket, "index") + sorted(bucket.glob("*/cluster/packs/*.indexes"))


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
    until("only the newest point is left", lambda: len(points(bucket)) == len(indexes(bucket)) == 1)
    assert read(restored(start, bucket, tmp_path), "orders") == [0, 1, 2]


def test_backups_go_on_after_a_quorum_recovery(start, bucket, tmp_path):
    cluster, metadata = start(nodes=1, bucket_url=f"file://{bucket}"), tmp_path / "metadata"
    names = ["tiered", "plain"]

    def write_and_back_up(numbers):
        for name in names:
            write(cluster, name, numbers)
        wait_until_uploaded(cluster, "tiered")
        cluster.run("backup now")

    create(cluster, "tiered")
    create(cluster, "plain", settings={})
    turn_on(cluster)
    save_metadata(cluster, metadata)
    write_and_back_up(range(1500))
    wait_until_tiered(cluster, "tiered")
    before, (old,) = cluster.json("backup list")[0], bucket.glob("*/cluster")

    recover_quorum(cluster, metadata)
    write_and_back_up(range(1500, 3000))
    assert before in cluster.json("backup list")
    earlier = start(nodes=1)
    earlier.run(f"cluster restore --from file://{bucket} --as-of @{before['time_ms']} --accept-omissions=tier")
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

    (index,) = indexes(bucket)[-1:]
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
        return len(folders) == 1 and len(indexes(bucket)) == 1 and len(backed_up(bucket)) <= 12

    until("only the newest point's objects are left", is_tidy)
    assert len(points(bucket)) < 10
    oldest = objects(bucket)[0]
    oldest.unlink()
    until("the partition is uploaded again", lambda: "missing" in cluster.nodes[1].log())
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
    cluster.run("config alter --cluster klamm.backup.verify.bytes.per.second=0")
    back_up(cluster)

    def requests():
        seen = [request for method in ("GET", "PUT") for request in store.proxy.seen(method, "/cluster/")]
        return [(request.method, request.key) for request in seen]

    write(cluster, "busy", [0])
    cluster.run("backup now")
    before = set(requests())
    write(cluster, "busy", [1], using=producer(cluster, **{"enable.idempotence": False}))
    cluster.run("backup now")
    added = sorted((method, key.rsplit(".")[-1]) for method, key in set(requests()) - before)
    assert added == [("GET", "point"), *(("PUT", kind) for kind in ("indexes", "pack", "point", "spare", "spare"))]

    listed = cluster.json("backup list")
    with store.proxy.fault(method="PUT", key=r"\.pack$", status=403):
        write(cluster, "busy", [2])
        assert cluster.attempt("--timeout=1s backup now").returncode == 1
        assert "AccessDenied" in status(cluster)["problem"] and cluster.json("backup list") == listed
    until("the request is fulfilled after all", lambda: status(cluster)["newest"]["time_ms"] > listed[0]["time_ms"])


def test_requests_grow_with_brokers_and_not_with_partitions(start, store):
    """With `-s`, this test prints the manual's figure."""
    cluster, partitions, rounds = start(**store.settings, tier_object_bytes=32 << 20), range(1000), 40
    create(cluster, "trickle", partitions=len(partitions), replicas=1, settings={})
    client = producer(cluster)
    back_up(cluster)
    before = len(store.proxy.seen("PUT", "/cluster/"))
    for number in range(rounds):
        for partition in partitions:
            client.produce("trickle", str(number).ljust(100), partition=partition)
        assert client.flush(TIMEOUT) == 0
        cluster.run("backup now")
    puts = store.proxy.seen("PUT", "/cluster/")[before:]
    print(f"{len(puts) / rounds} PUTs and {sum(put.size for put in puts) // rounds} bytes per point")
    assert len(puts) < 20 * rounds
    # The default rate allows only 160 of these small objects a second.
    cluster.run("config alter --cluster klamm.backup.verify.bytes.per.second=0")
    # About 14,000 requests can outlast one timeout, so the test only demands progress.
    verify = cluster.spawn(cluster.klamm, f"--bootstrap={cluster.bootstrap}", "backup", "verify")
    for count in range(1000, len(partitions) * rounds, 1000):
        until(f"{count} GETs", lambda n=count: verify.process.poll() is not None or len(store.proxy.seen("GET")) > n)
    assert verify.process.wait(TIMEOUT) == 0, verify.lines()


def test_points_continue_while_a_fifth_of_the_requests_is_refused(cluster, store, start):
    create(cluster, "orders", partitions=30, settings={})
    client, target = producer(cluster), start(**store.settings)
    with store.proxy.fault(status=503, every=5) as fault:
        for first in range(0, 300, 100):
            for partition in range(30):
                write(cluster, "orders", range(first, first + 100), partition, client)
            back_up(cluster)
        target.run(f"cluster restore --from {store.url}")
    assert fault.hits > 30
    assert all(read(target, "orders", partition=partition) == list(range(300)) for partition in range(30))


def test_a_first_backup_passes_a_link_of_20_megabits_once(start, store):
    cluster, size = start(nodes=1, **store.settings, tier_object_bytes=32 << 20), 144_000_000
    create(cluster, "large", partitions=8, settings={})
    for partition in range(8):
        write(cluster, "large", range(18_000), partition)
    store.proxy.upload_bytes_per_second = 2_500_000
    turn_on(cluster)
    for part in range(1, 5):
        until("the upload goes on", lambda part=part: store.proxy.uploaded_bytes > size * part / 4)
    cluster.run("backup now")
    assert store.proxy.uploaded_bytes < 1.1 * size


def test_a_slow_partition_delays_only_itself(cluster, store):
    for topic in "slow", "orders":
        create(cluster, topic, settings={})
    turn_on(cluster, max_loss="2s")
    cluster.run("backup now")

    def ends():
        preview = cluster.json(f"cluster restore --from {store.url} --dry-run --accept-omissions=offline")
        return {topic["topic"]: topic["end_offsets"] for topic in preview["topics"]}

    # Only a large change has objects of its own.
    with store.proxy.fault(method="PUT", key=r"\.data$", hang=True) as fault:
        write(cluster, "slow", range(1000))
        until("the upload hangs", lambda: fault.hits)
        write(cluster, "orders", range(5))
        until("a partial point has the other records", lambda: ends()["orders"] == [5])
        assert "slow-0" in status(cluster)["problem"]
    cluster.run("backup now")
    assert ends() == {"slow": [1000], "orders": [5]}


def test_records_that_are_deleted_during_their_upload_fail_no_point(cluster, store):
    create(cluster, "repartition", settings={"segment.bytes": 1 << 20, "file.delete.delay.ms": 0})
    write(cluster, "repartition", range(6000))
    with store.proxy.fault(method="PUT", key=r"\.data$", hang=True) as fault:
        turn_on(cluster)
        until("the upload has begun", lambda: fault.hits)
        cluster.run("topic delete-records repartition --partition 0 --before 6000")
    until("there is a point", lambda: status(cluster)["newest"])
    cluster.run("backup restore repartition --as rescued")
    assert read(cluster, "rescued") == list(range(6000))
    wait_until_tiered(cluster, "repartition", 5000)
