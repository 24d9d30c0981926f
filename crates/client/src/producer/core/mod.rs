//! The producer's decisions: batching, order, retries and sequence numbers. Pure: no I/O and no clock.
//!
//! Records enter through `append`, results of I/O as an [`Event`] through `handle`. `poll` returns the next [`Effect`]s
//! and the time of the next call. The producer's task carries the effects out.
//!
//! # Order and duplicates
//! A partition's batches get consecutive sequence numbers when they are first sent. They stay in `flights`, in that
//! order, until they are resolved. After a failed attempt a batch is sent again with the same sequence number. Brokers
//! recognise repeated batches and refuse batches that arrive too early, so several can be in flight at once.
//!
//! If a batch is given up (timed out, or refused for good), its sequence number is missing and brokers refuse the
//! batches after it. The partition is then *broken*: no new batch is sent until each batch in flight is resolved under
//! the old producer epoch. Batches that were certainly not written are put back and sent under the next epoch. Batches
//! that may have been written fail with an error that says so. The new epoch fences requests that are still on their
//! way (KIP-360). Other partitions keep their epoch.

mod answers;
mod messages;
mod queue;
mod schedule;
#[cfg(test)]
mod simulation_test;
mod split;
#[cfg(test)]
mod tests;
mod transaction;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_record::{BatchBuilder, BatchOptions, Compression, CompressionLevel, record_size};
use klamm_types::{Moment, NodeId, PartitionId, ProducerEpoch, ProducerId};

use super::config::{Acks, Guarantee};
use super::partitioner::{Sticky, partition_for_key};
use crate::metadata::{Cluster, Topic};
use crate::net::backoff::Backoff;
pub(super) use answers::PartitionAnswer;
pub(super) use messages::*;
use queue::{Meta, Open, Queue, Sealed};
use transaction::Transaction;
pub(super) use transaction::TransactionVersion;

/// The longest back-off between attempts to connect to a broker.
const DIAL_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// After this time without a written batch, assume that the broker has forgotten the producer id. Brokers do so after a
/// day.
const KNOWN_FOR: Duration = Duration::from_secs(3600);

/// Identifies a produce request.
pub(super) type RequestId = u64;

#[derive(Clone, Copy, Debug)]
pub(super) struct CoreConfig {
    pub acks: Acks,
    pub guarantee: Guarantee,
    pub compression: Compression,
    pub level: CompressionLevel,
    pub batch_size: usize,
    pub linger: Duration,
    pub request_size_max: usize,
    pub delivery_timeout: Duration,
    pub retry_backoff: Duration,
    pub in_flight_max: usize,
    /// A request that is unanswered for this long triggers a metadata refresh, to find a new leader.
    pub slow_after: Duration,
    /// How long a former leader may still answer once a new one is known.
    pub abandon_after: Duration,
    pub seed: u64,
}

/// The producer id and epoch to which a partition's sequence numbers belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdentityState {
    /// Not requested yet, or to be requested again at `retry_at` after a failure.
    Missing {
        retry_at: Moment,
    },
    Asked,
    Known(Identity),
}

struct TopicEntry {
    /// Indexes into `queues`, by partition.
    slots: Vec<usize>,
    sticky: Sticky,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    Down { retry_at: Moment },
    Dialing { doubt_at: Moment },
    Up,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    link: Link,
    backoff: Backoff,
    in_flight: usize,
    /// No requests before this time, because the broker throttles the producer.
    resume_at: Moment,
}

struct InFlight {
    node: NodeId,
    slots: Vec<usize>,
    /// When to refresh the metadata if there is still no answer.
    doubt_at: Moment,
}

/// The state of a producer. `T` is the handle by which the task reports a batch's result to its senders.
pub(super) struct Core<T> {
    config: CoreConfig,
    cluster: Arc<Cluster>,
    topics: BTreeMap<Arc<str>, TopicEntry>,
    queues: Vec<Queue<T>>,
    /// Queues that are not empty.
    active: BTreeSet<usize>,
    nodes: BTreeMap<NodeId, Node>,
    requests: BTreeMap<RequestId, InFlight>,
    identity: IdentityState,
    /// Only for transactional producers: the open transaction, or the last one.
    transaction: Option<Transaction>,
    next_request: RequestId,
    next_refresh: Moment,
    /// The queue after the last one served. The next request starts here, so that all partitions get their turn.
    cursor: usize,
    /// A sender waits for buffer memory, so batches are sent without lingering.
    pub hurry: bool,
    /// The longest time for which records without a key go to one partition.
    pub sticky_time_max: Duration,
    pub resends_valid_records: bool,
    pub waits_out_throttling: bool,
    pub records_accepted: u64,
    pub requests_sent: u64,
    pub batches_retried: u64,
}

