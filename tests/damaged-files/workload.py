"""Writes the same history to every partition, and keeps the ledger of everything that the cluster has acknowledged."""

import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import wire
from confluent_kafka import AcknowledgeType, ShareConsumer
from fleet import Fleet, Partition
from wire import Producer, Record

CLOSED_SEGMENTS = 4
LOCAL_BYTES = 2900
# The batches of records in all closed segments.
CLOSED_BATCHES = CLOSED_SEGMENTS * 5
# A full index rolls the log after eight batches, so segments can be tiny.
COMMON = {
    "index.interval.bytes": 1,
    "segment.index.bytes": 84,
    "retention.ms": -1,
    "file.delete.delay.ms": 0,
}
TOPICS: dict[str, dict[str, object]] = {
    "plain": {},
    "compacted": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 0},
    "tiered": {"remote.storage.enable": "true", "local.retention.bytes": LOCAL_BYTES},
    "large": {"max.message.bytes": 2 << 20},
    "unflushed": {"klamm.durability": "replicated"},
    "queue": {},
}
QUEUE = Partition("queue", 0)
GROUPS = Partition("__consumer_offsets", 0)
TRANSACTIONS = Partition("__transaction_state", 0)
GROUP_KEY, TRANSACTION_KEY = 0, 1
# The open segment of `large` must exceed 2 MiB to get both resume points.
LARGE_VALUE = b"large" * 220_000


@dataclass
class Ledger:
    records: dict[int, Record] = field(default_factory=dict)
    aborted: set[int] = field(default_factory=set)
    start: int = 0
    group_offset: int = -1
    # An old batch and its offset. Every leader must recognise a retry of that batch.
    retry: tuple[bytes, int] | None = None

    @property
    def end(self) -> int:
        return max(self.records, default=-1) + 1

    def committed(self) -> dict[int, Record]:
        return {at: record for at, record in self.records.items() if at >= self.start and at not in self.aborted}


