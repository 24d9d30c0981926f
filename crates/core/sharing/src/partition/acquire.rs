//! Serves waiting fetches in turn. The shell reads first, and only the records that fit into the response are locked.

use std::ops::{ControlFlow, Range};

use klamm_record::{AbortedTransaction, BatchHeader};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, Moment, Offset};

use super::{SharePartition, WAITERS_MAX};
use crate::window::{Change, State, length, plus};
use crate::{AcquireMode, Acquired, Acquisition, Attempts, Effect, LogOffsets, Member, Read, Refusal, RequestId};

#[derive(Debug)]
pub(super) struct Waiter {
    pub id: RequestId,
    pub revalidation: Change,
    pub member: Member,
    pub attempts: Attempts,
    arrived: Moment,
    /// The log end on arrival. Nobody can have confirmed a later record before the fetch was sent.
    log_end: Offset,
}

/// The shell is reading for the first waiter.
#[derive(Debug)]
pub(super) enum Turn {
    /// From the requested offset to the end of the records that were visible at that time.
    Reading(Range<Offset>),
    /// A reset or a new setting has made the read useless.
    Outdated,
}

/// Consecutive available records.
pub(super) struct Candidate {
    pub offsets: Range<Offset>,
    delivery_count: i16,
    /// The size limit of a delivery with these records, if they have failed repeatedly.
    throttle: Option<u32>,
}

/// The records that a fetch will lock.
#[derive(Default)]
pub(super) struct Selection {
    pub acquisition: Acquisition,
    /// The throttle of the first record.
    throttle: Option<u32>,
}

impl SharePartition {
    /// Answers [`Effect::Read`] and locks records. `None` means that the batches held nothing to deliver, and that the
    /// fetch keeps its place. Otherwise the fetch has left the queue, without records if its response had no room.
    pub fn acquire(
        &mut self,
        now: Moment,
        log: LogOffsets,
        read: Read<'_>,
        effects: &mut Vec<Effect>,
    ) -> Option<Acquisition> {
        let read_end = read.batches.last().map_or(Offset::NONE, BatchHeader::next_offset);
        self.take_turn((now, log), read.id, effects, |core, offsets| {
            if read.records_max == 0 || read_end <= offsets.start {
                return Some(Acquisition::default());
            }
            let records_max = read.records_max.min(core.free_locks());
            Some(core.select(&Read { records_max, ..read }, offsets)).filter(|found| found.records > 0)
        })
    }

    /// Ends a turn, and locks the records that `choose` finds in the offsets that were read.
    pub(super) fn take_turn(
        &mut self,
        (now, log): (Moment, LogOffsets),
        id: RequestId,
        effects: &mut Vec<Effect>,
        choose: impl FnOnce(&mut Self, Range<Offset>) -> Option<Acquisition>,
    ) -> Option<Acquisition> {
        let Some(waiter) = self.waiters.front().filter(|waiter| waiter.id == id) else {
            self.dequeue(id);
            return Some(Acquisition::default());
        };
        let member = waiter.member.clone();
        self.begin_step(now, log, effects);
        self.count_records();
        let acquisition = match self.turn.take() {
            Some(Turn::Reading(offsets)) => choose(self, offsets),
            Some(Turn::Outdated) | None => None,
        };
        if let Some(acquisition) = &acquisition {
            self.lock(&member, acquisition);
            self.waiters.pop_front();
        }
        self.finish_step(effects);
        acquisition
    }

    pub(super) fn enqueue(&mut self, id: RequestId, member: Member, attempts: Attempts, effects: &mut Vec<Effect>) {
        if self.waiters.len() >= WAITERS_MAX {
            let refusal = Refusal {
                code: ErrorCode::RequestTimedOut,
                message: "Too many fetches of this group are waiting for the partition.",
            };
            effects.push(Effect::FetchFailed { id, refusal });
            return;
        }
        self.waiters.push_back(Waiter {
            id,
            revalidation: self.store.revalidation,
            member,
            attempts,
            arrived: self.now,
            log_end: self.log.end,
        });
    }

    pub(super) fn dequeue(&mut self, id: RequestId) {
        if self.waiters.front().is_some_and(|waiter| waiter.id == id) {
            self.turn = None;
        }
        self.waiters.retain(|waiter| waiter.id != id);
    }

    pub(super) fn fail_fetches_of(&mut self, member: &Member, effects: &mut Vec<Effect>) {
        let refusal = Refusal {
            code: ErrorCode::ShareSessionNotFound,
            message: "The share session was closed.",
        };
        while let Some(&Waiter { id, .. }) = self.waiters.iter().find(|waiter| waiter.member == *member) {
            self.dequeue(id);
            effects.push(Effect::FetchFailed { id, refusal });
        }
    }

