//! Appends batches in the order that [`klamm_partition::worker::Turns`] decides.

use klamm_partition::worker::Turn;
use klamm_replication::Event;
use klamm_types::TopicPartition;

use super::{ITERATION_MAX, ITERATION_TIME_MAX, Worker};
use crate::partitions::state::hosted::{Incoming, Slot};

impl Worker {
    pub(super) fn receive(&mut self, partition: TopicPartition, incoming: Incoming) {
        let (turns, size) = (&mut self.ctx.turns, incoming.size());
        if let Some(Slot::Ready(hosted, _)) = self.slots.get_mut(&partition)
            && !turns.lets_pass(&hosted.replica, &hosted.backlog, size)
        {
            return turns.push(&hosted.replica, &mut hosted.backlog, incoming, size);
        }
        self.append(partition, incoming);
    }

    /// Appends queued batches for a moment.
    pub(super) fn take_turns(&mut self) {
        let end = self.ctx.now.moment + ITERATION_TIME_MAX;
        for _ in 0..ITERATION_MAX {
            let Some(turn) = self.ctx.turns.begin_turn() else {
                return;
            };
            self.take_turn(turn);
            if self.ctx.now.moment >= end {
                return;
            }
        }
    }

    fn take_turn(&mut self, mut turn: Turn) {
        loop {
            let incoming = match self.slots.get_mut(&turn.partition) {
                Some(Slot::Ready(hosted, _)) => turn.take(&mut self.ctx.turns, &hosted.replica, &mut hosted.backlog),
                Some(Slot::Truncating(hosted, _)) => return hosted.backlog.end_turn(),
                Some(Slot::Opening(_)) | None => None,
            };
            let Some(incoming) = incoming else { return };
            self.append(turn.partition, incoming);
            self.ctx.begin();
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
