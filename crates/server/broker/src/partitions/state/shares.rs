//! The messages to and from share-partitions, and the state that they share across workers.

use std::hash::Hash;
use std::ops::Range;
use std::sync::{Arc, Weak};

use foldhash::HashMap;
use klamm_partition::{ReadFailure, ShareBatches};
use klamm_record::AbortedTransaction;
use klamm_sharing::{AcknowledgementBatch, Counters, DeadLetter, Event, Gauges, Opened, RequestId, StoreRequest};
use klamm_types::{Moment, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::backend::ShareActivity;
use crate::partitions::state::mailbox::Mailbox;
use crate::partitions::state::share_call::ShareCall;
use crate::partitions::state::share_holdings::GroupHoldings;

/// A share-partition's request to the coordinator of its group.
#[derive(Debug)]
pub struct ShareStoreCall {
    pub id: ShareStoreId,
    pub group: Arc<str>,
    pub partition: TopicPartition,
    pub request: StoreRequest,
}

/// Records that wait to be written to their group's dead-letter topic.
#[derive(Debug)]
pub struct DeadLetterCall {
    pub id: ShareStoreId,
    pub group: Arc<str>,
    pub partition: TopicPartition,
    pub letters: Vec<DeadLetter>,
}

/// The return address of a request. A share-partition that was unloaded in the meantime never gets the result.
#[derive(Clone, Debug)]
pub struct ShareStoreId {
    pub(crate) key: ShareKey,
    pub(crate) incarnation: u64,
    pub(crate) sent: Moment,
}

/// A share group's activity in the loaded partitions of one topic on this broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareStatus {
    pub counters: Counters,
    pub partitions: u64,
    pub lag: u64,
    pub in_flight: u64,
    pub retrying: u64,
    pub archiving: u64,
    pub waiting: u64,
    pub blocked: u64,
    /// The longest backlog of one key in any of the partitions.
    pub hot_key_records: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShareKey {
    pub partition: TopicPartition,
    pub group: Arc<str>,
}

impl ShareKey {
    pub fn new(group: &Arc<str>, partition: TopicPartition) -> ShareKey {
        ShareKey {
            partition,
            group: Arc::clone(group),
        }
    }
}

pub(crate) enum ShareCommand {
    Acknowledge {
        call: Arc<ShareCall>,
        index: usize,
        partition: TopicPartition,
        batches: Vec<AcknowledgementBatch>,
    },
    /// Continues a share fetch with the partition at this index of its route.
    Fetch(Arc<ShareCall>, usize),
    /// The call has ended, and must leave the queues of this worker's share-partitions.
    End(Arc<ShareCall>),
    /// An event that matters only if the share-partition is loaded.
    Event(ShareKey, Event),
    Finished(ShareStoreId, Finished),
    Activity(ShareKey, oneshot::Sender<ShareActivity>),
    Survey(oneshot::Sender<Vec<(ShareKey, Gauges)>>),
}

/// The result of work that a share-partition has started.
pub(crate) enum Finished {
    Event(Event),
    /// The offsets whose dead letters are committed, or the cause of the failure.
    DeadLetters(Result<Vec<Range<Offset>>, String>),
    StartLookup(Result<Offset, ReadFailure>),
    ColdRead(RequestId, Result<ShareBatches, ReadFailure>),
    /// Another thread has decompressed a large batch for a group with key order.
    Opened(RequestId, Opened, Vec<AbortedTransaction>),
    /// Other commands have had their turn, so this read can begin.
    Pause(RequestId, Range<Offset>),
}

/// The counts of one group in one topic. They last as long as any of the topic's partitions is loaded.
#[derive(Default)]
pub(crate) struct Totals {
    pub counters: Counters,
    pub next_log_line: Moment,
}

pub(crate) type GroupTopic = (Arc<str>, TopicId);

#[derive(Default)]
pub(crate) struct Sharing {
    pub store_calls: Mailbox<ShareStoreCall>,
    pub dead_letter_calls: Mailbox<DeadLetterCall>,
    totals: Mutex<HashMap<GroupTopic, Weak<Mutex<Totals>>>>,
    groups: Mutex<HashMap<Arc<str>, Weak<GroupHoldings>>>,
}

impl Sharing {
    pub fn totals(&self, key: &ShareKey) -> Arc<Mutex<Totals>> {
        find_or_create(&mut self.totals.lock(), (Arc::clone(&key.group), key.partition.topic))
    }

    pub fn group(&self, group: &Arc<str>) -> Arc<GroupHoldings> {
        find_or_create(&mut self.groups.lock(), Arc::clone(group))
    }
}

fn find_or_create<K: Eq + Hash, T: Default>(all: &mut HashMap<K, Weak<T>>, key: K) -> Arc<T> {
    // Unused entries are removed before the table grows.
    if all.len() == all.capacity() {
        all.retain(|_, value| value.strong_count() > 0);
        all.reserve(all.len());
    }
    let known = all.entry(key).or_default();
    let value = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&value);
    value
}

impl Totals {
    pub fn add(&mut self, more: &Counters) {
        let sum = &mut self.counters;
        sum.delivered += more.delivered;
        sum.redelivered += more.redelivered;
        sum.accepted += more.accepted;
        sum.released += more.released;
        sum.rejected += more.rejected;
        sum.renewed += more.renewed;
        sum.expired += more.expired;
        sum.exhausted += more.exhausted;
        sum.dead_lettered += more.dead_lettered;
        sum.discarded += more.discarded;
    }
}
