//! Runs the compactions that [`Compaction`] schedules, on threads that pause for appends.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_log::{CompactionJob, CompactionOutcome, Log};
use klamm_partition::worker::{Compaction, CompactionStep};
use klamm_replication::Event;
use klamm_types::{Moment, PartitionId, TopicPartition};

use crate::pace::background::Piece;
use crate::partitions::state::command::{Command, CompactionResult};
use crate::partitions::state::context::Context;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::hosted::{Hosted, Slot, Slots};
use crate::partitions::state::shared::Shared;
use crate::space::Level;

/// Shorter pauses are added to the next one.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// Starts compacting the logs that are worth it.
pub(crate) fn compact(slots: &mut Slots, ctx: &mut Context) {
    // A run both sets and applies the expiry times of tombstones.
    if ctx.shared.clock.wall().pauses_expiry {
        return;
    }
    let now = ctx.shared.clock.now();
    for partition in compacted_partitions(&ctx.shared) {
        let Some(Slot::Ready(hosted, log)) = slots.get_mut(&partition) else {
            continue;
        };
        let (holds, space) = (&ctx.shared.compaction_holds, || {
            usable_space(&ctx.shared, &ctx.directory)
        });
        let Some(job) = hosted
            .compaction
            .start(partition, (&hosted.replica, log), holds, now, space)
        else {
            continue;
        };
        if begin(ctx, partition, job) {
            ctx.touch(hosted);
        } else {
            hosted.compaction = Compaction::Resting;
        }
    }
}

/// The partitions of all compacted topics, so that the periodic check does not visit the other logs.
fn compacted_partitions(shared: &Shared) -> Vec<TopicPartition> {
    let (image, settings) = (shared.hosting.image.load(), shared.hosting.settings.load());
    let compacted = settings
        .iter()
        .filter(|(_, settings)| settings.log.compaction.is_some());
    let mut partitions = Vec::new();
    for topic in compacted.filter_map(|(&id, _)| image.topic(id)) {
        partitions.extend((0..).take(topic.partitions.len()).map(|number| TopicPartition {
            topic: topic.id,
            partition: PartitionId(number),
        }));
    }
    partitions
}

/// Handles the end of a run, or continues a partly finished exchange. Returns an event for the partition's core, if
/// any.
pub(crate) fn compacted(slots: &mut Slots, ctx: &mut Context, compacted: CompactionResult) -> Option<Event> {
    match slots.get_mut(&compacted.partition) {
        Some(Slot::Ready(hosted, log)) => exchange(ctx, hosted, log, compacted),
        Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
            waiting.push_back(Command::Compacted(Box::new(compacted)));
            None
        }
        // The next start removes the files that the run has written, if the directory still exists.
        None => None,
    }
}

/// Returns false if too many logs are queued already.
fn begin(ctx: &Context, partition: TopicPartition, job: CompactionJob) -> bool {
    let (shared, directory, inbox) = (Arc::clone(&ctx.shared), Arc::clone(&ctx.directory), ctx.inbox());
    let submitted = ctx.directory.threads.compactions.submit(move || {
        let pauses = Pauses::new(&shared, &directory);
        let capacity = shared.config.capacity;
        let job = job.with_memory(capacity.compaction_bytes / capacity.compaction_threads / shared.directories.len());
        let result = job.within(usable_space(&shared, &directory)).run(&|bytes| {
            pauses.after(bytes);
            // The new files are removed when a run is stopped.
            !directory.threads.ending.load(Ordering::Relaxed) && directory.space.level() < Level::ReadOnly
        });
        // The worker may have ended.
        let _ = inbox.push(Command::Compacted(Box::new(CompactionResult { partition, result })));
    });
    submitted.is_ok()
}

/// The disk space that a run may use now.
fn usable_space(shared: &Shared, directory: &Directory) -> u64 {
    let room = directory.space.room();
    // The housekeeper's last measurement does not include the files of the previous run.
    let measured = directory.data.disk.space(&directory.data.path);
    room.thresholds
        .for_compaction(measured.map_or(room.available, |space| space.available))
        / shared.config.capacity.compaction_threads as u64
}

/// Pauses a run between its pieces.
struct Pauses<'a> {
    shared: &'a Shared,
    directory: &'a Directory,
    /// When the last pause ended.
    resumed: Cell<Moment>,
    /// How many bytes the broker had appended when it began.
    appended: Cell<u64>,
}

impl<'a> Pauses<'a> {
    fn new(shared: &'a Shared, directory: &'a Directory) -> Pauses<'a> {
        Pauses {
            shared,
            directory,
            resumed: Cell::new(shared.clock.moment()),
            appended: Cell::new(shared.metrics.appended_bytes.get()),
        }
    }

    fn after(&self, bytes_read: u64) {
        let shared = self.shared;
        let (now, appended) = (shared.clock.moment(), shared.metrics.appended_bytes.get());
        let piece = Piece {
            bytes_read,
            took: now.since(self.resumed.get()),
            beside_appends: self.appended.replace(appended) != appended,
        };
        let is_urgent = self.directory.space.level() != Level::Ample;
        let wait = self
            .directory
            .threads
            .background_pace
            .lock()
            .pause(now, piece, is_urgent);
        if wait > PAUSE_MIN {
            std::thread::sleep(wait);
            shared.metrics.compaction_pause_seconds.observe(wait);
        }
        self.resumed.set(shared.clock.moment());
    }
}

fn exchange(ctx: &mut Context, hosted: &mut Hosted, log: &mut Log, compacted: CompactionResult) -> Option<Event> {
    let space = || usable_space(&ctx.shared, &ctx.directory);
    let (step, event) = hosted
        .compaction
        .finish(&hosted.name, log, compacted.result, ctx.now.moment, space);
    if let Some(remove) = log.take_replaced() {
        let delay = Duration::from_millis(remove.delay_ms);
        ctx.directory
            .remove_later(delay, move |directory| directory.remove_segments(remove));
    }
    match step {
        CompactionStep::Partly(rest) => {
            let (partition, result) = (hosted.id, Ok(rest));
            let _ = ctx
                .inbox()
                .push(Command::Compacted(Box::new(CompactionResult { partition, result })));
        }
        CompactionStep::Done(outcome) => {
            ctx.touch(hosted);
            note(ctx, hosted, outcome);
        }
        CompactionStep::Failed => ctx.shared.metrics.compaction_failures.add(1),
        CompactionStep::Cancelled => {}
    }
    event
}

fn note(ctx: &Context, hosted: &Hosted, outcome: CompactionOutcome) {
    let metrics = &ctx.shared.metrics;
    metrics.compactions.add(1);
    metrics.compacted_segments.add(outcome.segments as u64);
    metrics.compaction_read_bytes.add(outcome.bytes_read);
    metrics.compaction_freed_bytes.add(outcome.bytes_freed);
    tracing::debug!(partition = &*hosted.name, ?outcome, "a log was compacted");
}
