//! Produce, in the caller's task: checks the batch, queues it for the partition's worker, and returns a ticket to wait
//! on.

use std::sync::Arc;
use std::time::Duration;

use klamm_record::Batch;
use klamm_replication::{Generation, Origin};
use klamm_types::{ErrorCode, LeaderEpoch, LogStartOffset, Timestamp, TopicPartition};
use tokio::sync::oneshot;

use super::checking;
use crate::api::{
    Acks, FollowerReads, Isolation, ListOffsetRequest, OffsetSpec, PartitionError, ProduceError, ProduceRequest,
    Produced,
};
use crate::partitions::Partitions;
use crate::partitions::state::command::{AcceptedAt, Command, ProduceCommand, ProduceReply};
use crate::partitions::state::health::{Health, Patience, patiently};
use crate::partitions::state::inbox::Admission;
use crate::partitions::state::produce_trace::{self, ProduceTrace};
use crate::partitions::topic::check;

/// A produce request in progress. Dropping the ticket does not cancel the append.
#[derive(Debug)]
pub struct Ticket(State);

#[derive(Debug)]
enum State {
    Refused(Box<ProduceError>),
    Waiting(Outcome, Box<PartitionError>, Option<Arc<Health>>),
}

type Outcome = oneshot::Receiver<Result<Produced, ProduceError>>;

impl Ticket {
    /// Waits for the result.
    pub async fn wait(self) -> Result<Produced, ProduceError> {
        match self.0 {
            State::Refused(error) => Err(*error),
            // No answer means that the partition is no longer hosted here, its disk hangs, or the broker is stopping.
            State::Waiting(answer, otherwise, health) => {
                let answer = patiently(health.as_deref(), Patience::Write, answer).await;
                answer.and_then(Result::ok).unwrap_or_else(|| Err((*otherwise).into()))
            }
        }
    }

    fn refused(error: PartitionError) -> Ticket {
        Ticket(State::Refused(Box::new(error.into())))
    }
}

/// A coordinator's append in progress.
#[derive(Debug)]
pub struct CoordinatorTicket {
    accepted: oneshot::Receiver<AcceptedAt>,
    ticket: Ticket,
}

impl CoordinatorTicket {
    /// The offsets given to the batch; `None` if it was refused. The ticket then holds the error.
    pub async fn accepted(&mut self) -> Option<AcceptedAt> {
        let health = match &self.ticket.0 {
            State::Waiting(_, _, health) => health.as_deref(),
            State::Refused(_) => None,
        };
        patiently(health, Patience::Write, &mut self.accepted).await?.ok()
    }

    /// The ticket that resolves when the batch is committed or refused.
    pub fn into_ticket(self) -> Ticket {
        self.ticket
    }
}

/// Limit for coordinators' batches, to which no topic's `max.message.bytes` applies. A log accepts larger ones.
const COORDINATOR_BATCH_BYTES_MAX: usize = 64 << 20;

impl Partitions {
    /// Checks a batch and queues it for its partition. When this returns, the batch is in the queue, so batches sent
    /// one after another are appended in that order. Waits while the queue is full.
    pub async fn produce(&self, request: ProduceRequest) -> Ticket {
        let partition = request.partition;
        let mut steps = ProduceTrace::begin();
        let Some(settings) = self.shared.hosting.topic_settings(partition.topic) else {
            return self.refuse(self.shared.hosting.not_hosted(partition));
        };
        let accepted = match checking::accept(&self.shared.checks, &request.records, settings.produce).await {
            Ok(accepted) => accepted,
            Err(error) if check::is_one_batch(request.records) => return self.refuse_batch(partition, error).await,
            Err(error) => return self.refuse(error),
        };
        let is_transactional = accepted.batch.header().attributes.is_transactional();
        let (origin, transactional_id) = match request.transaction.filter(|_| is_transactional) {
            Some(transaction) => (
                Origin::Transaction(transaction.generation),
                Some(transaction.transactional_id),
            ),
            None => (Origin::Client, None),
        };
        produce_trace::done(&mut steps, "checks");
        let workers = &self.shared.workers;
        let Ok(admission) = workers.admit_produced(partition, accepted.batch.size()).await else {
            return self.refuse(self.shared.hosting.not_hosted(partition));
        };
        let (done, answer) = oneshot::channel();
        let command = ProduceCommand {
            partition,
            batch: accepted.batch,
            acks: request.acks,
            timeout: request.timeout,
            origin,
            transactional_id,
            log_append_time: accepted.log_append_time,
            reply: ProduceReply { accepted: None, done },
            steps,
            admission,
        };
        self.enqueue(partition, command, answer)
    }

