//! Sets and removes the mark of unflushed records, on a background thread.
//!
//! The core decides when. This code makes sure that a delayed job never touches the directory of another partition with
//! the same name.

use std::sync::Arc;

use klamm_log::{Disk, DiskError, Log, UnflushedMark};
use klamm_partition::fault_of;
use klamm_replication::Event;
use klamm_types::chain;

use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;

/// What to do with the mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Set,
    Remove,
}

impl Change {
    fn perform(self, disk: &dyn Disk, dir: &std::path::Path) -> Result<(), DiskError> {
        match self {
            Change::Set => UnflushedMark::set(disk, dir),
            Change::Remove => UnflushedMark::remove(disk, dir),
        }
    }

    fn done(self) -> Event {
        match self {
            Change::Set => Event::UnflushedMarkSet,
            Change::Remove => Event::UnflushedMarkRemoved,
        }
    }
}

/// Once the mark is set, appended records count, so they must survive the death of this process.
pub(crate) fn set(ctx: &Context, hosted: &Hosted, log: &Log) -> Option<Event> {
    if let Err(error) = log.write_deferred() {
        tracing::error!(partition = &*hosted.name, error = chain(&error), "appending failed");
        return Some(Event::DiskFailed(fault_of(&error)));
    }
    change(ctx, hosted, log, Change::Set);
    None
}

pub(crate) fn remove(ctx: &Context, hosted: &Hosted, log: &Log) {
    change(ctx, hosted, log, Change::Remove);
}

/// Changes the mark on a background thread. The core has at most one change per partition in progress, which bounds the
/// number of jobs.
fn change(ctx: &Context, hosted: &Hosted, log: &Log, change: Change) {
    let (disk, dir) = (Arc::clone(log.disk()), log.dir().to_owned());
    let (inbox, gate) = (ctx.inbox(), Arc::clone(&hosted.mark_gate));
    let (partition, name) = (hosted.id, Arc::clone(&hosted.name));
    ctx.directory.threads.background.submit_required(move || {
        let changed = gate.pass(|| change.perform(disk.as_ref(), &dir));
        let event = match changed {
            Ok(()) => change.done(),
            Err(error) if error.is_shortage() => Event::UnflushedMarkFailed(fault_of(&error)),
            Err(error) => {
                tracing::error!(
                    partition = &*name,
                    error = chain(&error),
                    "updating the marker for unflushed records failed"
                );
                Event::UnflushedMarkFailed(fault_of(&error))
            }
        };
        // The worker may have ended.
        let _ = inbox.push(Command::event(partition, event));
    });
}
