//! Deletes expired segments.

use std::sync::Arc;
use std::time::Duration;

use klamm_partition::chain;
use klamm_replication::Event;
use klamm_types::{LogStartOffset, TopicPartition};

use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::{Slot, Slots};

/// The segments that one command deletes. Each costs a sync, during which the worker's other partitions wait.
const SEGMENTS_MAX: usize = 4;

/// Checks the log of a partition. Returns the event of its new log start, if it has one.
pub(crate) fn retain(slots: &mut Slots, ctx: &mut Context, partition: TopicPartition) -> Option<Event> {
    let Some(Slot::Ready(hosted, log)) = slots.get_mut(&partition) else {
        return None;
    };
    let wall = ctx.shared.clock.now().wall;
    match log.delete_oldest_segments(wall, hosted.replica.high_watermark(), SEGMENTS_MAX) {
        Ok(retired) => {
            let retired = retired?;
            if retired.segments.len() == SEGMENTS_MAX {
                let _ = ctx.inbox().push(Command::Retain(partition));
            }
            ctx.shared.metrics.segments_deleted.add(retired.segments.len() as u64);
            let delay = Duration::from_millis(retired.remove.delay_ms);
            Arc::clone(&ctx.shared).remove_later(delay, move |shared| shared.remove_segments(retired.remove));
            ctx.touch(hosted);
            let log_start = LogStartOffset::from(retired.log_start_offset);
            Some(Event::LogStartAdvanced { log_start })
        }
        Err(error) => {
            let cause = chain(&error);
            tracing::warn!(partition = &*hosted.name, error = cause, "deleting old segments failed");
            None
        }
    }
}
