//! A mirror's requests, in the caller's task. `MirrorPort` describes them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_record::{Batch, Batches};
use klamm_replication::{MirrorAction, MirrorPosition, SourceBatches, source_fault};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, ProducerId, TopicPartition};

use crate::api::{
    FetchPartition, FetchRequest, FetchedData, FollowerReads, Isolation, PartitionError, Produced, Sealed,
};
use crate::partitions::Partitions;
use crate::partitions::state::command::{Command, MirrorCommand};
use crate::partitions::state::health::{HangTolerance, unless_hung};
use crate::partitions::state::replies::Replies;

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

    pub(crate) async fn await_commit(&self, partition: TopicPartition, leader_epoch: LeaderEpoch, timeout: Duration) {
        // The mirror learns of any failure from its next request.
        let _ = self
            .mirror(partition, leader_epoch, MirrorAction::AwaitCommit { timeout })
            .await;
    }

    pub(crate) fn has_local_producers(&self) -> bool {
        self.shared.clock.moment().0 < self.shared.producers_active_until.load(Ordering::Relaxed)
    }

    pub(crate) async fn batch_at(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        offset: Offset,
    ) -> Result<Option<Batch>, PartitionError> {
        match self
            .read_one(partition, leader_epoch, offset, Isolation::ReadUncommitted)
            .await
        {
            Ok(data) => Ok(data
                .records
                .into_iter()
                .flat_map(Batches::new)
                .next()
                .and_then(Result::ok)),
            Err(error) if error.code == ErrorCode::OffsetOutOfRange => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn seal(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        committed: BTreeSet<ProducerId>,
        timeout: Duration,
    ) -> Result<Sealed, PartitionError> {
        let sealed = self
            .mirror(partition, leader_epoch, MirrorAction::Seal { timeout, committed })
            .await?;
        let copied_end = sealed.base_offset;
        // Every transaction that sealing has aborted spans the copied end, whichever leader wrote its marker. A read of
        // one batch at that offset therefore lists them all.
        let read = self.read_one(partition, leader_epoch, copied_end, Isolation::ReadCommitted);
        let aborted = read.await?.aborted;
        Ok(Sealed { copied_end, aborted })
    }

    async fn read_one(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        fetch_offset: Offset,
        isolation: Isolation,
    ) -> Result<FetchedData, PartitionError> {
        let request = FetchRequest {
            partitions: vec![FetchPartition {
                partition,
                fetch_offset,
                current_leader_epoch: leader_epoch,
                last_fetched_epoch: LeaderEpoch::NONE,
                max_bytes: 1,
            }],
            max_wait: Duration::ZERO,
            min_bytes: 0,
            max_bytes: 1,
            isolation,
            followers: FollowerReads::Refused,
            nearby: Vec::new(),
            memory: Default::default(),
        };
        let fetched = self
            .fetch(request)
            .await
            .pop()
            .expect("a fetch answers for each partition");
        fetched.result
    }

    /// The write takes no space in the worker's queue, where a large copy would keep producers out. The mirror bounds
    /// its own memory, because it waits for each write.
    async fn mirror(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        action: MirrorAction,
    ) -> Result<Produced, PartitionError> {
        let mut replies = Replies::with_capacity(1);
        let command = MirrorCommand {
            partition,
            leader_epoch,
            action,
            done: replies.add(),
        };
        self.shared.workers.send(partition, Command::Mirror(Box::new(command)));
        let health = self.shared.workers.health_of(partition).map(Arc::as_ref);
        match unless_hung(health, HangTolerance::Write, replies.take(0))
            .await
            .flatten()
        {
            Some(result) => result.map_err(|refused| explained(refused.error)),
            None => Err(self.shared.hosting.not_hosted(partition)),
        }
    }
}

fn explained(error: PartitionError) -> PartitionError {
    let cause = match error.code {
        ErrorCode::KafkaStorageError => Some("the leader's disk is low on space or has failed"),
        ErrorCode::NotEnoughReplicas => Some("the partition has fewer in-sync replicas than min.insync.replicas"),
        ErrorCode::ReplicaNotAvailable => {
            Some("the replicas are still deleting the records before the skipped offsets")
        }
        code => source_fault(code),
    };
    PartitionError {
        message: cause.map(str::to_owned),
        ..error
    }
}
