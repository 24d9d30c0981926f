//! Handles the result of a produce request: answered, lost, or impossible to build.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, NodeId, Offset, PartitionId, Timestamp};

use super::queue::{Flight, FlightState, Queue};
use super::{Core, Effect, Link, RequestId, Written};
use crate::producer::config::{Acks, Guarantee};
use crate::producer::error::{self, ProduceError};

/// A broker's answer for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::producer) struct PartitionAnswer {
    pub topic: std::sync::Arc<str>,
    pub partition: PartitionId,
    pub code: ErrorCode,
    pub base_offset: Offset,
    pub append_time: Timestamp,
    pub message: Option<String>,
    /// The records that caused a refusal, by their index in the batch, each with its own message.
    pub bad_records: BTreeMap<i32, Option<String>>,
}

/// The request that was answered, and when.
#[derive(Clone, Copy)]
struct Attempt {
    now: Moment,
    id: RequestId,
    node: NodeId,
}

/// The shortest wait before a retry at a leader that was only just elected.
const RETRY_FIRST: Duration = Duration::from_millis(2);

/// What an error code means for the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Written,
    Retry {
        refresh: bool,
        unknown: bool,
    },
    OutOfOrder,
    /// The broker does not accept the producer id or epoch.
    IdentityLost,
    Refused(error::Effect),
}

fn judge(code: ErrorCode, acks: Acks) -> Verdict {
    use ErrorCode::*;
    match code {
        None | DuplicateSequenceNumber => Verdict::Written,
        OutOfOrderSequenceNumber => Verdict::OutOfOrder,
        UnknownProducerId | InvalidProducerEpoch | ProducerFenced | InvalidProducerIdMapping => Verdict::IdentityLost,
        // A leader that steps down while a batch waits for its replicas also answers this, and they may have the batch.
        NotLeaderOrFollower => Verdict::Retry {
            refresh: true,
            unknown: acks == Acks::All,
        },
        KafkaStorageError | NetworkException | ReplicaNotAvailable | BrokerNotAvailable => Verdict::Retry {
            refresh: true,
            unknown: true,
        },
        UnknownTopicOrPartition
        | LeaderNotAvailable
        | ListenerNotFound
        | UnknownTopicId
        | InconsistentTopicId
        | FencedLeaderEpoch => Verdict::Retry {
            refresh: true,
            unknown: false,
        },
        RequestTimedOut | NotEnoughReplicasAfterAppend => Verdict::Retry {
            refresh: false,
            unknown: true,
        },
        NotEnoughReplicas | CorruptMessage | ThrottlingQuotaExceeded | ConcurrentTransactions => Verdict::Retry {
            refresh: false,
            unknown: false,
        },
        UnknownServerError => Verdict::Refused(error::Effect::Possible),
        other if other.is_retriable() => Verdict::Retry {
            refresh: true,
            unknown: true,
        },
        _ => Verdict::Refused(error::Effect::None),
    }
}

impl<T: Clone> Core<T> {
    pub(super) fn answered(
        &mut self,
        now: Moment,
        id: RequestId,
        answers: Vec<PartitionAnswer>,
        throttle: Duration,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(request) = self.requests.remove(&id) else {
            return;
        };
        let node = self.node(request.node);
        node.in_flight = node.in_flight.saturating_sub(1);
        node.resume_at = now + throttle;
        for answer in answers {
            let slot = self
                .topics
                .get(&answer.topic)
                .and_then(|entry| entry.slots.get(usize::try_from(answer.partition.0).ok()?).copied());
            if let Some(slot) = slot {
                let attempt = Attempt {
                    now,
                    id,
                    node: request.node,
                };
                self.judge_answer(attempt, slot, answer, effects);
            }
        }
        // Partitions missing in the answer count as lost.
        for slot in request.slots {
            self.lose(now, slot, id, true, effects);
        }
        if self.waits_out_throttling && !throttle.is_zero() {
            // Retries use up the quota too, so a failing partition would never time out.
            let is_healthy = |queue: &Queue<T>| queue.flights.front().is_none_or(|flight| flight.last.is_none());
            for queue in &mut self.queues {
                if queue.leader == Some(request.node) && (queue.written_at == Some(now) || is_healthy(queue)) {
                    queue.throttled_until = now + throttle;
                }
            }
        }
    }

    fn judge_answer(&mut self, attempt: Attempt, slot: usize, answer: PartitionAnswer, effects: &mut Vec<Effect<T>>) {
        let (config, now) = (self.config, attempt.now);
        let queue = &mut self.queues[slot];
        let Some(index) = queue.sent_with(attempt.id) else {
            return;
        };
        queue.flights[index].last = Some(answer.code);
        let is_too_large = matches!(answer.code, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge);
        if is_too_large && queue.split(index, &config) {
            return;
        }
        if self.resends_valid_records && self.transaction.is_none() && queue.isolate(index, &answer, &config, effects) {
            return;
        }
        let flight = &mut queue.flights[index];
        let mut refresh_wanted = false;
        match judge(answer.code, config.acks) {
            Verdict::Written => {
                queue.written_at = Some(now);
                let written = Written {
                    base_offset: answer.base_offset,
                    append_time: answer.append_time,
                };
                if let Some(flight) = queue.flights.remove(index) {
                    effects.push(flight.meta.complete(Ok(written)));
                }
            }
            Verdict::Retry { refresh, unknown } if config.guarantee == Guarantee::AtMostOnce && unknown => {
                refresh_wanted = refresh;
                let failure = refused(&answer, error::Effect::Possible);
                queue.fail(index, failure, effects);
            }
            Verdict::Retry { refresh, unknown } => {
                refresh_wanted = refresh;
                flight.unknown |= unknown;
                flight.state = FlightState::Due;
                queue.retry_at = queue.retry_at.max(now + queue.backoff(attempt, config.retry_backoff));
            }
            Verdict::OutOfOrder | Verdict::IdentityLost if config.guarantee != Guarantee::Idempotent => {
                queue.fail(index, refused(&answer, error::Effect::Possible), effects);
            }
            verdict @ (Verdict::OutOfOrder | Verdict::IdentityLost) => {
                queue.sequence_refused((index, verdict), &answer, now, effects);
            }
            Verdict::Refused(effect) => {
                let effect = if flight.unknown {
                    error::Effect::Possible
                } else {
                    effect
                };
                queue.fail(index, refused(&answer, effect), effects);
            }
        }
        if refresh_wanted {
            self.refresh(now, effects);
        }
    }

