//! The share session with one broker: its epoch and partitions, the locks that it holds, and their acknowledgements.
//!
//! A session has one request in flight, so an acknowledgement cannot overtake a fetch. A fetch therefore waits at the
//! broker only if the session holds no lock and has nothing to acknowledge.

mod last_attempts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, NodeId, Offset};

use self::last_attempts::LastAttempts;
use super::retry::Retry;
use super::{
    Acquired, CoreConfig, Effect, FINAL_EPOCH, FIRST_EPOCH, Failure, Fetch, Key, Kind, Output, Prefetched, Range,
    Readiness, Request, Response, SHORT_WAIT, Ticket,
};
use crate::queue::error::AcknowledgeError;

/// A response that is overdue by this much triggers metadata refreshes, in case the partitions have a new leader.
const OVERDUE_AFTER: Duration = Duration::from_millis(200);

/// Buffered records are renewed each time this part of their lock duration has passed.
const RENEW_PARTS: u32 = 3;
/// A record is also renewed at its delivery, if this part of its lock duration has passed.
const DELIVERY_PARTS: u32 = 10;
/// After this long without a delivery or an acknowledgement, the program counts as stuck. The buffered locks then expire,
/// so that other members get the records.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(300);

/// Keeps the locks of the buffered records alive, because an expired lock uses up a delivery attempt. All buffered records
/// come from one fetch, so they share a timer.
#[derive(Debug, Default)]
struct Renewal {
    lock_duration: Duration,
    filled_at: Moment,
    /// When the buffered locks were acquired, or their last renewal was sent.
    locked_at: Moment,
    /// Records that were delivered with an old lock.
    delivered: Vec<Ticket>,
}

#[derive(Debug)]
pub(super) struct Session {
    node: NodeId,
    /// The epoch of the next request.
    epoch: i32,
    /// The assigned partitions that this broker leads.
    wanted: BTreeSet<Key>,
    /// The partitions that the broker has in the session.
    registered: BTreeSet<Key>,
    buffer: VecDeque<Prefetched>,
    /// The unacknowledged records, both buffered and delivered.
    locks: BTreeMap<(Key, Offset), Lock>,
    unsent: Acknowledgements,
    renewal: Renewal,
    last_attempts: LastAttempts,
    in_flight: Option<InFlight>,
    retry: Retry,
    /// Paces the fetches that must not wait at the broker.
    probe_at: Moment,
    /// The id of the latest fetch. The session with the lowest id fetches next.
    pub last_fetch: u64,
}

#[derive(Debug)]
struct Lock {
    request: u64,
    /// Counted from the arrival of the response, so the broker's deadline is slightly earlier.
    expires: Moment,
}

/// Ranges by their first offset, each with the waiters for its outcome.
type Acknowledgements = BTreeMap<(Key, Offset), (Range, Vec<u64>)>;

#[derive(Debug)]
struct InFlight {
    id: u64,
    sent: Moment,
    overdue: Moment,
    reserved: usize,
    acknowledgements: Acknowledgements,
}

/// The limits for a session's next fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    pub records_max: usize,
    pub wait_max: Duration,
    pub readiness: Readiness,
}

impl Session {
    pub fn new(node: NodeId, config: CoreConfig) -> Session {
        Session {
            node,
            epoch: FIRST_EPOCH,
            wanted: BTreeSet::new(),
            registered: BTreeSet::new(),
            buffer: VecDeque::new(),
            locks: BTreeMap::new(),
            unsent: BTreeMap::new(),
            renewal: Renewal::default(),
            last_attempts: LastAttempts::default(),
            in_flight: None,
            retry: Retry::new(config),
            probe_at: Moment::default(),
            last_fetch: 0,
        }
    }

    pub fn has_partitions(&self) -> bool {
        !self.wanted.is_empty()
    }

    pub fn is_finished(&self) -> bool {
        self.wanted.is_empty() && self.epoch == FIRST_EPOCH && self.in_flight.is_none()
    }

    pub fn is_failing(&self) -> bool {
        self.retry.is_failing()
    }

    /// The records that are buffered, or that the fetch in flight may acquire.
    pub fn prefetched(&self) -> usize {
        self.buffer.len() + self.in_flight.as_ref().map_or(0, |request| request.reserved)
    }

