"""Stories of the scrub and its commands."""

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from random import Random

import wire
from audit import Audit
from cycle import MAIN_TOPICS
from file_faults import partition_kinds, spoil
from fleet import Fleet, Partition
from workload import Workload

PLAIN, TIERED = Partition("plain", 0), Partition("tiered", 0)
GIVE_UP = "scrub give-up plain 0 --yes"


def filled(fleet: Fleet, **settings: object) -> Workload:
    fleet.start(*fleet.ids, **settings)
    workload = Workload(fleet, {Partition(topic, node - 1): node for topic in MAIN_TOPICS for node in fleet.ids})
    workload.fill()
    return workload


def segment(fleet: Fleet, node: int, partition: Partition) -> Path:
    return partition_kinds(fleet.data(node) / str(partition))["middle.log"]


def rot(fleet: Fleet, node: int, partition: Partition, offset: int) -> range:
    """Flips a bit among the records of the batch at this offset, and returns the batch's offsets."""
    log = max(log for log in (fleet.data(node) / str(partition)).glob("*.log") if int(log.stem) <= offset)
    batch = next(batch for batch in wire.batches(log.read_bytes()) if batch.offsets.stop > offset)
    chance = Random(f"{fleet.setup.seed} {node} {partition}")
    fleet.note(f"{partition} on {node}: {spoil(log, 'flip', chance, batch.place[wire.HEADER_BYTES :])}")
    return batch.offsets


def assert_files_intact(workload: Workload) -> None:
    audit = Audit(workload)
    audit.files()
    assert not audit.problems, next(iter(audit.problems.values())).text


def assert_healthy(workload: Workload) -> None:
    audit = Audit(workload)
    audit.every_leader(1)
    assert not audit.problems, next(iter(audit.problems.values())).text
    assert_files_intact(workload)
    for line in ("scrub run", "scrub status", "doctor"):
        workload.fleet.run(line)


def unread_rot(workload: Workload, *commands: str) -> None:
    """Node 1 leads some of the partitions and follows the others."""
    fleet = workload.fleet

    def membership() -> object:
        return fleet.states(), [fleet.node(node).metric("klamm_broker_isr_shrinks_total") for node in fleet.ids]

    before = membership()
    for one in workload.ledgers:
        rot(fleet, 1, one, int(segment(fleet, 1, one).stem))
    for line in commands:
        fleet.run(line)
    assert_files_intact(workload)
    assert membership() == before, "the scrub has changed a leader or an ISR"
    assert_healthy(workload)


def scrub_on_demand(fleet: Fleet) -> None:
    unread_rot(filled(fleet), "scrub run --topic plain", "scrub run --broker 1")


def scrub_in_background(fleet: Fleet) -> None:
    unread_rot(filled(fleet, scrub_bytes_per_second=8 << 20, scrub_interval_ms=1000))


def give_up(fleet: Fleet) -> None:
    """Every replica loses the same batch of a committed transaction, which lies between two aborted ones."""
    workload = filled(fleet)
    ledger = workload.ledgers[PLAIN]
    aborted = min(offset for offset in ledger.aborted if offset >= int(segment(fleet, 1, PLAIN).stem))
    offset = min(offset for offset in ledger.committed() if offset > aborted)
    fleet.stop(*fleet.ids)
    (lost,) = {rot(fleet, node, PLAIN, offset) for node in fleet.ids}
    fleet.start(*fleet.ids)
    assert fleet.command("scrub run").returncode, "the scrub passes although a batch has no intact copy"
    assert fleet.command("doctor").returncode, "doctor passes although a batch has no intact copy"
    assert f"offsets {lost[0]} to {lost[-1]}" in fleet.run(f"{GIVE_UP} --dry-run")
    assert fleet.command("scrub status").returncode, "a dry run has removed the damage"
    for node in fleet.ids[2:]:
        fleet.stop(node)
        assert fleet.command(GIVE_UP).returncode, "give-up passes while a replica is down"
        assert "damaged on every remaining broker" in fleet.command("topic move plain-0 --to 1,2 --yes").stdout
        fleet.start(node)
        assert fleet.command("scrub run").returncode, "a refused give-up has removed the damage"
    fleet.run(GIVE_UP)
    for offset in lost:
        del ledger.records[offset]
    assert_healthy(workload)
    # Whatever a second call answers, it must remove nothing.
    fleet.command(GIVE_UP)
    fleet.kill(*fleet.ids)
    fleet.start(*fleet.ids)
    assert_healthy(workload)


def repair_from_bucket(fleet: Fleet) -> None:
    workload = filled(fleet)
    log = segment(fleet, 1, TIERED)
    batch = log.read_bytes()[: next(wire.batches(log.read_bytes())).place.stop]
    bucket = fleet.folder / "bucket"
    fleet.wait("the batch is uploaded", lambda: any(batch in one.read_bytes() for one in bucket.rglob("*.data")))
    fleet.stop(1)
    rot(fleet, 1, TIERED, int(log.stem))
    fleet.start(1)
    fleet.run("scrub run")
    assert_files_intact(workload)
    assert_healthy(workload)