impl<T: Clone> Core<T> {
    pub fn new(config: CoreConfig, cluster: Arc<Cluster>) -> Core<T> {
        Core {
            config,
            cluster,
            topics: BTreeMap::new(),
            queues: Vec::new(),
            active: BTreeSet::new(),
            nodes: BTreeMap::new(),
            requests: BTreeMap::new(),
            identity: IdentityState::Missing { retry_at: Moment(0) },
            transaction: None,
            next_request: 0,
            next_refresh: Moment(0),
            cursor: 0,
            hurry: false,
            sticky_time_max: Duration::MAX,
            resends_valid_records: false,
            waits_out_throttling: false,
            records_accepted: 0,
            requests_sent: 0,
            batches_retried: 0,
        }
    }

    /// Appends a record to a batch of its partition. `ticket` creates the ticket of a new batch.
    pub fn append(
        &mut self,
        now: Moment,
        topic: &Topic,
        record: NewRecord<'_>,
        ticket: impl FnOnce() -> T,
    ) -> Result<Appended<T>, AppendError> {
        let size = record_size(record.key, record.value, record.headers);
        let (slot, partition) = self.place(now, topic, &record, size)?;
        let queue = &mut self.queues[slot];
        let mut wake = false;
        let batch_size = self.config.batch_size.min(queue.batch_size_max);
        let full = |open: &Open<T>| {
            let builder = &open.builder;
            !builder.has_room(size, batch_size) || builder.uncompressed_size() + size > self.config.request_size_max
        };
        if queue.open.as_ref().is_some_and(full) {
            queue.seal();
            wake = true;
        }
        let (config, ratio) = (&self.config, queue.compression_ratio);
        let transactional = self.transaction.as_ref().is_some_and(Transaction::is_real);
        let open = queue.open.get_or_insert_with(|| {
            wake = true;
            Open {
                builder: config.builder(ratio, transactional),
                meta: Meta {
                    ticket: ticket(),
                    created: now,
                    reserved: 0,
                    share: Share::default(),
                },
            }
        });
        let added = open
            .builder
            .append(record.timestamp, record.key, record.value, record.headers);
        let index = match added {
            Ok(index) => index,
            Err(error) => {
                if open.builder.is_empty() {
                    queue.open = None;
                }
                return Err(AppendError::Build(error));
            }
        };
        open.meta.reserved += size;
        open.meta.share = Share {
            records: 0..index + 1,
            total: index + 1,
        };
        self.records_accepted += 1;
        let ticket = open.meta.ticket.clone();
        self.active.insert(slot);
        Ok(Appended {
            ticket,
            partition,
            index,
            wake,
        })
    }

    /// Chooses the queue for a record.
    fn place(
        &mut self,
        now: Moment,
        topic: &Topic,
        record: &NewRecord<'_>,
        size: usize,
    ) -> Result<(usize, PartitionId), AppendError> {
        let count = topic.partitions.len();
        self.add_queues(topic);
        let unknown = || AppendError::UnknownPartition(record.partition.unwrap_or_default());
        let entry = self.topics.get_mut(&topic.name).ok_or_else(unknown)?;
        let index = match (record.partition, record.key) {
            (Some(partition), _) => {
                let index = usize::try_from(partition.0).map_err(|_| unknown())?;
                if index >= count {
                    return Err(unknown());
                }
                index
            }
            (None, _) if count == 0 => return Err(unknown()),
            (None, Some(key)) if record.hashes_key => partition_for_key(key, count),
            (None, _) => {
                let (queues, slots) = (&self.queues, &entry.slots);
                let led = |index: usize| queues[slots[index]].leader.is_some();
                entry.sticky.expire(now, self.sticky_time_max);
                let index = entry.sticky.choose(count, self.config.batch_size, led);
                entry.sticky.count(size);
                index
            }
        };
        Ok((entry.slots[index], PartitionId(index as i32)))
    }

