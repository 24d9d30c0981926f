//! A mirror's requests on the worker that owns the partition.

use klamm_replication::{Event, MirrorAction, MirrorPosition, MirrorWrite};
use klamm_types::{Timestamp, TopicPartition};

use super::Worker;
use crate::api::PartitionError;
use crate::partitions::state::command::{MirrorCommand, ProduceReply};
use crate::partitions::state::hosted::{PendingProduce, Slot};
use crate::space::Level;

impl Worker {
    pub(super) fn mirror_position(&self, partition: TopicPartition) -> Result<MirrorPosition, PartitionError> {
        match self.slots.get(&partition) {
            Some(Slot::Ready(hosted, _)) => hosted.replica.mirror_position().map_err(|code| hosted.error(code)),
            _ => Err(self.ctx.shared.hosting.not_hosted(partition)),
        }
    }

    pub(super) fn mirror(&mut self, command: MirrorCommand) {
        let MirrorCommand {
            partition,
            leader_epoch,
            action,
            done,
        } = command;
        // A replica without its log does not lead. Dropping the reply tells the caller so.
        let Some(Slot::Ready(hosted, _)) = self.slots.get_mut(&partition) else {
            return;
        };
        // Copying stops before local producers would be refused, whereas a failover must work on a nearly full disk.
        let refused_from = match action {
            MirrorAction::Append(_) | MirrorAction::AwaitCommit { .. } => Level::Low,
            MirrorAction::Seal { .. } => Level::ReadOnly,
        };
        let write = MirrorWrite {
            request: self.ctx.next_request(),
            leader_epoch,
            disk_full: self.ctx.directory.space.level() >= refused_from,
            action,
        };
        let pending = PendingProduce {
            reply: ProduceReply { accepted: None, done },
            log_append_time: Timestamp::NONE,
            transactional_id: None,
        };
        hosted.produces.insert(write.request, pending);
        self.feed(partition, Event::Mirror(Box::new(write)));
    }
}
