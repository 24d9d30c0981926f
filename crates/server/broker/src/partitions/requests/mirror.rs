//! A mirror's requests, in the caller's task. `MirrorPort` describes them.

use std::time::Duration;

use klamm_replication::{MirrorAction, MirrorPosition, SourceBatches, source_fault};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use tokio::sync::oneshot;

use crate::api::{FetchPartition, FetchRequest, FollowerReads, Isolation, PartitionError, Produced, Sealed};
use crate::partitions::Partitions;
use crate::partitions::state::command::{Command, MirrorCommand};

impl Partitions {
    pub(crate) async fn mirror_position(&self, partition: TopicPartition) -> Result<MirrorPosition, PartitionError> {
        self.ask(partition, |reply| Command::MirrorPosition { partition, reply })
            .await
    }

    pub(crate) async fn append_mirrored(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        source: SourceBatches,
    ) -> Result<Offset, PartitionError> {
        let appended = self
            .mirror(partition, leader_epoch, MirrorAction::Append(source))
            .await?;
        Ok(appended.next_offset)
    }

    pub(crate) async fn seal(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        timeout: Duration,
    ) -> Result<Sealed, PartitionError> {
        let sealed = self
            .mirror(partition, leader_epoch, MirrorAction::Seal { timeout })
            .await?;
        let copied_end = sealed.base_offset;
        // Every transaction that sealing has aborted spans the copied end, whichever leader wrote its marker. A read of
        // one batch at that offset therefore lists them all.
        let request = FetchRequest {
            partitions: vec![FetchPartition {
                partition,
                fetch_offset: copied_end,
                current_leader_epoch: leader_epoch,
                last_fetched_epoch: LeaderEpoch::NONE,
                max_bytes: 1,
            }],
            max_wait: Duration::ZERO,
            min_bytes: 0,
            max_bytes: 1,
            isolation: Isolation::ReadCommitted,
            followers: FollowerReads::Refused,
            nearby: Vec::new(),
        };
        let fetched = self
            .fetch(request)
            .await
            .pop()
            .expect("a fetch answers for each partition");
        let aborted = fetched.result?.aborted;
        Ok(Sealed { copied_end, aborted })
    }

    /// The write takes no space in the worker's queue, where a large copy would keep producers out. The mirror bounds
    /// its own memory, because it waits for each write.
    async fn mirror(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        action: MirrorAction,
    ) -> Result<Produced, PartitionError> {
        let (done, answer) = oneshot::channel();
        let command = MirrorCommand {
            partition,
            leader_epoch,
            action,
            done,
        };
        self.shared.workers.send(partition, Command::Mirror(Box::new(command)));
        match answer.await {
            Ok(result) => result.map_err(|refused| explained(refused.error)),
            Err(_) => Err(self.shared.hosting.not_hosted(partition)),
        }
    }
}

fn explained(error: PartitionError) -> PartitionError {
    let cause = match error.code {
        ErrorCode::KafkaStorageError => Some("the leader's disk is low on space or has failed"),
        ErrorCode::NotEnoughReplicas => Some("the partition has fewer in-sync replicas than min.insync.replicas"),
        code => source_fault(code),
    };
    PartitionError {
        message: cause.map(str::to_owned),
        ..error
    }
}
