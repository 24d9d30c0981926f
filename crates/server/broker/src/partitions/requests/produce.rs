//! Produce, in the caller's task: checks a request's batches, queues them for their workers, and returns a ticket to wait
//! on.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use klamm_record::Batch;
use klamm_replication::{Origin, TransactionVersion};
use klamm_types::{ErrorCode, LeaderEpoch, LogStartOffset, Moment, Timestamp, TopicPartition};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::checking;
use super::validating::{Case, PendingViolation};
use crate::api::{
    Acks, FollowerReads, Isolation, ListOffsetRequest, OffsetSpec, PartitionError, ProduceError, ProduceRequest,
};
use crate::partitions::Partitions;
use crate::partitions::state::command::{AcceptedAt, ProduceCommand, ProduceReply};
use crate::partitions::state::health::{HangTolerance, Health, unless_hung};
use crate::partitions::state::produce_trace::{ProduceTrace, Step};
use crate::partitions::state::replies::{Outcome, Replies, Reply};
use crate::partitions::state::workers::Workers;
use crate::partitions::topic::check;

/// The batches of a request in progress. Dropping the tickets does not cancel the appends.
pub struct Tickets {
    replies: Replies,
    /// For each batch, the health of its data directory if the broker has several.
    healths: Vec<Option<Arc<Health>>>,
    /// By the index of their batch.
    pending_violations: BTreeMap<usize, PendingViolation>,
    /// When the first batch for a validated topic was taken up.
    arrival: Option<Instant>,
}

impl Tickets {
    fn with_capacity(batches: usize) -> Tickets {
        Tickets {
            replies: Replies::with_capacity(batches),
            healths: Vec::with_capacity(batches),
            pending_violations: BTreeMap::new(),
            arrival: None,
        }
    }

    fn add(&mut self, workers: &Workers, partition: TopicPartition) -> Reply {
        self.healths.push(workers.health_of(partition).cloned());
        self.replies.add()
    }

    /// Attaches a violation to the latest batch, and returns the code of its refusal.
    fn attach_violation(&mut self, pending_violation: PendingViolation) -> Option<ErrorCode> {
        let code = pending_violation.refusal.as_ref().map(|refusal| refusal.code);
        self.pending_violations
            .insert(self.healths.len() - 1, pending_violation);
        code
    }

    /// Waits for all results, and returns them in the order of the batches.
    pub async fn wait(mut self) -> Vec<Outcome> {
        // With several directories, each batch has to notice that its own disk hangs.
        if self.healths.iter().all(Option::is_none) {
            self.replies.complete().await;
        }
        let mut outcomes = Vec::with_capacity(self.healths.len());
        for index in 0..self.healths.len() {
            outcomes.push(self.outcome(index).await);
        }
        outcomes
    }

    async fn outcome(&mut self, index: usize) -> Outcome {
        let outcome = unless_hung(
            self.healths[index].as_deref(),
            HangTolerance::Write,
            self.replies.take(index),
        )
        .await;
        // No answer means that the partition is no longer hosted here, its disk hangs, or the broker is stopping.
        let unanswered = || Err(PartitionError::from(ErrorCode::NotLeaderOrFollower).into());
        let mut outcome = outcome.flatten().unwrap_or_else(unanswered);
        if let Some(pending_violation) = self.pending_violations.remove(&index) {
            pending_violation.settle(&mut outcome);
        }
        if let Err(ProduceError { error, .. }) = &mut outcome
            && error.code == ErrorCode::InvalidRecord
            && self.arrival.is_some()
        {
            error
                .message
                .get_or_insert_with(|| "an earlier batch of this transaction failed schema validation".to_owned());
        }
        outcome
    }
}

/// A single batch in progress.
pub struct Ticket(Tickets);

impl Ticket {
    /// Waits for the result.
    pub async fn wait(mut self) -> Outcome {
        self.0.outcome(0).await
    }
}

/// A coordinator's append in progress.
pub struct CoordinatorTicket {
    accepted: oneshot::Receiver<AcceptedAt>,
    ticket: Ticket,
}

