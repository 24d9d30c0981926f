//! Reads the partitions of a fetch through [`Reader`], within one budget of bytes.
//!
//! The worker takes the records that are in memory, and a background thread reads the others from the disk. Tiered
//! records come from the cache, or not at all.

use std::sync::Arc;

use klamm_partition::{Budget, ColdFetch, Consumer, FetchRead, Fetched, ReadFailure, Reader, TieredRead};
use klamm_replication::{Event, Role};
use klamm_tiering::read::{Blocks, Cache, Failure};
use klamm_types::{LeaderEpoch, TopicPartition};

use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::fetches::{Fetch, FetchPart, FetchTerms, size_of};
use crate::partitions::state::hosted::{Slot, Slots};
use crate::partitions::state::inbox::Inbox;
use crate::tier::Tier;

/// A partition whose records must be read from the disk.
pub(crate) struct ColdPart {
    /// [`FetchPart::index`].
    index: usize,
    name: Arc<str>,
    read: ColdFetch,
}

/// Reads the partitions that have no result yet. Returns the reads that need the disk, and adds events for replicas
/// whose logs failed.
pub(crate) fn read(
    slots: &mut Slots,
    ctx: &mut Context,
    fetch: &mut Fetch,
    events: &mut Vec<(TopicPartition, Event)>,
) -> Vec<ColdPart> {
    fit_to_memory(fetch);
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
        let Some(Slot::Ready(hosted, log)) = slots.get_mut(&partition) else {
            part.result = Some(Err(ctx.shared.hosting.not_hosted(partition)));
            continue;
        };
        hosted.fetched_at = Some(ctx.now.moment);
        part.seen = hosted
            .replica
            .fetch_bound(consumer.isolation)
            .max(part.wanted.fetch_offset);
        part.is_follower = matches!(hosted.replica.role(), Role::Follower { .. });
        match Reader::new(&hosted.replica, log).fetch(&part.wanted, consumer, budget) {
            Ok(FetchRead::Ready(fetched)) => complete(part, fetched),
            Ok(FetchRead::Cold(read)) => {
                read.reserve(&mut budget);
                let (index, name) = (part.index, Arc::clone(&hosted.name));
                cold.push(ColdPart { index, name, read });
            }
            Ok(FetchRead::Tiered(tiered)) => {
                has_polled = true;
                let polled = poll(ctx.shared.tier.as_ref(), &tiered.read);
                match tiered.complete(polled) {
                    Ok(fetched) => complete(part, fetched),
                    Err(failure) => {
                        part.result = Some(Err(failure.code().into()));
                        part.error_held_until = Some(ctx.now.moment + Cache::POLL_INTERVAL);
                    }
                }
            }
            Err(failure) => {
                events.extend(failure.report(&hosted.name).map(|event| (partition, event)));
                part.result = Some(Err(hosted.error(failure.code())));
                continue;
            }
        }
        ctx.touch(hosted);
        charge(&fetch.terms, fetch.allowed_bytes, part, &mut budget);
        spend(&mut budget, part);
    }
    // Not earlier: a download could evict a block that a later partition of this fetch is about to read.
    if let Some(tier) = ctx.shared.tier.as_ref().filter(|_| has_polled) {
        tier.start_downloads();
    }
    cold
}

fn fit_to_memory(fetch: &mut Fetch) {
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
        let first = rand::random_range(0..fetch.parts.len());
        fetch.parts.rotate_left(first);
    }
}

pub(crate) fn poll(tier: Option<&Tier>, read: &TieredRead) -> Result<Option<Blocks>, ReadFailure> {
    tier.ok_or_else(no_bucket)?.poll(read)
}

/// A broker that was restarted without its bucket still has its tiered replicas, although it cannot register.
pub(crate) fn no_bucket() -> ReadFailure {
    Failure::Unavailable("this broker has no bucket".into()).into()
}

/// Carries out the reads that [`read`] has returned. Waits for the disk.
pub(crate) fn read_cold(fetch: &mut Fetch, cold: Vec<ColdPart>, inbox: &Inbox<Command>) {
    let (mut budget, mut cold) = (Budget::new(fetch.allowed_bytes), cold.into_iter().peekable());
    for part in &mut fetch.parts {
        if let Some(ColdPart { name, read, .. }) = cold.next_if(|cold| cold.index == part.index) {
            match read.run(budget) {
                Ok(fetched) => complete(part, fetched),
                Err(failure) => {
                    if let Some(event) = failure.report(&name) {
                        let _ = inbox.push(Command::event(part.wanted.partition, event));
                    }
                    part.result = Some(Err(failure.code().into()));
                }
            }
            charge(&fetch.terms, fetch.allowed_bytes, part, &mut budget);
        }
        spend(&mut budget, part);
    }
}

/// After a skip, the partition stays without a result and is read again.
fn complete(part: &mut FetchPart, fetched: Fetched) {
    match fetched {
        Fetched::Data(data) => part.result = Some(Ok(data)),
        Fetched::SkipTo(offset) => {
            part.wanted.fetch_offset = offset;
            part.wanted.last_fetched_epoch = LeaderEpoch::NONE;
        }
    }
}

/// Takes response memory for the records that were just read, or leaves them out.
fn charge(terms: &FetchTerms, allowed_bytes: usize, part: &mut FetchPart, budget: &mut Budget) {
    let is_behind = part.wanted.fetch_offset < part.seen && !part.is_downloading();
    let Some(Ok(data)) = &mut part.result else { return };
    if !terms.memory.take(size_of(data)) {
        data.omit_records();
        *budget = Budget::default();
    } else if is_behind && data.records.is_empty() && !budget.is_untouched() && allowed_bytes < terms.max_bytes {
        // The next batch did not fit. Every further partition would also read a batch, only to drop it.
        *budget = Budget::default();
    }
}

fn spend(budget: &mut Budget, part: &FetchPart) {
    if let Some(Ok(data)) = &part.result {
        budget.spend(size_of(data));
    }
}