    pub(super) fn take_back(&mut self, member: &Member, unsent: &[Acquired]) {
        for acquired in unsent {
            for span in self.window.select(&acquired.offsets) {
                if span.is_held_by(member) && span.delivery_count == acquired.delivery_count {
                    span.undo_delivery();
                }
            }
        }
    }

    pub(super) fn outdate_turn(&mut self) {
        if self.turn.is_some() {
            self.turn = Some(Turn::Outdated);
        }
    }

    pub(super) fn give_turn(&mut self, effects: &mut Vec<Effect>) {
        if let Some((waiter, offsets)) = self.next_turn()
            && waiter.revalidation <= self.store.committed
            && self.lease_covers(waiter, offsets.start)
        {
            let id = waiter.id;
            let end = if waiter.attempts == Attempts::Last {
                offsets.end
            } else {
                self.visible_end()
            };
            self.turn = Some(Turn::Reading(offsets.start..end));
            let place = self.waiters.iter().position(|waiter| waiter.id == id);
            if let Some(waiter) = place.and_then(|place| self.waiters.remove(place)) {
                self.waiters.push_front(waiter);
            }
            effects.push(Effect::Read { id, offsets });
        }
    }

    pub(super) fn needs_lease(&self) -> bool {
        self.next_turn()
            .is_some_and(|(waiter, offsets)| !self.lease_covers(waiter, offsets.start))
    }

    /// The offsets from the first available record to the end of the window, unless there are none. A last attempt
    /// has a single offset.
    pub(super) fn deliverable(&self, attempts: Attempts) -> Option<Range<Offset>> {
        if !self.is_started() || self.free_locks() == 0 || attempts == Attempts::None {
            return None;
        }
        if attempts == Attempts::Last {
            let first = self.candidate_from(self.window.start, attempts).offsets.start;
            let end = self
                .order
                .as_ref()
                .map_or(self.window.end(), |order| order.keys.limit());
            return (first < end.min(self.visible_end())).then(|| first..plus(first, 1u32));
        }
        if let Some(order) = &self.order {
            return self.next_in_order(order);
        }
        let first = self.candidate_from(self.window.start, attempts).offsets.start;
        Some(first..self.window_limit().min(self.visible_end())).filter(|offsets| !offsets.is_empty())
    }

    pub(super) fn next_turn(&self) -> Option<(&Waiter, Range<Offset>)> {
        if self.turn.is_some() || self.predecessor_deadline().is_some() {
            return None;
        }
        [Attempts::Last, Attempts::Ordinary].into_iter().find_map(|attempts| {
            let waiter = self.waiters.iter().find(|waiter| waiter.attempts == attempts)?;
            Some((waiter, self.deliverable(attempts)?))
        })
    }

    /// What the fetch with the turn may acquire.
    pub(super) fn turn_attempts(&self) -> Attempts {
        self.waiters.front().map_or(Attempts::None, |waiter| waiter.attempts)
    }

    fn lease_covers(&self, waiter: &Waiter, from: Offset) -> bool {
        let is_covered = match &self.order {
            Some(_) if waiter.attempts == Attempts::Last => waiter.arrived <= self.store.lease_end,
            Some(order) => waiter.arrived.max(order.due_since.unwrap_or(self.now)) <= self.store.lease_end,
            None => waiter.arrived <= self.store.lease_end || waiter.log_end <= from,
        };
        is_covered || is_planted(Bug::DeliverWithoutLease)
    }

    pub(super) fn visible_end(&self) -> Offset {
        if self.settings.read_committed {
            self.log.last_stable
        } else {
            self.log.high_watermark
        }
    }

    /// The first available offsets at or after `from` for such a fetch. Offsets beyond the window are first attempts.
    pub(super) fn candidate_from(&self, from: Offset, attempts: Attempts) -> Candidate {
        let rest = from..Offset(i64::MAX);
        let Some(span) = self
            .window
            .overlapping(&rest)
            .find(|span| span.is_available(self.store.committed) && span.next_attempt(&self.settings) == attempts)
        else {
            let first = if attempts == Attempts::Ordinary {
                from.max(self.window.end())
            } else {
                rest.end
            };
            return Candidate {
                offsets: first..rest.end,
                delivery_count: 0,
                throttle: None,
            };
        };
        // A record that crashes its consumer must not take its neighbours to the limit. As in Kafka, deliveries shrink
        // once half of the attempts (and at least two) are used, and the last attempt has a single record.
        let (used, limit) = (span.delivery_count, self.settings.delivery_limit);
        let size = if attempts == Attempts::Last {
            1
        } else {
            (span.delivery_size / 2).max(1)
        };
        Candidate {
            offsets: from.max(span.offsets.start)..span.offsets.end,
            delivery_count: used,
            throttle: (used >= (limit - limit / 2).max(2)).then_some(size),
        }
    }

