"""Brokers with several data directories: moves between them, and disks that vanish, return or are replaced."""

import json
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
from harness import TIMEOUT, until
from topics import create, leader, producer, read, value, watermarks, write

SMALL = {"segment.bytes": 1 << 20, "file.delete.delay.ms": 0}


def tool(cluster, name, *arguments):
    """Runs one of Kafka's commands, and returns its output."""
    link = cluster.folder / name
    if not link.exists():
        link.symlink_to(cluster.klamm)
    command = [link, "--bootstrap-server", cluster.bootstrap, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)
    return done.stdout + done.stderr


def log_dirs(cluster, topic, node=1):
    """The node's directories as `kafka-log-dirs` describes them, by path."""
    output = tool(cluster, "kafka-log-dirs", "--describe", f"--topic-list={topic}", f"--broker-list={node}")
    return {one["logDir"]: one for one in json.loads(output.splitlines()[2])["brokers"][0]["logDirs"]}


def reassign(cluster, action, topic, directories, *options):
    """`directories` has the target directory of partition 0 on each of its brokers."""
    entry = {"topic": topic, "partition": 0, "replicas": list(directories)}
    entry["log_dirs"] = [str(path) for path in directories.values()]
    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [entry]}))
    return tool(cluster, "kafka-reassign-partitions", f"--{action}", f"--reassignment-json-file={plan}", *options)


def folders(cluster, topic, node=1):
    """All folders of partition 0, including unfinished copies."""
    disks = cluster.nodes[node].disks()
    return [path for disk in disks for pattern in (f"{topic}-0*", "new~*-0") for path in disk.glob(pattern)]


def move(cluster, topic, directories):
    output = reassign(cluster, "execute", topic, directories)
    assert output.count("Successfully started moving") == len(directories), output
    for node, path in directories.items():
        wanted = [path / f"{topic}-0"]
        until(f"{topic} is in {path}", lambda node=node, wanted=wanted: folders(cluster, topic, node) == wanted)


def on_second_disk(cluster, topic, nodes=(1,)):
    """Creates a topic with 100 records, and with its replicas on these nodes' second disks."""
    create(cluster, topic, replicas=len(nodes), settings=SMALL)
    move(cluster, topic, {node: cluster.nodes[node].disks()[1] for node in nodes})
    write(cluster, topic, range(100))


def unmount(disk):
    """Leaves an empty mount point, and returns the disk's content."""
    content = disk.rename(disk.with_name("unmounted"))
    disk.mkdir()
    return content


@pytest.mark.quick
def test_a_replica_moves_under_load_and_returns_with_its_disk(start):
    cluster = start(nodes=1, disks=2)
    first, second = cluster.nodes[1].disks()
    on_second_disk(cluster, "t")
    moved = Event()

    def keep_writing():
        client, end = producer(cluster, **{"enable.idempotence": False, "linger.ms": 0}), 100
        while not moved.is_set():
            write(cluster, "t", range(end, end + 20), using=client)
            end += 20
        return end

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(keep_writing)
        try:
            for disk in (first, second):
                move(cluster, "t", {1: disk})
        finally:
            moved.set()
    assert "completed successfully" in reassign(cluster, "verify", "t", {1: second})

    cluster.kill(1)
    content = unmount(second)
    cluster.run("dev start 1")
    assert log_dirs(cluster, "t")[str(second)]["error"].endswith("KafkaStorageException")
    assert leader(cluster, "t") == -1
    cluster.stop(1)
    assert list(second.iterdir()) == [] and folders(cluster, "t") == []
    content.replace(second)
    cluster.start(1)
    assert read(cluster, "t") == list(range(writing.result()))


def test_a_throttled_move_shows_its_lag_and_can_be_redirected_and_cancelled(start):
    cluster = start(nodes=1, disks=3)
    first, second, third = cluster.nodes[1].disks()
    on_second_disk(cluster, "t")
    write(cluster, "t", range(100, 3000))

    def future(disk):
        return [one for one in log_dirs(cluster, "t")[str(disk)]["partitions"] if one["isFuture"]]

    for disk in (first, third):
        reassign(cluster, "execute", "t", {1: disk}, "--replica-alter-log-dirs-throttle=1")
        until("the copy has begun", lambda disk=disk: future(disk)[0]["size"] > 0)
        assert 0 < future(disk)[0]["offsetLag"] <= 3000
    assert future(first) == []
    assert "still in progress" in reassign(cluster, "verify", "t", {1: third})
    assert f"is being moved to log dir {third}" in reassign(cluster, "verify", "t", {1: first}, "--preserve-throttles")
    reassign(cluster, "cancel", "t", {1: third})
    until("both copies are gone", lambda: folders(cluster, "t") == [second / "t-0"])
    assert "stores its logs in" in reassign(cluster, "execute", "t", {1: "/nowhere"})

    # A restart forgets the copy, but not the move. A raised throttle applies at once.
    reassign(cluster, "execute", "t", {1: third}, "--replica-alter-log-dirs-throttle=1")
    until("the copy has begun", lambda: len(folders(cluster, "t")) == 2)
    cluster.kill(1)
    cluster.start(1)
    until("the copy has begun again", lambda: future(third)[0]["size"] > 0)
    reassign(cluster, "execute", "t", {1: third}, "--replica-alter-log-dirs-throttle=10000000")
    until("the move has ended", lambda: folders(cluster, "t") == [third / "t-0"])
    assert read(cluster, "t") == list(range(3000))


