"""Objects that a cluster has inherited: their copying, their relocation, and who may delete them."""

import shutil

import pytest
from backups import (
    back_up,
    commit,
    committed,
    destroy,
    is_current,
    is_read_only,
    refusal,
    restart,
    save_metadata,
    start_with_recovered_quorum,
    status,
    tiered_objects,
    url,
    wait_until_independent,
    wait_until_uploaded,
)
from harness import until
from topics import create, leader, read, wait_until_tiered, write

COPY_RATE = "remote.log.manager.copy.max.bytes.per.second"


def pause_copying(cluster):
    cluster.run(f"config alter --cluster {COPY_RATE}=1")


def resume_copying(cluster):
    cluster.run(f"config alter --cluster {COPY_RATE}={1 << 30}")


@pytest.fixture
def old(start, bucket):
    """A cluster with 3,000 tiered records."""
    cluster = start(nodes=1, bucket_url=url(bucket))
    create(cluster, "orders")
    write(cluster, "orders", range(3000))
    wait_until_uploaded(cluster, "orders")
    return cluster


def test_a_promoted_standby_reports_its_dependence_until_it_ends(old, start, bucket, tmp_path):
    new = start(bucket_url=url(tmp_path / "own"))
    back_up(old)
    pause_copying(new)
    new.run(f"bucket attach old --from {url(bucket)}")
    assert "still reads" in new.attempt("mirror promote old").stderr
    assert "another cluster's objects" in new.attempt("doctor").stdout
    assert new.nodes[1].metric("klamm_tier_inherited_bytes") > 1 << 20
    killed = leader(new, "orders")
    new.kill(killed)
    resume_copying(new)
    wait_until_independent(new)
    new.start(killed)
    destroy(old)
    shutil.rmtree(bucket)
    restart(new)
    assert read(new, "orders") == list(range(3000))
    assert "another cluster's objects" not in new.attempt("doctor").stdout


def test_a_moved_source_is_found_again(old, start, bucket, tmp_path):
    new = start(nodes=1, bucket_url=url(tmp_path / "own"))
    pause_copying(new)
    new.run(f"bucket attach old --from {url(bucket)}")
    new.run("mirror promote old")
    destroy(old)
    moved = bucket.rename(tmp_path / "moved")
    restart(new)
    assert new.attempt(f"bucket relocate --to {url(tmp_path / 'typo')}").returncode != 0
    for _ in range(2):
        new.run(f"bucket relocate --to {url(moved)}")
    assert read(new, "orders") == list(range(3000))
    resume_copying(new)
    wait_until_independent(new)


def test_a_copy_of_a_bucket_restores_a_cluster_that_was_still_dependent(old, start, bucket, tmp_path):
    second = start(nodes=1, bucket_url=url(bucket))
    back_up(old)
    destroy(old)
    second.run(f"config alter --cluster {COPY_RATE}=100000")
    second.run(f"cluster restore --from {url(bucket)}")
    second.run("backup now")
    own = status(second)
    assert own["inherited"]
    assert second.json(f"cluster restore --from {url(bucket)} --dry-run")["bucket"]["generation"] == own["generation"]
    destroy(second)
    copy, third = bucket.rename(tmp_path / "copy"), start(nodes=1, bucket_url=url(tmp_path / "third"))
    third.run(f"bucket check {url(copy)} --deep")
    third.run(f"cluster restore --from {url(copy)} --generation={own['generation']}")
    assert read(third, "orders") == list(range(3000))


def test_a_takeover_needs_evidence_or_force(old, start, bucket, tmp_path):
    new, take_over = start(nodes=1, bucket_url=url(tmp_path / "own")), f"bucket take-over --from {url(bucket)}"
    pause_copying(new)
    new.run(f"bucket attach old --from {url(bucket)}")
    new.run("mirror promote old")
    assert "may still be running" in refusal(new, f"{take_over} --force")
    destroy(old)
    next(bucket.glob("*/probes/heartbeat")).unlink()
    assert "--force" in refusal(new, take_over)
    new.run(f"{take_over} --force")


