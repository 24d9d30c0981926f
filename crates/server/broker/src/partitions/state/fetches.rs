//! Fetches in progress. Each worker owns the part of a fetch that concerns its partitions, until it replies.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use klamm_replication::{Isolation, ReadFrom, RequestId};
use klamm_trace::Parent;
use klamm_types::{Moment, NodeId, Offset};
use tokio::sync::oneshot;

use crate::api::{FetchPartition, FetchedData, PartitionError};

/// The terms of a fetch, and its progress over all workers.
pub(crate) struct FetchTerms {
    /// Unique within the process.
    pub id: RequestId,
    pub isolation: Isolation,
    pub from: ReadFrom,
    /// The brokers to which the consumer may be redirected.
    pub nearby: Vec<NodeId>,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub deadline: Moment,
    /// Set if the request is sampled.
    pub trace: Option<Parent>,
    /// The bytes that all workers have found together.
    pub found_bytes: AtomicUsize,
    /// One worker has replied, or the caller is gone, so no worker may start to wait.
    pub is_over: AtomicBool,
}

/// One worker's share of a fetch.
pub(crate) struct Fetch {
    pub terms: Arc<FetchTerms>,
    pub parts: Vec<FetchPart>,
    /// This worker's contribution to [`FetchTerms::found_bytes`].
    pub counted_bytes: usize,
    /// Set while replicas may have the fetch parked.
    pub parked_at: Option<Instant>,
    pub reply: oneshot::Sender<Vec<FetchPart>>,
}

/// One partition of a fetch.
pub(crate) struct FetchPart {
    /// The position in the response.
    pub index: usize,
    pub wanted: FetchPartition,
    /// `None` if the partition has to be read.
    pub result: Option<Result<FetchedData, PartitionError>>,
    /// The result can grow once records beyond this offset are readable.
    pub seen: Offset,
    /// Whether this broker was a follower when it read the partition.
    pub is_follower: bool,
}

/// The next step of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Read,
    Wait,
    Reply,
}

impl Fetch {
    /// Adds this worker's results to the progress of the whole fetch, and returns the next step.
    pub fn advance(&mut self, now: Moment) -> Next {
        let (mut bytes, mut is_urgent) = (0, false);
        for part in &self.parts {
            match &part.result {
                None => return Next::Read,
                Some(Err(_)) => is_urgent = true,
                Some(Ok(data)) => {
                    is_urgent |= data.diverging.is_some() || data.preferred_replica.is_some();
                    bytes += size_of(data);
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
        match may_wait && !is_urgent && found < terms.min_bytes {
            true => Next::Wait,
            false => Next::Reply,
        }
    }
}

pub(crate) fn size_of(data: &FetchedData) -> usize {
    data.records.iter().map(Bytes::len).sum()
}

/// The fetches that wait in one worker. A connection has one fetch at a time, which bounds their number.
#[derive(Default)]
pub(crate) struct WaitingFetches {
    waiting: HashMap<RequestId, Box<Fetch>>,
    deadlines: BTreeSet<(Moment, RequestId)>,
    ready: VecDeque<Box<Fetch>>,
}

impl WaitingFetches {
    pub fn insert(&mut self, fetch: Box<Fetch>) {
        self.deadlines.insert((fetch.terms.deadline, fetch.terms.id));
        self.waiting.insert(fetch.terms.id, fetch);
    }

    /// Ends a wait because a partition has new records or a new role. The fetch's results are outdated.
    pub fn wake(&mut self, id: RequestId) {
        if let Some(mut fetch) = self.remove(id) {
            fetch.parts.iter_mut().for_each(|part| part.result = None);
            self.ready.push_back(fetch);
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

    /// Takes a fetch whose wait has ended.
    pub fn next_ready(&mut self) -> Option<Box<Fetch>> {
        self.ready.pop_front()
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn remove(&mut self, id: RequestId) -> Option<Box<Fetch>> {
        let fetch = self.waiting.remove(&id)?;
        self.deadlines.remove(&(fetch.terms.deadline, id));
        Some(fetch)
    }
}