def test_a_moved_replica_keeps_its_transactions_its_log_start_and_its_compaction(start):
    cluster = start(nodes=1, disks=2)
    first, second = cluster.nodes[1].disks()
    compacted = SMALL | {"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": 0.01}
    create(cluster, "t", settings=compacted)
    client = producer(cluster, **{"transactional.id": "mover"})
    client.init_transactions(TIMEOUT)

    def send(numbers, key=str):
        client.begin_transaction()
        for number in numbers:
            client.produce("t", value(number), key=key(number), partition=0)
        assert client.flush(TIMEOUT) == 0

    send(range(100))
    client.commit_transaction(TIMEOUT)
    send(range(100, 200))
    client.abort_transaction(TIMEOUT)
    send(range(200, 300))
    move(cluster, "t", {1: first})
    reassign(cluster, "execute", "t", {1: second})
    cluster.run("topic delete-records t --partition 0 --before 50 --yes")
    until("the move has ended", lambda: folders(cluster, "t") == [second / "t-0"])
    client.commit_transaction(TIMEOUT)
    cluster.kill(1)
    cluster.start(1)
    assert watermarks(cluster, "t")[0] == 50
    assert read(cluster, "t", 50) == [*range(50, 100), *range(200, 300)]

    move(cluster, "t", {1: first})
    send(range(300, 4000), key=lambda _: "same")
    client.commit_transaction(TIMEOUT)
    until("the log is compacted on its new disk", lambda: len(read(cluster, "t", 50)) < 3000)


def test_a_reassigned_replica_ends_up_in_the_named_directory(start):
    cluster = start(nodes=3, disks=2)
    on_second_disk(cluster, "t")
    for disk in cluster.nodes[2].disks():
        move(cluster, "t", {2: disk})
        until("the old replica is gone", lambda: folders(cluster, "t", 1) == [])
        move(cluster, "t", {1: cluster.nodes[1].disks()[1]})
        until("the old replica is gone", lambda: folders(cluster, "t", 2) == [])
    assert read(cluster, "t") == list(range(100))


def test_a_folder_that_is_moved_by_hand_is_found(start):
    cluster = start(nodes=1, disks=2)
    first, second = cluster.nodes[1].disks()
    on_second_disk(cluster, "t")
    cluster.stop(1)
    shutil.move(second / "t-0", first / "t-0")
    cluster.start(1)
    assert read(cluster, "t") == list(range(100))
    assert folders(cluster, "t") == [first / "t-0"]
    assert [one["partition"] for one in log_dirs(cluster, "t")[str(first)]["partitions"]] == ["t-0"]


def test_a_disk_that_vanishes_loses_its_leaders_and_a_new_one_is_filled_again(start):
    cluster = start(nodes=3, disks=2)
    on_second_disk(cluster, "t", nodes=(1, 2, 3))
    node = leader(cluster, "t")
    second = cluster.nodes[node].disks()[1]
    pid = cluster.nodes[node].pid()
    unmount(second)
    until("another broker leads", lambda: leader(cluster, "t") not in (node, -1))
    write(cluster, "t", range(100, 200))
    assert log_dirs(cluster, "t", node)[str(second)]["error"] and cluster.nodes[node].pid() == pid

    cluster.stop(node)
    settings = cluster.folder / "node.toml"
    paths = f'data_dir = "{second.with_name("data")}"\nmore_data_dirs = ["{second}"]'
    settings.write_text(f'node_id = {node}\ncontrollers = ["{node}@127.0.0.1:9190"]\n{paths}\n')
    cluster.run(f"format --config {settings} --ignore-formatted")
    assert not (second / "identity.json").exists()
    cluster.run(f"format --data-dir {second} --node {node}")
    cluster.start(node)
    assert not any(one["error"] for one in log_dirs(cluster, "t", node).values())
    sizes = [one["size"] for disk in log_dirs(cluster, "t", node).values() for one in disk["partitions"]]
    assert len(sizes) == 1 and sizes[0] > 200_000
    assert read(cluster, "t") == list(range(200))


