//! The state of every offset from the start offset to the highest offset that was handled, kept as ranges.

use std::ops::Range;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Moment, Offset};

use crate::{Attempts, Cause, DeliveryState, Member, RecordState, Settings, StateRange, WINDOW_MAX};

/// Numbers the changes that must be stored. A write includes all changes so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Change(pub u64);

#[derive(Clone, Debug, Default)]
pub(crate) struct Window {
    pub start: Offset,
    /// Contiguous from `start` on.
    pub spans: Vec<Span>,
}

#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub offsets: Range<Offset>,
    pub state: State,
    /// Includes the current delivery of a locked record.
    pub delivery_count: i16,
    /// The number of records in the latest delivery that included these records.
    pub delivery_size: u32,
    /// With key order: an earlier record with the same key is not durably finished.
    pub is_blocked: bool,
}

/// A record is neither delivered nor dead-lettered until the change `after` is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Available { after: Change },
    Waiting { since: Moment, after: Change },
    Locked { member: Member, until: Moment },
    Archiving { cause: Cause, after: Change },
    Finished,
}

pub(crate) fn length(offsets: &Range<Offset>) -> u64 {
    u64::try_from(offsets.end.0.saturating_sub(offsets.start.0)).unwrap_or(0)
}

pub(crate) fn plus(offset: Offset, count: impl Into<u64>) -> Offset {
    Offset(offset.0.saturating_add_unsigned(count.into()))
}

impl State {
    /// The state of a record that has deliveries left.
    pub fn after_failure(now: Moment, after: Change, settings: &Settings) -> State {
        match settings.backoff {
            Some(_) => State::Waiting { since: now, after },
            None => State::Available { after },
        }
    }
}

impl Span {
    pub fn is_held_by(&self, holder: &Member) -> bool {
        matches!(&self.state, State::Locked { member, .. } if member == holder)
    }

    pub fn is_available(&self, committed: Change) -> bool {
        matches!(self.state, State::Available { after } if after <= committed) && !self.is_blocked
    }

    /// The kind of fetch that may deliver these unlocked records.
    pub fn next_attempt(&self, settings: &Settings) -> Attempts {
        if settings.is_last_attempt(self.delivery_count.saturating_add(1)) {
            Attempts::Last
        } else {
            Attempts::Ordinary
        }
    }

    /// Unlocks the records without counting their delivery. The stored state omits that delivery, so it stays valid.
    pub fn undo_delivery(&mut self) {
        self.state = State::Available {
            after: Change::default(),
        };
        if !is_planted(Bug::CountUnsentDelivery) {
            self.delivery_count -= 1;
        }
    }

    pub fn finish(&mut self) {
        (self.state, self.delivery_count, self.delivery_size) = (State::Finished, 0, 0);
        self.is_blocked = false;
    }
}

impl Window {
    /// Restores a stored state, without the offsets from `valid_end` on.
    pub fn restore(stored: &DeliveryState, valid_end: Offset) -> Window {
        let mut window = Window {
            start: stored.start.min(valid_end),
            spans: Vec::new(),
        };
        let after = Change::default();
        for range in &stored.ranges {
            let offsets = range.offsets.start.max(window.end())..range.offsets.end.min(valid_end);
            if offsets.is_empty() {
                continue;
            }
            window.extend_to(offsets.start);
            window.spans.push(Span {
                state: match range.state {
                    RecordState::Available => State::Available { after },
                    RecordState::Archiving(cause) => State::Archiving { cause, after },
                    RecordState::Finished => State::Finished,
                },
                delivery_count: range.delivery_count,
                delivery_size: match range.state {
                    RecordState::Available => u32::try_from(length(&offsets)).unwrap_or(u32::MAX),
                    _ => 0,
                },
                is_blocked: false,
                offsets,
            });
        }
        window
    }

