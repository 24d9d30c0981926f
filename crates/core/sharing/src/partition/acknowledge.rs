//! Ends deliveries. A request's acknowledgements for the partition succeed or fail together.

use std::ops::Range;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, Moment, Offset};

use super::{SharePartition, WAITERS_MAX};
use crate::window::{Change, Span, State, length, plus};
use crate::{AcknowledgementBatch as Batch, Cause, Counters, Effect, Member, Refusal, RequestId, Settings};

/// After this time without a commit, the consumer learns that the outcome is unknown.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

const TIMED_OUT: Refusal = Refusal {
    code: ErrorCode::RequestTimedOut,
    message: "The group's coordinator has not stored the acknowledgements in time.",
};

/// Acknowledgements that are applied in memory.
#[derive(Debug)]
pub(super) struct Unconfirmed {
    id: RequestId,
    change: Change,
    timeout: Moment,
}

impl SharePartition {
    pub(super) fn acknowledge(&mut self, id: RequestId, member: &Member, batches: &[Batch], effects: &mut Vec<Effect>) {
        let result = check_form(batches).and_then(|()| self.check_locks(member, batches));
        if result.is_ok() {
            for (offsets, kind) in batches.iter().flat_map(runs) {
                self.apply(&offsets, kind);
            }
        }
        if result.is_err()
            || batches
                .iter()
                .flat_map(|batch| &batch.types)
                .all(|kind| *kind == Batch::RENEW)
        {
            effects.push(Effect::Acknowledged { id, result });
            return;
        }
        // Offsets below the start offset change nothing, but that start offset may not be committed yet.
        self.unconfirmed.push_back(Unconfirmed {
            id,
            change: self.store.latest,
            timeout: self.now + CONFIRMATION_TIMEOUT,
        });
    }

    /// Ends the deliveries of the matching locked spans, and returns the number of their records.
    pub(super) fn release_where(&mut self, matches: impl Fn(&Span) -> bool) -> u64 {
        let mut records = 0;
        for span in self.window.spans.iter_mut().filter(|span| matches(span)) {
            records += length(&span.offsets);
            release(span, self.now, self.store.change(), &self.settings, &mut self.counters);
        }
        records
    }

    pub(super) fn confirm(&mut self, effects: &mut Vec<Effect>) {
        while let Some(first) = self.unconfirmed.front() {
            let is_committed = first.change <= self.store.committed || is_planted(Bug::ConfirmBeforeStored);
            let result = if is_committed && self.store.confirms_from <= self.now {
                Ok(())
            } else if first.timeout <= self.now {
                Err(TIMED_OUT)
            } else {
                return;
            };
            effects.push(Effect::Acknowledged { id: first.id, result });
            self.unconfirmed.pop_front();
        }
    }

    pub(super) fn confirmation_deadline(&self) -> Option<Moment> {
        let first = self.unconfirmed.front()?;
        Some(if self.now < self.store.confirms_from {
            self.store.confirms_from
        } else {
            first.timeout
        })
    }

    pub(super) fn fail_unconfirmed(&mut self, refusal: Refusal, effects: &mut Vec<Effect>) {
        effects.extend(
            self.unconfirmed
                .drain(..)
                .map(|Unconfirmed { id, .. }| Effect::Acknowledged {
                    id,
                    result: Err(refusal),
                }),
        );
    }

