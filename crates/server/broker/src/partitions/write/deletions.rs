//! DeleteRecords on a worker: who waits for an answer, and the log starts that must be on the disk before it. The
//! checkpoint files hold the log starts of all partitions, so many deletions share one write.

use std::sync::Arc;

use klamm_log::Log;
use klamm_replication::event::DeleteRecords;
use klamm_replication::{Event, RequestId};
use klamm_types::{ErrorCode, LogStartOffset, chain};

use crate::partitions::state::command::DeleteRecordsCommand;
use crate::partitions::state::context::Context;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::hosted::Hosted;
use crate::partitions::state::shared::Shared;

/// Notes who waits for the answer, and returns what to ask the core.
pub(crate) fn begin(ctx: &mut Context, hosted: &mut Hosted, command: DeleteRecordsCommand) -> DeleteRecords {
    let DeleteRecordsCommand { request, reply } = command;
    let id = ctx.next_request();
    hosted.deletions.insert(id, reply);
    DeleteRecords {
        request: id,
        before: request.before,
        timeout: request.timeout,
    }
}

pub(crate) fn complete(hosted: &mut Hosted, request: RequestId, result: Result<LogStartOffset, ErrorCode>) {
    if let Some(reply) = hosted.deletions.remove(&request) {
        // The client may have disconnected.
        let _ = reply.send(result.map_err(|code| hosted.error(code)));
    }
}

/// Stores the log start of a partition on a background thread.
pub(crate) fn store(ctx: &Context, hosted: &Hosted, log: &Log, log_start: LogStartOffset) {
    // The core of a log that has failed is about to stop.
    let Some(checkpoint) = hosted.checkpoint(log) else {
        return;
    };
    ctx.directory.data.checkpoints.update(hosted.id, checkpoint);
    ctx.directory.unstored.log_starts.lock().push((hosted.id, log_start));
    let (shared, directory) = (Arc::clone(&ctx.shared), Arc::clone(&ctx.directory));
    let second_copy = log.log_start_job();
    ctx.directory.threads.background.submit_required(move || {
        // An earlier job, or the housekeeper, may have taken this log start along.
        if !directory.unstored.log_starts.lock().is_empty() {
            write(&shared, &directory);
        }
        if let Some(job) = second_copy {
            job.run();
        }
    });
}

/// Writes the checkpoints, and tells the cores whose log starts are on the disk now. If the disk refuses, the
/// housekeeper's next checkpoint is the next attempt.
pub(crate) fn write(shared: &Shared, directory: &Directory) {
    let taken = std::mem::take(&mut *directory.unstored.log_starts.lock());
    match directory.data.checkpoints.write() {
        Ok(()) => {
            let stored = taken
                .into_iter()
                .map(|(partition, log_start)| (partition, Event::LogStartStored { log_start }));
            shared.workers.send_events(stored, None, None);
        }
        Err(error) => {
            directory.unstored.log_starts.lock().extend(taken);
            tracing::error!(error = chain(&error), "writing the checkpoints failed");
            directory.health.fail_for("writing the checkpoints", &error.source);
        }
    }
}
