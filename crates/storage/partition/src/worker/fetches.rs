//! Fetches in progress. Each worker owns the part of a fetch that concerns its partitions, until it replies.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use klamm_replication::{Isolation, ReadFrom, Replica, RequestId};
use klamm_tiering::read::Cache;
use klamm_types::{ErrorCode, Moment, NodeId, Offset, TopicPartition};

use crate::{FetchPartition, FetchedData, TierProgress};

/// The sender of a fetch.
pub trait Caller {
    /// The failure of one partition.
    type Error: From<ErrorCode>;
    type Memory: ResponseMemory;

    fn is_gone(&self) -> bool;
}

/// One response's share of the memory for all responses.
pub trait ResponseMemory {
    /// How many bytes of records a read should ask for now.
    fn allowance(&self) -> usize;
    /// Adds records to the response. Returns false if there is no memory for them.
    fn take(&self, bytes: usize) -> bool;
    fn give_back(&self, bytes: usize);
    /// Whether the fetch should return now instead of waiting for more records.
    fn must_not_wait(&self) -> bool;
}

/// The terms of a fetch, and its progress over all workers.
#[derive(Debug)]
pub struct FetchTerms<M> {
    /// Unique within the process.
    pub id: RequestId,
    pub isolation: Isolation,
    pub from: ReadFrom,
    /// The brokers to which the consumer may be redirected.
    pub nearby: Vec<NodeId>,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub memory: M,
    pub deadline: Moment,
    /// The bytes that all workers have found together.
    pub found_bytes: AtomicUsize,
    /// One worker has replied, or the caller is gone, so no worker may start to wait.
    pub is_over: AtomicBool,
}

/// One worker's share of a fetch.
pub struct Fetch<C: Caller> {
    pub terms: Arc<FetchTerms<C::Memory>>,
    pub parts: Vec<FetchPart<C::Error>>,
    /// This worker's contribution to [`FetchTerms::found_bytes`].
    pub counted_bytes: usize,
    /// [`FetchTerms::max_bytes`], or less if memory was short at the last read.
    pub(super) allowed_bytes: usize,
    /// Set while replicas may have the fetch parked.
    pub(super) is_parked: bool,
    /// When a parked fetch continues by itself.
    pub(super) wakes_at: Moment,
    pub caller: C,
}

/// One partition of a fetch.
#[derive(Debug)]
pub struct FetchPart<E> {
    /// The position in the response.
    pub index: usize,
    pub wanted: FetchPartition,
    /// `None` if the partition has to be read.
    pub result: Option<Result<FetchedData, E>>,
    /// The result can grow once records beyond this offset are readable.
    pub(super) seen: Offset,
    /// Whether this broker was a follower when it read the partition.
    pub is_follower: bool,
    /// An error of the bucket does not end the fetch's wait before this moment. Some consumers retry without a pause.
    pub(super) error_held_until: Option<Moment>,
}

impl<E> FetchPart<E> {
    pub fn new(index: usize, wanted: FetchPartition) -> FetchPart<E> {
        FetchPart {
            index,
            wanted,
            result: None,
            seen: wanted.fetch_offset,
            is_follower: false,
            error_held_until: None,
        }
    }

    pub fn is_downloading(&self) -> bool {
        matches!(&self.result, Some(Ok(data)) if data.tier == TierProgress::Downloading)
    }
}

/// The next step of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Read,
    Wait,
    Reply,
}

impl<C: Caller> fmt::Debug for Fetch<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Fetch").field(&self.terms.id).finish()
    }
}

impl<C: Caller> Fetch<C> {
    pub fn new(terms: Arc<FetchTerms<C::Memory>>, parts: Vec<FetchPart<C::Error>>, caller: C) -> Box<Fetch<C>> {
        Box::new(Fetch {
            counted_bytes: 0,
            allowed_bytes: terms.max_bytes,
            is_parked: false,
            wakes_at: terms.deadline,
            terms,
            parts,
            caller,
        })
    }

