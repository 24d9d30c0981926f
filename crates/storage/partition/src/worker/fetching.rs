//! The life of a fetch in a worker.
//!
//! ```text
//!   arrives ──► read ──► enough bytes, an error, or the deadline? ──► reply
//!                ▲ └─ from the disk: on a background thread    │ no
//!                └──── a replica has news ◄──── parked in its replicas
//! ```
//! The caller sends one command and gets one reply, however long the fetch waits. All partitions share one budget of
//! bytes. A partition whose records are being downloaded counts as empty, so the others never wait for the bucket.

use std::sync::Arc;

use klamm_log::Log;
use klamm_replication::{Event, Replica, Role, event};
use klamm_tiering::read::{Blocks, Cache};
use klamm_types::{LeaderEpoch, Moment, TopicPartition};

use super::fetches::{Caller, Fetch, FetchPart, FetchTerms, Next, ResponseMemory, WaitingFetches};
use crate::{Budget, ColdFetch, Consumer, FetchRead, Fetched, ReadFailure, Reader, TieredRead};

type ErrorOf<H> = <<H as FetchHost>::Caller as Caller>::Error;

/// The worker in which fetches run.
pub trait FetchHost {
    type Caller: Caller;

    fn now(&self) -> Moment;
    fn random_below(&mut self, bound: usize) -> usize;
    fn fetches(&mut self) -> &mut WaitingFetches<Self::Caller>;
    /// A replica, and its log unless the log is away.
    fn replica(&mut self, partition: TopicPartition) -> Option<(&mut Replica, Option<&Log>)>;
    /// A replica that is about to be read, with its log and its name.
    ///
    /// # Errors
    /// The worker lacks the replica or its log.
    fn begin_read(&mut self, partition: TopicPartition) -> Result<(&Replica, &Log, &Arc<str>), ErrorOf<Self>>;
    /// Reports a failure to the replica, and returns the error for the caller.
    fn read_failed(&mut self, partition: TopicPartition, failure: &ReadFailure) -> ErrorOf<Self>;
    /// # Errors
    /// As [`TieredRead::poll`].
    fn poll_tier(&mut self, read: &TieredRead) -> Result<Option<Blocks>, ReadFailure>;
    fn start_downloads(&mut self);
    /// Gives an event to a replica.
    fn notify(&mut self, partition: TopicPartition, event: Event);
    /// A fetch begins to wait for records.
    fn note_wait(&mut self, caller: &mut Self::Caller);
    /// Has another thread call [`read_cold`].
    fn read_in_background(&mut self, fetch: Box<Fetch<Self::Caller>>, cold: Vec<ColdPart>);
    /// Queues the fetch behind the worker's other commands.
    fn continue_later(&mut self, fetch: Box<Fetch<Self::Caller>>);
    fn reply(&mut self, fetch: Fetch<Self::Caller>);
}

/// Continues a fetch that is new, has ended its wait, or returns from a background thread.
pub fn continue_fetch<H: FetchHost>(host: &mut H, mut fetch: Box<Fetch<H::Caller>>) {
    if std::mem::take(&mut fetch.is_parked) {
        for part in &fetch.parts {
            if let Some((replica, _)) = host.replica(part.wanted.partition) {
                replica.unpark_fetch(fetch.terms.id);
            }
        }
    }
    if fetch.caller.is_gone() {
        return;
    }
    if fetch.wakes_at <= host.now() {
        fetch.poll_again(None);
    }
    let cold = read(host, &mut fetch);
    if !cold.is_empty() {
        return host.read_in_background(fetch, cold);
    }
    match fetch.advance(host.now()) {
        Next::Reply => host.reply(*fetch),
        Next::Wait => park(host, fetch),
        // A compacted range can be long, so other commands have their turn between two reads.
        Next::Read => host.continue_later(fetch),
    }
}

/// Asks the replicas to wake the fetch when they have more records than it has seen.
fn park<H: FetchHost>(host: &mut H, mut fetch: Box<Fetch<H::Caller>>) {
    let (request, isolation, from) = (fetch.terms.id, fetch.terms.isolation, fetch.terms.from);
    let (mut waits, mut is_outdated) = (Vec::with_capacity(fetch.parts.len()), false);
    for part in &fetch.parts {
        match host.replica(part.wanted.partition) {
            Some((replica, Some(_))) if replica.check_read(part.wanted.current_leader_epoch, from).is_ok() => {
                if replica.can_park_fetch() && !part.is_downloading() && part.error_held_until.is_none() {
                    waits.push((part.wanted.partition, part.seen));
                }
            }
            // The replica changed its role while a background thread had the fetch.
            _ => is_outdated = true,
        }
    }
    fetch.is_parked = true;
    host.note_wait(&mut fetch.caller);
    let now = host.now();
    host.fetches().insert(now, fetch);
    if is_outdated {
        return host.fetches().wake(request);
    }
    for (partition, beyond) in waits {
        host.notify(
            partition,
            Event::ParkFetch(event::ParkFetch {
                request,
                beyond,
                isolation,
            }),
        );
    }
}

/// A partition whose records must be read from the disk.
#[derive(Debug)]
pub struct ColdPart {
    /// [`FetchPart::index`].
    index: usize,
    name: Arc<str>,
    read: ColdFetch,
}

