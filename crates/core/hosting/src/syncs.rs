//! Decides how and when the logs of one worker become durable.
//!
//! A *flush* is requested by a replica, which waits for the result. Small flushes share one *group commit* of the
//! journal, and large flushes sync their segments. One group commit is written at a time, so a slow disk makes group
//! commits larger instead of more numerous. A *background sync* later writes journalled batches to their segments, so
//! that the journal can reuse its space.
//!
//! The workers of a disk share its journal, its [`Drain`] and its [`SyncGroups`].
//!
//! The boundary between small and large does not adapt to a saturated disk. With more syncs, a cloud volume would run
//! out of operations instead of bandwidth, and a fast disk would cost more CPU time.

mod drain;
mod groups;
mod saturation;
#[cfg(test)]
mod syncs_test;

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_replication::{FlushId, Lane};
use klamm_types::TopicPartition;
use klamm_types::planted::{Bug, is_planted};

pub use self::drain::{Drain, Occupancy};
pub use self::groups::SyncGroups;
pub use self::saturation::Saturation;

/// The thresholds of the scheduler.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Above this size, writing a partition's batches twice costs more than syncing its segment.
    pub partition_bytes_max: usize,
    /// A group commit takes no further flushes once it has this many bytes.
    pub group_commit_bytes_max: usize,
    /// A log with more unsynced bytes is synced at once, because a large sync delays all other I/O on the disk.
    pub unsynced_bytes_max: u64,
    /// The interval between a disk's background syncs while group commits are being written. A file system such as ext4 blocks
    /// appends while it commits, and frequent commits are short.
    pub sync_interval: Duration,
    /// How often a drain that stands still asks for its syncs again.
    pub retry_interval: Duration,
    /// After a standstill of this length, nobody waits for the drain, and a full journal falls back to segment syncs.
    pub stuck_after: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            partition_bytes_max: 128 << 10,
            group_commit_bytes_max: 4 << 20,
            unsynced_bytes_max: 1 << 20,
            sync_interval: Duration::from_millis(50),
            retry_interval: Duration::from_millis(100),
            stuck_after: Duration::from_secs(1),
        }
    }
}

/// A flush that a replica has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushOrder {
    pub partition: TopicPartition,
    pub flush: FlushId,
    pub lane: Lane,
}

/// The state of one log, as far as the scheduler needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogState {
    /// The worker does not host the partition.
    Gone,
    /// Another thread is opening or truncating the log.
    Busy,
    /// The segments are synced up to the log end.
    Synced,
    /// The segments have `bytes` that are not synced.
    Unsynced { bytes: u64, at_risk: AtRisk },
}

/// The batches of a log that a power failure would lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtRisk {
    /// The journal holds every unsynced batch.
    Empty,
    /// The batches have this size, and the journal could take them.
    InMemory(usize),
    /// Only a sync makes the batches durable, for example because they begin a segment.
    NeedsSync,
}

/// The fate of a worker's part of a group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Written {
        /// It is this worker's turn for the disk's periodic background sync.
        may_sync: bool,
    },
    /// The journal has failed, is stuck, or is too small for this part.
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The worker has handled a group of commands, so the requested flushes may start.
    Start {
        has_journal: bool,
    },
    Settled(Outcome),
    /// The journal needs the space of this partition's batches, or the partition has become idle.
    SyncDue(TopicPartition),
    /// After a failure the log stays unsynced, so the journal keeps its batches.
    SyncEnded(TopicPartition),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Tell the replica up to which offset its log is durable.
    Complete(FlushOrder),
    /// Sync the segments, and then tell the replica.
    Flush(FlushOrder),
    /// Write the batches of [`Scheduler::group_commit`] to the journal. `Settled` MUST follow.
    WriteGroupCommit,
    /// Sync the segments in the background. `SyncEnded` MUST follow.
    Sync(TopicPartition),
    /// The journal may overwrite this partition's batches.
    Forget(TopicPartition),
}

/// The flushes and background syncs of one worker.
#[derive(Debug)]
pub struct Scheduler {
    limits: Limits,
    /// Flushes requested since the last [`Event::Start`].
    requested: Vec<FlushOrder>,
    /// Flushes that wait for the next group commit.
    waiting: Vec<FlushOrder>,
    /// The flushes of the group commit in progress.
    group_commit: Vec<FlushOrder>,
    syncing: BTreeSet<TopicPartition>,
}

/// Looks up the current state of a log. MUST NOT do I/O.
pub type LogStates<'a> = &'a dyn Fn(TopicPartition) -> LogState;

