//! The scheduler's effects, compared as values.

use klamm_types::{PartitionId, TopicId};

use super::Effect::{Complete, Flush, Forget, Sync, WriteGroupCommit};
use super::*;

const LIMITS: Limits = Limits {
    partition_bytes_max: 100,
    group_commit_bytes_max: 150,
    unsynced_bytes_max: 1000,
    sync_interval: Duration::from_millis(50),
    retry_interval: Duration::ZERO,
    stuck_after: Duration::ZERO,
};
const START: Event = Event::Start { has_journal: true };
const WRITTEN: Event = Event::Settled(Outcome::Written { may_sync: false });
const REFUSED: Event = Event::Settled(Outcome::Refused);

struct Stage {
    scheduler: Scheduler,
    /// By partition number.
    logs: Vec<LogState>,
}

impl Stage {
    fn with_journal(logs: &[LogState]) -> Stage {
        Stage {
            scheduler: Scheduler::new(LIMITS),
            logs: logs.to_vec(),
        }
    }

    fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        let logs = |id: TopicPartition| self.logs[id.partition.0 as usize];
        self.scheduler.step(event, &logs, &mut effects);
        effects
    }

    fn flush(&mut self, partitions: impl IntoIterator<Item = i32>) -> Vec<Effect> {
        for number in partitions {
            self.scheduler.request(order(number));
        }
        self.step(START)
    }
}

fn id(number: i32) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(1),
        partition: PartitionId(number),
    }
}

fn order(number: i32) -> FlushOrder {
    FlushOrder {
        partition: id(number),
        flush: FlushId(1),
        lane: Lane::InSync,
    }
}

fn unsynced(bytes: u64, at_risk: AtRisk) -> LogState {
    LogState::Unsynced { bytes, at_risk }
}

fn appended(bytes: usize) -> LogState {
    unsynced(bytes as u64, AtRisk::InMemory(bytes))
}

#[test]
fn only_small_flushes_of_in_sync_replicas_use_the_journal() {
    let mut stage = Stage::with_journal(&[
        appended(101),
        appended(100),
        unsynced(10, AtRisk::NeedsSync),
        unsynced(10, AtRisk::Empty),
        LogState::Synced,
        LogState::Busy,
        LogState::Gone,
        appended(1),
    ]);
    let expected = [
        WriteGroupCommit,
        Flush(order(0)),
        Flush(order(2)),
        Complete(order(3)),
        Complete(order(4)),
    ];
    assert_eq!(stage.flush(0..7), expected);
    assert_eq!(stage.scheduler.group_commit(), [order(1)]);

    let lane = Lane::CatchUp;
    let catch_up = FlushOrder { lane, ..order(7) };
    stage.scheduler.request(catch_up);
    assert_eq!(stage.step(START), [Flush(catch_up)]);
}

#[test]
fn one_group_commit_of_limited_size_is_written_at_a_time() {
    let mut stage = Stage::with_journal(&[appended(80); 4]);
    assert_eq!(stage.flush(0..3), [WriteGroupCommit]);
    assert_eq!(stage.flush([3]), []);
    assert_eq!(stage.step(WRITTEN), [Complete(order(0)), Complete(order(1))]);
    assert_eq!(stage.step(START), [WriteGroupCommit]);
    stage.logs[2] = LogState::Busy;
    assert_eq!(stage.step(WRITTEN), [Complete(order(3))]);
    assert_eq!(stage.step(START), []);
}

#[test]
fn segments_take_over_when_the_journal_is_stuck_or_fails() {
    let mut stage = Stage::with_journal(&[appended(10); 3]);
    assert_eq!(stage.flush([0]), [WriteGroupCommit]);
    assert_eq!(stage.step(REFUSED), [Flush(order(0))]);
    assert_eq!(stage.flush([1]), [WriteGroupCommit]);
    assert_eq!(stage.flush([2]), []);
    assert_eq!(stage.step(REFUSED), [Flush(order(1))]);
    stage.scheduler.request(order(0));
    assert_eq!(
        stage.step(Event::Start { has_journal: false }),
        [Flush(order(0)), Flush(order(2))]
    );
}

#[test]
fn background_syncs_follow_turns_and_size() {
    let mut stage = Stage::with_journal(&[appended(10), appended(20)]);
    let syncs_after_group_commit = |stage: &mut Stage, may_sync| {
        assert_eq!(stage.flush(0..2), [WriteGroupCommit]);
        let mut effects = stage.step(Event::Settled(Outcome::Written { may_sync }));
        effects.retain(|effect| !matches!(effect, Complete(_)));
        effects
    };
    assert_eq!(syncs_after_group_commit(&mut stage, false), []);
    assert_eq!(
        syncs_after_group_commit(&mut stage, true),
        [Sync(id(1))],
        "the largest log"
    );
    stage.logs[0] = unsynced(1001, AtRisk::InMemory(10));
    assert_eq!(syncs_after_group_commit(&mut stage, false), [Sync(id(0))]);
    assert_eq!(
        syncs_after_group_commit(&mut stage, false),
        [],
        "one sync per log at a time"
    );
    assert_eq!(stage.step(Event::SyncEnded(id(0))), []);
    assert_eq!(syncs_after_group_commit(&mut stage, false), [Sync(id(0))]);
}

#[test]
fn the_journal_keeps_batches_that_no_synced_segment_has() {
    let mut stage = Stage::with_journal(&[appended(10), LogState::Busy, LogState::Synced, LogState::Gone]);
    let effects: Vec<_> = (0..4)
        .flat_map(|number| stage.step(Event::SyncDue(id(number))))
        .collect();
    assert_eq!(effects, [Sync(id(0)), Forget(id(2)), Forget(id(3))]);
    assert_eq!(stage.step(Event::SyncEnded(id(0))), []);
    assert_eq!(
        stage.step(Event::SyncDue(id(0))),
        [Sync(id(0))],
        "the first sync has failed"
    );
    assert_eq!(stage.flush([0]), [WriteGroupCommit]);
}