    /// Creates queues for new partitions.
    fn add_queues(&mut self, topic: &Topic) {
        let known = self.topics.get(&topic.name).map_or(0, |entry| entry.slots.len());
        if known >= topic.partitions.len() && known > 0 {
            return;
        }
        let seed = self.config.seed ^ self.queues.len() as u64;
        let entry = self
            .topics
            .entry(Arc::clone(&topic.name))
            .or_insert_with(|| TopicEntry {
                slots: Vec::new(),
                sticky: Sticky::new(seed),
            });
        for partition in known..topic.partitions.len() {
            let mut queue = Queue::new(Arc::clone(&topic.name), PartitionId(partition as i32));
            queue.learn(&self.cluster);
            if let Some(node) = queue.leader.and_then(|leader| self.nodes.get(&leader))
                && self.waits_out_throttling
            {
                queue.throttled_until = node.resume_at;
            }
            entry.slots.push(self.queues.len());
            self.queues.push(queue);
        }
    }

    /// Updates the state after an event. Completed batches go to `effects` at once, most other effects come from the
    /// next `poll`.
    pub fn handle(&mut self, now: Moment, event: Event, effects: &mut Vec<Effect<T>>) {
        match event {
            Event::Cluster(cluster) => self.learn(now, cluster),
            Event::Connected(id) => {
                let node = self.node(id);
                node.link = Link::Up;
                node.backoff.reset();
                node.resume_at = now;
            }
            Event::DialFailed(id) => {
                let node = self.node(id);
                node.link = Link::Down {
                    retry_at: now + node.backoff.next(),
                };
                self.refresh(now, effects);
            }
            Event::Answered { id, answers, throttle } => self.answered(now, id, answers, throttle, effects),
            Event::Lost { id, sent } => self.lost(now, id, sent, effects),
            Event::Impossible { id, error } => self.impossible(id, &error, effects),
            Event::Identity(identity) => self.identity = IdentityState::Known(identity),
            Event::IdentityFailed(code) => self.identity_failed(now, code, effects),
            Event::PartitionsAdded(outcome) => self.partitions_added(outcome),
        }
    }

    fn learn(&mut self, now: Moment, cluster: Arc<Cluster>) {
        for queue in &mut self.queues {
            let before = (queue.leader, queue.leader_epoch);
            queue.learn(&cluster);
            if before != (queue.leader, queue.leader_epoch) {
                // The new leader is tried without delay.
                queue.retry_at = now;
                queue.moved_at = now;
            }
        }
        self.cluster = cluster;
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        let backoff = Backoff::new(self.config.retry_backoff, DIAL_BACKOFF_MAX);
        let link = Link::Down { retry_at: Moment(0) };
        self.nodes.entry(id).or_insert(Node {
            link,
            backoff,
            in_flight: 0,
            resume_at: Moment(0),
        })
    }

    /// Closes all open batches so that they are sent at once. Returns the tickets of all unresolved batches.
    pub fn flush(&mut self) -> Vec<T> {
        let mut tickets = Vec::new();
        for &slot in &self.active {
            self.queues[slot].seal();
            tickets.extend(self.queues[slot].tickets().cloned());
        }
        tickets
    }

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// The topics that have waiting batches and do not exist.
    pub fn missing_topics(&self) -> BTreeSet<Arc<str>> {
        let topics = self.active.iter().map(|&slot| &self.queues[slot].topic);
        topics
            .filter(|topic| self.cluster.topic(topic).is_none())
            .cloned()
            .collect()
    }

    /// Fails all unresolved batches. The producer is closing and won't be polled again.
    pub fn abort(&mut self, effects: &mut Vec<Effect<T>>) {
        for slot in std::mem::take(&mut self.active) {
            self.queues[slot].abort(effects);
        }
    }

    fn is_idempotent(&self) -> bool {
        self.config.guarantee == Guarantee::Idempotent
    }

    /// How many batches of a partition may be in flight. Without sequence numbers only one, or they could be reordered.
    /// Also only one until the broker knows the producer id: from an unknown producer it accepts any first sequence
    /// number, so it would accept the second batch even if the first was lost.
    fn flights_max(&self, queue: &Queue<T>, now: Moment) -> usize {
        let known = queue.written_at.is_some_and(|at| now.since(at) < KNOWN_FOR);
        if self.is_idempotent() && known {
            self.config.in_flight_max
        } else {
            1
        }
    }
}

impl CoreConfig {
    fn builder(&self, compression_ratio: f32, transactional: bool) -> BatchBuilder {
        BatchBuilder::new(BatchOptions {
            compression: self.compression,
            level: self.level,
            transactional,
            compression_ratio,
            ..BatchOptions::default()
        })
    }
}

impl<T> Sealed<T> {
    fn created(&self) -> Moment {
        self.meta.created
    }
}
