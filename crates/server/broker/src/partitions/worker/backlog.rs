//! Batches that wait for their turn, so that a flood delays only its own partitions.
//!
//! Acknowledgements, metadata and fetches overtake the backlog, which to the core looks like a delay in the network.
//! The batches of one partition keep their order, and partitions take turns.

use klamm_replication::Event;
use klamm_types::TopicPartition;

use super::{ROUND_MAX, ROUND_TIME_MAX, Worker};
use crate::partitions::state::hosted::{Incoming, Slot};

/// Of the commands that the worker takes at once, batches of this many bytes skip the backlog.
pub(super) const DIRECT_BYTES_MAX: usize = 2 << 20;
/// Larger batches never skip the backlog.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// A turn ends after this many bytes, so that small batches get the same share of the disk as large ones.
const TURN_BYTES: usize = 400 << 10;

impl Worker {
    /// Appends batches at once if they are small and nothing is ahead of them, and otherwise queues them.
    pub(super) fn receive(&mut self, partition: TopicPartition, incoming: Incoming) {
        if let Some(Slot::Ready(hosted, _)) = self.slots.get_mut(&partition) {
            let size = incoming.size();
            let may_skip = size <= SMALL_BYTES_MAX && hosted.backlog.is_empty() && hosted.replica.has_room();
            match self.direct_bytes.checked_sub(size).filter(|_| may_skip) {
                Some(left) => self.direct_bytes = left,
                None => {
                    hosted.backlog.push_back(incoming);
                    self.ctx.offer_turn(hosted);
                    return;
                }
            }
        }
        self.append(partition, incoming);
    }

    /// Appends queued batches for a moment.
    pub(super) fn take_turns(&mut self) {
        let end = self.ctx.now.moment + ROUND_TIME_MAX;
        for _ in 0..ROUND_MAX {
            let Some(partition) = self.ctx.turns.pop_front() else {
                return;
            };
            self.take_turn(partition);
            if self.ctx.now.moment >= end {
                return;
            }
        }
    }

    fn take_turn(&mut self, partition: TopicPartition) {
        let mut bytes = 0;
        while bytes < TURN_BYTES
            && let Some(Slot::Ready(hosted, _)) = self.slots.get_mut(&partition)
            && hosted.replica.has_room()
            && let Some(incoming) = hosted.backlog.pop_front()
        {
            // Even a tiny batch costs a system call.
            bytes += incoming.size().max(1 << 10);
            self.append(partition, incoming);
            self.ctx.begin();
        }
        match self.slots.get_mut(&partition) {
            Some(Slot::Ready(hosted, _)) => {
                hosted.has_turn = false;
                self.ctx.offer_turn(hosted);
            }
            // The step after the cut offers another turn.
            Some(Slot::Cutting(hosted, _)) => hosted.has_turn = false,
            Some(Slot::Opening(_)) | None => {}
        }
    }

    fn append(&mut self, partition: TopicPartition, incoming: Incoming) {
        match incoming {
            Incoming::Produced(produce) => self.produce(produce),
            Incoming::Mirrored(command) => self.mirror(*command),
            Incoming::Replicated { batches, .. } => self.feed(partition, Event::ReplicaBatches(batches)),
        }
    }
}