impl Scheduler {
    pub fn new(limits: Limits) -> Scheduler {
        Scheduler {
            limits,
            requested: Vec::new(),
            waiting: Vec::new(),
            group_commit: Vec::new(),
            syncing: BTreeSet::new(),
        }
    }

    /// Queues a flush until the next [`Event::Start`], so that it also covers the appends made until then.
    pub fn request(&mut self, order: FlushOrder) {
        self.requested.push(order);
    }

    /// The flushes that the group commit in progress completes.
    pub fn group_commit(&self) -> &[FlushOrder] {
        &self.group_commit
    }

    pub fn step(&mut self, event: Event, logs: LogStates<'_>, effects: &mut Vec<Effect>) {
        match event {
            Event::Start { has_journal } => self.start(has_journal, logs, effects),
            Event::Settled(Outcome::Written { may_sync }) => self.group_commit_written(may_sync, logs, effects),
            Event::Settled(Outcome::Refused) => self.abandon_group_commit(logs, effects),
            Event::SyncDue(partition) => self.sync(partition, logs(partition), effects),
            Event::SyncEnded(partition) => {
                self.syncing.remove(&partition);
            }
        }
    }

    fn start(&mut self, has_journal: bool, logs: LogStates<'_>, effects: &mut Vec<Effect>) {
        for order in self.requested.drain(..) {
            match order.lane {
                Lane::InSync if has_journal => self.waiting.push(order),
                Lane::InSync | Lane::CatchUp => effects.extend(without_journal(order, logs(order.partition))),
            }
        }
        if self.group_commit.is_empty() {
            self.plan_group_commit(has_journal, logs, effects);
        }
    }

    fn plan_group_commit(&mut self, has_journal: bool, logs: LogStates<'_>, effects: &mut Vec<Effect>) {
        let (first, mut group_commit_bytes) = (effects.len(), 0);
        self.waiting.retain(|&order| {
            let state = logs(order.partition);
            let at_risk = match state {
                LogState::Unsynced { at_risk, .. } if has_journal => at_risk,
                _ => AtRisk::NeedsSync,
            };
            match at_risk {
                AtRisk::Empty => effects.push(Effect::Complete(order)),
                AtRisk::InMemory(bytes) if bytes <= self.limits.partition_bytes_max => {
                    if group_commit_bytes >= self.limits.group_commit_bytes_max {
                        return true;
                    }
                    group_commit_bytes += bytes;
                    self.group_commit.push(order);
                }
                AtRisk::InMemory(_) | AtRisk::NeedsSync => effects.extend(without_journal(order, state)),
            }
            false
        });
        if !self.group_commit.is_empty() {
            // The small write reaches the disk before the large syncs do.
            effects.insert(first, Effect::WriteGroupCommit);
        }
    }

    fn group_commit_written(&mut self, may_sync: bool, logs: LogStates<'_>, effects: &mut Vec<Effect>) {
        let mut group_commit = std::mem::take(&mut self.group_commit);
        let mut largest = None;
        for order in group_commit.drain(..) {
            let state = logs(order.partition);
            if !matches!(state, LogState::Gone | LogState::Busy) {
                effects.push(Effect::Complete(order));
            }
            if let LogState::Unsynced { bytes, .. } = state {
                largest = largest.max(Some((bytes, order.partition)));
                if bytes > self.limits.unsynced_bytes_max {
                    self.sync(order.partition, state, effects);
                }
            }
        }
        self.group_commit = group_commit;
        if let Some((_, partition)) = largest
            && may_sync
        {
            self.sync(partition, logs(partition), effects);
        }
    }

    fn abandon_group_commit(&mut self, logs: LogStates<'_>, effects: &mut Vec<Effect>) {
        for order in self.group_commit.drain(..) {
            effects.extend(without_journal(order, logs(order.partition)));
        }
    }

    fn sync(&mut self, partition: TopicPartition, state: LogState, effects: &mut Vec<Effect>) {
        if is_planted(Bug::FreeJournalEarly) {
            effects.push(Effect::Forget(partition));
        }
        match state {
            _ if self.syncing.contains(&partition) => {}
            LogState::Busy => {}
            LogState::Gone | LogState::Synced => effects.push(Effect::Forget(partition)),
            LogState::Unsynced { .. } => {
                self.syncing.insert(partition);
                effects.push(Effect::Sync(partition));
            }
        }
    }
}

/// A replica truncates its log only when it waits for no flush, so a flush of a busy log needs no answer.
fn without_journal(order: FlushOrder, state: LogState) -> Option<Effect> {
    match state {
        LogState::Gone | LogState::Busy => None,
        LogState::Synced => Some(Effect::Complete(order)),
        LogState::Unsynced { .. } => Some(Effect::Flush(order)),
    }
}
