//! Reads the records of a fetch. The replica decides how far a client may read.
//!
//! The worker takes the records that are in memory, and a background thread reads the others from the disk.

use klamm_log::{AbortedLookup, BatchBytes, ColdRead, ForClient, Log, Read, ReadError};
use klamm_partition::chain;
use klamm_replication::{Event, Isolation, Role};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, TopicPartition};

use crate::api::{FetchPartition, FetchedData, PartitionError};
use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::fetches::{Fetch, FetchPart, FetchTerms, size_of};
use crate::partitions::state::hosted::{Hosted, Slot, Slots};
use crate::partitions::state::inbox::Inbox;

/// A partition whose records must be read from the disk.
pub(crate) struct ColdPart {
    /// [`FetchPart::index`].
    index: usize,
    read: ColdRead,
    draft: Draft,
}

/// A partition's result before it has its records.
struct Draft {
    data: FetchedData,
    /// The client may read below this offset.
    bound: Offset,
    aborted: Option<AbortedLookup>,
}

/// The room that is left in a reply.
#[derive(Clone, Copy)]
struct Budget {
    bytes: usize,
    /// The first batch of a reply is returned whatever its size.
    is_untouched: bool,
}

impl Budget {
    fn of(terms: &FetchTerms) -> Budget {
        Budget {
            bytes: terms.max_bytes,
            is_untouched: true,
        }
    }

    fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.is_untouched &= bytes == 0;
    }

    fn spend_on(&mut self, part: &FetchPart) {
        if let Some(Ok(data)) = &part.result {
            self.spend(size_of(data));
        }
    }
}

/// Reads the partitions that have no result yet. Returns the reads that need the disk, and adds events for replicas
/// whose logs failed.
pub(crate) fn read(
    slots: &mut Slots,
    ctx: &mut Context,
    fetch: &mut Fetch,
    events: &mut Vec<(TopicPartition, Event)>,
) -> Vec<ColdPart> {
    let (mut budget, mut cold) = (Budget::of(&fetch.terms), Vec::new());
    for part in &mut fetch.parts {
        let partition = part.wanted.partition;
        if part.result.is_none() {
            let bytes = budget.bytes.min(part.wanted.max_bytes);
            let read = match slots.get_mut(&partition) {
                Some(Slot::Ready(hosted, log)) => {
                    hosted.fetched_at = Some(ctx.now.moment);
                    read_part(hosted, log, part, &fetch.terms, Budget { bytes, ..budget })
                        .inspect(|_| ctx.touch(hosted))
                }
                _ => Err(ctx.shared.hosting.not_hosted(partition).into()),
            };
            match read {
                Ok(None) => {}
                Ok(Some(read)) => {
                    budget.spend(bytes.max(1));
                    cold.push(read);
                }
                Err(refusal) => {
                    events.extend(refusal.event.map(|event| (partition, event)));
                    part.result = Some(Err(*refusal.error));
                }
            }
        }
        budget.spend_on(part);
    }
    cold
}

/// Carries out the reads that [`read`] has returned. Waits for the disk.
pub(crate) fn read_cold(fetch: &mut Fetch, cold: Vec<ColdPart>, inbox: &Inbox<Command>) {
    let (mut budget, mut cold) = (Budget::of(&fetch.terms), cold.into_iter().peekable());
    for part in &mut fetch.parts {
        if let Some(ColdPart { read, draft, .. }) = cold.next_if(|cold| cold.index == part.index)
            && let Err(error) = read.run().and_then(|batches| complete(part, draft, batches, budget))
        {
            let (code, event) = judge(&error);
            if let Some(event) = event {
                let partition = part.wanted.partition;
                tracing::error!(%partition, error = chain(&error), "reading for a client failed");
                let _ = inbox.push(Command::event(partition, event));
            }
            part.result = Some(Err(code.into()));
        }
        budget.spend_on(part);
    }
}

/// Why a partition returns no data, and the event for its core, if any.
struct Refusal {
    error: Box<PartitionError>,
    event: Option<Event>,
}

impl From<PartitionError> for Refusal {
    fn from(error: PartitionError) -> Self {
        Self {
            error: Box::new(error),
            event: None,
        }
    }
}

