//! The decisions of a queue consumer, without I/O or a clock. `member` obtains the assignment, and each leader has a
//! `session`. This file routes partitions to the sessions and divides the prefetch limit among them.

mod isolation;
mod member;
mod retry;
mod session;
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{Moment, NodeId};

use self::isolation::Fetching;
use self::member::Member;
use self::retry::Retry;
use self::session::{Allowance, Session};
pub use self::types::*;
use super::error::{AcknowledgeError, QueueError};
use crate::consumer::Obstacle;
use crate::metadata::Cluster;

/// The fetch interval while a session must stay responsive.
const SHORT_WAIT: Duration = Duration::from_millis(20);
/// The interval between metadata refreshes while a response is overdue or a leader is unavailable.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// The time limit for leaving the group. The coordinator removes a silent member anyway.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub struct CoreConfig {
    pub prefetch_records_max: usize,
    pub deliveries_max: u64,
    pub fetch_wait_max: Duration,
    pub retry_backoff: Duration,
    pub unavailable_after: Duration,
}

#[derive(Debug)]
pub struct Core {
    config: CoreConfig,
    cluster: Arc<Cluster>,
    member: Member,
    sessions: BTreeMap<NodeId, Session>,
    /// The brokers that lead any known partition, whether or not it is assigned.
    leaders: BTreeSet<NodeId>,
    /// Set while an assigned partition has no known leader.
    leaderless: Option<Retry>,
    refresh_at: Moment,
    deliveries_left: u64,
    /// When the program last took or acknowledged a record.
    active_at: Moment,
    /// The program has asked for a record while the consumer held none, and has not got one since.
    is_program_idle: bool,
    phase: Phase,
    out: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    ClosingSessions,
    Leaving { until: Moment },
    Closed,
}

/// Collects the results of the core's parts.
#[derive(Debug, Default)]
struct Output {
    effects: Vec<Effect>,
    wake_at: Option<Moment>,
    /// The next error for `recv`.
    failure: Option<QueueError>,
    /// The first accept or reject that failed since the consumer began to close.
    unconfirmed: Option<AcknowledgeError>,
    last_id: u64,
}

impl Output {
    /// Whether `at` has come. If not, the core asks to be polled then.
    fn is_due(&mut self, now: Moment, at: Moment) -> bool {
        if at > now {
            self.wake(at);
        }
        at <= now
    }

    fn wake(&mut self, at: Moment) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn refresh(&mut self) {
        if !self.effects.contains(&Effect::Refresh) {
            self.effects.push(Effect::Refresh);
        }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn settle(&mut self, kind: Kind, waiters: Vec<u64>, outcome: Outcome) {
        if kind.finishes() {
            self.unconfirmed = self.unconfirmed.or(outcome.err());
        }
        self.effects
            .extend(waiters.into_iter().map(|waiter| Effect::Settle { waiter, outcome }));
    }
}

impl Core {
    pub fn new(config: CoreConfig) -> Core {
        Core {
            config,
            cluster: Arc::default(),
            member: Member::new(config),
            sessions: BTreeMap::new(),
            leaders: BTreeSet::new(),
            leaderless: None,
            refresh_at: Moment::default(),
            deliveries_left: config.deliveries_max,
            active_at: Moment::default(),
            is_program_idle: false,
            phase: Phase::Running,
            out: Output::default(),
        }
    }

    pub fn handle(&mut self, now: Moment, event: Event) {
        match event {
            Event::Cluster(cluster) => {
                self.cluster = cluster;
                self.route();
            }
            Event::Coordinator(outcome) => self.member.found(now, outcome, &mut self.out),
            Event::Heartbeat(outcome) => {
                self.member.answered(now, outcome, &mut self.out);
                self.route();
            }
            Event::Answered(node, outcome) => match (self.sessions.get_mut(&node), outcome) {
                (Some(session), Ok(response)) => session.answered(now, response, &mut self.out),
                (Some(session), Err(failure)) => session.failed(now, failure, &mut self.out),
                (None, _) => {}
            },
        }
    }

