"""Compares the brokers' answers and files with the ledger. A wrong answer fails at once; an error is retried."""

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import pairwise
from pathlib import Path

import wire
from fleet import Partition
from wire import Batch, Record
from workload import GROUP_KEY, GROUPS, TRANSACTIONS, Ledger, Workload

OFFSET_OUT_OF_RANGE, TRANSACTIONAL_ID_NOT_FOUND = 1, 105
EARLIEST = -2
LOOKUPS = 5


class Harm(Enum):
    UNAVAILABLE = auto()
    # A new leader's high watermark may trail for a moment.
    SHORT = auto()
    LOST = auto()
    WRONG = auto()


@dataclass(frozen=True)
class Problem:
    """The text before the first colon groups the failures."""

    harm: Harm
    text: str


Verdicts = dict[Partition, Problem | None]


@dataclass
class Reading:
    position: int
    batches: list[Batch] = field(default_factory=list)
    visible: list[tuple[int, Record]] = field(default_factory=list)

    def take(self, content: bytes, aborted: list[list[int]]) -> None:
        """Filters a response as a `read_committed` consumer does."""
        aborting: set[int] = set()
        for batch in wire.batches(content):
            aborting.update(producer for producer, first in aborted if first < batch.offsets.stop)
            aborted = [entry for entry in aborted if entry[1] >= batch.offsets.stop]
            if batch.attributes & wire.CONTROL:
                if any(record.key == bytes(4) for record in batch.records.values()):
                    aborting.discard(batch.producer)
            elif not (batch.attributes & wire.TRANSACTIONAL and batch.producer in aborting):
                self.visible += [entry for entry in batch.records.items() if self.batches or entry[0] >= self.position]
            self.batches.append(batch)
            self.position = max(self.position, batch.offsets.stop)


def required(partition: Partition, ledger: Ledger) -> dict[int, Record]:
    """The committed records that no compaction may remove."""
    if partition.topic != "compacted":
        return ledger.committed()
    newest = {record.key: (offset, record) for offset, record in ledger.committed().items()}
    return {offset: record for offset, record in sorted(newest.values()) if record.value is not None}


def compare(partition: Partition, ledger: Ledger, reading: Reading) -> Problem | None:
    """Judges the records up to the reading's position."""
    for offset, record in reading.visible:
        if ledger.records.get(offset) != record:
            return Problem(Harm.WRONG, f"a record differs from the ledger: offset {offset}")
        if offset in ledger.aborted:
            return Problem(Harm.WRONG, f"aborted records are served: offset {offset}")
    if any(one[0] >= other[0] for one, other in pairwise(reading.visible)):
        return Problem(Harm.WRONG, "records are repeated or reordered")
    needed, seen = required(partition, ledger), dict(reading.visible)
    if missing := [offset for offset in needed if offset < reading.position and offset not in seen]:
        if any(missing[0] in batch.records for batch in reading.batches):
            return Problem(Harm.WRONG, f"committed records count as aborted: offset {missing[0]}")
        return Problem(Harm.LOST, f"records are skipped: {len(missing)} from offset {missing[0]}")
    newest = {record.key: offset for offset, record in reading.visible}.values()
    if reading.position >= ledger.end and (back := [at for at in newest if seen[at].value and at not in needed]):
        return Problem(Harm.WRONG, f"a deleted key is back: offset {back[0]}")
    return None


def judge(what: str, error: int, found: object, expected: object, harm: Harm = Harm.WRONG) -> Problem | None:
    if error:
        return Problem(Harm.UNAVAILABLE, f"{what} keeps failing: error {error}")
    return None if found == expected else Problem(harm, f"{what} is wrong: {found} instead of {expected}")


def inspect(folder: Path, partition: Partition, ledger: Ledger) -> Problem | None:
    logs, stored = sorted(folder.glob("*.log")), {}
    try:
        for log in logs:
            for batch in wire.batches(log.read_bytes()):
                stored |= batch.records
    except wire.CorruptBatch as error:
        return Problem(Harm.UNAVAILABLE, f"a segment stays corrupt: {log} {error}")
    start = int(logs[0].stem) if logs and partition.topic == "tiered" else 0
    if missing := [at for at, one in required(partition, ledger).items() if at >= start and stored.get(at) != one]:
        return Problem(Harm.UNAVAILABLE, f"a replica's files stay incomplete: {folder} lacks offset {missing[0]}")
    return None


