"""What an operator sees of disks, tiers and backups, and the plans that drain and balance disks."""

import json

from harness import until
from topics import create, read, wait_until_tiered, write


def disks(cluster, broker):
    return {disk["path"]: disk for disk in cluster.json(f"cluster disks {broker}")}


def replicas(cluster, broker):
    return [len(disk["replicas"]) for disk in disks(cluster, broker).values()]


def console(node, path):
    status, text = node.request("GET", f"/api/{path}")
    assert status == 200, text
    return json.loads(text)


def test_plans_drain_and_balance_disks(start):
    cluster = start(nodes=1, disks=2)
    create(cluster, "t", partitions=6, settings={})
    for partition in range(6):
        write(cluster, "t", range(100), partition)
    first, second = disks(cluster, 1)
    [broker] = cluster.json("top --once --interval 100ms")["brokers"]
    assert broker["disk_bytes"] == disks(cluster, 1)[first]["total_bytes"], "both directories share a file system"
    assert replicas(cluster, 1) == [3, 3]

    refused = cluster.attempt("cluster drain 1 /nowhere --execute")
    assert refused.returncode != 0 and second in refused.stderr
    assert cluster.json(f"cluster drain 1 {second}")["moves_total"] == 3
    assert replicas(cluster, 1) == [3, 3]
    cluster.run(f"cluster drain 1 {second} --execute")
    create(cluster, "u", partitions=2, settings={})
    assert replicas(cluster, 1) == [8, 0]
    assert disks(cluster, 1)[second]["state"] == "cordoned"
    assert not cluster.json("cluster describe")["brokers"][0]["cordoned"]

    cluster.run(f"cluster cordon 1 --directory {first}")
    assert cluster.json("cluster describe")["brokers"][0]["cordoned"]
    cluster.run(f"cluster uncordon 1 --directory {second}")
    assert [disk["state"] for disk in disks(cluster, 1).values()] == ["cordoned", "online"]
    cluster.run("cluster uncordon 1")
    cluster.run("cluster balance --execute")
    assert replicas(cluster, 1) == [4, 4]
    for partition in range(6):
        assert read(cluster, "t", partition=partition) == list(range(100))


def test_an_offline_disk_is_reported_and_rebuilt(start):
    cluster = start(disks=2)
    create(cluster, "t", partitions=4, settings={})
    for partition in range(4):
        write(cluster, "t", range(100), partition)
    node, (_, second) = cluster.nodes[2], disks(cluster, 2)
    cluster.stop(2)
    mount = node.disks()[1]
    mount.rename(cluster.folder / "unmounted")
    mount.mkdir()
    cluster.run("dev start 2")
    until("node 2 serves clients", lambda: cluster.attempt("cluster disks 2").returncode == 0)

    assert disks(cluster, 2)[second]["state"] == "offline"
    doctor = cluster.attempt("doctor")
    assert doctor.returncode == 5 and f"klamm cluster drain 2 {second}" in doctor.stdout
    assert node.metric("klamm_directory_online") == 1
    assert cluster.nodes[1].metric("klamm_cluster_offline_replicas") == 2
    assert [disk["path"] for disk in console(cluster.nodes[1], "disks")["disks"] if disk["failure"]] == [second]
    assert node.request("GET", "/readyz")[0] == 200
    assert "is offline" in node.request("GET", "/in-sync")[1]

    cluster.run(f"cluster drain 2 {second} --execute")
    assert replicas(cluster, 2) == [4, 0]
    until("node 2 is in sync", node.is_in_sync)
    cluster.stop(1)
    cluster.run("topic move t-0 --to 2 --yes")
    assert read(cluster, "t") == list(range(100))


def test_tiers_and_backups_are_described(start, tmp_path):
    cluster = start(nodes=1, bucket_url=f"file://{tmp_path}/bucket")
    node = cluster.nodes[1]
    create(cluster, "t")
    write(cluster, "t", range(3000))
    wait_until_tiered(cluster, "t")
    until("everything is uploaded", lambda: cluster.json("topic tiers t")["partitions"][0]["waiting"] == 0)
    [tiers] = cluster.json("topic tiers t")["partitions"]
    assert tiers["log_start"] == 0 < tiers["local_start"] <= tiers["tiered_end"] == 3000
    assert tiers["local_bytes"] < 3_000_000 < tiers["tiered_bytes"] == node.metric("klamm_tier_remote_bytes", topic="t")
    assert console(node, "topics/t/tiers")["partitions"][0]["offsets"]["tieredEnd"] == "3000"
    assert "bucket of broker 1: the broker can write" in cluster.run("doctor")

    assert console(node, "backups")["maxLossMs"] is None
    cluster.run("config alter --cluster klamm.backup.max.loss.ms=2000")
    until("there is a restore point", lambda: console(node, "backups")["newest"])
    assert node.metric("klamm_backup_max_loss_seconds") == 2
    assert node.metric("klamm_backup_bytes") > 3_000_000

    (tmp_path / "bucket").rename(tmp_path / "away")
    (tmp_path / "bucket").write_text("")
    until("the backups are late", lambda: node.metric("klamm_backup_possible_loss_seconds") > 2)
    doctor = cluster.attempt("doctor")
    assert doctor.returncode == 5, doctor.stdout
    assert "BAD   bucket of broker 1" in doctor.stdout and "BAD   backups: a restore would lose" in doctor.stdout
