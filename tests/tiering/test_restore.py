"""Restores a cluster from its bucket, and attaches a bucket, with real processes."""

import json
import re
import shutil

import pytest
from backups import (
    back_up,
    backed_up,
    commit,
    committed,
    damage,
    destroy,
    is_current,
    is_read_only,
    refusal,
    status,
    tiered_objects,
    transactional,
    url,
    wait_until_independent,
)
from confluent_kafka import ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from harness import TIMEOUT, until
from topics import (
    TIERED,
    create,
    leader,
    local_start,
    read,
    wait_until_tiered,
    watermarks,
    write,
)

WITH_ACLS = {"authorization": "on", "allow_everyone_if_no_acl_found": "true"}


def own_settings(cluster, topic):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (described,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return {name: entry.value for name, entry in described.result(TIMEOUT).items() if entry.source == 1}


@pytest.mark.quick
def test_a_new_cluster_gets_records_groups_settings_users_and_schemas(start, bucket):
    old, new = (start(nodes=1, bucket_url=url(bucket), **WITH_ACLS) for _ in range(2))
    create(old, "orders")
    create(old, "state", settings={"cleanup.policy": "compact"})
    write(old, "orders", range(1500))
    old.run("produce state --key-separator =", stdin="a=1\nb=2\n")
    commit(old, "billing", "orders", 700)
    old.run("user create ann", stdin="a-long-password\n")
    old.run("acl create --allow-principal ann --topic payroll --operation read")
    old.run("quota set --user ann producer_byte_rate=1000")
    old.run("config alter --cluster num.partitions=5")
    status, schema = old.nodes[1].request("POST", "/subjects/orders-value/versions", {"schema": '"string"'})
    assert status == 200, schema
    wait_until_tiered(old, "orders")
    back_up(old)
    lists = ["user list", "acl list", "quota list"]
    expected = [old.json(line) for line in lists], own_settings(old, "orders")
    destroy(old)
    inherited = tiered_objects(bucket)

    preview = new.json(f"cluster restore --from {url(bucket)} --dry-run")
    assert (preview["groups"], preview["users"], preview["acls"], preview["quotas"]) == (["billing"], 1, 1, 1)
    (orders,) = (topic for topic in preview["topics"] if topic["topic"] == "orders")
    assert orders["end_offsets"] == [1500] and orders["inherited_bytes"] > 1 << 19
    new.run(f"cluster restore --from {url(bucket)}")

    assert ([new.json(line) for line in lists], own_settings(new, "orders")) == expected
    assert committed(new, "billing", "orders") == 700
    write(new, "orders", range(1500, 1510))
    assert read(new, "orders") == list(range(1510))
    assert read(new, "orders", 1499) == list(range(1499, 1510))
    assert read(new, "state") == [1, 2]
    assert (
        json.loads(new.nodes[1].request("GET", f"/schemas/ids/{json.loads(schema)['id']}")[1])["schema"] == '"string"'
    )
    # The old cluster may have given out more ids after the point.
    later = new.nodes[1].request("POST", "/subjects/other-value/versions", {"schema": '"long"'})[1]
    assert json.loads(later)["id"] > json.loads(schema)["id"] + 1000
    wait_until_independent(new)
    new.run("backup verify")
    assert all(path.exists() for path in inherited)
    # A second run finds its work done.
    new.run(f"cluster restore --from {url(bucket)}")


def test_a_restore_beside_the_running_original_aborts_what_was_open_at_the_point(start, store):
    old, new = start(**store.settings), start(**store.settings)
    for topic in "left", "right":
        create(old, topic)
    write(old, "left", range(1200))
    for node in leader(old, "left"), None:
        # The inherited batches get leader epochs above a new partition's.
        node = node or leader(old, "left")
        old.stop(node)
        old.start(node)
    open_one = transactional(old, "open")
    write(old, "left", range(1200, 2400), using=open_one)
    write(old, "right", [7], using=open_one)
    point = back_up(old)
    open_one.commit_transaction(TIMEOUT)
    write(old, "left", range(2400, 3600))
    wait_until_tiered(old, "left", 2000)
    back_up(old)

    restore = f"cluster restore --from {store.url} --as-of @{point}"
    preview = new.json(f"{restore} --dry-run --old-cluster {old.bootstrap}")
    assert [(topic["later_offsets"], topic["open_transactions"]) for topic in preview["topics"]] in (
        [(1201, 1), (1, 1)],
        [(1, 1), (1201, 1)],
    )
    assert "needs an empty cluster" in refusal(old, f"{restore} --generation={preview['bucket']['generation']}")
    assert "no restore point that early" in refusal(new, f"cluster restore --from {store.url} --as-of 2001-01-01")
    new.run(restore)
    assert "another restore point" in refusal(new, f"cluster restore --from {store.url} --as-of 2999-01-01")

    write(new, "left", range(5000, 6500))
    wait_until_tiered(new, "left", 2500)
    new.kill(leader(new, "left"))
    assert read(new, "left") == [*range(1200), *range(5000, 6500)]
    assert read(new, "right") == []
    assert read(old, "left") == list(range(3600))
    assert "--generation" in start(nodes=1, **store.settings).attempt(f"cluster restore --from {store.url}").stderr


def test_a_restored_cluster_is_backed_up_and_restored_in_turn(start, bucket, tmp_path):
    first, second = start(nodes=1, bucket_url=url(bucket)), start(nodes=1, bucket_url=url(tmp_path / "second"))
    create(first, "orders")
    for cluster, numbers in (first, range(1500)), (second, range(1500, 3000)):
        client = transactional(cluster, "writer")
        write(cluster, "orders", numbers, using=client)
        client.commit_transaction(TIMEOUT)
        wait_until_tiered(cluster, "orders", numbers[1])
        if cluster is first:
            back_up(first)
            destroy(first)
            second.run(f"cluster restore --from {url(bucket)}")
    wait_until_independent(second)
    second.run("backup now")
    destroy(second)
    shutil.rmtree(bucket)
    third, restore = (
        start(nodes=1, bucket_url=url(tmp_path / "third")),
        f"cluster restore --from {url(tmp_path / 'second')}",
    )
    third.run(restore)
    write(third, "orders", [3000])
    assert read(third, "orders") == list(range(3001))


def test_deleted_records_do_not_return(start, bucket):
    old, new = start(bucket_url=url(bucket)), start(bucket_url=url(bucket))
    for topic in "inside", "beyond":
        create(old, topic)
        write(old, topic, range(1500))
        wait_until_tiered(old, topic)
    old.run("config alter --topic beyond remote.log.copy.disable=true local.retention.bytes=-2")
    write(old, "beyond", range(1500, 1600))
    create(old, "emptied", settings={})
    write(old, "emptied", range(10))
    starts = {"inside": 333, "beyond": 1550, "emptied": 10}
    admin = AdminClient({"bootstrap.servers": old.bootstrap})
    for deleted in admin.delete_records([TopicPartition(name, 0, start) for name, start in starts.items()]).values():
        deleted.result(TIMEOUT)
    back_up(old)
    destroy(old)
    new.run(f"cluster restore --from {url(bucket)}")
    for _ in range(2):
        assert {topic: watermarks(new, topic)[0] for topic in starts} == starts
        assert read(new, "inside", 333) == list(range(333, 1500))
        assert read(new, "beyond", 1550) == list(range(1550, 1600))
        for node in new.nodes:
            new.stop(node)
            new.start(node)


def test_a_restore_survives_killed_brokers_and_a_failing_store(start, store):
    old, new = start(**store.settings), start(**store.settings)
    create(old, "plain", partitions=3, settings={})
    for partition in range(3):
        write(old, "plain", range(2000), partition)
    commit(old, "billing", "plain", 2000)
    back_up(old)
    destroy(old)
    with store.proxy.fault(method="GET", key=r"\.data$", delay=0.3):
        command = new.spawn(new.klamm, f"--bootstrap={new.bootstrap}", "cluster", "restore", "--from", store.url)
        until("the restore has begun", lambda: "plain" in new.attempt("mirror status restore").stdout)
        with store.proxy.fault(method="GET", key=r"\.data$", status=503):
            command.close()
            assert is_read_only(new, "plain")
            assert "is restoring" in refusal(new, "mirror failover restore")
            for node in new.nodes:
                new.kill(node)
                new.start(node)
    new.run(f"cluster restore --from {store.url}")
    assert all(read(new, "plain", partition=partition) == list(range(2000)) for partition in range(3))
    assert committed(new, "billing", "plain") == watermarks(new, "plain")[1]


def test_lost_objects_need_the_operators_consent(start, bucket):
    old, new = start(nodes=1, bucket_url=url(bucket)), start(nodes=1, bucket_url=url(bucket))
    create(old, "orders")
    create(old, "plain", settings={})
    create(old, "cache", settings={"klamm.backup.enable": "false"})
    for topic in "orders", "plain", "cache":
        write(old, topic, range(1500))
    wait_until_tiered(old, "orders")
    back_up(old)
    destroy(old)
    restore = f"cluster restore --from {url(bucket)}"
    # A flipped bit shows only in the download.
    damage(backed_up(bucket), 0)
    assert "no topic of the" in refusal(new, f"{restore} --topics typo")
    assert "restored empty" in new.run(f"{restore} --dry-run")
    expired = tiered_objects(bucket)[0]
    expired.unlink()
    assert f"{expired.name} has expired" in refusal(new, f"{restore} --dry-run")
    assert "nothing was changed" in refusal(new, restore)
    assert "--accept-omissions=records,replicas" in refusal(new, f"{restore} --accept-omissions=replicas")
    outcome = new.run(f"{restore} --accept-omissions=records")
    assert "records orders-0" in outcome and "records plain-0" in outcome
    for topic in "orders", "plain":
        numbers = read(new, topic, watermarks(new, topic)[0])
        assert 0 < numbers[0] < 300 and numbers == list(range(numbers[0], 1500))
    assert read(new, "cache") == []


def test_a_damaged_object_stops_a_restore_that_accepts_fewer_replicas(start, bucket):
    old, new = start(bucket_url=url(bucket)), start(nodes=1)
    create(old, "plain", settings={})
    write(old, "plain", range(10))
    back_up(old)
    destroy(old)
    (path,) = backed_up(bucket)
    intact = path.read_bytes()
    damage([path], 0)
    restore = f"cluster restore --from {url(bucket)}"
    assert "only --accept-omissions=replicas accepts" in refusal(new, restore)
    stuck = new.attempt(f"{restore} --accept-omissions=replicas --timeout 2")
    assert stuck.returncode == 1 and "fails its checksum" in stuck.stderr and is_read_only(new, "plain")
    path.write_bytes(intact)
    new.run(f"{restore} --accept-omissions=replicas")
    assert read(new, "plain") == list(range(10))


def test_a_config_file_opens_another_store_for_a_restore_and_for_inherited_objects(start, store, tmp_path):
    old, new = start(nodes=1, **store.settings), start(nodes=1, bucket_url=url(tmp_path / "own"))
    create(old, "orders")
    write(old, "orders", range(1500))
    wait_until_tiered(old, "orders")
    back_up(old)
    destroy(old)
    config, secret = tmp_path / "old.properties", store.settings["bucket_secret_access_key"]
    text = "".join(f"{name}={setting}\n" for name, setting in store.settings.items() if name != "bucket_url")
    restore = f"cluster restore --from {store.url} --from-config {config}"
    absent = new.attempt(restore)
    assert absent.returncode != 0 and str(config) in absent.stderr and "mirror" not in absent.stderr
    config.write_text(text.replace(secret, "a-wrong-secret"))
    denied = new.attempt(restore)
    assert denied.returncode != 0 and "403" in denied.stderr and "a-wrong-secret" not in denied.stderr
    config.write_text(text)
    outcome = new.run(restore)
    assert local_start(new.nodes[1], "orders") > 0, "the first records are inherited"
    new.stop(1)
    new.start(1)
    assert read(new, "orders") == list(range(1500))
    assert secret not in outcome + new.nodes[1].log()


def test_restored_acls_neither_lock_the_operator_out_midway_nor_hide_the_outcome(start, bucket):
    old, new = start(nodes=1, bucket_url=url(bucket), **WITH_ACLS), start(nodes=1, **WITH_ACLS)
    create(old, "orders", settings={})
    old.run("config alter --cluster klamm.backup.max.loss.ms=1s")
    old.run("acl create --allow-principal admin --cluster --operation all")
    restore = f"cluster restore --from {url(bucket)}"
    until("the ACL is backed up", lambda: " 1 ACL," in new.attempt(f"{restore} --dry-run").stdout)
    assert "enforces no ACLs" in start(nodes=1).run(f"{restore} --dry-run")
    new.run("acl create --allow-principal ANONYMOUS --cluster --operation alter")
    assert "CLUSTER_AUTHORIZATION_FAILED" in refusal(new, f"{restore} --dry-run")
    new.run("acl delete --allow-principal ANONYMOUS --cluster --operation alter")
    assert "restored 1 topic" in new.run(restore)
    assert "CLUSTER_AUTHORIZATION_FAILED" in refusal(new, "mirror list")


def test_a_share_group_resumes_at_its_start_offset(start, bucket):
    old, new = start(nodes=1, bucket_url=url(bucket)), start(nodes=1)
    create(old, "jobs", settings={})
    write(old, "jobs", range(10))
    old.run("config alter --group workers share.record.lock.duration.ms=45000")
    old.run("group reset-offsets workers --topic jobs --share --to 7 --execute")
    old.run("topic alter jobs --partitions 2")
    write(old, "jobs", [10, 11], partition=1)
    back_up(old)
    new.run(f"cluster restore --from {url(bucket)}")
    assert "45000" in json.dumps(new.json("config describe --group workers --changed"))
    client, numbers = ShareConsumer({"bootstrap.servers": new.bootstrap, "group.id": "workers"}), []
    client.subscribe(["jobs"])

    def have_arrived():
        numbers.extend(int(job.value().split()[0]) for job in client.poll(0.1))
        return len(numbers) >= 5

    until("the jobs arrive", have_arrived)
    client.close()
    assert sorted(numbers) == [7, 8, 9, 10, 11]


@pytest.mark.parametrize(("has_bucket", "loses_partition"), [(True, False), (False, False), (False, True)])
def test_without_backups_the_tiered_records_are_attached(start, bucket, tmp_path, has_bucket, loses_partition):
    old = start(nodes=1, bucket_url=url(bucket))
    new = start(nodes=1, **({"bucket_url": url(tmp_path / "own")} if has_bucket else {}))
    create(old, "orders", partitions=2)
    create(old, "plain", settings={})
    for numbers, end in (range(700), "abort"), (range(700, 1400), "commit"):
        client = transactional(old, "writer")
        write(old, "orders", numbers, using=client)
        getattr(client, f"{end}_transaction")(TIMEOUT)
    wait_until_tiered(old, "orders")
    assert "klamm bucket attach" in refusal(new, f"cluster restore --from {url(bucket)}")
    assert "cannot attach itself" in old.attempt(f"bucket attach me --from {url(bucket)}").stderr
    new.run(f"bucket attach old --from {url(bucket)}")
    write(old, "orders", range(1400, 1500))
    until("the new records are copied", lambda: is_current(new, old, "orders"))
    if loses_partition:
        destroy(old)
        shutil.rmtree(next(bucket.glob("*/*/1")))
        assert "no usable object" in refusal(new, "mirror promote old")
        until("the status has the omission", lambda: "orders-1" in str(new.json("mirror status old")["not_copied"]))
    new.run("mirror promote old --accept-omissions" if loses_partition else "mirror promote old")
    assert [topic["topic"] for topic in new.json("mirror status old")["topics"]] == ["orders"]
    assert read(new, "orders") == list(range(700, 1500))
    assert ("remote.storage.enable" in own_settings(new, "orders")) == has_bucket


@pytest.mark.parametrize("has_bucket", [True, False])
@pytest.mark.parametrize("end", ["commit", "abort"])
def test_a_transaction_across_the_tiered_end_ends_as_at_the_source(start, bucket, tmp_path, has_bucket, end):
    old = start(nodes=1, bucket_url=url(bucket), tier_delete_delay_ms=600_000)
    new = start(nodes=1, **({"bucket_url": url(tmp_path / "own")} if has_bucket else {}))
    create(old, "orders")
    client = transactional(old, "writer")
    write(old, "orders", range(6000), using=client)
    getattr(client, f"{end}_transaction")(TIMEOUT)
    wait_until_tiered(old, "orders", 4000)
    destroy(old)
    # As if the cluster had died after its first upload.
    manifests = [path for path in sorted(bucket.glob("*/*/0/*.manifest")) if b".data" in path.read_bytes()]
    for path in manifests[1:]:
        path.unlink()
    new.run(f"bucket attach old --from {url(bucket)}")
    new.run("mirror promote old")
    copied = new.json("mirror status old")["topics"][0]["partitions"][0]["copied_end_offset"]
    assert 0 < copied < 6000
    assert read(new, "orders") == (list(range(copied)) if end == "commit" else [])


def test_the_mirror_of_a_tiered_topic_is_tiered(start, bucket):
    old, new = start(nodes=1, bucket_url=url(bucket)), start(nodes=1, bucket_url=url(bucket))
    create(old, "orders")
    write(old, "orders", range(3000))
    wait_until_tiered(old, "orders")
    new.run(f"mirror create old --from {old.bootstrap}")
    new.run("mirror status old --until-caught-up")
    wait_until_tiered(new, "orders")
    assert own_settings(new, "orders").items() >= {name: str(text) for name, text in TIERED.items()}.items()
    assert read(new, "orders") == list(range(3000))


def test_one_topic_is_restored_while_the_cluster_runs(start, bucket):
    cluster = start(bucket_url=url(bucket))
    create(cluster, "orders")
    assert "no restore point" in refusal(cluster, "backup restore orders --as early")
    write(cluster, "orders", range(1500))
    commit(cluster, "billing", "orders", 700)
    wait_until_tiered(cluster, "orders")
    back_up(cluster)
    write(cluster, "orders", [1500])
    printed = re.search(r"\d{4}-\S+ \S+Z", cluster.run("backup now"))[0]
    number = status(cluster)["newest"]["round"]
    assert printed in cluster.run("backup list") and printed in cluster.run("backup status")
    write(cluster, "orders", range(1501, 3000))
    commit(cluster, "billing", "orders", 2900)
    cluster.run("topic delete-records orders --partition 0 --before 2800")
    back_up(cluster)

    assert "--as" in refusal(cluster, "backup restore orders")
    assert "typo" in refusal(cluster, "backup restore typo")
    assert "no restore point" in refusal(cluster, "backup restore orders --as never --point 999999")
    cluster.run(f"backup restore orders --as rescued --as-of '{printed}' --dry-run")
    cluster.run(f"backup restore orders --as rescued --as-of '{printed}'")
    assert "rescued" in refusal(cluster, f"backup restore orders --as rescued --as-of '{printed}'")
    assert committed(cluster, "billing", "orders") == 2900
    cluster.run("topic delete orders --purge")
    cluster.run(f"backup restore orders --point {number}")
    assert cluster.json("mirror list") == [] and status(cluster)["inherited"] == []
    for topic in "rescued", "orders":
        write(cluster, topic, [1501])
        assert read(cluster, topic) == list(range(1502))