class Audit:
    """A partition keeps its first problem, and is then left alone."""

    def __init__(self, workload: Workload) -> None:
        self.workload, self.fleet, self.ledgers = workload, workload.fleet, workload.ledgers
        self.problems: dict[Partition, Problem] = {}
        self.patience = self.fleet.setup.patience

    def insist(
        self, partitions: Iterable[Partition], check: Callable[[int, list[Partition]], Verdicts], leader: int = 0
    ) -> None:
        """Repeats the check on this leader, or on any, until no partition has passed for a while."""
        cause = "a replica cannot lead" if leader else "the partition has no leader"
        pending = {one: Problem(Harm.UNAVAILABLE, f"{cause}:") for one in partitions if one not in self.problems}
        progress = time.monotonic()
        while pending and time.monotonic() < progress + self.patience:
            self.fleet.supervise()
            verdicts: Verdicts = {}
            with suppress(OSError):
                if leader:
                    self.fleet.elect(dict.fromkeys(pending, leader))
                for node, led in self.fleet.by_leader(pending).items():
                    with suppress(OSError):
                        verdicts |= check(node, led) if leader in (0, node) else {}
            for one, problem in verdicts.items():
                if problem and problem.harm in (Harm.UNAVAILABLE, Harm.SHORT):
                    pending[one] = problem
                    continue
                del pending[one]
                progress = time.monotonic()
                if problem:
                    self.fail(one, problem, leader)
            if pending:
                time.sleep(min(0.5, 0.02 + (time.monotonic() - progress) / 4))
        for one, problem in pending.items():
            self.fail(one, problem, leader)

    def fail(self, partition: Partition, problem: Problem, leader: int) -> None:
        self.problems[partition] = Problem(problem.harm, f"{problem.text} ({partition}, leader {leader or 'any'})")
        self.fleet.note(self.problems[partition].text)

    def reads(self, leader: int = 0) -> None:
        self.fleet.note(f"read from {leader or 'any leader'}")
        self.insist([*self.ledgers, GROUPS, TRANSACTIONS], self.check_answers, leader)

    def writes(self, leader: int = 0) -> None:
        producer, records = self.workload.producer(), self.workload.next_records()

        def write(node: int, led: list[Partition]) -> Verdicts:
            batches, verdicts = {one: (producer.batch(records(one)),) for one in led}, {}
            for one, (error, offset, _) in self.fleet.ask(node, wire.PRODUCE, None, -1, 3000, batches).items():
                verdicts[one] = judge("a new write", error, offset, self.ledgers[one].end)
                if not error:
                    self.ledgers[one].records.update(enumerate(records(one), offset))
            return verdicts

        self.insist(self.ledgers, write, leader)

    def every_leader(self, first: int) -> None:
        """The damaged node leads first, so that the later leaders show whether the damage has spread."""
        self.reads()
        for node in sorted(self.fleet.ids, key=lambda node: node != first):
            self.reads(node)
            self.writes(node)

    def files(self) -> None:
        def on_any_node(one: Partition) -> Problem | None:
            found = (inspect(self.fleet.data(node) / str(one), one, self.ledgers[one]) for node in self.fleet.ids)
            return next(filter(None, found), None)

        self.insist(self.ledgers, lambda _, led: {one: on_any_node(one) for one in led})

    def check_answers(self, node: int, led: list[Partition]) -> Verdicts:
        readings = {one: Reading(self.ledgers[one].start) for one in led if one in self.ledgers}
        verdicts = self.check_records(node, readings)
        for check in (self.check_start, self.check_lookups, self.check_epochs, self.check_retry):
            verdicts |= check(node, {one: reading for one, reading in readings.items() if not verdicts[one]})
        with suppress(OSError):
            if GROUPS in led:
                verdicts[GROUPS] = self.check_groups()
            if TRANSACTIONS in led:
                verdicts[TRANSACTIONS] = self.check_transactions()
        return verdicts

    def check_records(self, node: int, readings: dict[Partition, Reading]) -> Verdicts:
        ends: Verdicts = {}
        while wanted := {one: (reading.position, -1, 4 << 20) for one, reading in readings.items() if one not in ends}:
            answers = self.fleet.ask(node, wire.FETCH, -1, 200, 1, 50 << 20, 1, wanted)
            is_stalled = not any(answer[-1] for answer in answers.values())
            for one, (error, end, stable, _, aborted, content) in answers.items():
                reading, expected = readings[one], self.ledgers[one].end
                try:
                    reading.take(content, aborted)
                except wire.CorruptBatch as corrupt:
                    ends[one] = Problem(Harm.WRONG, f"a corrupt batch is served: {corrupt}")
                    continue
                at = reading.position
                if error == OFFSET_OUT_OF_RANGE:
                    ends[one] = Problem(Harm.LOST, f"acknowledged offsets are out of range: {at}")
                elif error:
                    ends[one] = Problem(Harm.UNAVAILABLE, f"a fetch keeps failing: error {error} at offset {at}")
                elif at >= end:
                    ends[one] = judge("the log end", 0, end, expected, Harm.SHORT)
                elif at == wanted[one][0] and (is_stalled or content):
                    ends[one] = Problem(Harm.UNAVAILABLE, f"a consumer hangs: at {at} of {end}, stable {stable}")
        return {one: compare(one, self.ledgers[one], reading) or ends[one] for one, reading in readings.items()}

    def check_start(self, node: int, readings: dict[Partition, Reading]) -> Verdicts:
        answers = self.fleet.ask(node, wire.LIST_OFFSETS, -1, dict.fromkeys(readings, (EARLIEST,))).items()
        return {one: judge("the log start", error, at, self.ledgers[one].start) for one, (error, _, at) in answers}

    def check_lookups(self, node: int, readings: dict[Partition, Reading]) -> Verdicts:
        verdicts: Verdicts = {}
        needed = {one: list(required(one, self.ledgers[one]).items()) for one in readings}
        for step in range(1, LOOKUPS + 1):
            chosen = {one: records[len(records) * step // LOOKUPS - 2] for one, records in needed.items()}
            times = {one: (record.timestamp,) for one, (_, record) in chosen.items() if not verdicts.get(one)}
            for one, (error, _, offset) in self.fleet.ask(node, wire.LIST_OFFSETS, -1, times).items():
                verdicts[one] = judge("a timestamp lookup", error, offset, chosen[one][0])
        return verdicts

    def check_epochs(self, node: int, readings: dict[Partition, Reading]) -> Verdicts:
        """An epoch must end between its last batch and the next one, or consumers would see a truncation."""
        verdicts: Verdicts = {}
        edges = {
            one: [pair for pair in pairwise(reading.batches) if pair[0].epoch != pair[1].epoch]
            for one, reading in readings.items()
        }
        while chosen := {one: rest.pop() for one, rest in edges.items() if rest and not verdicts.get(one)}:
            epochs = {one: (-1, last.epoch) for one, (last, _) in chosen.items()}
            for one, (error, _, end) in self.fleet.ask(node, wire.EPOCH_END, epochs).items():
                last, following = chosen[one]
                nearest = min(max(end, last.offsets.stop), following.offsets.start)
                verdicts[one] = judge("an epoch's end", error, end, nearest)
        return verdicts

    def check_retry(self, node: int, readings: dict[Partition, Reading]) -> Verdicts:
        retries = {one: retry for one in readings if (retry := self.ledgers[one].retry)}
        answers = self.fleet.ask(node, wire.PRODUCE, None, -1, 3000, {one: retry[:1] for one, retry in retries.items()})
        return {one: judge("a producer's retry", error, at, retries[one][1]) for one, (error, at, _) in answers.items()}

    def check_groups(self) -> Problem | None:
        node = self.fleet.coordinator(GROUP_KEY)
        answers = self.fleet.ask(node, wire.OFFSET_FETCH, "readers", dict.fromkeys(self.ledgers, ()))
        for one, ledger in self.ledgers.items():
            offset, _, error = answers.get(one, (-1, "", -1))
            if problem := judge("a group's offset", error, offset, ledger.group_offset, Harm.LOST):
                return problem
        start = self.workload.queue_start()
        return judge("the queue's start", -(start is None), start, self.workload.finished, Harm.LOST)

    def check_transactions(self) -> Problem | None:
        error, _, state, _, _, producer, *_ = self.workload.transaction_state()
        error = 0 if error == TRANSACTIONAL_ID_NOT_FOUND else error
        expected = ("CompleteAbort", self.workload.transactional.id)
        return judge("the transaction's state", error, (state, producer), expected, Harm.SHORT)