class Workload:
    def __init__(self, fleet: Fleet, leaders: Mapping[Partition, int]) -> None:
        self.fleet, self.leaders = fleet, {QUEUE: 1, **leaders}
        self.ledgers = {one: Ledger() for one in self.leaders if one.topic in TOPICS}
        self.count = self.finished = 0
        self.create_topics()
        self.idempotent = self.producer()
        self.transactional = self.producer("writer")
        fleet.wait("groups have a coordinator", lambda: fleet.coordinator(GROUP_KEY))
        fleet.run("config alter --group workers share.auto.offset.reset=earliest")

    def create_topics(self) -> None:
        fleet, topics = self.fleet, []
        fleet.wait("all brokers are listed", lambda: len(fleet.call(wire.METADATA, 0)[0]) == len(fleet.ids))
        for name, count in Counter(one.topic for one in self.ledgers).items():
            settings = [(key, str(value)) for key, value in (COMMON | TOPICS[name]).items()]
            topics.append((name, -1, -1, [(number, fleet.ids) for number in range(count)], settings))

        def exist() -> bool:
            results = fleet.call(wire.CREATE_TOPICS, topics, 20_000, 0)[-1]
            fleet.note(f"create topics: {results}")
            return self.ledgers.keys() <= fleet.states().keys()

        fleet.wait("the topics exist", exist)

    def producer(self, name: str | None = None) -> Producer:
        def initialised() -> Producer | None:
            node = self.fleet.coordinator(TRANSACTION_KEY) if name else min(self.fleet.running)
            _, error, number, epoch = wire.call(self.fleet.kafka[node], wire.INIT_PRODUCER_ID, name, 600_000)
            return None if error else Producer(name, number, epoch)

        return self.fleet.wait("a producer has its id", initialised)

    def next_records(self) -> Callable[[Partition], list[Record]]:
        """A key that stays, a key that the next batch overwrites, a short-lived key, and an older key's tombstone."""
        self.count += 1
        count, clock = self.count, int(time.time() * 1000) + 2
        # Markers carry the broker's time. Every timestamp must rise, so that the time index lists each batch.
        time.sleep(0.008)

        def records(partition: Partition) -> list[Record]:
            value = f"{partition.topic} {count}".encode().ljust(30, b".")
            is_large = partition.topic == "large" and count - CLOSED_BATCHES in (3, 4)
            return [
                Record(clock, b"stays-%d" % count, LARGE_VALUE if is_large else value),
                Record(clock + 1, b"hot", value),
                Record(clock + 2, b"brief-%d" % count, value),
                Record(clock + 3, b"brief-%d" % (count - 7), None),
            ]

        return records

    def write(self, producer: Producer) -> dict[Partition, tuple[bytes, int]]:
        """Returns each partition's batch and its offset."""
        records, written = self.next_records(), {}

        def is_written() -> bool:
            for node, led in self.fleet.by_leader(self.ledgers.keys() - written.keys()).items():
                batches = {one: (producer.batch(records(one)),) for one in led}
                answers = self.fleet.ask(node, wire.PRODUCE, producer.transactional_id, -1, 10_000, batches)
                written.update({one: (*batches[one], at) for one, (error, at, _) in answers.items() if not error})
            return len(written) == len(self.ledgers)

        self.fleet.wait("a batch is written to every partition", is_written)
        producer.sequence += len(records(QUEUE))
        for one, (_, offset) in written.items():
            self.ledgers[one].records.update(enumerate(records(one), offset))
        return written

    def coordinate(self, key_type: int, api: wire.Api, *values: Any) -> None:
        def is_accepted() -> bool:
            answers = self.fleet.ask(self.fleet.coordinator(key_type), api, *values)
            return not any(error for (error,) in answers.values())

        self.fleet.wait(f"the coordinator accepts request {api.key}", is_accepted)

    def transaction(self, *, commit: bool) -> None:
        fleet, producer = self.fleet, self.transactional
        who = (producer.transactional_id, producer.id, producer.epoch)
        self.coordinate(TRANSACTION_KEY, wire.ADD_PARTITIONS, *who, dict.fromkeys(self.ledgers, ()))
        for one, (_, offset) in self.write(producer).items():
            self.ledgers[one].aborted.update(() if commit else range(offset, self.ledgers[one].end))

        def has_ended() -> bool:
            wire.call(fleet.kafka[fleet.coordinator(TRANSACTION_KEY)], wire.END_TRANSACTION, *who, commit)
            return self.transaction_state()[2] == ("CompleteCommit" if commit else "CompleteAbort")

        fleet.wait("the transaction has ended", has_ended)

    def transaction_state(self) -> list[Any]:
        port = self.fleet.kafka[self.fleet.coordinator(TRANSACTION_KEY)]
        return wire.call(port, wire.DESCRIBE_TRANSACTIONS, ["writer"])[-1][0]

    def queue_start(self) -> int | None:
        port = self.fleet.kafka[self.fleet.coordinator(GROUP_KEY)]
        _, topics, error, _ = wire.call(port, wire.SHARE_OFFSETS, [("workers", [(QUEUE.topic, [0])])])[-1][0]
        return None if error else next((row[1] for *_, rows in topics for row in rows if not row[3]), None)

    def work_off_queue(self) -> None:
        bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.fleet.kafka.values())
        settings = {"group.id": "workers", "share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": 20}
        member = ShareConsumer({"bootstrap.servers": bootstrap, "log_level": 0, **settings})
        member.subscribe([QUEUE.topic])
        # The last record is followed by its marker.
        self.finished = self.ledgers[QUEUE].end + 1

        def is_finished() -> bool:
            for record in member.poll(0.05):
                member.acknowledge(record, AcknowledgeType.ACCEPT)
            member.commit_sync()
            return self.queue_start() == self.finished

        try:
            self.fleet.wait("the queue's records are finished", is_finished)
        finally:
            member.close()

    def delete_records(self, before: int) -> None:
        pending = {one for one in self.ledgers if one.topic == "plain"}

        def are_deleted() -> bool:
            for node, led in self.fleet.by_leader(pending).items():
                answers = self.fleet.ask(node, wire.DELETE_RECORDS, dict.fromkeys(led, (before,)), 10_000)
                for one in (one for one, (_, error) in answers.items() if not error):
                    self.ledgers[one].start = before
                    pending.remove(one)
            return not pending

        self.fleet.wait("the records are deleted", are_deleted)

    def segment(self, halfway: Callable[[], None] = lambda: None) -> None:
        """Writes five batches and three markers."""
        self.write(self.idempotent)
        self.transaction(commit=False)
        halfway()
        self.transaction(commit=True)
        self.transaction(commit=False)
        for one, written in self.write(self.producer()).items():
            self.ledgers[one].retry = written

    def commit_offsets(self) -> None:
        for ledger in self.ledgers.values():
            ledger.group_offset = ledger.end
        offsets = {one: (ledger.group_offset, "") for one, ledger in self.ledgers.items()}
        self.coordinate(GROUP_KEY, wire.OFFSET_COMMIT, "readers", -1, "", -1, offsets)

    def begin(self, remember: Callable[[], None] = lambda: None) -> None:
        """Writes the closed segments. The log start of `plain` ends up inside its second segment."""
        for number in range(CLOSED_SEGMENTS):
            if number == 2:
                self.delete_records(4)
                self.fleet.lead({one: node % len(self.fleet.ids) + 1 for one, node in self.leaders.items()})
            self.segment(remember)
        self.settle()
        self.transaction(commit=False)
        remember()
        self.transaction(commit=True)
        self.commit_offsets()
        self.delete_records(27)
        self.work_off_queue()
        self.settle()

    def finish(self, remember: Callable[[], None] = lambda: None) -> None:
        """Writes the end of the open segment, in a new epoch if the leader changes."""
        self.fleet.lead(self.leaders)
        remember()
        self.transaction(commit=False)
        remember()
        self.write(self.idempotent)
        self.commit_offsets()
        self.settle()
        self.fleet.note("filled")

    def fill(self) -> None:
        self.begin()
        self.finish()

    def settle(self) -> None:
        def is_settled(node: int, partition: Partition) -> bool:
            folder = self.fleet.data(node) / str(partition)
            logs, ledger = sorted(folder.glob("*.log")), self.ledgers[partition]
            if ledger.records[ledger.end - 1].key not in logs[-1].read_bytes():
                return False
            if partition.topic == "compacted":
                return sum(log.read_bytes().count(b"\6hot") for log in logs[:-1]) <= 1
            if partition.topic == "tiered":
                return sum(log.stat().st_size for log in logs[1:]) < LOCAL_BYTES
            return int(logs[1].stem) > ledger.start

        pending = {(node, one) for node in self.fleet.ids for one in self.ledgers}

        def are_settled() -> bool:
            pending.difference_update([replica for replica in pending if is_settled(*replica)])
            return not pending

        self.fleet.wait("the logs are written, compacted, tiered and trimmed", are_settled)