    /// Returns the effects that are due, and the time of the next poll if nothing happens before.
    pub fn poll(&mut self, now: Moment) -> (Vec<Effect>, Option<Moment>) {
        if self.phase == Phase::ClosingSessions {
            for session in self.sessions.values_mut() {
                session.release_all(now, &mut self.out);
            }
        }
        self.abandon_former_leaders(now);
        self.poll_sessions(now);
        self.look_for_leaders(now);
        if self.phase == Phase::ClosingSessions && self.sessions.is_empty() {
            self.phase = Phase::Leaving {
                until: now + LEAVE_TIMEOUT,
            };
        }
        match self.phase {
            Phase::Running => self.member.poll(now, &mut self.out),
            Phase::Leaving { until } if self.member.has_left() || self.out.is_due(now, until) => {
                self.phase = Phase::Closed;
            }
            Phase::Leaving { .. } => self.member.leave(now, &mut self.out),
            Phase::ClosingSessions | Phase::Closed => {}
        }
        (std::mem::take(&mut self.out.effects), self.out.wake_at.take())
    }

    /// Takes the oldest prefetched record whose lock is still valid. A last attempt goes first, and alone.
    pub fn take(&mut self, now: Moment) -> Option<Prefetched> {
        self.active_at = now;
        while let Some(node) = self.next_source(now).filter(|_| self.deliveries_left > 0) {
            if let Some(record) = self.sessions.get_mut(&node)?.pop(now) {
                self.deliveries_left -= 1;
                self.is_program_idle = false;
                return Some(record);
            }
        }
        self.is_program_idle = !self.has_locks(now);
        None
    }

    /// Sends a changed subscription without waiting for the heartbeat interval.
    pub fn resubscribe(&mut self) {
        self.member.is_outdated = true;
    }

    pub fn buffered(&self) -> usize {
        self.sessions.values().map(Session::buffered).sum()
    }

    pub fn take_failure(&mut self) -> Option<QueueError> {
        match self.deliveries_left {
            0 => Some(QueueError::LimitReached),
            _ => self.out.failure.take(),
        }
    }

    /// Whether a record or an error is waiting for the program.
    pub fn has_news(&self, now: Moment) -> bool {
        self.out.failure.is_some() || self.next_source(now).is_some()
    }

    pub fn lock_expiry(&self, now: Moment, ticket: Ticket) -> Option<Moment> {
        self.sessions.get(&ticket.node)?.lock_expiry(now, ticket)
    }

    /// Queues an acknowledgement, or refuses it at once if the lock is lost. Sending it would make the broker refuse the
    /// partition's other acknowledgements as well.
    pub fn acknowledge(&mut self, now: Moment, ticket: Ticket, kind: Kind, waiter: u64) -> Outcome {
        self.active_at = now;
        let session = self.sessions.get_mut(&ticket.node);
        let holder = session.filter(|session| session.lock_expiry(now, ticket).is_some());
        holder
            .ok_or(AcknowledgeError::LOCK_LOST)?
            .acknowledge((ticket.key, ticket.offset), kind, Some(waiter));
        Ok(())
    }

    pub fn close(&mut self) {
        if self.phase == Phase::Running {
            self.phase = Phase::ClosingSessions;
            self.out.unconfirmed = None;
            self.route();
        }
    }

    /// The outcome of the last acknowledgements, once the consumer has closed.
    pub fn closed(&self) -> Option<Outcome> {
        (self.phase == Phase::Closed).then(|| self.out.unconfirmed.map_or(Ok(()), Err))
    }

