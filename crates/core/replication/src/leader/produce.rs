//! Produce requests: a leader appends the batch, recognises it as a duplicate, or refuses it before the log changes.
//! The request then waits for its batch to be written, flushed or committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_record::{BatchHeader, EndTxnMarker, TimestampType};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, LogStartOffset, Moment, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::Leader;
use crate::effect::{self, Effect, ProduceError, Produced};
use crate::event::{Acks, Origin, Produce, RequestId, TransactionVersion};
use crate::producers::Verdict;
use crate::replica::Context;
use crate::tier::Tier;

impl Leader {
    pub fn on_produce(&mut self, ctx: &mut Context<'_>, produce: Produce) {
        if matches!(produce.origin, Origin::Transaction(_)) {
            self.invalid.arrived(produce.batch.header());
        }
        if let Some(code) = self.view.access.refusal() {
            self.refuse(ctx, &produce, code);
        } else if let Some(produce) = self.hold_unverified(ctx, produce) {
            self.append(ctx, produce);
        }
    }

    /// Appends a batch that need not wait for a transaction coordinator, unless it is a duplicate or refused.
    pub(super) fn append(&mut self, ctx: &mut Context<'_>, produce: Produce) {
        if let Err(error) = self.may_append(ctx, &produce) {
            refuse(ctx, &produce, error);
            return;
        }
        let deadline = ctx.now.moment + produce.timeout;
        match self.verdict(ctx, &produce) {
            Verdict::Refuse(ErrorCode::InvalidRecord) if matches!(produce.origin, Origin::Transaction(_)) => {
                self.invalid.refused(produce.batch.header());
                self.refuse(ctx, &produce, ErrorCode::InvalidRecord);
            }
            Verdict::Refuse(code) if produce.refusal == Some(code) => self.refuse(ctx, &produce, code),
            Verdict::Refuse(code) => {
                let result = Err(refusal(code, ctx.log.log_start));
                ctx.effects.push(Effect::CompleteProduce {
                    request: produce.request,
                    result,
                });
            }
            Verdict::Duplicate(original) => {
                // Answered only once the original is committed: until then it may still be truncated.
                let produced = Produced {
                    base_offset: original.base_offset,
                    next_offset: Offset(original.last_offset.0 + 1),
                    leader_epoch: original.leader_epoch,
                    log_append_time: original.max_timestamp,
                    log_start: ctx.log.log_start,
                };
                let condition = if is_planted(Bug::AnswerDuplicateEarly) {
                    AckCondition::Written
                } else {
                    AckCondition::HighWatermark
                };
                self.waiting.insert(condition, produce.request, deadline, produced);
            }
            Verdict::Append => {
                let condition = match produce.acks {
                    Acks::None => AckCondition::Written,
                    Acks::Leader => AckCondition::OwnLevel,
                    Acks::All => AckCondition::HighWatermark,
                };
                let ended =
                    matches!(produce.origin, Origin::Marker { .. }).then_some(produce.batch.header().producer_id);
                let (request, produced) = self.accept(ctx, produce);
                self.waiting.insert(condition, request, deadline, produced);
                if let Some(producer) = ended {
                    self.ask_coordinator(ctx, producer);
                }
            }
        }
    }

    /// Expires requests at the end of the step, so that a timeout of zero takes effect at once.
    pub fn expire_waiting(&mut self, ctx: &mut Context<'_>) {
        self.waiting.expire(ctx.now.moment, ctx.effects);
        self.expire_verifications(ctx);
    }

    /// Refuses a batch for a reason other than its sequence.
    pub(super) fn refuse(&self, ctx: &mut Context<'_>, produce: &Produce, code: ErrorCode) {
        refuse(ctx, produce, refusal(code, ctx.log.log_start));
    }

    pub(super) fn may_append(&self, ctx: &Context<'_>, produce: &Produce) -> Result<(), ProduceError> {
        if let Some(leader_epoch) = produce.origin.coordinator_epoch()
            && leader_epoch != self.epoch
        {
            return Err(refusal(ErrorCode::NotLeaderOrFollower, LogStartOffset(-1)));
        }
        if produce.disk_full || self.view.tier.as_ref().is_some_and(Tier::awaits_adoption) {
            return Err(refusal(ErrorCode::KafkaStorageError, ctx.log.log_start));
        }
        if produce.acks == Acks::All && !self.has_min_isr() {
            return Err(refusal(ErrorCode::NotEnoughReplicas, ctx.log.log_start));
        }
        if self.waiting_count() >= ctx.limits.waiting_produces_max {
            return Err(refusal(ErrorCode::ThrottlingQuotaExceeded, LogStartOffset(-1)));
        }
        Ok(())
    }