def repair_from_backup(fleet: Fleet) -> None:
    """One repair needs a restore point from before `bucket reclaim`, and another one finds the bucket unmounted."""
    # The delay sets the interval of the heartbeats, whose end `bucket reclaim` waits for.
    settings = {"tier_delete_delay_ms": 10_000}
    workload = filled(fleet, **settings)
    bucket, aside = fleet.folder / "bucket", fleet.folder / "aside"
    fleet.run("config alter --cluster klamm.backup.max.loss.ms=1h")
    fleet.run("backup now")
    fleet.stop(1)
    shutil.copytree(fleet.data(1), aside)
    fleet.start(1, **settings)
    fleet.run("backup now")
    fleet.stop(1)
    shutil.rmtree(fleet.data(1))
    aside.rename(fleet.data(1))
    fleet.start(1, **settings)
    fleet.wait("the other writer is silent", lambda: not fleet.command("bucket reclaim --dry-run").returncode)
    rot(fleet, 1, PLAIN, int(segment(fleet, 1, PLAIN).stem))
    fleet.run("bucket reclaim --yes")
    fleet.run("scrub run")
    assert_files_intact(workload)

    fleet.run("backup now")
    with fleet.frozen(1):
        bucket.rename(aside)
        bucket.mkdir()
    fleet.wait("the node writes into the empty mount point", lambda: any(bucket.glob("*/probes/heartbeat")))
    rot(fleet, 1, PLAIN, int(segment(fleet, 1, PLAIN).stem))
    assert fleet.command("scrub run").returncode, "the scrub passes although no copy is reachable"
    assert fleet.command(GIVE_UP).returncode, "give-up passes while the bucket is unmounted"
    with fleet.frozen(1):
        shutil.rmtree(bucket)
        aside.rename(bucket)
    fleet.run("scrub run")
    assert_files_intact(workload)


def unnamed_copy(fleet: Fleet) -> None:
    """The only intact copy of a batch lies in a folder whose `partition.metadata` is damaged."""
    workload = filled(fleet)
    offset = int(segment(fleet, 1, PLAIN).stem)
    fleet.stop(*fleet.ids)
    for node in (2, 3):
        rot(fleet, node, PLAIN, offset)
    spoil(fleet.data(1) / str(PLAIN) / "partition.metadata", "flip", Random(fleet.setup.seed))
    fleet.start(*fleet.ids)
    assert_healthy(workload)


def lost_folder(fleet: Fleet) -> None:
    filled(fleet)
    fleet.stop(1)
    shutil.rmtree(fleet.data(1) / str(PLAIN))
    fleet.start(1)
    assert fleet.command("scrub run").returncode, "the scrub passes although a partition has no leader"
    assert "--election-type unclean" in fleet.command("doctor").stdout


def no_eligible_end(fleet: Fleet) -> None:
    """Only the replica that stopped first keeps the log's end, and nothing proves that this replica is complete."""
    workload = filled(fleet)
    fleet.stop(3)
    fleet.stop(1, 2)
    for node in (1, 2):
        partition_kinds(fleet.data(node) / str(PLAIN))["open.log"].unlink()
    fleet.start(*fleet.ids)
    doctor = fleet.command("doctor")
    assert doctor.returncode and "--election-type unclean" in doctor.stdout, "doctor does not name the election"
    assert fleet.states()[PLAIN].leader == -1, "a replica leads although it may be incomplete"
    election = f"--bootstrap-server 127.0.0.1:{fleet.kafka[3]} --election-type unclean --topic plain --partition 0"
    subprocess.run(["kafka-leader-election", *election.split()], executable=fleet.binary, timeout=60, check=True)
    audit = Audit(workload)
    audit.every_leader(1)
    assert not audit.problems, next(iter(audit.problems.values())).text


def rollback(fleet: Fleet) -> None:
    """The older binary founds the cluster, so that the metadata level allows the way back."""
    old, new = fleet.setup.old, fleet.setup.klamm
    assert old
    fleet.binary = old
    workload = filled(fleet)
    for fleet.binary in (new, old, new):
        for node in fleet.ids:
            fleet.stop(node)
            fleet.start(node)
            fleet.lead({})
        if fleet.binary == new:
            assert_healthy(workload)
        start = workload.ledgers[PLAIN].end
        for _ in range(3):
            workload.segment()
        workload.delete_records(start)
        workload.settle()
    assert_healthy(workload)
    for node in fleet.ids:
        lines = (fleet.folder / f"log-{node}").read_text().replace(str(fleet.folder), "").splitlines()
        alarms = [line for line in lines if ("WARN" in line or "ERROR" in line) and "damage" in line]
        assert not alarms, f"an older binary's files count as damage: {alarms[0]}"
        assert not any(fleet.data(node).glob("*-aside")), "records were set aside after the rollback"


# Each story's number of nodes, and its steps.
STORIES: dict[str, tuple[int, Callable[[Fleet], None]]] = {
    "story:scrub-on-demand": (3, scrub_on_demand),
    "story:scrub-in-background": (3, scrub_in_background),
    "story:give-up-single": (1, give_up),
    "story:give-up-replicated": (3, give_up),
    "story:repair-from-bucket": (1, repair_from_bucket),
    "story:repair-from-backup": (1, repair_from_backup),
    "story:unnamed-copy": (3, unnamed_copy),
    "story:lost-folder": (1, lost_folder),
    "story:no-eligible-end": (3, no_eligible_end),
    "story:rollback": (3, rollback),
    "story:rollback-single": (1, rollback),
}
