//! Deletes expired segments.

use std::time::Duration;

use klamm_log::Pressure;
use klamm_partition::delete_expired;
use klamm_replication::Event;
use klamm_types::TopicPartition;

use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::{Slot, Slots};
use crate::space::Level;

/// Checks the log of a partition. Returns the event of its new local start, if it has one.
pub(crate) fn retain(slots: &mut Slots, ctx: &mut Context, partition: TopicPartition) -> Option<Event> {
    let Some(Slot::Ready(hosted, log)) = slots.get_mut(&partition) else {
        return None;
    };
    if hosted.truncations.unfinished().is_some() {
        // The segment that is to be truncated must still exist when the truncation is tried again.
        return None;
    }
    let pressure = if ctx.directory.space.level() >= Level::Low {
        Pressure::LowDisk
    } else {
        Pressure::None
    };
    let expired = delete_expired(
        log,
        &hosted.name,
        &hosted.replica,
        ctx.shared.clock.wall().for_expiry(),
        pressure,
        ctx.shared
            .compaction_holds
            .keeps_from(partition, ctx.shared.clock.moment()),
    )?;
    if expired.has_more {
        let _ = ctx.inbox().push(Command::Retain(partition));
    }
    ctx.shared.metrics.segments_deleted.add(expired.segments as u64);
    if let Some(remove) = expired.remove {
        let delay = Duration::from_millis(remove.delay_ms);
        ctx.directory
            .remove_later(delay, move |directory| directory.remove_segments(remove));
    }
    ctx.touch(hosted);
    Some(expired.event)
}