    pub(super) fn lost(&mut self, now: Moment, id: RequestId, sent: bool, effects: &mut Vec<Effect<T>>) {
        let Some(request) = self.requests.remove(&id) else {
            return;
        };
        let node = self.node(request.node);
        node.in_flight = node.in_flight.saturating_sub(1);
        // The connection is closed. The next attempt to connect shows whether the broker is down.
        if node.link == Link::Up {
            node.link = Link::Down { retry_at: now };
        }
        for slot in request.slots {
            self.lose(now, slot, id, sent, effects);
        }
        self.refresh(now, effects);
    }

    fn lose(&mut self, now: Moment, slot: usize, id: RequestId, sent: bool, effects: &mut Vec<Effect<T>>) {
        let queue = &mut self.queues[slot];
        let Some(index) = queue.sent_with(id) else { return };
        if sent && self.config.guarantee == Guarantee::AtMostOnce {
            queue.fail(index, ProduceError::ConnectionLost, effects);
            return;
        }
        let flight = &mut queue.flights[index];
        flight.unknown |= sent;
        flight.last = Some(ErrorCode::NetworkException);
        flight.state = FlightState::Due;
        queue.retry_at = queue.retry_at.max(now);
    }

    pub(super) fn impossible(&mut self, id: RequestId, error: &ProduceError, effects: &mut Vec<Effect<T>>) {
        let Some(request) = self.requests.remove(&id) else {
            return;
        };
        let node = self.node(request.node);
        node.in_flight = node.in_flight.saturating_sub(1);
        for slot in request.slots {
            let queue = &mut self.queues[slot];
            if let Some(index) = queue.sent_with(id) {
                queue.flights[index].state = FlightState::Due;
                queue.fail(index, error.clone(), effects);
            }
        }
    }
}

fn refused(answer: &PartitionAnswer, effect: error::Effect) -> ProduceError {
    ProduceError::Refused {
        code: answer.code,
        message: answer.message.clone(),
        effect,
    }
}

impl<T> Queue<T> {
    /// How long to wait after a refusal. Zero if another leader is known already. A new leader may learn of its
    /// election slightly later than this client, so the first retries come quickly: the wait is the time since the
    /// client learned of it.
    fn backoff(&self, attempt: Attempt, retry_backoff: Duration) -> Duration {
        if self.leader.is_some_and(|leader| leader != attempt.node) {
            return Duration::ZERO;
        }
        attempt.now.since(self.moved_at).max(RETRY_FIRST).min(retry_backoff)
    }

    fn sent_with(&self, id: RequestId) -> Option<usize> {
        let sent = |flight: &Flight<T>| matches!(flight.state, FlightState::Sent { id: other, .. } if other == id);
        self.flights.iter().position(sent)
    }

    /// Fails a batch that has been answered.
    fn fail(&mut self, index: usize, failure: ProduceError, effects: &mut Vec<Effect<T>>) {
        if let Some(flight) = self.flights.get_mut(index) {
            flight.unknown |= failure.may_have_had_effect();
            flight.state = FlightState::Due;
        }
        if let Some(flight) = self.give_up(index) {
            effects.push(flight.meta.complete(Err(failure)));
        }
    }

    /// The broker misses an earlier sequence number, or does not accept the producer id.
    fn sequence_refused(
        &mut self,
        (index, verdict): (usize, Verdict),
        answer: &PartitionAnswer,
        now: Moment,
        effects: &mut Vec<Effect<T>>,
    ) {
        let flight = &mut self.flights[index];
        let first = matches!(flight.state, FlightState::Sent { first: true, .. });
        if verdict == Verdict::IdentityLost {
            self.broken = true;
            self.identity_lost = true;
            self.put_back_or_fail(index, effects);
        } else if self.broken {
            self.put_back_or_fail(index, effects);
        } else if !first {
            // The batch overtook an earlier one. Both are sent again, in order.
            flight.state = FlightState::Due;
            self.retry_at = self.retry_at.max(now);
        } else {
            // No earlier batch is unresolved, so the broker lost batches that it had acknowledged. The caller gets an
            // error.
            let effect = if flight.unknown {
                error::Effect::Possible
            } else {
                error::Effect::None
            };
            self.broken = true;
            self.fail(index, refused(answer, effect), effects);
        }
    }

    /// In a broken partition: puts the batch back for the next producer epoch if it was certainly not written, and
    /// fails it otherwise.
    fn put_back_or_fail(&mut self, index: usize, effects: &mut Vec<Effect<T>>) {
        let Some(flight) = self.flights.get_mut(index) else {
            return;
        };
        if flight.unknown {
            self.fail(index, ProduceError::EarlierBatchFailed, effects);
        } else {
            flight.state = FlightState::PutBack;
        }
    }
}
