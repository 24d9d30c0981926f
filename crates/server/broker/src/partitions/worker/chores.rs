//! The work on a worker's logs that nobody waits for. [`crate::pace::chores`] decides when it runs.

use klamm_types::TopicPartition;

use super::Worker;
use crate::partitions::state::hosted::Slot;
use crate::partitions::upkeep::retention;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    /// Frees the files, the reserved space and the memory of a log, if it is still idle.
    Release(TopicPartition),
    /// Deletes expired segments.
    Retain(TopicPartition),
}

impl Worker {
    pub(super) fn do_chores(&mut self) {
        if self.chores.deadline().is_none() {
            return;
        }
        loop {
            self.ctx.begin();
            match self.chores.next(self.ctx.now.moment) {
                Some(Chore::Release(partition)) => self.release_if_idle(partition),
                Some(Chore::Retain(partition)) => self.retain(partition),
                None => return,
            }
        }
    }

    pub(super) fn retain(&mut self, partition: TopicPartition) {
        let event = retention::retain(&mut self.slots, &mut self.ctx, partition);
        self.feed_all(event.map(|event| (partition, event)));
    }

    fn release_if_idle(&mut self, partition: TopicPartition) {
        if let Some(Slot::Ready(hosted, log)) = self.slots.get_mut(&partition)
            && !hosted.touched
        {
            log.release_files();
            hosted.traces.shrink();
            // An unsynced segment stays open. The end of its sync touches the partition, so this chore runs again.
            self.ctx.flusher.sync(self.ctx.now.moment, partition, &self.slots);
            self.run_flush_tasks();
        }
    }
}
