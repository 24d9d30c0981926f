//! The worker's part in a checkpoint.

use klamm_replication::Event;

use super::Worker;
use super::chores::Chore;
use crate::partitions::state::command::Applying;
use crate::partitions::state::hosted::Slot;

impl Worker {
    /// Hands the partitions' offsets to the checkpoints, and has the cores flush the rest so that recovery points
    /// advance. Partitions that were not touched since the last call will close their files.
    pub(super) fn checkpoint(&mut self, _applying: Applying) {
        self.producers.sweep(&mut self.slots, &self.ctx);
        self.shares.evict(&mut self.slots, &mut self.ctx);
        let touched = self.ctx.take_touched();
        self.prepare_resume_points(&touched);
        let cooled = std::mem::replace(&mut self.cooling, touched.clone());
        let is_idle =
            |partition: &_| matches!(self.slots.get(partition), Some(Slot::Ready(hosted, _)) if !hosted.touched);
        self.chores.add(cooled.into_iter().filter(is_idle).map(Chore::Release));
        for partition in touched {
            let Some(Slot::Ready(hosted, log)) = self.slots.get_mut(&partition) else {
                continue;
            };
            hosted.touched = false;
            log.set_cache_demand(self.ctx.cache_demand(hosted));
            log.expire_tail(self.ctx.now.wall);
            if let Some(checkpoint) = hosted.checkpoint(log) {
                self.ctx.directory.data.checkpoints.update(hosted.id, checkpoint);
            }
            if hosted.replica.flushed() < hosted.replica.log_end() {
                self.feed(partition, Event::FlushDue);
            }
        }
    }
}
