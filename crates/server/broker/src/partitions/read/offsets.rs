//! ListOffsets, OffsetForLeaderEpoch and partition statuses, on the worker that owns the partitions.
//!
//! What the core knows is answered at once; timestamps are looked up by a background thread, and then in the bucket.

use klamm_log::TimestampOffset;
use klamm_partition::{ReadFailure, Reader, Search, SearchTarget, Searched};
use klamm_replication::{ReadFrom, Replica};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::tier::no_bucket;
use crate::api::{
    ActiveProducer, EpochEnd, ListOffsetRequest, ListedOffset, OffsetSpec, PartitionError, PartitionStatus,
};
use crate::partitions::state::command::{Command, EpochEndCommand, ListOffsetCommand};
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::{Hosted, Slot, Slots};

const NOT_FOUND: ListedOffset = ListedOffset {
    offset: Offset::NONE,
    timestamp: Timestamp::NONE,
    leader_epoch: LeaderEpoch::NONE,
};

pub(crate) fn list_offset(slots: &mut Slots, ctx: &mut Context, command: ListOffsetCommand) {
    let partition = command.request.partition;
    let Some(Slot::Ready(hosted, log)) = slots.get_mut(&partition) else {
        let _ = command.reply.send(Err(ctx.shared.hosting.not_hosted(partition)));
        return;
    };
    let reader = Reader::new(&hosted.replica, log);
    let target = match command.request.spec {
        OffsetSpec::AtOrAfter(target) => SearchTarget::AtOrAfter(target),
        _ => SearchTarget::Largest,
    };
    let answer = match known_offset(&hosted.replica, reader.local_start(), &command.request) {
        Ok(Some(listed)) => Ok(listed),
        Ok(None) => match reader.search(partition, target) {
            Ok(search) => return look_up(ctx, hosted, command, search),
            Err(failure) => Err(failure.code()),
        },
        Err(code) => Err(code),
    };
    let _ = command.reply.send(answer.map_err(|code| hosted.error(code)));
}

