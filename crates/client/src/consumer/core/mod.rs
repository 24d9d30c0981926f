//! The consumer's state machine, without I/O and without a clock: positions, which requests to send, and which records
//! to return.
//!
//! Calls by the program enter through `assign`, `seek` and similar methods; everything else enters as an [`Event`].
//! `poll` returns what to do next as [`Effect`]s, and when to call it again. `lease` and `hand_out` pass batches to the
//! code that decodes them.
//!
//! # Life of a partition
//! | phase | entered by | left by |
//! |---|---|---|
//! | lookup | assignment, seek, reset of an out-of-range offset | offset found: fetch |
//! | fetch | known offset, validated position | new leader epoch: validate; offset out of range: lookup or stopped |
//! | validate | leader epoch above that of the last record (KIP-320) | same log: fetch; truncated: stopped or fetch |
//! | stopped | an error that a retry does not fix | seek |
//! | awaiting | assignment by a group | committed offset: validate or fetch; none: lookup or stopped; seek |
//!
//! # Each record once and in order
//! A partition is part of at most one fetch, which starts at the end of its buffer. A seek, a pause, a new leader or a
//! damaged batch *releases* the partition from its fetch: data that still arrives for it is ignored. A fetch from which
//! all partitions were released is abandoned. Only `hand_out` moves the position for records that are returned. If the
//! leased batch was withdrawn while it was being decoded, `hand_out` refuses it and its records are not returned to the
//! program.
//!
//! # Memory
//! A fetch reserves the number of bytes that it asks for. Its response counts in full until the last of its batches is
//! returned or dropped, because all batches are slices of the same frame.

mod answers;
mod buffer;
mod group;
mod leaders;
mod partition;
mod schedule;
mod source;
#[cfg(test)]
mod tests;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, Moment, NodeId, Offset, Timestamp, TopicId};

pub(super) use self::buffer::{Aborted, Lease, Visibility, admit};
pub(super) use self::group::Marking;
use self::partition::Partition;
use self::unfinished::Unfinished;
use super::config::{IsolationLevel, OffsetReset, Start};
use super::record::TopicPartition;
use crate::error::RequestError;
use crate::metadata::Cluster;
use crate::net::backoff::Backoff;

/// Upper limit of the retry back-off per broker.
const NODE_BACKOFF_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct CoreConfig {
    pub isolation: IsolationLevel,
    pub offset_reset: OffsetReset,
    pub buffer_memory: usize,
    pub fetch_bytes_max: usize,
    pub partition_fetch_bytes_max: usize,
    pub retry_backoff: Duration,
    /// A partition that cannot be read for this long is reported to the program.
    pub unavailable_after: Duration,
    /// A request that is unanswered for this long triggers a metadata refresh, in case there is a new leader.
    pub slow_after: Duration,
}

/// Input to the core other than calls by the program.
#[derive(Debug)]
pub(super) enum Event {
    /// The cluster metadata changed.
    Cluster(Arc<Cluster>),
    Fetched {
        id: u64,
        outcome: Result<FetchAnswer, Arc<RequestError>>,
    },
    Listed {
        id: u64,
        outcome: Result<Vec<ListedPart>, Arc<RequestError>>,
    },
    Validated {
        id: u64,
        outcome: Result<Vec<EpochPart>, Arc<RequestError>>,
    },
}

/// A fetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FetchAnswer {
    /// The error code of the whole response.
    pub code: ErrorCode,
    /// Throttle time: how long to wait before the next fetch.
    pub throttle: Duration,
    /// The size of the response in memory, in bytes.
    pub bytes: usize,
    pub parts: Vec<FetchedPart>,
}

/// One partition of a fetch response. Offsets are -1 if the broker did not send them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FetchedPart {
    pub partition: TopicPartition,
    pub code: ErrorCode,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub log_start: Offset,
    pub aborted: Vec<Aborted>,
    pub records: Bytes,
    /// The follower to which the leader redirects the consumer.
    pub preferred_replica: Option<NodeId>,
}

/// One partition of a ListOffsets response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListedPart {
    pub partition: TopicPartition,
    pub code: ErrorCode,
    /// -1: no such offset.
    pub offset: Offset,
}

/// One partition of an OffsetForLeaderEpoch response: where the epoch ends in the leader's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EpochPart {
    pub partition: TopicPartition,
    pub code: ErrorCode,
    /// The requested epoch, or else the largest epoch below it that the leader knows; -1: none.
    pub epoch: LeaderEpoch,
    pub end: Offset,
}