def test_a_node_exits_when_the_disk_of_its_quorum_vanishes(start):
    cluster = start(nodes=1, disks=2)
    unmount(cluster.nodes[1].disks()[0])
    until("the node exits", lambda: "which holds the metadata, has failed" in cluster.nodes[1].log())


def test_a_disk_that_is_left_out_for_several_starts_keeps_its_logs(start):
    cluster = start(nodes=1, disks=2)
    on_second_disk(cluster, "t")
    cluster.nodes[1].configure(more_data_dirs="")
    for _ in range(3):
        cluster.stop(1)
        cluster.run("dev start 1")
        assert len(log_dirs(cluster, "t")) == 1 and leader(cluster, "t") == -1
    cluster.stop(1)
    cluster.nodes[1].configure()
    cluster.start(1)
    assert read(cluster, "t") == list(range(100))


def test_a_missing_journal_and_a_copied_folder_stop_the_start(start, tmp_path):
    cluster = start(nodes=1)
    node, (disk,) = cluster.nodes[1], cluster.nodes[1].disks()
    create(cluster, "t", settings={})
    write(cluster, "t", range(100))
    cluster.kill(1)
    journals = {path: shutil.move(path, tmp_path) for path in list(disk.glob("journal*"))}
    assert cluster.attempt("dev start 1").returncode != 0 and "is missing after a crash" in node.log()
    for path, moved in journals.items():
        shutil.move(moved, path)
    copy = shutil.copytree(disk / "t-0", disk / "backup-t-0")
    assert cluster.attempt("dev start 1").returncode != 0 and "hold the same partition" in node.log()
    shutil.rmtree(copy)
    cluster.start(1)
    assert read(cluster, "t") == list(range(100))


def test_a_journal_on_its_own_volume_must_be_the_current_one_after_a_crash(start, tmp_path):
    volume = tmp_path / "volume"
    volume.mkdir()
    cluster = start(nodes=1, journal_dir=volume, checkpoint_interval_ms=100, partition_threads=3)
    node, mark = cluster.nodes[1], cluster.nodes[1].disks()[0] / ".needs-external-journal"
    until("the journal is marked", mark.exists)
    (journal,) = volume.iterdir()
    foreign = journal.read_bytes()
    cluster.stop(1)
    assert not mark.exists()
    journal.unlink()
    cluster.start(1)
    until("the journal is created anew", lambda: node.metric("klamm_broker_journals_total"))
    outdated, first_mark = journal.read_bytes(), mark.read_text()
    create(cluster, "t", settings={})
    for number in range(5):
        write(cluster, "t", [number])
    until("a checkpoint has advanced the mark", lambda: mark.read_text() != first_mark)
    cluster.kill(1)
    current = journal.rename(tmp_path / "current")
    for content, problem in (None, "is missing"), (foreign, "is another journal"), (outdated, "is an outdated copy"):
        if content:
            journal.write_bytes(content)
        assert cluster.attempt("dev start 1").returncode != 0 and f"{journal} {problem}" in node.log()
    current.rename(journal)
    cluster.start(1)
    assert read(cluster, "t") == list(range(5)) and not any(mark.parent.glob("journal*"))


def crash_with_records_in_the_journal(cluster):
    until("the journal is open", lambda: cluster.nodes[1].metric("klamm_broker_journals_total"))
    create(cluster, "t", settings={})
    for number in range(5):
        write(cluster, "t", [number])
    cluster.kill(1)


def test_a_crashed_directory_notices_that_its_copy_has_written_the_journal(start, tmp_path):
    volume, original = tmp_path / "volume", tmp_path / "original"
    volume.mkdir()
    cluster = start(nodes=1, journal_dir=volume, checkpoint_interval_ms=3_600_000)
    node, data = cluster.nodes[1], cluster.nodes[1].disks()[0]
    crash_with_records_in_the_journal(cluster)
    (journal,) = volume.iterdir()
    shutil.copytree(data, original)
    cluster.start(1)
    until("the journal is open", lambda: node.metric("klamm_broker_journals_total"))
    for number in range(5, 8):
        write(cluster, "t", [number])
    cluster.stop(1)
    shutil.rmtree(data)
    original.rename(data)
    assert cluster.attempt("dev start 1").returncode != 0 and f"{journal} has been overwritten by a copy" in node.log()


def test_doctor_reports_the_damaged_journal_of_a_sole_replica(start):
    cluster = start(nodes=1, checkpoint_interval_ms=3_600_000)
    crash_with_records_in_the_journal(cluster)
    with (cluster.nodes[1].disks()[0] / "journal.0").open("r+b") as journal:
        journal.seek(4096 + 100)
        journal.write(b"damage")
    cluster.start(1)
    doctor = cluster.attempt("doctor")
    assert doctor.returncode != 0 and "damaged journal, so acknowledged records of t-0 may be lost" in doctor.stdout