impl CoordinatorTicket {
    /// The offsets given to the batch; `None` if it was refused. The ticket then holds the error.
    pub async fn accepted(&mut self) -> Option<AcceptedAt> {
        let health = self.ticket.0.healths[0].as_deref();
        unless_hung(health, HangTolerance::Write, &mut self.accepted)
            .await?
            .ok()
    }

    /// The ticket that resolves when the batch is committed or refused.
    pub fn into_ticket(self) -> Ticket {
        self.ticket
    }
}

/// Limit for coordinators' batches, to which no topic's `max.message.bytes` applies. A log accepts larger ones.
const COORDINATOR_BATCH_BYTES_MAX: usize = 64 << 20;

impl Partitions {
    /// Checks batches and queues them for their partitions. When this returns, they are in the queues, so batches sent
    /// one after another are appended in that order. Waits while a queue is full.
    pub async fn produce_all(&self, requests: impl ExactSizeIterator<Item = ProduceRequest>) -> Tickets {
        let workers = &self.shared.workers;
        let mut tickets = Tickets::with_capacity(requests.len());
        let mut checked = Vec::with_capacity(requests.len());
        let received = self.shared.clock.moment();
        for request in requests {
            let mut checking = pin!(self.check(request, received, &mut tickets));
            let command = poll_fn(|context| {
                let command = checking.as_mut().poll(context);
                if command.is_pending() {
                    // The earlier batches must not wait: they may hold the room that this batch needs.
                    workers.send_batches(std::mem::take(&mut checked));
                }
                command
            })
            .await;
            checked.extend(command);
        }
        workers.send_batches(checked);
        tickets
    }

    /// Like [`Partitions::produce_all`], for one batch.
    pub async fn produce(&self, request: ProduceRequest) -> Ticket {
        Ticket(self.produce_all(std::iter::once(request)).await)
    }

    /// Checks a client's batch, and waits for room in its worker's queue. Returns `None` after sending a refusal.
    async fn check(&self, request: ProduceRequest, received: Moment, tickets: &mut Tickets) -> Option<ProduceCommand> {
        let partition = request.partition;
        let done = tickets.add(&self.shared.workers, partition);
        let mut trace = ProduceTrace::begin(received).sampled();
        let Some(settings) = self.shared.hosting.topic_settings(partition.topic) else {
            return self.refuse(done, self.shared.hosting.not_hosted(partition));
        };
        // When a laptop wakes up, all clocks jump together, and new records must not be refused as future ones.
        let now = self.shared.clock.wall().latest();
        let rules = settings.produce;
        let checked = match settings.validation.clone().zip(request.sender) {
            None => checking::accept(&self.shared.checks, &request.records, rules, now)
                .await
                .map(|accepted| (accepted, None)),
            Some(((topic, config), sender)) => {
                let arrival = *tickets.arrival.get_or_insert_with(Instant::now);
                let case = Case {
                    topic_id: partition.topic,
                    topic,
                    config,
                    rules,
                    sender,
                    now,
                    arrival,
                };
                // The box keeps this future small for other topics.
                let validated = Box::pin(case.accept(&self.shared, &request.records)).await;
                validated.map(|(accepted, pending_violation)| {
                    (
                        accepted,
                        pending_violation.and_then(|pending_violation| tickets.attach_violation(pending_violation)),
                    )
                })
            }
        };
        let (accepted, refusal) = match checked {
            Ok(checked) => checked,
            Err(error) if check::is_one_batch(request.records) => {
                return self.refuse(done, self.explain(partition, error).await);
            }
            Err(error) => return self.refuse(done, error),
        };
        let is_transactional = accepted.batch.header().attributes.is_transactional();
        let (origin, transactional_id) = match request.transaction.filter(|_| is_transactional) {
            Some(transaction) => (
                Origin::Transaction(transaction.transaction_version),
                Some(transaction.transactional_id),
            ),
            None => (Origin::Client, None),
        };
        trace.end(Step::Checks, self.shared.clock.moment());
        self.shared.pace(partition, accepted.batch.size()).await;
        let workers = &self.shared.workers;
        let Ok(admission) = workers.admit_produced(partition, accepted.batch.size()).await else {
            return self.refuse(done, self.shared.hosting.not_hosted(partition));
        };
        Some(ProduceCommand {
            partition,
            batch: accepted.batch,
            acks: request.acks,
            timeout: request.timeout,
            origin,
            transactional_id,
            log_append_time: accepted.log_append_time,
            refusal,
            reply: ProduceReply { accepted: None, done },
            trace,
            admission,
        })
    }

