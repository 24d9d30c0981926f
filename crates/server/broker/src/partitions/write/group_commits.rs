//! Runs the tasks of a directory's journal: its writes on the journal thread, and its messages to the workers.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use klamm_hosting::syncs::Outcome;
use klamm_log::{JournalWrite, Spare};
use klamm_partition::JournalTask;
use klamm_types::TopicPartition;

use crate::pace::background::BackgroundPace;
use crate::partitions::state::command::Command;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;
use crate::partitions::state::slow_log::Operation;

/// Has the journal thread write the waiting parts once a cohort is complete.
pub(crate) fn request(shared: &Arc<Shared>, directory: &Arc<Directory>) {
    if !shared.workers.trigger(directory.number).request() {
        return;
    }
    let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
    directory.threads.journal.submit_required(move || {
        while shared.workers.trigger(here.number).wait() {
            if let Some(next) = start(&shared, &here) {
                write(&shared, &here, next);
            }
        }
    });
}

/// Like [`request`], without waiting for a cohort.
pub(crate) fn request_now(shared: &Arc<Shared>, directory: &Arc<Directory>) {
    request(shared, directory);
    shared.workers.trigger(directory.number).fire();
}

/// Takes the next write, which the caller MUST run.
pub(crate) fn start(shared: &Arc<Shared>, directory: &Directory) -> Option<JournalWrite> {
    let now = shared.clock.moment();
    let write = dispatch(shared, directory, directory.writes.journal.start(now))?;
    directory.writes.journal_write.busy(now);
    Some(write)
}

/// Waits for the disk, and tells the workers. They usually have their next parts ready, so the next write waits for them.
pub(crate) fn write(shared: &Arc<Shared>, directory: &Arc<Directory>, write: JournalWrite) {
    let outcomes = finish(shared, directory, write.run());
    if directory.writes.journal.has_waiting_parts() {
        request(shared, directory);
    }
    let trigger = shared.workers.trigger(directory.number);
    trigger.postpone();
    let cohort = trigger.cohort();
    for (worker, outcome) in outcomes {
        shared
            .workers
            .push(worker, Command::Settle(outcome), Some(Arc::clone(&cohort)));
    }
}

/// Ends a write, and returns the outcome for each of its workers.
pub(crate) fn finish(shared: &Shared, directory: &Directory, result: io::Result<Spare>) -> Vec<(usize, Outcome)> {
    stop_timer(shared, directory);
    match &result {
        Ok(_) => shared.metrics.journal_rounds.add(1),
        // The segments can do without another volume.
        Err(_) if shared.config.journal_dir.is_some() => {}
        Err(error) => directory.health.fail_for("writing the journal", error),
    }
    directory.writes.journal.written(shared.clock.moment(), result)
}

/// Notes how long the running write has taken, unless that is already done.
pub(crate) fn stop_timer(shared: &Shared, directory: &Directory) {
    let Some(begun) = directory.writes.journal_write.busy_since() else {
        return;
    };
    directory.writes.journal_write.idle();
    let now = shared.clock.moment();
    let took = now.since(begun);
    shared.metrics.flush_seconds.observe(took);
    shared.waits.add_sync(took);
    let folder = shared.config.journal_dir.as_ref().unwrap_or(&directory.data.path);
    shared.slow_log.operation(Operation::JournalWrite, folder, took);
    directory.writes.waited(now, took);
    if BackgroundPace::is_held_up(took) {
        directory.threads.background_pace.lock().held_up(now);
    }
}

/// Runs all tasks but a write, which it returns.
fn dispatch(shared: &Arc<Shared>, directory: &Directory, tasks: Vec<JournalTask>) -> Option<JournalWrite> {
    let (mut next, number) = (None, directory.number);
    for task in tasks {
        match task {
            JournalTask::Write(write) => next = Some(write),
            JournalTask::Settle(worker, outcome) => shared.workers.push(worker, Command::Settle(outcome), None),
            JournalTask::Sync(partitions) => order_syncs(shared, directory, partitions),
            JournalTask::Tick(delay) => shared.after(delay, move |shared| {
                let directory = &shared.directories[number];
                order_syncs(shared, directory, directory.writes.journal.tick(shared.clock.moment()));
                request_now(shared, directory);
            }),
        }
    }
    next
}

pub(crate) fn order_syncs(shared: &Shared, directory: &Directory, partitions: Vec<TopicPartition>) {
    // A resumed journal may name a partition that is not hosted. Its worker must not change while the order is queued.
    shared.workers.table.assign(partitions.iter().copied());
    let mut by_worker: BTreeMap<usize, Vec<_>> = BTreeMap::new();
    for partition in partitions {
        by_worker
            .entry(shared.workers.table.worker(partition))
            .or_default()
            .push(partition);
    }
    for (worker, own) in by_worker {
        shared
            .workers
            .push(directory.workers.start + worker, Command::Sync(own), None);
    }
}