    pub fn oldest_buffered(&self) -> Option<u64> {
        self.buffer.front().map(|first| first.ticket.request)
    }

    /// Adopts a new assignment or new leaders. Locks outlive an assignment, but not a leader.
    pub fn route(&mut self, wanted: BTreeSet<Key>, has_moved: impl Fn(&Key) -> bool) {
        if wanted != self.wanted {
            self.wanted = wanted;
            self.retry.reset();
        }
        self.locks.retain(|(key, _), _| !has_moved(key));
        self.buffer.retain(|buffered| !has_moved(&buffered.ticket.key));
    }

    /// Removes the first buffered record, and returns it unless its lock has expired.
    pub fn pop(&mut self, now: Moment) -> Option<Prefetched> {
        let first = self.buffer.pop_front()?;
        if now.since(self.renewal.locked_at) >= self.renewal.lock_duration / DELIVERY_PARTS {
            self.renewal.delivered.push(first.ticket);
        }
        self.lock_expiry(now, first.ticket).map(|_| first)
    }

    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Sends the renewals that are due. `active_at` is the time of the program's last delivery or acknowledgement.
    ///
    /// The renewals get a request of their own: a group may forbid them, and the broker would then refuse the other
    /// acknowledgements of the partition too.
    pub fn renew(&mut self, now: Moment, active_at: Moment, out: &mut Output) {
        if self.in_flight.is_some() {
            return;
        }
        let renewal = &mut self.renewal;
        let mut tickets = std::mem::take(&mut renewal.delivered);
        let is_wanted = !self.buffer.is_empty() && now.since(active_at.max(renewal.filled_at)) < IDLE_MAX;
        let interval = (renewal.lock_duration / RENEW_PARTS).max(SHORT_WAIT);
        if is_wanted && out.is_due(now, renewal.locked_at + interval) {
            renewal.locked_at = now;
            tickets.extend(self.buffer.iter().map(|buffered| buffered.ticket));
        }
        self.send_apart(now, tickets, Kind::Renew, out);
    }

    /// Acknowledges the records that are still locked, in a request without other acknowledgements.
    fn send_apart(&mut self, now: Moment, mut tickets: Vec<Ticket>, kind: Kind, out: &mut Output) {
        tickets.retain(|&ticket| self.lock_expiry(now, ticket).is_some());
        let acknowledgement = |Ticket { key, offset, .. }| {
            let (first, last) = (offset, offset);
            ((key, offset), (Range { first, last, kind }, Vec::new()))
        };
        if !tickets.is_empty() {
            self.send(now, tickets.into_iter().map(acknowledgement).collect(), None, out);
        }
    }

    /// `None` if the lock is lost.
    pub fn lock_expiry(&self, now: Moment, ticket: Ticket) -> Option<Moment> {
        let lock = self.locks.get(&(ticket.key, ticket.offset))?;
        (lock.request == ticket.request && now < lock.expires).then_some(lock.expires)
    }

    /// Queues an acknowledgement, which replaces an unsent renewal of the same record.
    pub fn acknowledge(&mut self, (key, offset): (Key, Offset), kind: Kind, waiter: Option<u64>) {
        if kind != Kind::Renew {
            self.locks.remove(&(key, offset));
        }
        let range = Range {
            first: offset,
            last: offset,
            kind,
        };
        let (queued, waiters) = self.unsent.entry((key, offset)).or_insert((range, Vec::new()));
        *queued = range;
        waiters.extend(waiter);
    }

    /// Returns the buffered records after the program's acknowledgements, and releases the delivered records. An older
    /// broker refuses the return, and releases those records when the session ends.
    pub fn release_all(&mut self, now: Moment, out: &mut Output) {
        if !self.buffer.is_empty() {
            if self.in_flight.is_some() || !self.unsent.is_empty() {
                return;
            }
            let unseen = Vec::from_iter(self.buffer.drain(..).map(|buffered| buffered.ticket));
            self.send_apart(now, unseen.clone(), Kind::Return, out);
            for ticket in unseen {
                self.locks.remove(&(ticket.key, ticket.offset));
            }
        }
        for (place, lock) in std::mem::take(&mut self.locks) {
            if now < lock.expires {
                self.acknowledge(place, Kind::Release, None);
            }
        }
    }