/// Reads the partitions that have no result yet. Returns the reads that need the disk.
fn read<H: FetchHost>(host: &mut H, fetch: &mut Fetch<H::Caller>) -> Vec<ColdPart> {
    fit_to_memory(host, fetch);
    let (mut budget, mut cold) = (Budget::new(fetch.allowed_bytes), Vec::new());
    let mut has_polled = false;
    let consumer = Consumer {
        isolation: fetch.terms.isolation,
        from: fetch.terms.from,
        nearby: &fetch.terms.nearby,
    };
    for part in &mut fetch.parts {
        let partition = part.wanted.partition;
        if part.result.is_some() {
            spend(&mut budget, part);
            continue;
        }
        part.error_held_until = None;
        let (replica, log, name) = match host.begin_read(partition) {
            Ok(found) => found,
            Err(error) => {
                part.result = Some(Err(error));
                continue;
            }
        };
        part.seen = replica.fetch_bound(consumer.isolation).max(part.wanted.fetch_offset);
        part.is_follower = matches!(replica.role(), Role::Follower { .. });
        match Reader::new(replica, log).fetch(&part.wanted, consumer, budget) {
            Ok(FetchRead::Ready(fetched)) => complete(part, fetched),
            Ok(FetchRead::Cold(read)) => {
                read.reserve(&mut budget);
                let (index, name) = (part.index, Arc::clone(name));
                cold.push(ColdPart { index, name, read });
            }
            Ok(FetchRead::Tiered(tiered)) => {
                has_polled = true;
                let polled = host.poll_tier(&tiered.read);
                match tiered.complete(polled) {
                    Ok(fetched) => complete(part, fetched),
                    Err(failure) => {
                        part.result = Some(Err(failure.code().into()));
                        part.error_held_until = Some(host.now() + Cache::POLL_INTERVAL);
                    }
                }
            }
            Err(failure) => {
                part.result = Some(Err(host.read_failed(partition, &failure)));
                continue;
            }
        }
        charge(&fetch.terms, fetch.allowed_bytes, part, &mut budget);
        spend(&mut budget, part);
    }
    // Not earlier: a download could evict a block that a later partition of this fetch is about to read.
    if has_polled {
        host.start_downloads();
    }
    cold
}

fn fit_to_memory<H: FetchHost>(host: &mut H, fetch: &mut Fetch<H::Caller>) {
    fetch.allowed_bytes = fetch.terms.max_bytes.min(fetch.terms.memory.allowance());
    let asked_bytes = || {
        fetch
            .parts
            .iter()
            .map(|part| part.wanted.max_bytes)
            .fold(0, usize::saturating_add)
    };
    if fetch.allowed_bytes < fetch.terms.max_bytes && fetch.allowed_bytes < asked_bytes() {
        // A client that expects room for all its partitions may never reorder them, and the last ones would starve.
        let first = host.random_below(fetch.parts.len());
        fetch.parts.rotate_left(first);
    }
}

/// The next step of a fetch after a read from the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterColdRead {
    Reply,
    /// The fetch goes back to its worker.
    Continue,
}

/// Reads the partitions that need the disk, and waits for it. `report` gets each failure, with the partition's name.
pub fn read_cold<C: Caller>(
    fetch: &mut Fetch<C>,
    cold: Vec<ColdPart>,
    now: impl FnOnce() -> Moment,
    mut report: impl FnMut(TopicPartition, &str, &ReadFailure),
) -> AfterColdRead {
    let (mut budget, mut cold) = (Budget::new(fetch.allowed_bytes), cold.into_iter().peekable());
    for part in &mut fetch.parts {
        if let Some(ColdPart { name, read, .. }) = cold.next_if(|cold| cold.index == part.index) {
            match read.run(budget) {
                Ok(fetched) => complete(part, fetched),
                Err(failure) => {
                    report(part.wanted.partition, &name, &failure);
                    part.result = Some(Err(failure.code().into()));
                }
            }
            charge(&fetch.terms, fetch.allowed_bytes, part, &mut budget);
        }
        spend(&mut budget, part);
    }
    if fetch.advance(now()) == Next::Reply {
        return AfterColdRead::Reply;
    }
    // The worker could not tell the fetch about downloads that have ended meanwhile.
    fetch.poll_again(None);
    AfterColdRead::Continue
}

/// After a skip, the partition stays without a result and is read again.
fn complete<E>(part: &mut FetchPart<E>, fetched: Fetched) {
    match fetched {
        Fetched::Data(data) => part.result = Some(Ok(data)),
        Fetched::SkipTo(offset) => {
            part.wanted.fetch_offset = offset;
            part.wanted.last_fetched_epoch = LeaderEpoch::NONE;
        }
    }
}

/// Takes response memory for the records that were just read, or leaves them out.
fn charge<E>(
    terms: &FetchTerms<impl ResponseMemory>,
    allowed_bytes: usize,
    part: &mut FetchPart<E>,
    budget: &mut Budget,
) {
    let is_behind = part.wanted.fetch_offset < part.seen && !part.is_downloading();
    let Some(Ok(data)) = &mut part.result else { return };
    if !terms.memory.take(data.size()) {
        data.omit_records();
        *budget = Budget::default();
    } else if is_behind && data.records.is_empty() && !budget.is_untouched() && allowed_bytes < terms.max_bytes {
        // The next batch did not fit. Every further partition would also read a batch, only to drop it.
        *budget = Budget::default();
    }
}

fn spend<E>(budget: &mut Budget, part: &FetchPart<E>) {
    if let Some(Ok(data)) = &part.result {
        budget.spend(data.size());
    }
}