    fn route(&mut self) {
        let leaders = leaders(&self.cluster);
        self.leaders = leaders.values().copied().collect();
        let mut wanted: BTreeMap<Option<NodeId>, BTreeSet<Key>> = BTreeMap::new();
        if self.phase == Phase::Running {
            for key in &self.member.assignment {
                wanted.entry(leaders.get(key).copied()).or_default().insert(*key);
            }
        }
        let retry = self.leaderless.take().unwrap_or_else(|| Retry::new(self.config));
        self.leaderless = wanted.contains_key(&None).then_some(retry);
        for &node in wanted.keys().flatten() {
            self.sessions
                .entry(node)
                .or_insert_with(|| Session::new(node, self.config));
        }
        for (&node, session) in &mut self.sessions {
            let has_moved = |key: &Key| leaders.get(key).is_some_and(|leader| *leader != node);
            session.route(wanted.remove(&Some(node)).unwrap_or_default(), has_moved);
        }
    }

    /// A frozen broker never responds, and its request would hold on to its share of the prefetch limit.
    fn abandon_former_leaders(&mut self, now: Moment) {
        for (node, session) in &mut self.sessions {
            if !self.leaders.contains(node) && session.is_overdue(now, &mut self.out) {
                session.disconnect(AcknowledgeError::UNANSWERED, &mut self.out);
            }
        }
        self.sessions.retain(|_, session| !session.is_finished());
    }

    fn poll_sessions(&mut self, now: Moment) {
        let left = usize::try_from(self.deliveries_left).unwrap_or(usize::MAX);
        let limit = self.config.prefetch_records_max.min(left);
        let fetching = self
            .sessions
            .values()
            .filter(|session| session.has_partitions())
            .count();
        // A waiting fetch must not delay a broker that needs its turn, or a partition that is about to arrive.
        let takes_turns = fetching > 1 && (limit < fetching || limit == left);
        let records_max = (limit / fetching.max(1)).max(1);
        let wait_max = if takes_turns || self.is_failing() {
            self.config.fetch_wait_max.min(SHORT_WAIT)
        } else {
            self.config.fetch_wait_max
        };
        let allowed = self.fetching(now);
        let mut room = limit.saturating_sub(self.sessions.values().map(Session::prefetched).sum());
        let mut sessions: Vec<_> = self.sessions.iter_mut().collect();
        sessions.sort_by_key(|(_, session)| session.last_fetch);
        for (&node, session) in sessions {
            let before = session.prefetched();
            let readiness = allowed.readiness(node, session).filter(|_| records_max <= room);
            let allowance = readiness.map(|readiness| Allowance {
                records_max,
                wait_max,
                readiness,
            });
            session.renew(now, self.active_at, &mut self.out);
            session.poll(now, allowance, &mut self.out);
            if !matches!(allowed, Fetching::All(_)) {
                session.wake_at_next_expiry(now, &mut self.out);
            }
            room -= session.prefetched() - before;
        }
    }

    fn is_failing(&self) -> bool {
        self.leaderless.is_some() || self.sessions.values().any(Session::is_failing)
    }

    fn look_for_leaders(&mut self, now: Moment) {
        let is_failing = self.is_failing();
        let out = &mut self.out;
        if let Some(retry) = &mut self.leaderless
            && out.is_due(now, retry.at)
        {
            retry.hindered(now, Obstacle::NoLeader, out);
            out.wake(retry.at);
        }
        let is_overdue = self.sessions.values().any(|session| session.is_overdue(now, out));
        if (is_failing || is_overdue) && out.is_due(now, self.refresh_at) {
            self.refresh_at = now + REFRESH_INTERVAL;
            out.refresh();
            out.wake(self.refresh_at);
        }
    }
}

fn leaders(cluster: &Cluster) -> BTreeMap<Key, NodeId> {
    let mut leaders = BTreeMap::new();
    for topic in cluster.topics.values() {
        for partition in &topic.partitions {
            let leader = partition.leader.filter(|node| cluster.brokers.contains_key(node));
            leaders.extend(leader.map(|node| ((topic.id, partition.id), node)));
        }
    }
    leaders
}

#[cfg(test)]
mod tests;
