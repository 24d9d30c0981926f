//! Runs a record's last attempt alone, so that another record's crash cannot use it up.
//!
//! Klamm sends a last attempt only to a fetch that says [`Readiness::Ready`]. Before that, the broker *summons* the
//! consumer, which stops fetching from other brokers until the program has finished its records and asks for another.
//! Kafka sends last attempts unasked, so the consumer can only deliver them first and alone.

use klamm_types::{Moment, NodeId};

use super::{Core, Readiness, Session};

/// Which sessions may fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fetching {
    All(Readiness),
    /// The summoning brokers are asked whether their last attempts still wait.
    Draining,
    LastAttemptFrom(NodeId),
    Nothing,
}

impl Fetching {
    /// `None` if the session must not fetch.
    pub fn readiness(self, node: NodeId, session: &Session) -> Option<Readiness> {
        match self {
            Fetching::All(readiness) => Some(readiness),
            Fetching::Draining => session.is_summoned().then_some(Readiness::Busy),
            Fetching::LastAttemptFrom(chosen) => (chosen == node).then_some(Readiness::Ready),
            Fetching::Nothing => None,
        }
    }
}

impl Core {
    pub fn has_last_attempt(&self, now: Moment) -> bool {
        self.sessions.values().any(|session| session.has_last_attempt(now))
    }

    /// Whether a waiting program should ask for a record again, to show that it has survived its earlier records.
    pub fn awaits_request(&self, now: Moment) -> bool {
        !self.is_program_idle && !self.has_locks(now)
    }

    pub(super) fn has_locks(&self, now: Moment) -> bool {
        self.sessions.values().any(|session| session.has_locks(now))
    }

    pub(super) fn fetching(&self, now: Moment) -> Fetching {
        if self.has_last_attempt(now) {
            return Fetching::Nothing;
        }
        let is_idle = self.is_program_idle && !self.has_locks(now);
        let summoned = self.sessions.iter().filter(|(_, session)| session.is_summoned());
        match summoned.min_by_key(|(_, session)| session.last_fetch) {
            Some((&node, _)) if is_idle => Fetching::LastAttemptFrom(node),
            Some(_) => Fetching::Draining,
            None if is_idle => Fetching::All(Readiness::Idle),
            None => Fetching::All(Readiness::Busy),
        }
    }

    /// The broker whose first buffered record the program may take now.
    pub(super) fn next_source(&self, now: Moment) -> Option<NodeId> {
        let mut buffering = self.sessions.iter().filter(|(_, session)| session.buffered() > 0);
        let next = if !self.has_last_attempt(now) {
            buffering.min_by_key(|(_, session)| session.oldest_buffered())
        } else if self.sessions.values().any(|session| session.is_in_use(now)) {
            None
        } else {
            buffering.find(|(_, session)| session.has_buffered_last_attempt())
        };
        next.map(|(&node, _)| node)
    }
}