    pub(super) fn has_min_isr(&self) -> bool {
        self.view.isr.len() >= self.view.min_insync_effective()
    }

    pub(super) fn verdict(&self, ctx: &Context<'_>, produce: &Produce) -> Verdict {
        let header = produce.batch.header();
        let producers = &ctx.log.producers;
        let known = producers.get(header.producer_id);
        // A producer of transaction version 2 begins each transaction with sequence 0.
        let begins_late = match produce.origin {
            Origin::Client => false,
            Origin::Transaction(transaction_version) => {
                transaction_version == TransactionVersion::V2 && header.base_sequence != Sequence(0)
            }
            Origin::Marker {
                transaction_version, ..
            } => {
                let Some(marker) = EndTxnMarker::from_batch(&produce.batch) else {
                    return Verdict::Refuse(ErrorCode::InvalidRecord);
                };
                let checked = producers.check_marker(header, marker, transaction_version);
                return checked.map_or_else(Verdict::Refuse, |()| Verdict::Append);
            }
            Origin::Coordinator { .. } => {
                let is_fenced = known.is_some_and(|entry| header.producer_epoch < entry.epoch);
                return if header.has_producer_id() && is_fenced {
                    Verdict::Refuse(ErrorCode::InvalidProducerEpoch)
                } else {
                    Verdict::Append
                };
            }
        };
        let mut verdict = producers.check(header);
        let unknown = header.has_producer_id() && known.is_none();
        let out_of_order = begins_late || ctx.refused.follows_refused(header, ctx.now.moment);
        let gap = Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber);
        if verdict == gap || (verdict == Verdict::Append && unknown && out_of_order) {
            verdict = self.invalid.after_gap(header);
        }
        match produce.refusal {
            Some(code) if verdict == Verdict::Append => Verdict::Refuse(code),
            _ => verdict,
        }
    }

    fn accept(&mut self, ctx: &mut Context<'_>, produce: Produce) -> (RequestId, Produced) {
        let batch = produce.batch.assigned(ctx.log.accepted, self.epoch);
        let produced = Produced {
            base_offset: batch.base_offset(),
            next_offset: batch.next_offset(),
            leader_epoch: self.epoch,
            log_append_time: match batch.header().attributes.timestamp_type() {
                TimestampType::LogAppendTime => batch.header().max_timestamp,
                TimestampType::CreateTime => Timestamp::NONE,
            },
            log_start: ctx.log.log_start,
        };
        let now = (ctx.now.moment, ctx.now.wall);
        if batch.header().has_producer_id() {
            ctx.refused.forget(batch.header().producer_id);
            self.invalid.appended(&batch);
        }
        ctx.log.append(vec![batch], now, ctx.effects);
        if produce.origin.coordinator_epoch().is_some() {
            ctx.effects.push(Effect::ProduceAccepted(effect::ProduceAccepted {
                request: produce.request,
                base_offset: produced.base_offset,
                next_offset: produced.next_offset,
            }));
        }
        (produce.request, produced)
    }
}

fn refuse(ctx: &mut Context<'_>, produce: &Produce, error: ProduceError) {
    ctx.refused.note(produce.batch.header(), ctx.now.moment);
    ctx.effects.push(Effect::CompleteProduce {
        request: produce.request,
        result: Err(error),
    });
}

/// An error for a batch that was not appended.
pub(crate) fn refusal(code: ErrorCode, log_start: LogStartOffset) -> ProduceError {
    ProduceError {
        code,
        base_offset: Offset::NONE,
        log_start,
    }
}

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AckCondition {
    /// acks=0.
    Written,
    /// acks=1: the leader itself holds the batch as the topic's durability asks.
    OwnLevel,
    /// acks=all, and every recognised duplicate.
    HighWatermark,
}

/// The request completes when the condition's offset reaches `next_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    condition: AckCondition,
    next_offset: Offset,
    request: RequestId,
}

#[derive(Debug)]
struct Entry {
    /// Only requests that wait for the high watermark time out. A slow disk of the leader is detected by its lag
    /// instead.
    deadline: Option<Moment>,
    produced: Produced,
}

/// The requests that wait. When the leader epoch ends, all of them fail before anything else happens to the log, unless
/// the leader stays after a move (`replica::renewal`).
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    entries: BTreeMap<Key, Entry>,
    deadlines: BTreeSet<(Moment, Key)>,
}