    /// As in Kafka, offsets below the start offset are ignored.
    fn check_locks(&self, member: &Member, batches: &[Batch]) -> Result<(), Refusal> {
        if self.unconfirmed.len() >= WAITERS_MAX {
            return Err(TIMED_OUT);
        }
        let mut checked_end = Offset(0);
        for batch in batches.iter().filter(|batch| batch.last >= self.window.start) {
            if self.window.spans.is_empty() {
                return invalid_state("Batch record not found. The request batch offsets are not found in the cache.");
            }
            if batch.first >= self.window.end() {
                return invalid_request(
                    "Batch record not found. The first offset in request is past acquired records.",
                );
            }
            if batch.last >= self.window.end() {
                return invalid_request("Batch record not found. The last offset in request is past acquired records.");
            }
            if batch.first < checked_end {
                return invalid_state("The offset cannot be acknowledged. The offset is not acquired.");
            }
            checked_end = plus(batch.last, 1u32);
            for span in self.window.overlapping(&(batch.first..checked_end)) {
                if !matches!(span.state, State::Locked { .. }) {
                    return invalid_state("The batch cannot be acknowledged. The batch is not in the acquired state.");
                }
                if !span.is_held_by(member) {
                    return invalid_state("Member is not the owner of batch record");
                }
            }
            if !self.settings.renew_enabled && batch.types.contains(&Batch::RENEW) {
                return invalid_state("Renewing acquisition locks is not enabled for the group.");
            }
        }
        Ok(())
    }

    fn apply(&mut self, offsets: &Range<Offset>, kind: i8) {
        for span in self.window.select(offsets) {
            let records = length(&span.offsets);
            if let (Batch::RENEW, State::Locked { until, .. }) = (kind, &mut span.state) {
                *until = self.now + self.settings.lock_duration;
                self.counters.renewed += records;
                continue;
            }
            match kind {
                Batch::RELEASE => {
                    release(span, self.now, self.store.change(), &self.settings, &mut self.counters);
                    self.counters.released += records;
                }
                Batch::RETURN => span.undo_delivery(),
                Batch::REJECT => {
                    span.state = State::Archiving {
                        cause: Cause::Rejected,
                        after: self.store.change(),
                    };
                    self.counters.rejected += records;
                }
                Batch::ACCEPT => {
                    self.store.finish(span);
                    self.counters.accepted += records;
                }
                // Only a gap remains.
                _ => self.store.finish(span),
            }
        }
    }
}

fn release(span: &mut Span, now: Moment, after: Change, settings: &Settings, counters: &mut Counters) {
    if span.delivery_count < settings.delivery_limit {
        span.state = State::after_failure(now, after, settings);
    } else {
        span.state = State::Archiving {
            cause: Cause::DeliveryLimit,
            after,
        };
        counters.exhausted += length(&span.offsets);
    }
}

fn check_form(batches: &[Batch]) -> Result<(), Refusal> {
    let mut previous_last = Offset(0);
    for batch in batches {
        // Kafka lets a batch begin at the previous batch's last offset here, and then refuses that offset as unlocked.
        if batch.first < previous_last || batch.last < batch.first {
            return invalid_request("The acknowledged offsets are not in ascending order.");
        }
        if batch.types.len() != 1 && batch.types.len() as u64 != length(&(batch.first..batch.last)) + 1 {
            return invalid_request("An acknowledgement batch needs one type, or one type for each offset.");
        }
        if batch
            .types
            .iter()
            .any(|kind| !matches!(*kind, Batch::GAP..=Batch::RENEW | Batch::RETURN))
        {
            return invalid_request("An acknowledgement type is unknown.");
        }
        previous_last = batch.last;
    }
    Ok(())
}

/// Splits a well-formed batch into ranges with one type each.
fn runs(batch: &Batch) -> impl Iterator<Item = (Range<Offset>, i8)> {
    let mut end = batch.first;
    batch.types.chunk_by(i8::eq).map(move |run| {
        let first = end;
        end = if batch.types.len() == 1 {
            plus(batch.last, 1u32)
        } else {
            plus(first, run.len() as u64)
        };
        (first..end, run[0])
    })
}

fn invalid_request(message: &'static str) -> Result<(), Refusal> {
    Err(Refusal {
        code: ErrorCode::InvalidRequest,
        message,
    })
}

fn invalid_state(message: &'static str) -> Result<(), Refusal> {
    Err(Refusal {
        code: ErrorCode::InvalidRecordState,
        message,
    })
}