    /// Chooses records among `offsets`, and finishes the offsets on the way that have no record to deliver.
    fn select(&mut self, read: &Read<'_>, offsets: Range<Offset>) -> Acquisition {
        let mut selection = Selection::default();
        let mut next = offsets.start;
        for (index, batch) in read.batches.iter().enumerate() {
            let within = batch.base_offset.clamp(next, offsets.end)..batch.next_offset().clamp(next, offsets.end);
            let is_hidden = self.is_hidden(batch, read.aborted);
            self.skip(next..if is_hidden { within.end } else { within.start });
            next = within.end;
            if !is_hidden && self.select_in_batch(read, index, within, &mut selection).is_break() {
                break;
            }
        }
        selection.acquisition
    }

    pub(super) fn is_hidden(&self, batch: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
        let is_aborted = || {
            let mut own = aborted
                .iter()
                .filter(|aborted| aborted.producer_id == batch.producer_id);
            own.any(|aborted| (aborted.first_offset..aborted.last_offset).contains(&batch.base_offset))
        };
        batch.records_count == 0
            || batch.attributes.is_control()
            || (self.settings.read_committed && batch.attributes.is_transactional() && is_aborted())
    }

    pub(super) fn skip(&mut self, offsets: Range<Offset>) {
        if offsets.is_empty() || self.window.first_unfinished(offsets.start) >= offsets.end {
            return;
        }
        self.window.extend_to(offsets.end);
        for span in self.window.select(&offsets) {
            if matches!(span.state, State::Available { .. } | State::Waiting { .. }) {
                self.store.finish(span);
            }
        }
    }

    /// Breaks if an available record of the batch has to stay behind.
    pub(super) fn select_in_batch(
        &self,
        read: &Read<'_>,
        index: usize,
        mut rest: Range<Offset>,
        selection: &mut Selection,
    ) -> ControlFlow<()> {
        loop {
            let candidate = self.candidate_from(rest.start, self.turn_attempts());
            let first = candidate.offsets.start;
            if first >= rest.end {
                return ControlFlow::Continue(());
            }
            let delivery_count = candidate.delivery_count.saturating_add(1);
            let found = &mut selection.acquisition;
            match found.acquired.first() {
                None => selection.throttle = candidate.throttle,
                Some(_) if selection.throttle.or(candidate.throttle).is_none() => {}
                Some(earlier) if earlier.delivery_count == delivery_count => {}
                Some(_) => return ControlFlow::Break(()),
            }
            let room = |max: u32| plus(first, max.saturating_sub(found.records));
            let is_new_batch = found.batches.last() != Some(&index);
            let mut limit = room(read.records_max).min(self.window_limit());
            if read.mode == AcquireMode::BatchOptimized && (first < limit || !is_new_batch) {
                limit = self.batch_limit();
            }
            let end = limit
                .min(selection.throttle.map_or(limit, room))
                .min(candidate.offsets.end)
                .min(rest.end);
            if end <= first {
                return ControlFlow::Break(());
            }
            let may_split = read.mode == AcquireMode::BatchOptimized && is_new_batch;
            let is_full = |last: &Acquired| may_split && length(&last.offsets) >= u64::from(read.batch_size);
            match found.acquired.last_mut() {
                Some(last) if (last.offsets.end, last.delivery_count) == (first, delivery_count) && !is_full(last) => {
                    last.offsets.end = end
                }
                _ => found.acquired.push(Acquired {
                    offsets: first..end,
                    delivery_count,
                }),
            }
            found.records += length(&(first..end)) as u32;
            found.batches.extend(is_new_batch.then_some(index));
            rest.start = end;
        }
    }

    fn lock(&mut self, member: &Member, acquisition: &Acquisition) {
        let until = self.now + self.settings.lock_duration;
        for acquired in &acquisition.acquired {
            self.window.extend_to(acquired.offsets.end);
            for span in self.window.select(&acquired.offsets) {
                span.state = State::Locked {
                    member: member.clone(),
                    until,
                };
                (span.delivery_count, span.delivery_size) = (acquired.delivery_count, acquisition.records);
            }
            if acquired.delivery_count > 1 {
                self.counters.redelivered += length(&acquired.offsets);
            }
        }
        self.counters.delivered += u64::from(acquisition.records);
    }
}