def test_a_standby_follows_backups_that_begin_after_it(old, start, bucket, tmp_path):
    new = start(nodes=1, bucket_url=url(tmp_path / "own"))
    new.run(f"bucket attach old --from {url(bucket)}")
    new.run("mirror status old --until-caught-up")
    create(old, "plain", settings={})
    write(old, "plain", range(10))
    commit(old, "billing", "orders", 7)
    back_up(old)
    until("the untiered topic is copied", lambda: is_current(new, old, "plain"))
    new.run("mirror promote old")
    assert (read(new, "plain"), committed(new, "billing", "orders")) == (list(range(10)), 7)


def test_an_attached_bucket_follows_the_points_and_is_promoted_and_taken_over(start, bucket, tmp_path):
    old, new = start(nodes=1, bucket_url=url(bucket)), start(nodes=1, bucket_url=url(tmp_path / "own"))
    create(old, "orders")
    write(old, "orders", range(1500))
    wait_until_tiered(old, "orders")
    inherited = tiered_objects(bucket)[2]
    old.run("config alter --cluster klamm.backup.max.loss.ms=1s")
    old.run("backup now")
    new.run(f"bucket attach old --from {url(bucket)}")
    create(old, "later", settings={})
    for topic, numbers in ("orders", range(1500, 3000)), ("later", range(5)):
        write(old, topic, numbers)
        until(f"{topic} is copied", lambda topic=topic: is_current(new, old, topic))
    assert read(new, "orders") == list(range(3000)) and is_read_only(new, "orders")
    commit(old, "billing", "orders", 2999)
    old.run("backup now")
    take_over = f"bucket take-over --from {url(bucket)}"
    pause_copying(new)
    assert "still reads" in new.attempt("mirror promote old").stderr
    assert committed(new, "billing", "orders") == 2999
    assert "may still be running" in refusal(new, take_over)
    destroy(old)

    until("the old cluster is silent", lambda: new.attempt(f"{take_over} --dry-run").returncode == 0)
    assert inherited.exists()
    others = tiered_objects(bucket)[-3:] + sorted(bucket.glob("*/*/0/*.manifest"))
    new.run(take_over)
    new.run("topic delete-records orders --partition 0 --before 2000")
    resume_copying(new)
    until("the inherited object is deleted", lambda: not inherited.exists())
    assert all(path.exists() for path in others)
    assert read(new, "orders", 2000) == list(range(2000, 3000))


def test_objects_that_two_topics_share_are_not_taken_over(start, bucket, tmp_path):
    old, new = start(nodes=1, bucket_url=url(bucket)), start(nodes=1, bucket_url=url(tmp_path / "own"))
    create(old, "orders")
    write(old, "orders", range(1500))
    wait_until_tiered(old, "orders")
    destroy(old)
    pause_copying(new)
    for mirror in "first", "second":
        new.run(f"bucket attach {mirror} --from {url(bucket)}")
        new.run(f"mirror status {mirror} --until-caught-up")
        new.run(f"mirror promote {mirror} --accept-omissions")
        if mirror == "first":
            new.run("topic delete orders")
            new.run("topic restore orders --as earlier")
    until(
        "the sharing is the obstacle",
        lambda: "may share inherited objects" in refusal(new, f"bucket take-over --from {url(bucket)}"),
    )


@pytest.mark.parametrize("loses_quorum", [False, True])
def test_a_standby_keeps_its_inherited_objects_without_a_manifest(old, start, bucket, tmp_path, loses_quorum):
    own = tmp_path / "own"
    new = start(nodes=1, bucket_url=url(own))
    back_up(old)
    new.run(f"bucket attach old --from {url(bucket)}")
    until("the standby has caught up", lambda: is_current(new, old, "orders"))
    save_metadata(new, tmp_path / "metadata")
    new.stop(1)
    assert (manifests := list(own.glob("*/*/0/*.manifest")))
    for path in manifests:
        path.unlink()
    if loses_quorum:
        start_with_recovered_quorum(new, tmp_path / "metadata")
    else:
        new.start(1)
    assert read(new, "orders") == list(range(3000))
    assert status(new)["inherited"]
