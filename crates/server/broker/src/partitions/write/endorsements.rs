//! Stores endorsements on a background thread. The partitions that ask during one write share the next one.

use std::sync::Arc;

use klamm_replication::{Endorsements, Event};
use klamm_types::{TopicPartition, chain};

use crate::partitions::state::context::Context;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;

pub(crate) fn store(ctx: &Context, partition: TopicPartition, endorsements: Endorsements) {
    let file = &ctx.directory.data.checkpoints.endorsements;
    file.set(partition, endorsements.clone());
    let mut waiting = ctx.directory.unstored.endorsements.lock();
    waiting.push((partition, endorsements));
    if waiting.len() == 1 {
        let (shared, directory) = (Arc::clone(&ctx.shared), Arc::clone(&ctx.directory));
        let threads = &ctx.directory.threads.background;
        threads.submit_required(move || write(&shared, &directory));
    }
}

/// Writes the waiting endorsements, and tells their cores. If the disk refuses, the housekeeper tries again.
pub(crate) fn write(shared: &Shared, directory: &Directory) {
    let _turn = directory.unstored.endorsement_writer.lock();
    let taken = std::mem::take(&mut *directory.unstored.endorsements.lock());
    if taken.is_empty() {
        return;
    }
    match directory.data.checkpoints.endorsements.write() {
        Ok(()) => {
            let stored = taken.into_iter().map(|(id, one)| (id, Event::EndorsementsStored(one)));
            shared.workers.send_events(stored, None, None);
        }
        Err(error) => {
            directory.unstored.endorsements.lock().extend(taken);
            // The periodic checkpoint writes this file too, and logs a lasting failure as an error.
            tracing::debug!(error = chain(&error), "storing endorsements failed");
            directory.health.fail_for("writing the checkpoints", &error.source);
        }
    }
}