/// Answers requests that need no search; returns `None` for the others.
fn known_offset(
    replica: &Replica,
    local_start: Offset,
    request: &ListOffsetRequest,
) -> Result<Option<ListedOffset>, ErrorCode> {
    replica.check_read(request.current_leader_epoch, request.followers.into())?;
    let at = |offset| ListedOffset {
        offset,
        timestamp: Timestamp::NONE,
        leader_epoch: replica.epoch_at(offset),
    };
    let log_start = Offset::from(replica.log_start());
    Ok(Some(match (request.spec, replica.tier()) {
        (OffsetSpec::Latest, _) => {
            let latest = replica.latest_offset_answer(request.isolation)?;
            ListedOffset {
                offset: latest.offset,
                leader_epoch: latest.leader_epoch,
                ..NOT_FOUND
            }
        }
        (OffsetSpec::Earliest, _) => at(log_start),
        (OffsetSpec::EarliestLocal, _) => at(local_start),
        (OffsetSpec::LatestTiered | OffsetSpec::EarliestPendingUpload, Some(tier)) if tier.is_stale => {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        (OffsetSpec::LatestTiered, Some(tier)) if tier.end > log_start => at(Offset(tier.end.0 - 1)),
        // As in Kafka, there is no such offset unless a record that the client may read waits for its upload.
        (OffsetSpec::EarliestPendingUpload, Some(tier))
            if tier.end.max(log_start) < replica.fetch_bound(request.isolation) =>
        {
            at(tier.end.max(log_start))
        }
        (OffsetSpec::LatestTiered | OffsetSpec::EarliestPendingUpload, _) => NOT_FOUND,
        (OffsetSpec::MaxTimestamp | OffsetSpec::AtOrAfter(_), _) => return Ok(None),
    }))
}

fn look_up(ctx: &Context, hosted: &Hosted, command: ListOffsetCommand, search: Search) {
    let ListOffsetCommand { request, mut reply } = command;
    let latest = hosted.replica.latest_offset_answer(request.isolation);
    let latest = latest.map(|latest| latest.offset).map_err(|code| hosted.error(code));
    let bound = hosted.replica.fetch_bound(request.isolation);
    let (partition, inbox, name) = (hosted.id, ctx.inbox(), std::sync::Arc::clone(&hosted.name));
    let tier = ctx.shared.tier.clone();
    let job = move || {
        let found = match (search.run(), tier) {
            (Ok(Searched::Tiered(search)), Some(tier)) => {
                tier.clone().spawn(async move {
                    let found = tokio::select! {
                        found = tier.search(search) => found,
                        () = reply.closed() => return,
                    };
                    let _ = reply.send(listed(found, bound, latest));
                });
                return;
            }
            (Ok(Searched::Tiered(_)), None) => Err(no_bucket()),
            (Ok(Searched::Done(found)), _) => Ok(found),
            (Err(failure), _) => Err(failure),
        };
        if let Err(failure) = &found
            && let Some(event) = failure.report(&name)
        {
            let _ = inbox.push(Command::event(partition, event));
        }
        let _ = reply.send(listed(found, bound, latest));
    };
    // If the background threads are overloaded, the reply is dropped and the caller gets a timeout error.
    let _ = ctx.directory.threads.background.submit(job);
}

/// The producers that a replica remembers.
pub(crate) fn producers(
    slots: &Slots,
    ctx: &Context,
    partition: TopicPartition,
) -> Result<Vec<ActiveProducer>, PartitionError> {
    let Some(Slot::Ready(hosted, _) | Slot::Truncating(hosted, _)) = slots.get(&partition) else {
        return Err(ctx.shared.hosting.not_hosted(partition));
    };
    let known = hosted.replica.producers().iter().map(|(id, entry)| ActiveProducer {
        id,
        epoch: entry.epoch,
        last_sequence: entry.last_sequence(),
        last_seen: entry.last_seen,
        last_timestamp: entry.batches.back().map(|batch| batch.max_timestamp),
        coordinator_epoch: entry.coordinator_epoch,
        transaction_start: entry.transaction_start,
    });
    Ok(known.collect())
}

/// Records at or above the bound count as not found. If the bound itself is not certain yet, that error is returned
/// instead.
fn listed(
    found: Result<Option<TimestampOffset>, ReadFailure>,
    bound: Offset,
    latest: Result<Offset, PartitionError>,
) -> Result<ListedOffset, PartitionError> {
    match found {
        Ok(Some(found)) if found.offset < bound => Ok(ListedOffset {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        }),
        Ok(_) => latest.map(|_| NOT_FOUND),
        Err(failure) => Err(failure.code().into()),
    }
}

pub(crate) fn epoch_end(slots: &Slots, ctx: &Context, command: EpochEndCommand) {
    let request = command.request;
    let Some(Slot::Ready(hosted, _)) = slots.get(&request.partition) else {
        let _ = command
            .reply
            .send(Err(ctx.shared.hosting.not_hosted(request.partition)));
        return;
    };
    let checked = hosted
        .replica
        .check_read(request.current_leader_epoch, ReadFrom::Leader);
    let answer = checked.map_err(|code| hosted.error(code)).map(|()| {
        let unknown = EpochEnd {
            epoch: LeaderEpoch::NONE,
            end_offset: Offset::NONE,
        };
        hosted.replica.end_of_epoch(request.leader_epoch).unwrap_or(unknown)
    });
    let _ = command.reply.send(answer);
}

pub(crate) fn statuses(slots: &Slots) -> Vec<PartitionStatus> {
    let status = |slot: &Slot| match slot {
        Slot::Ready(hosted, log) => Some(hosted.status(Some(log))),
        Slot::Truncating(hosted, _) => Some(hosted.status(None)),
        Slot::Opening(_) => None,
    };
    let mut statuses = Vec::with_capacity(slots.len());
    statuses.extend(slots.values().filter_map(status));
    statuses
}