    /// The state to store. A delivery in progress is left out, because its response may never be sent.
    pub fn to_stored(&self, written_in: LeaderEpoch) -> DeliveryState {
        let mut ranges: Vec<StateRange> = Vec::new();
        for span in &self.spans {
            let (state, delivery_count) = match span.state {
                State::Available { .. } | State::Waiting { .. } => (RecordState::Available, span.delivery_count),
                State::Locked { .. } => (RecordState::Available, span.delivery_count - 1),
                State::Archiving { .. } if is_planted(Bug::ArchiveBeforeDeadLetter) => (RecordState::Finished, 0),
                State::Archiving { cause, .. } => (RecordState::Archiving(cause), span.delivery_count),
                State::Finished => (RecordState::Finished, 0),
            };
            let offsets = span.offsets.clone();
            match ranges.last_mut() {
                _ if (state, delivery_count) == (RecordState::Available, 0) => {}
                Some(last)
                    if (last.offsets.end, last.state, last.delivery_count)
                        == (offsets.start, state, delivery_count) =>
                {
                    last.offsets.end = offsets.end;
                }
                _ => ranges.push(StateRange {
                    offsets,
                    state,
                    delivery_count,
                }),
            }
        }
        DeliveryState {
            start: self.start,
            written_in,
            ranges,
        }
    }

    pub fn end(&self) -> Offset {
        self.spans.last().map_or(self.start, |span| span.offsets.end)
    }

    /// Adds the offsets below `end` as records that were never delivered.
    pub fn extend_to(&mut self, end: Offset) {
        if self.end() < end {
            self.spans.push(Span {
                offsets: self.end()..end,
                state: State::Available {
                    after: Change::default(),
                },
                delivery_count: 0,
                delivery_size: 0,
                is_blocked: false,
            });
        }
    }

    /// The first offset at or after `from` that is not finished. It may lie beyond the window.
    pub fn first_unfinished(&self, from: Offset) -> Offset {
        let rest = from..Offset(i64::MAX);
        let span = self.overlapping(&rest).find(|span| span.state != State::Finished);
        from.max(span.map_or(self.end(), |span| span.offsets.start))
    }

    /// The spans that contain any of these offsets.
    pub fn overlapping(&self, offsets: &Range<Offset>) -> impl Iterator<Item = &Span> {
        let first = self.spans.partition_point(|span| span.offsets.end <= offsets.start);
        self.spans[first..]
            .iter()
            .take_while(|span| span.offsets.start < offsets.end)
    }

    /// Splits the spans at both ends of `offsets`, and returns the spans in between.
    pub fn select(&mut self, offsets: &Range<Offset>) -> &mut [Span] {
        if offsets.is_empty() {
            return &mut [];
        }
        let (first, end) = (self.split_at(offsets.start), self.split_at(offsets.end));
        &mut self.spans[first..end]
    }

    /// Returns the number of spans below `offset`.
    fn split_at(&mut self, offset: Offset) -> usize {
        let index = self.spans.partition_point(|span| span.offsets.end <= offset);
        let Some(lower) = self.spans.get_mut(index).filter(|span| span.offsets.start < offset) else {
            return index;
        };
        let mut upper = lower.clone();
        (lower.offsets.end, upper.offsets.start) = (offset, offset);
        self.spans.insert(index + 1, upper);
        index + 1
    }

    /// Raises the start offset, and returns the spans below it.
    pub fn advance_to(&mut self, start: Offset) -> Vec<Span> {
        let below = self.split_at(start);
        self.start = self.start.max(start);
        self.spans.drain(..below).collect()
    }

    /// Joins equal neighbours, and moves the start offset past finished records.
    pub fn normalize(&mut self) {
        self.spans.dedup_by(|upper, lower| {
            let is_equal = (
                upper.delivery_count,
                upper.delivery_size,
                upper.is_blocked,
                &upper.state,
            ) == (
                lower.delivery_count,
                lower.delivery_size,
                lower.is_blocked,
                &lower.state,
            );
            if is_equal {
                lower.offsets.end = upper.offsets.end;
            }
            is_equal
        });
        if self.spans.first().is_some_and(|span| span.state == State::Finished) {
            self.start = self.spans.remove(0).offsets.end;
        }
    }

    pub fn validate(&self) -> Result<(), &'static str> {
        let (mut end, mut unfinished) = (self.start, 0);
        for span in &self.spans {
            if span.offsets.start != end || span.offsets.is_empty() {
                return Err("the spans are not contiguous");
            }
            end = span.offsets.end;
            match span.state {
                State::Finished if span.offsets.start == self.start => return Err("the first record is finished"),
                State::Locked { .. } if span.delivery_count < 1 => return Err("a locked record has no delivery"),
                State::Finished => {}
                _ => unfinished += length(&span.offsets),
            }
        }
        if unfinished > WINDOW_MAX.into() {
            return Err("the window is too large");
        }
        Ok(())
    }
}