    pub fn is_overdue(&self, now: Moment, out: &mut Output) -> bool {
        self.in_flight
            .as_ref()
            .is_some_and(|request| out.is_due(now, request.overdue))
    }

    /// Sends the next request, if one is due.
    pub fn poll(&mut self, now: Moment, allowance: Option<Allowance>, out: &mut Output) {
        if self.in_flight.is_some() || self.is_finished() {
            return;
        }
        let fetch = allowance.and_then(|allowance| self.next_fetch(now, allowance, out));
        if self.wanted.is_empty() && self.locks.is_empty() {
            self.epoch = FINAL_EPOCH;
        } else if fetch.is_none() && self.unsent.is_empty() {
            return;
        }
        let acknowledgements = std::mem::take(&mut self.unsent);
        self.send(now, acknowledgements, fetch, out);
    }

    fn send(&mut self, now: Moment, sent: Acknowledgements, fetch: Option<Fetch>, out: &mut Output) {
        let id = out.next_id();
        if let Some(fetch) = &fetch {
            self.last_attempts.was_ready = fetch.readiness == Readiness::Ready;
            self.last_fetch = id;
            self.registered.clone_from(&self.wanted);
        }
        let acknowledgements = merged(&sent);
        self.in_flight = Some(InFlight {
            id,
            sent: now,
            overdue: now + fetch.as_ref().map_or(Duration::ZERO, |fetch| fetch.wait_max) + OVERDUE_AFTER,
            reserved: fetch.as_ref().map_or(0, |fetch| fetch.records_max),
            acknowledgements: sent,
        });
        let request = Request {
            epoch: self.epoch,
            acknowledgements,
            fetch,
        };
        out.effects.push(Effect::Send(self.node, request));
    }

    fn next_fetch(&self, now: Moment, allowance: Allowance, out: &mut Output) -> Option<Fetch> {
        // Expired records stay buffered until the program asks for more. Otherwise an inactive consumer would acquire
        // them again and again, up to the delivery limit.
        if self.wanted.is_empty() || !self.buffer.is_empty() || !out.is_due(now, self.retry.at) {
            return None;
        }
        // A fetch cannot acquire and renew at once, and it adds every partition that it names to the session.
        let mut unsent = self.unsent.iter();
        if unsent.any(|((key, _), (range, _))| range.kind == Kind::Renew || !self.wanted.contains(key)) {
            return None;
        }
        let may_wait = self.locks.is_empty() && self.unsent.is_empty() && !self.is_summoned();
        let has_become_ready = allowance.readiness == Readiness::Ready && !self.last_attempts.was_ready;
        if !may_wait && !has_become_ready && self.unsent.is_empty() && !out.is_due(now, self.probe_at) {
            return None;
        }
        Some(Fetch {
            added: self.wanted.difference(&self.registered).copied().collect(),
            forgotten: self.registered.difference(&self.wanted).copied().collect(),
            records_max: allowance.records_max,
            wait_max: if may_wait { allowance.wait_max } else { Duration::ZERO },
            readiness: allowance.readiness,
        })
    }