    /// Appends a coordinator's batch, if this broker still leads the partition in `leader_epoch`.
    pub async fn append_as_coordinator(&self, request: ProduceRequest, leader_epoch: LeaderEpoch) -> CoordinatorTicket {
        let (sender, accepted) = oneshot::channel();
        let origin = Origin::Coordinator { leader_epoch };
        let ticket = self.append_own(request, origin, Some(sender)).await;
        CoordinatorTicket { accepted, ticket }
    }

    /// Appends the marker that ends a transaction, if this broker leads the partition.
    pub async fn append_marker(&self, request: ProduceRequest, transaction_version: TransactionVersion) -> Ticket {
        let origin = Origin::Marker {
            transaction_version,
            leader_epoch: None,
        };
        self.append_own(request, origin, None).await
    }

    /// Appends a batch that no client has sent.
    async fn append_own(
        &self,
        request: ProduceRequest,
        origin: Origin,
        accepted: Option<oneshot::Sender<AcceptedAt>>,
    ) -> Ticket {
        let (partition, workers) = (request.partition, &self.shared.workers);
        let mut tickets = Tickets::with_capacity(1);
        let done = tickets.add(workers, partition);
        let trace = ProduceTrace::begin(self.shared.clock.moment());
        let command = match Batch::parse(request.records) {
            Err(error) => {
                let error = PartitionError {
                    message: Some(error.to_string()),
                    ..PartitionError::from(ErrorCode::InvalidRecord)
                };
                self.refuse(done, error)
            }
            Ok(batch) if batch.size() > COORDINATOR_BATCH_BYTES_MAX => {
                self.refuse(done, PartitionError::from(ErrorCode::MessageTooLarge))
            }
            Ok(batch) => match workers.admit(partition, batch.size(), HangTolerance::Write).await {
                Err(_) => self.refuse(done, self.shared.hosting.not_hosted(partition)),
                Ok(admission) => Some(ProduceCommand {
                    partition,
                    batch,
                    acks: Acks::All,
                    timeout: request.timeout,
                    origin,
                    transactional_id: None,
                    log_append_time: Timestamp::NONE,
                    refusal: None,
                    reply: ProduceReply { accepted, done },
                    trace,
                    admission,
                }),
            },
        };
        workers.send_batches(Vec::from_iter(command));
        Ticket(tickets)
    }

    /// The refusal of an invalid batch. If this broker does not lead the partition, the refusal names the leadership
    /// error instead: a client gives up on an invalid batch, but retries a leadership error at the right leader.
    async fn explain(&self, partition: TopicPartition, error: PartitionError) -> ProduceError {
        let start = ListOffsetRequest {
            partition,
            current_leader_epoch: LeaderEpoch::NONE,
            spec: OffsetSpec::Earliest,
            isolation: Isolation::ReadUncommitted,
            followers: FollowerReads::Refused,
        };
        let start = match self.list_offset(start).await {
            Ok(listed) => listed.offset,
            Err(elsewhere) => return elsewhere.into(),
        };
        let log_start_offset = match error.code {
            ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => LogStartOffset(start.0),
            _ => LogStartOffset(-1),
        };
        ProduceError {
            log_start_offset,
            ..ProduceError::from(error)
        }
    }

    fn refuse(&self, done: Reply, error: impl Into<ProduceError>) -> Option<ProduceCommand> {
        self.shared.metrics.produce_errors.add(1);
        done.send(Err(error.into()));
        None
    }
}