/// An action for the caller of the core to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Fetch(FetchOrder),
    /// Cancel this fetch: its response is no longer needed.
    Abandon(u64),
    List(ListOrder),
    Validate(ValidateOrder),
    /// Refresh the cluster metadata.
    Refresh,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FetchOrder {
    pub id: u64,
    pub node: NodeId,
    pub bytes_max: usize,
    pub partition_bytes_max: usize,
    pub parts: Vec<FetchPart>,
    /// Whether the request includes the consumer's rack, which allows redirects.
    pub sends_rack: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FetchPart {
    pub partition: TopicPartition,
    pub topic_id: TopicId,
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListOrder {
    pub id: u64,
    pub node: NodeId,
    pub parts: Vec<ListPart>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListPart {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// -1 means the end of the log, -2 its start.
    pub timestamp: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ValidateOrder {
    pub id: u64,
    pub node: NodeId,
    pub parts: Vec<ValidatePart>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ValidatePart {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch of the last record before the position.
    pub epoch: LeaderEpoch,
}

/// A fetch in flight.
#[derive(Clone, Debug)]
struct Fetch {
    node: NodeId,
    sent: Moment,
    reserved: usize,
    /// The partitions that still wait for the response.
    parts: BTreeSet<TopicPartition>,
}

/// A lookup or validation in flight.
#[derive(Clone, Debug)]
struct Query {
    node: NodeId,
    sent: Moment,
    parts: BTreeSet<TopicPartition>,
}

/// Request state of one broker.
#[derive(Clone, Debug)]
struct Node {
    backoff: Backoff,
    /// No request is sent before this time.
    retry_at: Moment,
    /// The id of the last fetch sent to it; the broker with the smallest id comes first.
    asked: u64,
}

/// Memory used by a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Charge {
    bytes: usize,
    /// The number of its batches that are still buffered.
    batches: usize,
}

/// The consumer's state.
pub(super) struct Core {
    config: CoreConfig,
    cluster: Arc<Cluster>,
    partitions: BTreeMap<TopicPartition, Partition>,
    nodes: BTreeMap<NodeId, Node>,
    fetches: BTreeMap<u64, Fetch>,
    queries: BTreeMap<u64, Query>,
    charges: BTreeMap<u64, Charge>,
    /// The sum of all charges.
    buffered: usize,
    /// The bytes reserved by all fetches in flight.
    reserved: usize,
    /// The last id given to a fetch, a query or a buffered batch.
    last_id: u64,
    abandoned: Vec<u64>,
    /// See `take_revoked`.
    revoked: Option<TopicPartition>,
    /// The partitions with buffered batches.
    ready: BTreeSet<TopicPartition>,
    /// The partitions that may have an error to report; `None` after a change that may have added one.
    troubled: Option<Vec<TopicPartition>>,
    /// The partitions whose positions have moved since `mark_processed`; `None` if any position may have moved.
    unprocessed: Option<Vec<TopicPartition>>,
    pub marking: Marking,
    /// Empty unless `marking` is `Tracked`.
    pub unfinished: Unfinished,
    /// Whether the consumer commits without being asked to.
    pub commits_by_itself: bool,
    /// Partitions that `offset_reset` has moved to their ends. No record is returned until `take_resets`.
    resets: BTreeSet<TopicPartition>,
    /// The program has freed memory or emptied a buffer, so `poll` may have a request to send.
    has_room: bool,
    /// The partition whose batch is returned next.
    turn: Option<TopicPartition>,
    /// A position became known, or moved past a hidden batch, since the last `take_moved`.
    moved: bool,
    refreshed: Option<Moment>,
    /// A request just failed in a way that may be due to outdated metadata.
    stale: bool,
    /// The current metadata has not been applied to all partitions yet.
    unadopted: bool,
}

impl Core {
    pub fn new(config: CoreConfig, cluster: Arc<Cluster>) -> Core {
        Core {
            config,
            cluster,
            partitions: BTreeMap::new(),
            nodes: BTreeMap::new(),
            fetches: BTreeMap::new(),
            queries: BTreeMap::new(),
            charges: BTreeMap::new(),
            buffered: 0,
            reserved: 0,
            last_id: 0,
            abandoned: Vec::new(),
            revoked: None,
            ready: BTreeSet::new(),
            troubled: None,
            unprocessed: None,
            marking: Marking::NextPoll,
            unfinished: Unfinished::default(),
            commits_by_itself: false,
            resets: BTreeSet::new(),
            has_room: false,
            turn: None,
            moved: false,
            refreshed: None,
            stale: false,
            unadopted: false,
        }
    }

    /// Adds partitions; those that are already assigned restart.
    pub fn assign(&mut self, partitions: Vec<(TopicPartition, Start)>) {
        for (key, start) in partitions {
            self.unassign(&key);
            self.partitions.insert(key, Partition::new(start));
        }
        self.unadopted = true;
    }

    pub fn unassign(&mut self, key: &TopicPartition) {
        self.drop_buffer(key);
        self.partitions.remove(key);
        self.unfinished.forget(key);
        self.resets.remove(key);
    }

    /// Moves the position. False if the partition is not assigned.
    pub fn seek(&mut self, key: &TopicPartition, start: Start) -> bool {
        self.drop_buffer(key);
        let Some(partition) = self.partitions.get_mut(key) else {
            return false;
        };
        let repeats_all = match start {
            Start::Earliest => true,
            Start::Offset(to) => partition.unsettled.is_some_and(|first| to <= first),
            Start::Latest | Start::Timestamp(_) => false,
        };
        partition.begin(start);
        self.resets.remove(key);
        match (self.marking, start) {
            (Marking::Stored, _) => partition.processed = None,
            (Marking::Tracked, Start::Offset(to)) => self.unfinished.forget_from(key, to),
            (Marking::Tracked, Start::Earliest) => self.unfinished.forget(key),
            (Marking::Tracked | Marking::NextPoll, _) => {}
        }
        if repeats_all {
            partition.unsettled = None;
        }
        self.unadopted = true;
        true
    }

    /// Returns no records until resumed, and drops what is buffered. False if the partition is not assigned.
    pub fn pause(&mut self, key: &TopicPartition) -> bool {
        self.drop_buffer(key);
        let Some(partition) = self.partitions.get_mut(key) else {
            return false;
        };
        partition.paused = true;
        partition.failing = None;
        true
    }

    /// False if the partition is not assigned.
    pub fn resume(&mut self, key: &TopicPartition) -> bool {
        let Some(partition) = self.partitions.get_mut(key) else {
            return false;
        };
        partition.paused = false;
        self.unadopted = true;
        self.changed();
        true
    }

    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.partitions.keys().cloned().collect()
    }

    pub fn is_assigned(&self, key: &TopicPartition) -> bool {
        self.partitions.contains_key(key)
    }

    pub fn paused(&self) -> Vec<TopicPartition> {
        let paused = self.partitions.iter().filter(|(_, partition)| partition.paused);
        paused.map(|(key, _)| key.clone()).collect()
    }

    pub fn position(&self, key: &TopicPartition) -> Option<Offset> {
        Some(self.partitions.get(key)?.position?.offset)
    }

    pub fn high_watermark(&self, key: &TopicPartition) -> Option<HighWatermark> {
        self.partitions.get(key)?.high_watermark
    }

    pub fn log_start_offset(&self, key: &TopicPartition) -> Option<LogStartOffset> {
        self.partitions.get(key)?.log_start
    }

    pub fn lag(&self, key: &TopicPartition) -> Option<u64> {
        let partition = self.partitions.get(key)?;
        let behind = partition.readable_end?.0.saturating_sub(partition.position?.offset.0);
        Some(u64::try_from(behind).unwrap_or(0))
    }

    /// The bytes of the fetch responses that are buffered.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered
    }

    /// Ends the shortcuts by which the work for each record is independent of the number of partitions. Every change
    /// other than returning records MUST call this.
    fn changed(&mut self) {
        (self.troubled, self.unprocessed) = (None, None);
    }

    pub fn handle(&mut self, now: Moment, event: Event) {
        self.changed();
        match event {
            Event::Cluster(cluster) => {
                self.cluster = cluster;
                self.adopt_leaders(now);
            }
            Event::Fetched { id, outcome } => self.fetched(now, id, outcome),
            Event::Listed { id, outcome } => self.listed(now, id, outcome),
            Event::Validated { id, outcome } => self.validated(now, id, outcome),
        }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        let backoff = Backoff::new(self.config.retry_backoff, NODE_BACKOFF_MAX);
        self.nodes.entry(id).or_insert(Node {
            backoff,
            retry_at: Moment::default(),
            asked: 0,
        })
    }

    /// Releases a partition from its fetch. A fetch without any partitions left is abandoned.
    fn release(&mut self, key: &TopicPartition) {
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        let Some(id) = partition.fetching.take() else { return };
        let Some(fetch) = self.fetches.get_mut(&id) else { return };
        fetch.parts.remove(key);
        if fetch.parts.is_empty() {
            self.reserved -= fetch.reserved;
            self.fetches.remove(&id);
            self.abandoned.push(id);
        }
    }
}
