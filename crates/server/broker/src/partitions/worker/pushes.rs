//! Continues the pushes that have waited for the disk, or for room on their stream.

use std::sync::Arc;

use super::Worker;
use crate::partitions::replicate::push;
use crate::partitions::state::command::{Command, PendingPush};
use crate::partitions::state::hosted::Slot;
use crate::replica_streams::StreamHost;
use crate::replica_streams::queued::QueuedBytes;

impl Worker {
    /// Starts at least one push, so that the workers that share a stream take turns.
    pub(super) fn stream_has_room(&mut self, stream: &Arc<QueuedBytes>) {
        let limit = self.ctx.shared.stream_bytes_max();
        while let Some(pending) = self.ctx.waiting_pushes.next(stream) {
            self.continue_push(pending);
            if stream.is_full(limit) {
                return push::wait_for_room(&self.ctx, stream);
            }
        }
    }

    pub(super) fn continue_push(&mut self, pending: PendingPush) {
        let partition = pending.partition;
        match self.slots.get_mut(&partition) {
            Some(Slot::Ready(hosted, log)) => {
                let event = match pending.read {
                    Some((result, _expected)) => Some(push::finish(&mut self.ctx, hosted, pending.push, result)),
                    None => push::resume(&mut self.ctx, hosted, log, pending.push),
                };
                self.feed_all(event.map(|event| (partition, event)));
            }
            Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                waiting.push_back(Command::Push(Box::new(pending)));
            }
            // The replica has moved to another data directory, and its core still waits for the push.
            None if self.ctx.shared.workers.owner(partition) != self.ctx.index => {
                self.ctx
                    .shared
                    .workers
                    .send(partition, Command::Push(Box::new(pending)));
            }
            None => {}
        }
    }
}
