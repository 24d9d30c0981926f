//! Messages between members and the coordinator, and what happens to them.

use std::collections::BTreeMap;

use klamm_types::Moment;

use super::member::Answer;
use crate::call::Call;

/// A message on its way.
#[derive(Clone, Debug)]
pub enum Letter {
    /// A call to the coordinator. The ticket identifies the waiting member's request.
    Call { ticket: u64, call: Call },
    /// An answer to the member that waits with this ticket.
    Answer { ticket: u64, answer: Answer },
}

/// A call that a member waits for.
#[derive(Clone, Debug)]
pub struct Waiting {
    pub member: usize,
    pub call: Call,
    pub gives_up: Moment,
}

/// Messages by time of arrival, and the calls that members wait for.
#[derive(Debug, Default)]
pub struct Network {
    letters: BTreeMap<(Moment, u64), Letter>,
    pub waiting: BTreeMap<u64, Waiting>,
    /// The last time of arrival for each member and direction, because a connection keeps the order.
    last: BTreeMap<(usize, bool), Moment>,
    number: u64,
}

impl Network {
    pub fn ticket(&mut self, waiting: Waiting) -> u64 {
        self.number += 1;
        self.waiting.insert(self.number, waiting);
        self.number
    }

    /// Sends a message. It does not arrive before earlier ones of the same member in the same direction.
    pub fn send(&mut self, member: usize, arrives: Moment, letter: Letter) {
        let last = self
            .last
            .entry((member, matches!(letter, Letter::Call { .. })))
            .or_default();
        let arrives = arrives.max(*last);
        *last = arrives;
        self.number += 1;
        self.letters.insert((arrives, self.number), letter);
    }

    pub fn next_arrival(&self) -> Option<Moment> {
        self.letters.keys().next().map(|(moment, _)| *moment)
    }

    pub fn arrive(&mut self, now: Moment) -> Option<Letter> {
        let first = self.letters.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    /// When the next member gives up waiting for a call.
    pub fn next_surrender(&self) -> Option<Moment> {
        self.waiting.values().map(|waiting| waiting.gives_up).min()
    }

    /// Removes and returns the calls that members have given up. Their connections are closed, so commits on them no
    /// longer arrive; a client sends no other commit before that.
    pub fn surrender(&mut self, now: Moment) -> Vec<Waiting> {
        let due = |waiting: &Waiting| waiting.gives_up <= now;
        let tickets: Vec<u64> = self
            .waiting
            .iter()
            .filter(|(_, waiting)| due(waiting))
            .map(|(ticket, _)| *ticket)
            .collect();
        let lost: Vec<Waiting> = tickets
            .iter()
            .filter_map(|ticket| self.waiting.remove(ticket))
            .collect();
        for waiting in &lost {
            self.close(waiting.member);
        }
        lost
    }

    /// Closes the connection of a member. Commits on it are lost.
    pub fn close(&mut self, member: usize) {
        let waiting = &self.waiting;
        self.letters.retain(|_, letter| match letter {
            Letter::Call {
                ticket,
                call: Call::CommitOffsets(_),
            } => waiting.get(ticket).is_some_and(|waiting| waiting.member != member),
            Letter::Call { .. } | Letter::Answer { .. } => true,
        });
    }
}
