//! Questions about one partition, in the caller's task: each is one command to the partition's worker.

use klamm_types::{ErrorCode, TopicPartition};
use tokio::sync::oneshot;

use crate::api::{ActiveProducer, EpochEnd, EpochEndRequest, ListOffsetRequest, ListedOffset, PartitionError};
use crate::partitions::Partitions;
use crate::partitions::state::command::{Command, EpochEndCommand, ListOffsetCommand};
use crate::partitions::state::health::HangTolerance;

impl Partitions {
    /// Finds one offset.
    pub async fn list_offset(&self, request: ListOffsetRequest) -> Result<ListedOffset, PartitionError> {
        let (reply, answer) = oneshot::channel();
        let command = Command::ListOffset(Box::new(ListOffsetCommand { request, reply }));
        if !self.shared.workers.send(request.partition, command) {
            return Err(self.shared.hosting.not_hosted(request.partition));
        }
        let worker = self.shared.workers.owner(request.partition);
        let answer = self.shared.workers.reply(worker, HangTolerance::Write, answer).await;
        answer.unwrap_or_else(|| Err(PartitionError::from(ErrorCode::RequestTimedOut)))
    }

    /// The producers that a replica on this broker remembers, ordered by their ids.
    pub async fn producers(&self, partition: TopicPartition) -> Result<Vec<ActiveProducer>, PartitionError> {
        self.ask(partition, |reply| Command::Producers { partition, reply })
            .await
    }

    /// Finds where a leader epoch ends.
    pub async fn epoch_end(&self, request: EpochEndRequest) -> Result<EpochEnd, PartitionError> {
        let command = |reply| Command::EpochEnd(Box::new(EpochEndCommand { request, reply }));
        self.ask(request.partition, command).await
    }

    /// Sends a command to the worker of a partition. A worker that ends, or whose disk hangs, answers nothing.
    pub(super) async fn ask<T>(
        &self,
        partition: TopicPartition,
        command: impl FnOnce(oneshot::Sender<Result<T, PartitionError>>) -> Command,
    ) -> Result<T, PartitionError> {
        let not_hosted = || Err(self.shared.hosting.not_hosted(partition));
        let (reply, answer) = oneshot::channel();
        let workers = &self.shared.workers;
        let worker = workers.owner(partition);
        if workers.exhausts(worker, HangTolerance::Write) || !workers.send(partition, command(reply)) {
            return not_hosted();
        }
        let answer = workers.reply(worker, HangTolerance::Write, answer).await;
        answer.unwrap_or_else(not_hosted)
    }
}
