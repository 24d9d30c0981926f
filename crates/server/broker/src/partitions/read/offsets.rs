//! ListOffsets, OffsetForLeaderEpoch and partition statuses, on the worker that owns the partitions.
//!
//! What the core knows is answered at once; timestamps are looked up by a background thread.

use klamm_log::{TimestampLookup, TimestampOffset};
use klamm_partition::{ReadFailure, Reader};
use klamm_replication::ReadFrom;
use klamm_types::{LeaderEpoch, Offset, Timestamp, TopicPartition};

use crate::api::{ActiveProducer, EpochEnd, ListedOffset, OffsetSpec, PartitionError, PartitionStatus};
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
    let known = match known_offset(hosted, &command) {
        Ok(known) => known,
        Err(error) => {
            let _ = command.reply.send(Err(error));
            return;
        }
    };
    let reader = Reader::new(&hosted.replica, log);
    let lookup = match (known, command.request.spec) {
        (Some(listed), _) => {
            let _ = command.reply.send(Ok(listed));
            return;
        }
        (None, OffsetSpec::AtOrAfter(target)) => reader.offset_for_timestamp(target),
        (None, _) => reader.max_timestamp_offset(),
    };
    look_up(ctx, hosted, command, lookup);
}

/// Answers requests that need no search in the log; returns `None` for the others.
fn known_offset(hosted: &Hosted, command: &ListOffsetCommand) -> Result<Option<ListedOffset>, PartitionError> {
    let request = &command.request;
    let checked = hosted
        .replica
        .check_read(request.current_leader_epoch, request.followers.into());
    checked.map_err(|code| hosted.error(code))?;
    let at = |offset, leader_epoch| {
        Some(ListedOffset {
            offset,
            timestamp: Timestamp::NONE,
            leader_epoch,
        })
    };
    Ok(match request.spec {
        OffsetSpec::Latest => {
            let latest = hosted
                .replica
                .latest_offset_answer(request.isolation)
                .map_err(|code| hosted.error(code))?;
            at(latest.offset, latest.leader_epoch)
        }
        OffsetSpec::Earliest | OffsetSpec::EarliestLocal => {
            let start = Offset::from(hosted.replica.log_start());
            at(start, hosted.replica.epoch_at(start))
        }
        OffsetSpec::LatestTiered | OffsetSpec::EarliestPendingUpload => Some(NOT_FOUND),
        OffsetSpec::MaxTimestamp | OffsetSpec::AtOrAfter(_) => None,
    })
}

fn look_up(ctx: &Context, hosted: &Hosted, command: ListOffsetCommand, lookup: TimestampLookup) {
    let latest = hosted.replica.latest_offset_answer(command.request.isolation);
    let latest = latest.map(|latest| latest.offset).map_err(|code| hosted.error(code));
    let bound = hosted.replica.fetch_bound(command.request.isolation);
    let (partition, inbox, name) = (hosted.id, ctx.inbox(), std::sync::Arc::clone(&hosted.name));
    let job = move || {
        let found = lookup.run().map_err(ReadFailure::from);
        if let Err(failure) = &found
            && let Some(event) = failure.report(&name)
        {
            let _ = inbox.push(Command::event(partition, event));
        }
        let _ = command.reply.send(listed(found, bound, latest));
    };
    // If the background threads are overloaded, the reply is dropped and the caller gets a timeout error.
    let _ = ctx.shared.threads.background.submit(job);
}

/// The producers that a replica remembers.
pub(crate) fn producers(
    slots: &Slots,
    ctx: &Context,
    partition: TopicPartition,
) -> Result<Vec<ActiveProducer>, PartitionError> {
    let Some(Slot::Ready(hosted, _) | Slot::Cutting(hosted, _)) = slots.get(&partition) else {
        return Err(ctx.shared.hosting.not_hosted(partition));
    };
    let known = hosted.replica.producers().iter().map(|(id, entry)| ActiveProducer {
        id,
        epoch: entry.epoch,
        last_sequence: entry.last_sequence(),
        last_timestamp: entry.last_seen,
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
        Slot::Cutting(hosted, _) => Some(hosted.status(None)),
        Slot::Opening(_) => None,
    };
    slots.values().filter_map(status).collect()
}
