"""A bucket that loses or damages objects: verification, repair and salvage."""

import os
import shutil

import pytest
from backups import (
    CHECK_FAILED,
    back_up,
    backed_up,
    damage,
    destroy,
    recover_quorum,
    refusal,
    restart,
    restored,
    save_metadata,
    start_with_recovered_quorum,
    status,
    tiered_objects,
    transactional,
    turn_on,
    url,
    wait_until_independent,
    wait_until_uploaded,
)
from harness import TIMEOUT, until
from topics import TIERED, create, read, wait_until_tiered, watermarks, write

ALSO_LOCAL = {"remote.storage.enable": "true", "segment.bytes": 1 << 20}


@pytest.fixture
def node(start, bucket):
    return start(nodes=1, bucket_url=url(bucket))


def check(cluster, bucket):
    return cluster.attempt(f"bucket check {url(bucket)} --deep").returncode


def flip(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


@pytest.mark.parametrize("harm", [flip, os.unlink, lambda path: os.truncate(path, 0)], ids=["flip", "delete", "empty"])
def test_every_kind_of_object_is_repaired(node, start, bucket, tmp_path, harm):
    sizes = {"tiered": 1500, "large": 1500, "small": 5}
    for topic, size in sizes.items():
        create(node, topic, settings=ALSO_LOCAL if topic == "tiered" else {})
        write(node, topic, range(size))
    wait_until_uploaded(node, "tiered")
    until("one manifest is left", lambda: len(list(bucket.glob("*/*/0/*.manifest"))) == 1)
    node.run("config alter --cluster klamm.backup.verify.bytes.per.second=0")
    back_up(node)
    backup = ["partitions/*/0/*.data", "packs/*.pack", "packs/*.indexes", "points/*.point", "**/*.metadata"]
    for pattern in "*/0/*.data", "*/0/*.manifest", *(f"cluster/{pattern}" for pattern in backup):
        harm(max(bucket.glob(f"*/{pattern}"), key=os.path.getmtime))
        assert check(node, bucket) == CHECK_FAILED, pattern
        node.run("backup verify")
        assert check(node, bucket) == 0, pattern
    assert status(node)["verified_at_ms"] and node.nodes[1].metric("klamm_backup_damaged_objects") == 0
    destroy(node)
    target = restored(start, bucket, tmp_path)
    assert {topic: read(target, topic) for topic in sizes} == {
        topic: list(range(size)) for topic, size in sizes.items()
    }


@pytest.mark.parametrize("harm", [pytest.param(os.unlink, marks=pytest.mark.quick), flip], ids=["delete", "flip"])
def test_the_points_that_need_a_lost_pack_are_marked(node, bucket, harm):
    create(node, "orders", settings={})
    back_up(node)
    rounds = []
    for number in range(3):
        write(node, "orders", [number])
        rounds.append(node.json("backup now")["round"])
    [pack] = bucket.glob(f"*/cluster/packs/{rounds[1]:020}-*.pack")
    content = pack.read_bytes()
    harm(pack)
    assert "broken 2 restore points" in node.run("backup verify")
    assert sorted(node.json("backup verify")["broken_points"]) == rounds[1:]
    marked = [int(line.split()[0]) for line in node.run("backup list").splitlines() if "broken" in line]
    assert sorted(marked) == rounds[1:]
    pack.write_bytes(content)
    assert node.json("backup verify")["broken_points"] == []


def test_damage_that_the_disks_cannot_repair_is_reported(node, bucket):
    create(node, "orders")
    write(node, "orders", range(3000))
    wait_until_tiered(node, "orders")
    path = damage(tiered_objects(bucket), 0)
    turn_on(node, retention="1s")
    until("the damage is found unasked", lambda: path.name in str(status(node)["damage"]))
    assert {node.attempt(line).returncode for line in ("backup verify", "backup status")} == {CHECK_FAILED}
    assert "has lost records" in node.attempt("doctor").stdout
    assert node.nodes[1].metric("klamm_backup_damaged_objects") == 1
    node.run("topic delete-records orders --partition 0 --before 1000")
    node.run("backup verify")


def test_no_single_marker_or_manifest_hides_records(node, start, bucket, tmp_path):
    create(node, "orders")
    create(node, "plain", settings={})
    for topic in "orders", "plain":
        write(node, topic, range(1500))
    wait_until_uploaded(node, "orders")
    back_up(node)
    destroy(node)
    by_age = sorted((path for path in bucket.rglob("*") if path.is_file()), key=os.path.getmtime)
    newest = {(path.parent, path.suffix or path.name): path for path in by_age if path.suffix not in (".data", ".pack")}
    assert len(newest) >= 8
    for number, path in enumerate(newest.values()):
        print("without", path)
        copy = shutil.copytree(bucket, tmp_path / str(number))
        (copy / path.relative_to(bucket)).unlink()
        target = restored(start, copy, tmp_path)
        assert read(target, "orders") == read(target, "plain") == list(range(1500))
        wait_until_independent(target)
        destroy(target)


def test_a_standby_without_a_manifest_reports_a_gap_and_keeps_both_sides(node, start, bucket):
    create(node, "orders")
    write(node, "orders", range(3000))
    wait_until_uploaded(node, "orders")
    destroy(node)
    lost = tiered_objects(bucket)[1]
    base, end = map(int, lost.name.split("-")[1:3])
    for path in lost, *bucket.glob("*/*/0/*.manifest"):
        path.unlink()
    standby, report = start(nodes=1), f"offsets {base} to {end - 1} are lost"
    standby.run(f"bucket attach old --from {url(bucket)}")
    until("the gap is reported", lambda: report in standby.attempt("mirror status old").stdout)
    standby.run("mirror promote old --accept-omissions")
    assert read(standby, f"recovered-{lost.parents[1].name}") == [*range(base), *range(end, 3000)]


def test_a_running_cluster_rebuilds_its_manifests_and_markers(node, bucket):
    create(node, "orders")
    write(node, "orders", range(3000))
    wait_until_uploaded(node, "orders")
    wait_until_tiered(node, "orders")
    node.stop(1)
    for path in [*bucket.glob("*/*/0/*.manifest"), *bucket.glob("*/claim*")]:
        path.unlink()
    node.start(1)
    assert read(node, "orders") == list(range(3000))
    back_up(node)
    assert check(node, bucket) == 0


@pytest.mark.parametrize("keeps_first", [False, True], ids=["all-lost", "first-survives"])
def test_a_quorum_recovery_rebuilds_a_missing_manifest(node, bucket, tmp_path, keeps_first):
    create(node, "orders")
    save_metadata(node, tmp_path / "metadata")
    until("the first manifest exists", lambda: any(bucket.glob("*/*/0/*.manifest")))
    first = max(bucket.glob("*/*/0/*.manifest"))
    content = first.read_bytes()
    write(node, "orders", range(3000))
    wait_until_uploaded(node, "orders")
    wait_until_tiered(node, "orders")
    node.stop(1)
    for path in bucket.glob("*/*/0/*.manifest"):
        path.unlink()
    if keeps_first:
        first.write_bytes(content)
    start_with_recovered_quorum(node, tmp_path / "metadata")
    write(node, "orders", range(3000, 3100))
    assert read(node, "orders") == list(range(3100))


def test_a_quorum_recovery_adopts_a_missed_tier_while_an_earlier_one_awaits_its_purge(node, tmp_path):
    create(node, "orders")
    write(node, "orders", range(100))
    wait_until_uploaded(node, "orders")
    # The restore point keeps the purge waiting.
    back_up(node)
    node.run("topic alter orders remote.storage.enable=false remote.log.delete.on.disable=true")
    save_metadata(node, tmp_path / "metadata")
    node.run("topic alter orders remote.storage.enable=true")
    write(node, "orders", range(100, 3000))
    wait_until_tiered(node, "orders")
    node.stop(1)
    start_with_recovered_quorum(node, tmp_path / "metadata")
    write(node, "orders", range(3000, 3100))
    assert "set remote.storage.enable=true before" in node.attempt("doctor").stdout
    node.run("topic alter orders remote.storage.enable=true")
    assert read(node, "orders") == list(range(3100))


@pytest.mark.parametrize("settings", [TIERED, {**TIERED, "remote.storage.enable": "false"}], ids=["tiered", "untiered"])
def test_a_missed_partition_adopts_its_tier_when_it_is_added_again(node, tmp_path, settings):
    create(node, "orders", settings=settings)
    save_metadata(node, tmp_path / "metadata")
    node.run("topic alter orders --partitions 2")
    node.run("topic alter orders remote.storage.enable=true")
    # The records get a higher leader epoch than that of a new partition.
    restart(node)
    write(node, "orders", range(3000), partition=1)
    wait_until_tiered(node, "orders", partition=1)
    node.stop(1)
    start_with_recovered_quorum(node, tmp_path / "metadata")
    until("the partition is reported", lambda: "increase the partitions to 2" in node.attempt("doctor").stdout)
    node.run("topic alter orders --partitions 2")
    node.run("topic alter orders remote.storage.enable=true")
    write(node, "orders", range(5000, 10000), partition=1)
    node.run("config alter --cluster klamm.recovery.hold=false")
    wait_until_tiered(node, "orders", 3001, partition=1)
    numbers = read(node, "orders", partition=1)
    adopted = len(numbers) - 5000
    assert adopted > 0 and numbers == [*range(adopted), *range(5000, 10000)]
    assert "unowned" not in node.attempt("doctor").stdout


def test_a_restore_salvages_the_batches_around_damage_and_keeps_aborts(node, start, bucket):
    create(node, "orders", settings={})
    for numbers, end in (range(600), "commit"), (range(600, 1200), "abort"), (range(1200, 1800), "commit"):
        client = transactional(node, "writer")
        write(node, "orders", numbers, using=client)
        getattr(client, f"{end}_transaction")(TIMEOUT)
    write(node, "orders", range(1800, 3000))
    back_up(node)
    destroy(node)
    for number in 1199, 2400:
        damage(backed_up(bucket), number)
    target = start(nodes=1)
    assert "records orders-0" in target.run(f"cluster restore --from {url(bucket)} --accept-omissions=records")
    numbers, wanted = read(target, "orders"), [*range(600), *range(1200, 3000)]
    lost = set(wanted) - set(numbers)
    assert numbers == [number for number in wanted if number not in lost]
    assert 2400 in lost and max(lost) - min(lost) < 66, "only one batch is lost"


def test_a_cluster_starts_again_on_an_empty_bucket(start, bucket, tmp_path):
    cluster = start(bucket_url=url(bucket))
    create(cluster, "orders")
    create(cluster, "local", settings=ALSO_LOCAL)
    for topic in "orders", "local":
        write(cluster, topic, range(2500))
        wait_until_uploaded(cluster, topic)
    wait_until_tiered(cluster, "orders", 1500)
    back_up(cluster)
    assert "does not confirm that the bucket is lost" in refusal(cluster, "bucket reset")
    destroy(cluster)
    shutil.rmtree(bucket)
    for node in cluster.nodes:
        cluster.start(node, wait=False)
    until("the doctor names the remedy", lambda: "bucket reset" in cluster.attempt("doctor").stdout)
    until("all brokers are back", lambda: all(node.is_in_sync() for node in cluster.nodes.values()))
    cluster.run("bucket reset")
    write(cluster, "orders", range(2500, 2600))
    cluster.run("backup verify")
    first = watermarks(cluster, "orders")[0]
    for one in cluster, restored(start, bucket, tmp_path, nodes=3):
        assert 1500 <= first <= 2500 and read(one, "orders", first) == list(range(first, 2600))
        assert read(one, "local") == list(range(2500))


def test_a_recovery_from_old_metadata_finds_the_tiered_records(start, bucket, tmp_path):
    cluster, metadata = start(nodes=1), tmp_path / "metadata"
    create(cluster, "known", settings={"segment.bytes": 1 << 20})
    save_metadata(cluster, metadata)
    cluster.nodes[1].configure(bucket_url=url(bucket))
    restart(cluster)
    cluster.run("topic alter known remote.storage.enable=true local.retention.bytes=1")
    create(cluster, "missed")
    for topic in "known", "missed":
        write(cluster, topic, range(3000))
        wait_until_uploaded(cluster, topic)
        wait_until_tiered(cluster, topic)
    generation = status(cluster)["generation"]
    recover_quorum(cluster, metadata)
    until("the objects are reported", lambda: "backup restore missed" in cluster.attempt("doctor").stdout)
    cluster.run("topic alter known remote.storage.enable=true")
    cluster.run(f"backup restore missed --as found --generation={generation}")
    until("the objects are adopted", lambda: watermarks(cluster, "known")[0] == 0)
    assert read(cluster, "known") == read(cluster, "found") == list(range(3000))


def test_a_missed_partition_can_be_restored_after_it_has_begun_again(node, bucket, tmp_path):
    create(node, "orders", settings=ALSO_LOCAL)
    write(node, "orders", range(10))
    time = back_up(node)
    save_metadata(node, tmp_path / "metadata")
    node.run("topic alter orders --partitions 2")
    write(node, "orders", range(3000), partition=1)
    wait_until_uploaded(node, "orders", 1)
    generation = status(node)["generation"]
    recover_quorum(node, tmp_path / "metadata")
    node.run("config alter --cluster klamm.recovery.hold=false")
    remedy = f"--generation={generation} --tiered"
    until("the partition is reported", lambda: remedy in node.attempt("doctor").stdout)
    node.run("topic alter orders --partitions 2")
    write(node, "orders", range(5000, 5010), partition=1)
    wait_until_uploaded(node, "orders", 1)
    back_up(node)
    assert generation in node.run(f"backup restore orders --as early --as-of @{time} --dry-run")
    shown = node.run(f"backup restore orders --as point --generation={generation}")
    assert "offsets 0 to 2999 of orders-1" in shown and remedy in shown
    assert read(node, "point") == list(range(10))
    shown = node.run(f"backup restore orders --as found {remedy}")
    assert "not a consistent snapshot" in shown
    assert read(node, "found", partition=1) == list(range(3000))
    [folder] = bucket.glob(f"{generation}/*/1")
    for path in [*folder.glob("*.manifest"), min(folder.glob("*.data"))]:
        path.unlink()
    assert "manifests are gone" in node.run(f"backup restore orders --as rest {remedy}")
    shutil.rmtree(folder)
    assert "no usable object" in refusal(node, f"backup restore orders --as lost {remedy}")


def begin_slow_restore(cluster, line):
    def source_ends():
        topics = cluster.json("mirror status restore-copy")["topics"]
        return [partition["source_end_offset"] for topic in topics for partition in topic["partitions"]]

    command = cluster.spawn(cluster.klamm, f"--bootstrap={cluster.bootstrap}", *line.split(), "--rate=1KiB")
    until("the mirror exists", lambda: "restore-copy" in cluster.run("mirror list"))
    until("the copy has begun", lambda: any(source_ends()))
    command.close()


def test_a_restore_from_the_tier_keeps_the_records_that_the_source_deletes_meanwhile(start, bucket):
    node = start(nodes=1, bucket_url=url(bucket), tier_delete_delay_ms=600_000)
    create(node, "orders")
    write(node, "orders", range(3000))
    wait_until_uploaded(node, "orders")
    restore = "backup restore orders --as copy --tiered"
    begin_slow_restore(node, restore)
    node.run("topic delete-records orders --before end --yes")
    write(node, "orders", range(3000, 3100))
    wait_until_uploaded(node, "orders")
    node.run("mirror rate restore-copy unlimited")
    node.run(restore)
    assert read(node, "copy") == list(range(3000))


def test_a_restore_from_the_tier_reports_a_purged_source_and_can_be_finished(start, bucket):
    node = start(nodes=1, bucket_url=url(bucket), tier_delete_delay_ms=0)
    create(node, "orders")
    write(node, "orders", range(3000))
    wait_until_uploaded(node, "orders")
    restore = "backup restore orders --as copy --tiered"
    begin_slow_restore(node, restore)
    node.run("topic delete orders --purge --yes")
    until("the tier is purged", lambda: not tiered_objects(bucket))
    node.run("mirror rate restore-copy unlimited")
    until("the loss is reported", lambda: "are lost" in node.run("mirror status restore-copy"))
    assert "--tiered" in refusal(node, "backup restore orders --as copy")
    assert "to 2999 before they were copied" in node.run(f"{restore} --accept-omissions=records")
