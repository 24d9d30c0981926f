//! Archives rejected and exhausted records (KIP-1191).
//!
//! With a dead-letter topic, a record is stored as archiving, then written to the topic, and only then finished. A
//! failover in between can duplicate a dead letter, but cannot lose one.

use std::ops::Range;
use std::time::Duration;

use klamm_types::{Moment, Offset};

use super::SharePartition;
use crate::window::{Span, State, length, plus};
use crate::{Counters, DeadLetter, Effect};

const RECORDS_PER_WRITE_MAX: u64 = 500;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writer {
    Idle,
    Writing,
    /// The write in flight began before a reset, so its result is ignored.
    Outdated,
    PausedUntil(Moment),
}

impl Writer {
    pub fn deadline(self) -> Option<Moment> {
        match self {
            Writer::PausedUntil(moment) => Some(moment),
            _ => None,
        }
    }

    pub fn outdate(&mut self) {
        if *self == Writer::Writing {
            *self = Writer::Outdated;
        }
    }
}

impl SharePartition {
    pub(super) fn archive(&mut self, effects: &mut Vec<Effect>) {
        if self.dead_letter_writer.deadline().is_some_and(|end| end <= self.now) {
            self.dead_letter_writer = Writer::Idle;
        }
        if !self.settings.dead_letters {
            for span in &mut self.window.spans {
                if matches!(span.state, State::Archiving { .. }) {
                    report_discarded(span, &mut self.counters, effects);
                    self.store.finish(span);
                }
            }
        } else if self.dead_letter_writer == Writer::Idle {
            let due = self.due_dead_letters();
            if !due.is_empty() {
                self.dead_letter_writer = Writer::Writing;
                effects.push(Effect::WriteDeadLetters(due));
            }
        }
    }

    pub(super) fn on_dead_letters_written(&mut self, written: &[Range<Offset>]) {
        if std::mem::replace(&mut self.dead_letter_writer, Writer::Idle) != Writer::Writing {
            return;
        }
        if written.is_empty() {
            self.dead_letter_writer = Writer::PausedUntil(self.now + RETRY_PAUSE);
        }
        for offsets in written {
            for span in self.window.select(offsets) {
                if matches!(span.state, State::Archiving { .. }) {
                    self.counters.dead_lettered += length(&span.offsets);
                    self.store.finish(span);
                }
            }
        }
    }

    fn due_dead_letters(&self) -> Vec<DeadLetter> {
        let (mut due, mut room) = (Vec::new(), RECORDS_PER_WRITE_MAX);
        for span in &self.window.spans {
            if let State::Archiving { cause, after } = span.state
                && after <= self.store.committed
                && room > 0
            {
                let offsets = span.offsets.start..span.offsets.end.min(plus(span.offsets.start, room));
                room -= length(&offsets);
                due.push(DeadLetter {
                    offsets,
                    delivery_count: span.delivery_count,
                    cause,
                });
            }
        }
        due
    }
}

/// Counts and reports an archiving span that the caller drops without a dead letter.
pub(super) fn report_discarded(span: &Span, counters: &mut Counters, effects: &mut Vec<Effect>) {
    if let State::Archiving { cause, .. } = span.state {
        counters.discarded += length(&span.offsets);
        effects.push(Effect::Discarded(DeadLetter {
            offsets: span.offsets.clone(),
            delivery_count: span.delivery_count,
            cause,
        }));
    }
}