impl Waiting {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn insert(&mut self, condition: AckCondition, request: RequestId, deadline: Moment, produced: Produced) {
        let key = Key {
            condition,
            next_offset: produced.next_offset,
            request,
        };
        let deadline = (condition == AckCondition::HighWatermark).then_some(deadline);
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, key));
        }
        self.entries.insert(key, Entry { deadline, produced });
    }

    /// Answers the requests whose condition has been reached, in the order of their offsets.
    pub fn complete(&mut self, condition: AckCondition, reached: Offset, effects: &mut Vec<Effect>) {
        loop {
            let from = Key {
                condition,
                next_offset: Offset(i64::MIN),
                request: RequestId(0),
            };
            let first = self.entries.range(from..).next().map(|(&key, _)| key);
            let Some(key) = first.filter(|key| key.condition == condition && key.next_offset <= reached) else {
                return;
            };
            if let Some(entry) = self.remove(key) {
                effects.push(Effect::CompleteProduce {
                    request: key.request,
                    result: Ok(entry.produced),
                });
            }
        }
    }

    /// Answers the requests that have timed out. Their batches stay in the log.
    pub fn expire(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        while let Some(&(deadline, key)) = self.deadlines.first() {
            if deadline > now {
                return;
            }
            if let Some(entry) = self.remove(key) {
                effects.push(Effect::CompleteProduce {
                    request: key.request,
                    result: Err(ProduceError {
                        code: ErrorCode::RequestTimedOut,
                        base_offset: entry.produced.base_offset,
                        log_start: entry.produced.log_start,
                    }),
                });
            }
        }
    }

    pub fn fail_all(&mut self, code: ErrorCode, effects: &mut Vec<Effect>) {
        self.deadlines.clear();
        for key in std::mem::take(&mut self.entries).into_keys() {
            effects.push(Effect::CompleteProduce {
                request: key.request,
                result: Err(ProduceError {
                    code,
                    base_offset: Offset::NONE,
                    log_start: LogStartOffset(-1),
                }),
            });
        }
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    fn remove(&mut self, key: Key) -> Option<Entry> {
        let entry = self.entries.remove(&key)?;
        if let Some(deadline) = entry.deadline {
            self.deadlines.remove(&(deadline, key));
        }
        Some(entry)
    }
}

/// How long a refusal is remembered: longer than the batches sent after it can take to arrive.
const REMEMBERED: Duration = Duration::from_secs(30);
/// How many producers are remembered. Beyond this, the oldest is forgotten.
const PRODUCERS_MAX: usize = 1000;

#[derive(Clone, Copy, Debug)]
struct Refused {
    epoch: ProducerEpoch,
    base_sequence: Sequence,
    at: Moment,
}

/// Remembers idempotent producers whose batches were recently refused.
///
/// A producer sends several batches without waiting. If the first is refused (this broker does not lead yet, the ISR is
/// too small) and the cause is gone when the second arrives, the second must not be appended before the first. If the
/// log knows the producer, its sequences show the gap. If not, any sequence is accepted, as clients expect, and only
/// this memory distinguishes a producer that starts in mid-sequence from one whose first batch was refused.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    producers: BTreeMap<ProducerId, Refused>,
}

impl RefusedBatches {
    /// Remembers a batch that was refused for a reason other than its sequence.
    pub fn note(&mut self, header: &BatchHeader, now: Moment) {
        if !header.has_producer_id() || header.base_sequence.0 < 0 {
            return;
        }
        let (epoch, base_sequence) = (header.producer_epoch, header.base_sequence);
        let known = self.producers.get(&header.producer_id).copied();
        // Only the first refused batch is kept, because the others follow it.
        let first = known.filter(|known| known.epoch == epoch && known.base_sequence <= base_sequence);
        let base_sequence = first.map_or(base_sequence, |first| first.base_sequence);
        if known.is_none() && self.producers.len() >= PRODUCERS_MAX {
            let oldest = self.producers.iter().min_by_key(|(_, refused)| refused.at);
            if let Some((&oldest, _)) = oldest {
                self.producers.remove(&oldest);
            }
        }
        let refused = Refused {
            epoch,
            base_sequence,
            at: now,
        };
        self.producers.insert(header.producer_id, refused);
    }

    /// Whether a batch of a producer that the log does not know follows one that was refused.
    pub fn follows_refused(&self, header: &BatchHeader, now: Moment) -> bool {
        self.producers.get(&header.producer_id).is_some_and(|refused| {
            refused.epoch == header.producer_epoch
                && refused.base_sequence < header.base_sequence
                && now.since(refused.at) < REMEMBERED
        })
    }

    pub fn expire(&mut self, now: Moment) {
        self.producers.retain(|_, refused| now.since(refused.at) < REMEMBERED);
    }

    /// Called when a batch of the producer was appended: from now on the log knows it.
    pub fn forget(&mut self, producer: ProducerId) {
        self.producers.remove(&producer);
    }
}