    /// Adds this worker's results to the progress of the whole fetch, and returns the next step.
    pub(super) fn advance(&mut self, now: Moment) -> Next {
        let (mut bytes, mut is_urgent) = (0, false);
        for part in &self.parts {
            match &part.result {
                None => return Next::Read,
                Some(Err(_)) => is_urgent |= part.error_held_until.is_none_or(|until| until <= now),
                Some(Ok(data)) => {
                    is_urgent |= data.diverging.is_some() || data.preferred_replica.is_some();
                    // A reader that has more to fetch does not wait for `min_bytes`.
                    is_urgent |= data.has_more || matches!(data.tier, TierProgress::Read(_));
                    bytes += data.size();
                }
            }
        }
        // The arithmetic wraps because a result can also shrink, for example into an error.
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.counted_bytes, bytes));
        let terms = &self.terms;
        let found = terms
            .found_bytes
            .fetch_add(change, Ordering::Relaxed)
            .wrapping_add(change);
        let may_wait = now < terms.deadline && !terms.is_over.load(Ordering::Relaxed);
        if may_wait && !is_urgent && found < terms.min_bytes && !terms.memory.must_not_wait() {
            Next::Wait
        } else {
            Next::Reply
        }
    }

    /// Has the parts that wait for a download read again: all of them, or those of one partition. Returns whether there
    /// were any.
    pub(super) fn poll_again(&mut self, only: Option<TopicPartition>) -> bool {
        let parts = self.parts.iter_mut();
        let chosen =
            parts.filter(|part| only.is_none_or(|only| only == part.wanted.partition) && part.is_downloading());
        let mut has_any = false;
        for part in chosen {
            (part.result, has_any) = (None, true);
        }
        has_any
    }
}

/// The fetches that wait in one worker. A connection has one fetch at a time, which bounds their number.
#[derive(Debug)]
pub struct WaitingFetches<C: Caller> {
    waiting: HashMap<RequestId, Box<Fetch<C>>>,
    deadlines: BTreeSet<(Moment, RequestId)>,
    /// The waiting fetches that depend on the bucket.
    tiered: BTreeSet<RequestId>,
    ready: VecDeque<Box<Fetch<C>>>,
}

impl<C: Caller> Default for WaitingFetches<C> {
    fn default() -> Self {
        WaitingFetches {
            waiting: HashMap::new(),
            deadlines: BTreeSet::new(),
            tiered: BTreeSet::new(),
            ready: VecDeque::new(),
        }
    }
}

impl<C: Caller> WaitingFetches<C> {
    pub(super) fn insert(&mut self, now: Moment, mut fetch: Box<Fetch<C>>) {
        let needs_bucket = |part: &FetchPart<C::Error>| part.is_downloading() || part.error_held_until.is_some();
        if fetch.parts.iter().any(needs_bucket) {
            self.tiered.insert(fetch.terms.id);
            // Downloads wake the fetch more often than this, but must not postpone the poll of its other partitions.
            if fetch.wakes_at <= now || fetch.wakes_at == fetch.terms.deadline {
                fetch.wakes_at = fetch.terms.deadline.min(now + Cache::POLL_INTERVAL);
            }
        } else {
            fetch.wakes_at = fetch.terms.deadline;
        }
        self.deadlines.insert((fetch.wakes_at, fetch.terms.id));
        self.waiting.insert(fetch.terms.id, fetch);
    }

    /// Queues a fetch that can be read now.
    pub fn enqueue(&mut self, fetch: Box<Fetch<C>>) {
        self.ready.push_back(fetch);
    }

    /// Ends a wait because a partition has new records or a new role. The fetch's results are outdated.
    pub fn wake(&mut self, id: RequestId) {
        if let Some(mut fetch) = self.remove(id) {
            let outdated = fetch.parts.iter_mut().filter_map(|part| part.result.take()?.ok());
            fetch.terms.memory.give_back(outdated.map(|data| data.size()).sum());
            self.ready.push_back(fetch);
        }
    }

    /// Wakes the fetches that are parked in a replica that leaves this worker.
    pub fn wake_all(&mut self, replica: &mut Replica) {
        for request in replica.parked_fetches().collect::<Vec<_>>() {
            replica.unpark_fetch(request);
            self.wake(request);
        }
    }

    /// Ends the waits for a download of this partition.
    pub fn downloaded(&mut self, partition: TopicPartition) {
        for fetch in &mut self.ready {
            fetch.poll_again(Some(partition));
        }
        let waiting = &mut self.waiting;
        let concerns = |id: &RequestId| {
            waiting
                .get_mut(id)
                .is_some_and(|fetch| fetch.poll_again(Some(partition)))
        };
        for id in self.tiered.iter().copied().filter(concerns).collect::<Vec<_>>() {
            self.end(id);
        }
    }

    /// Ends a wait with the results that the fetch already has.
    pub fn end(&mut self, id: RequestId) {
        let fetch = self.remove(id);
        self.ready.extend(fetch);
    }

    /// Ends the waits whose deadlines have passed.
    pub fn expire(&mut self, now: Moment) {
        while let Some(&(deadline, id)) = self.deadlines.first()
            && deadline <= now
        {
            self.end(id);
        }
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    /// Takes a fetch that is new, or whose wait has ended.
    pub fn next_ready(&mut self) -> Option<Box<Fetch<C>>> {
        self.ready.pop_front()
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn remove(&mut self, id: RequestId) -> Option<Box<Fetch<C>>> {
        let fetch = self.waiting.remove(&id)?;
        self.deadlines.remove(&(fetch.wakes_at, id));
        self.tiered.remove(&id);
        Some(fetch)
    }
}
