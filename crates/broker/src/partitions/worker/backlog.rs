//! Batches that wait for their turn, so that a flood delays only its own partitions.
//!
//! Acknowledgements, metadata and fetches overtake the backlog, which to the core looks like a delay in the network.
//! The batches of one partition keep their order, and partitions take turns.

use klamm_replication::Event;
use klamm_types::TopicPartition;

use super::{ROUND_MAX, ROUND_TIME_MAX, Worker};
use crate::partitions::state::hosted::{Incoming, Slot};

/// Of the commands that the worker takes at once, batches of this many bytes skip the backlog.
pub(super) const DIRECT_BYTES_MAX: usize = 256 << 10;

impl Worker {
    /// Appends batches at once if they are small and nothing is ahead of them, and otherwise queues them.
    pub(super) fn receive(&mut self, partition: TopicPartition, incoming: Incoming) {
        if let Some(Slot::Ready(hosted, _)) = self.slots.get_mut(&partition) {
            let is_next = hosted.backlog.is_empty() && hosted.replica.has_room();
            match self.direct_bytes.checked_sub(incoming.size()).filter(|_| is_next) {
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
            // The partition's next step offers it another turn.
            let next = match self.slots.get_mut(&partition) {
                Some(Slot::Ready(hosted, _)) => {
                    hosted.has_turn = false;
                    hosted.replica.has_room().then(|| hosted.backlog.pop_front()).flatten()
                }
                Some(Slot::Cutting(hosted, _)) => {
                    hosted.has_turn = false;
                    None
                }
                Some(Slot::Opening(_)) | None => None,
            };
            if let Some(incoming) = next {
                self.append(partition, incoming);
            }
            self.ctx.begin();
            if self.ctx.now.moment >= end {
                return;
            }
        }
    }

    fn append(&mut self, partition: TopicPartition, incoming: Incoming) {
        match incoming {
            Incoming::Produced(produce) => self.produce(produce),
            Incoming::Replicated(batches) => self.feed(partition, Event::ReplicaBatches(batches)),
        }
    }
}
