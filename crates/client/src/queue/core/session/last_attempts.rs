//! The last attempts that a session holds or has been offered. `core::isolation` decides for all sessions together.

use klamm_types::Moment;

use super::{Output, Prefetched, Session, Ticket};

#[derive(Debug, Default)]
pub(super) struct LastAttempts {
    /// The latest fetch has learnt that a last attempt waits for this member.
    pub is_summoned: bool,
    /// The latest fetch has asked for a last attempt.
    pub was_ready: bool,
    /// The last attempts of the latest fetch. Only Kafka sends several.
    tickets: Vec<Ticket>,
}

impl Session {
    /// Moves the last attempts of a fetch to the front of the buffer.
    pub(super) fn note_last_attempts(&mut self, from: Option<u16>) {
        let is_last = |record: &Prefetched| from.is_some_and(|from| record.delivery_count >= from);
        let last = self.buffer.iter().filter(|record| is_last(record));
        self.last_attempts.tickets = last.map(|record| record.ticket).collect();
        if !self.last_attempts.tickets.is_empty() {
            self.buffer.make_contiguous().sort_by_key(|record| !is_last(record));
        }
    }

    pub fn is_summoned(&self) -> bool {
        self.last_attempts.is_summoned && self.has_partitions()
    }

    /// Whether a last attempt is being fetched, is locked, or waits for the confirmation of its acknowledgement.
    pub fn has_last_attempt(&self, now: Moment) -> bool {
        let is_fetching = self
            .in_flight
            .as_ref()
            .is_some_and(|request| request.id == self.last_fetch);
        let mut tickets = self.last_attempts.tickets.iter();
        (is_fetching && self.last_attempts.was_ready)
            || tickets.any(|&ticket| self.lock_expiry(now, ticket).is_some() || self.is_acknowledging(ticket))
    }

    pub fn has_buffered_last_attempt(&self) -> bool {
        self.buffer
            .front()
            .is_some_and(|first| self.last_attempts.tickets.contains(&first.ticket))
    }

    pub fn has_locks(&self, now: Moment) -> bool {
        self.locks.values().any(|lock| now < lock.expires)
    }

    /// Whether the program holds a record, or the acknowledgement of a last attempt is unconfirmed.
    pub fn is_in_use(&self, now: Moment) -> bool {
        let locked = self.locks.values().filter(|lock| now < lock.expires);
        let buffered = self
            .buffer
            .iter()
            .filter_map(|record| self.lock_expiry(now, record.ticket));
        locked.count() > buffered.count()
            || self
                .last_attempts
                .tickets
                .iter()
                .any(|&ticket| self.is_acknowledging(ticket))
    }

    pub fn wake_at_next_expiry(&self, now: Moment, out: &mut Output) {
        if let Some(at) = self
            .locks
            .values()
            .map(|lock| lock.expires)
            .filter(|at| now < *at)
            .min()
        {
            out.wake(at);
        }
    }

    fn is_acknowledging(&self, ticket: Ticket) -> bool {
        let sent = self.in_flight.iter().map(|request| &request.acknowledgements);
        sent.chain([&self.unsent])
            .any(|ranges| ranges.contains_key(&(ticket.key, ticket.offset)))
    }
}