    pub fn answered(&mut self, now: Moment, response: Response, out: &mut Output) {
        let Some(mut request) = self.in_flight.take() else {
            return;
        };
        let expires = now + response.lock_duration;
        // In key order, a finished record frees the next record of its key.
        let mut has_finished_records = false;
        for (place, (range, waiters)) in std::mem::take(&mut request.acknowledgements) {
            let outcome = match response.acknowledged.get(&place.0) {
                Some(ErrorCode::None) => Ok(()),
                Some(&code) => Err(AcknowledgeError::from_code(code)),
                None => Err(AcknowledgeError::Unknown(ErrorCode::UnknownServerError)),
            };
            if let (Kind::Renew, Ok(()), Some(lock)) = (range.kind, outcome, self.locks.get_mut(&place)) {
                lock.expires = expires;
            }
            has_finished_records |= outcome.is_ok() && range.kind.finishes();
            out.settle(range.kind, waiters, outcome);
        }
        if has_finished_records {
            self.probe_at = now;
        }
        if self.epoch == FINAL_EPOCH {
            return self.disconnect(AcknowledgeError::UNANSWERED, out);
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.locks.retain(|_, lock| now < lock.expires);
        if request.id != self.last_fetch {
            return;
        }
        self.renewal.lock_duration = response.lock_duration;
        (self.renewal.filled_at, self.renewal.locked_at) = (now, now);
        let mut failure = None;
        for (key, fetched) in response.fetched {
            match fetched {
                Ok(acquired) => self.admit(key, acquired, &request, expires, out),
                Err(error) if self.wanted.contains(&key) => failure = Some(error),
                Err(_) => {}
            }
        }
        self.last_attempts.is_summoned = response.last_attempt_waits;
        self.note_last_attempts(response.last_attempt_from);
        let is_failing = failure.is_some();
        match failure {
            Some(failure) => self.retry.failed(now, failure, out),
            None => self.retry.reset(),
        }
        let is_idle = self.buffer.is_empty() && (is_failing || !has_finished_records);
        self.probe_at = if is_idle { now + SHORT_WAIT } else { now };
        // One failing partition must not slow down the others.
        self.retry.at = self.retry.at.min(self.probe_at);
    }

    fn admit(&mut self, key: Key, acquired: Acquired, request: &InFlight, expires: Moment, out: &mut Output) {
        for range in acquired.missing {
            self.forget(key, range.first..=range.last, out);
            self.unsent.insert((key, range.first), (range, Vec::new()));
        }
        for (record, delivery_count) in acquired.records {
            let offset = record.offset;
            self.forget(key, offset..=offset, out);
            self.locks.insert(
                (key, offset),
                Lock {
                    request: request.id,
                    expires,
                },
            );
            self.buffer.push_back(Prefetched {
                ticket: Ticket {
                    node: self.node,
                    key,
                    offset,
                    request: request.id,
                },
                record,
                delivery_count,
                requested: request.sent,
            });
        }
        if acquired.damage.is_some() {
            out.failure = acquired.damage;
        }
    }

    /// Forgets earlier acquisitions of offsets that the broker has handed out again.
    fn forget(&mut self, key: Key, offsets: std::ops::RangeInclusive<Offset>, out: &mut Output) {
        let places = (key, *offsets.start())..=(key, *offsets.end());
        self.locks.extract_if(places.clone(), |_, _| true).for_each(drop);
        for (_, (range, waiters)) in self.unsent.extract_if(places, |_, _| true) {
            out.settle(range.kind, waiters, Err(AcknowledgeError::LOCK_LOST));
        }
    }

    /// Ends the session after a request failed as a whole, because the broker's epoch is then unknown.
    pub fn failed(&mut self, now: Moment, failure: Failure, out: &mut Output) {
        let error = match &failure {
            Failure::Request(cause) if cause.may_have_had_effect() => AcknowledgeError::UNANSWERED,
            Failure::Request(_) => AcknowledgeError::LOCK_LOST,
            Failure::Code(code, _) => AcknowledgeError::from_code(*code),
        };
        self.disconnect(error, out);
        self.retry.failed(now, failure, out);
    }

    /// Closes the connection, which makes the broker release the locks. Acknowledgements in flight fail with `error`.
    pub fn disconnect(&mut self, error: AcknowledgeError, out: &mut Output) {
        let sent = self.in_flight.take().map(|request| request.acknowledgements);
        for (range, waiters) in sent.unwrap_or_default().into_values() {
            out.settle(range.kind, waiters, Err(error));
        }
        for (range, waiters) in std::mem::take(&mut self.unsent).into_values() {
            out.settle(range.kind, waiters, Err(AcknowledgeError::LOCK_LOST));
        }
        self.epoch = FIRST_EPOCH;
        self.last_attempts = LastAttempts::default();
        self.registered.clear();
        self.buffer.clear();
        self.locks.clear();
        out.effects.push(Effect::Disconnect(self.node));
    }
}

/// Joins adjacent ranges of the same kind.
fn merged(acknowledgements: &Acknowledgements) -> BTreeMap<Key, Vec<Range>> {
    let mut merged: BTreeMap<Key, Vec<Range>> = BTreeMap::new();
    for ((key, _), (range, _)) in acknowledgements {
        let ranges = merged.entry(*key).or_default();
        match ranges.last_mut() {
            Some(before) if before.kind == range.kind && before.last.0 == range.first.0 - 1 => before.last = range.last,
            _ => ranges.push(*range),
        }
    }
    merged
}