    /// Appends a coordinator's batch, if this broker still leads the partition in `leader_epoch`.
    pub async fn append_as_coordinator(&self, request: ProduceRequest, leader_epoch: LeaderEpoch) -> CoordinatorTicket {
        let partition = request.partition;
        let (accepted_sender, accepted) = oneshot::channel();
        let batch = match Batch::parse(request.records) {
            Ok(batch) => batch,
            Err(error) => {
                let error = PartitionError {
                    message: Some(error.to_string()),
                    ..PartitionError::from(ErrorCode::InvalidRecord)
                };
                return CoordinatorTicket {
                    accepted,
                    ticket: self.refuse(error),
                };
            }
        };
        if batch.size() > COORDINATOR_BATCH_BYTES_MAX {
            let ticket = self.refuse(ErrorCode::MessageTooLarge.into());
            return CoordinatorTicket { accepted, ticket };
        }
        let Ok(admission) = self
            .shared
            .workers
            .admit(partition, batch.size(), Patience::Write)
            .await
        else {
            let ticket = self.refuse(self.shared.hosting.not_hosted(partition));
            return CoordinatorTicket { accepted, ticket };
        };
        let origin = Origin::Coordinator { leader_epoch };
        let (mut command, answer) = of_broker(partition, request.timeout, origin, (batch, admission));
        command.reply.accepted = Some(accepted_sender);
        CoordinatorTicket {
            accepted,
            ticket: self.enqueue(partition, command, answer),
        }
    }

    /// Appends the marker that ends a transaction, if this broker leads the partition.
    pub async fn append_marker(&self, request: ProduceRequest, generation: Generation) -> Ticket {
        let partition = request.partition;
        let Ok(batch) = Batch::parse(request.records) else {
            return self.refuse(ErrorCode::InvalidRecord.into());
        };
        let Ok(admission) = self
            .shared
            .workers
            .admit(partition, batch.size(), Patience::Write)
            .await
        else {
            return self.refuse(self.shared.hosting.not_hosted(partition));
        };
        let origin = Origin::Marker {
            generation,
            leader_epoch: None,
        };
        let (command, answer) = of_broker(partition, request.timeout, origin, (batch, admission));
        self.enqueue(partition, command, answer)
    }

    fn enqueue(&self, partition: TopicPartition, command: ProduceCommand, answer: Outcome) -> Ticket {
        let otherwise = PartitionError::from(ErrorCode::NotLeaderOrFollower);
        if !self.shared.workers.send(partition, Command::Produce(Box::new(command))) {
            return self.refuse(otherwise);
        }
        let health = self.shared.workers.health_of(partition).cloned();
        Ticket(State::Waiting(answer, Box::new(otherwise), health))
    }

    /// Refuses an invalid batch. If this broker does not lead the partition, the client gets that error instead: it
    /// would give up on an invalid batch, but it retries at the right leader.
    async fn refuse_batch(&self, partition: TopicPartition, error: PartitionError) -> Ticket {
        let start = ListOffsetRequest {
            partition,
            current_leader_epoch: LeaderEpoch::NONE,
            spec: OffsetSpec::Earliest,
            isolation: Isolation::ReadUncommitted,
            followers: FollowerReads::Refused,
        };
        let start = match self.list_offset(start).await {
            Ok(listed) => listed.offset,
            Err(elsewhere) => return self.refuse(elsewhere),
        };
        self.shared.metrics.produce_errors.add(1);
        let log_start_offset = match error.code {
            ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => LogStartOffset(start.0),
            _ => LogStartOffset(-1),
        };
        Ticket(State::Refused(Box::new(ProduceError {
            log_start_offset,
            ..ProduceError::from(error)
        })))
    }

    fn refuse(&self, error: PartitionError) -> Ticket {
        self.shared.metrics.produce_errors.add(1);
        Ticket::refused(error)
    }
}

/// A batch that no client has sent.
fn of_broker(
    partition: TopicPartition,
    timeout: Duration,
    origin: Origin,
    (batch, admission): (Batch, Admission),
) -> (ProduceCommand, Outcome) {
    let (done, answer) = oneshot::channel();
    let command = ProduceCommand {
        partition,
        batch,
        acks: Acks::All,
        timeout,
        origin,
        transactional_id: None,
        log_append_time: Timestamp::NONE,
        reply: ProduceReply { accepted: None, done },
        steps: None,
        admission,
    };
    (command, answer)
}