/// Reads one partition from memory, or returns the read that needs the disk.
fn read_part(
    hosted: &Hosted,
    log: &Log,
    part: &mut FetchPart,
    terms: &FetchTerms,
    budget: Budget,
) -> Result<Option<ColdPart>, Refusal> {
    let bound = hosted.check_read(part.wanted.current_leader_epoch, terms.from, terms.isolation)?;
    let offset = part.wanted.fetch_offset;
    if hosted.replica.defers_to_leader(offset, terms.from) {
        return Err(hosted.error(ErrorCode::NotLeaderOrFollower).into());
    }
    part.seen = bound.max(offset);
    part.is_follower = matches!(hosted.replica.role(), Role::Follower { .. });
    let mut data = FetchedData {
        high_watermark: hosted.replica.high_watermark(),
        last_stable_offset: hosted.replica.last_stable_offset(),
        log_start_offset: hosted.replica.log_start(),
        diverging: divergence(hosted, &part.wanted)?,
        ..FetchedData::default()
    };
    if data.diverging.is_none() {
        hosted
            .replica
            .check_fetch_offset(offset)
            .map_err(|code| hosted.error(code))?;
        data.preferred_replica = hosted.replica.preferred_read_replica(&terms.nearby, offset);
    }
    let omits_records = data.diverging.is_some() || data.preferred_replica.is_some();
    if omits_records || offset >= bound || (budget.bytes == 0 && !budget.is_untouched) {
        part.result = Some(Ok(data));
        return Ok(None);
    }
    let aborted = (terms.isolation == Isolation::ReadCommitted).then(|| log.aborted(offset));
    let (index, draft) = (part.index, Draft { data, bound, aborted });
    let read = log.read(offset, budget.bytes, bound).and_then(|read| match read {
        Read::Ready(batches) => complete(part, draft, batches, budget).map(|()| None),
        Read::Cold(read) => Ok(Some(ColdPart { index, read, draft })),
    });
    read.map_err(|error| refusal(hosted, &error))
}

/// Gives a partition its result. If compaction has left no records in these batches and more batches follow, the
/// partition stays without a result and is read again from there: several clients never get past an empty batch.
fn complete(part: &mut FetchPart, draft: Draft, batches: BatchBytes, budget: Budget) -> Result<(), ReadError> {
    let Draft {
        mut data,
        bound,
        aborted,
    } = draft;
    let next = batches.next_offset;
    let batches = match batches.for_client() {
        ForClient::Empty(last) if last.next_offset < bound => {
            part.wanted.fetch_offset = last.next_offset;
            part.wanted.last_fetched_epoch = LeaderEpoch::NONE;
            return Ok(());
        }
        ForClient::Records(batches) | ForClient::Empty(batches) => batches,
    };
    if batches.size > 0 && (budget.is_untouched || batches.size <= budget.bytes) {
        data.aborted = aborted
            .map(|aborted| aborted.run(next))
            .transpose()?
            .unwrap_or_default();
        data.records = batches.chunks;
    }
    part.result = Some(Ok(data));
    Ok(())
}

/// Where the client's log diverges from this one, if it does.
fn divergence(hosted: &Hosted, part: &FetchPartition) -> Result<Option<(LeaderEpoch, Offset)>, PartitionError> {
    let epoch = part.last_fetched_epoch;
    if epoch == LeaderEpoch::NONE {
        return Ok(None);
    }
    let Some(end) = hosted.replica.end_of_epoch(epoch) else {
        return Err(hosted.error(ErrorCode::OffsetOutOfRange));
    };
    let agrees = end.epoch == epoch && end.end_offset >= part.fetch_offset;
    Ok((!agrees).then_some((end.epoch, end.end_offset)))
}

fn refusal(hosted: &Hosted, error: &ReadError) -> Refusal {
    let (code, event) = judge(error);
    if event.is_some() {
        tracing::error!(
            partition = &*hosted.name,
            error = chain(error),
            "reading for a client failed"
        );
    }
    Refusal {
        error: Box::new(hosted.error(code)),
        event,
    }
}

/// What a failed read means for the client and for the core.
pub(crate) fn judge(error: &ReadError) -> (ErrorCode, Option<Event>) {
    match error {
        ReadError::OutOfRange { .. } => (ErrorCode::OffsetOutOfRange, None),
        ReadError::Corrupt(damage) => (
            ErrorCode::KafkaStorageError,
            Some(Event::DamageFound { from: damage.offset }),
        ),
        ReadError::Changed => (ErrorCode::NotLeaderOrFollower, None),
        ReadError::Disk(_) => (ErrorCode::KafkaStorageError, Some(Event::DiskFailed)),
    }
}
