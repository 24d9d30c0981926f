//! The members of the share group. They crash, stall past their locks, and keep fetching from deposed leaders.

use std::collections::{BTreeMap, BTreeSet};

use klamm_coordinator::Call;
use klamm_coordinator::share::{Heartbeat, Refusal, Request, Response};
use klamm_sharing::{AcknowledgementBatch, AcquireMode, Attempts};
use klamm_types::Offset;

use super::leader::Fetch;
use super::{AtLeader, GROUP, ShareCaller};
use crate::broker::ReplicaId;
use crate::metadata::TOPIC;
use crate::plan::{MS, Time};
use crate::world::World;

const HEARTBEAT_INTERVAL: Time = 80 * MS;
const FETCH_TIMEOUT: Time = 80 * MS;
/// Offsets that are multiples of this number are always released, so they reach the delivery limit.
const POISON_INTERVAL: i64 = 29;

#[derive(Debug, Default)]
pub struct Consumer {
    /// Changes with every restart.
    member: u64,
    member_epoch: i32,
    heartbeat_attempt: u64,
    heartbeat_due: Time,
    /// By assigned partition.
    sessions: BTreeMap<usize, Session>,
}

#[derive(Debug, Default)]
struct Session {
    broker: Option<usize>,
    /// The attempt and the timeout of the fetch in flight.
    fetch: Option<(u64, Time)>,
    held: BTreeSet<Offset>,
}

/// An event for a consumer. The first number is the id of an attempt.
#[derive(Debug)]
pub enum AtConsumer {
    Poll,
    Heartbeat(u64, Result<Response, Refusal>),
    /// The acquired offsets, or `None` after an error.
    Fetched(u64, Option<Vec<Offset>>),
}

impl Consumer {
    /// The partitions that a real client would list in one fetch to this broker.
    pub fn partitions_at(&self, broker: usize) -> impl Iterator<Item = usize> {
        let sessions = self.sessions.iter();
        sessions.filter_map(move |(&partition, session)| (session.broker == Some(broker)).then_some(partition))
    }
}

impl World {
    pub fn at_share_consumer(&mut self, consumer: usize, what: AtConsumer) {
        let own = &mut self.shares.consumers[consumer];
        match what {
            AtConsumer::Poll => self.poll_consumer(consumer),
            AtConsumer::Heartbeat(attempt, _) if attempt != own.heartbeat_attempt => {}
            AtConsumer::Heartbeat(
                _,
                Ok(Response::Heartbeat {
                    member_epoch,
                    assignment,
                    ..
                }),
            ) => {
                own.member_epoch = member_epoch;
                if let Some(assignment) = assignment {
                    let mut before = std::mem::take(&mut own.sessions);
                    for partition in assignment.values().flatten().map(|&partition| partition as usize) {
                        own.sessions
                            .insert(partition, before.remove(&partition).unwrap_or_default());
                    }
                    self.close_sessions(consumer, before);
                }
            }
            AtConsumer::Heartbeat(..) => own.member_epoch = 0,
            AtConsumer::Fetched(attempt, acquired) => {
                let mut sessions = own.sessions.values_mut();
                if let Some(session) = sessions.find(|session| session.fetch.is_some_and(|(id, _)| id == attempt)) {
                    session.fetch = None;
                    match acquired {
                        Some(offsets) => session.held.extend(offsets),
                        None => session.broker = None,
                    }
                }
            }
        }
    }

    pub(super) fn restart_consumer(&mut self, consumer: usize) {
        let sessions = std::mem::take(&mut self.shares.consumers[consumer].sessions);
        self.close_sessions(consumer, sessions);
        self.shares.consumers[consumer] = Consumer {
            member: self.next_share_attempt(),
            ..Consumer::default()
        };
    }

    /// A leader does not always notice the end of a session. The locks then expire.
    fn close_sessions(&mut self, consumer: usize, sessions: BTreeMap<usize, Session>) {
        for (partition, session) in sessions {
            if let Some(broker) = session.broker.filter(|_| !self.share_fault(300)) {
                let (member, delay) = (self.shares.consumers[consumer].member, self.share_delay());
                self.tell_share_leader(ReplicaId { broker, partition }, delay, AtLeader::Disconnected(member));
            }
        }
    }

    fn poll_consumer(&mut self, consumer: usize) {
        if self.share_fault(8) {
            self.counts.share_consumer_crashes += 1;
            self.restart_consumer(consumer);
        }
        if self.shares.consumers[consumer].heartbeat_due <= self.now {
            self.send_share_heartbeat(consumer);
        }
        let mut sessions = std::mem::take(&mut self.shares.consumers[consumer].sessions);
        for (&partition, session) in &mut sessions {
            if session.fetch.take_if(|(_, timeout)| *timeout <= self.now).is_some() && !self.share_fault(600) {
                session.broker = None;
            }
            if session.fetch.is_none() {
                self.send_share_fetch(consumer, partition, session);
            }
        }
        self.shares.consumers[consumer].sessions = sessions;
        let longest = if self.share_fault(20) { 300 * MS } else { 20 * MS };
        let delay = self.shares.rng.between(MS, longest);
        self.tell_consumer(consumer, delay, AtConsumer::Poll);
    }

    /// Always sends the subscription, as a client does after a lost response.
    fn send_share_heartbeat(&mut self, consumer: usize) {
        let attempt = self.next_share_attempt();
        let own = &mut self.shares.consumers[consumer];
        (own.heartbeat_attempt, own.heartbeat_due) = (attempt, self.now + HEARTBEAT_INTERVAL);
        let heartbeat = Heartbeat {
            member: own.member.to_string(),
            member_epoch: own.member_epoch,
            subscribed_names: Some([TOPIC.to_owned()].into()),
            ..Heartbeat::default()
        };
        self.call_share_coordinator(
            ShareCaller::Consumer { consumer, attempt },
            Call::share(GROUP, Request::Heartbeat(heartbeat)),
        );
    }

    fn send_share_fetch(&mut self, consumer: usize, partition: usize, session: &mut Session) {
        session.broker = self.choose_share_leader(partition, session.broker);
        let Some(broker) = session.broker else { return };
        let attempt = self.next_share_attempt();
        session.fetch = Some((attempt, self.now + FETCH_TIMEOUT));
        let held = std::mem::take(&mut session.held);
        let acknowledgements: Vec<_> = held
            .into_iter()
            .map(|offset| (offset, self.process_record(offset)))
            .collect();
        let renewed = acknowledgements
            .iter()
            .filter(|(_, kind)| *kind == AcknowledgementBatch::RENEW);
        session.held.extend(renewed.map(|(offset, _)| *offset));
        let fetch = Fetch {
            consumer,
            member: self.shares.consumers[consumer].member,
            attempt,
            sent_at: self.now,
            wait: self.shares.rng.below(3) * 20 * MS,
            mode: [AcquireMode::BatchOptimized, AcquireMode::RecordLimit][consumer % 2],
            attempts: Attempts::None,
            records_max: self.shares.rng.between(1, 20) as u32,
        };
        if !self.is_lost_now() {
            let delay = self.share_delay();
            self.tell_share_leader(
                ReplicaId { broker, partition },
                delay,
                AtLeader::Fetch(fetch, acknowledgements),
            );
        }
    }

    /// `None` if the chosen broker refuses the connection.
    fn choose_share_leader(&mut self, partition: usize, previous: Option<usize>) -> Option<usize> {
        // A client also learns of a new leader from its periodic metadata requests.
        let previous = previous.filter(|_| !self.share_fault(100));
        let broker = previous.unwrap_or_else(|| self.guess_target(partition));
        match self
            .shares
            .stranded
            .clone()
            .filter(|it| it.leader.partition == partition)
        {
            Some(it) if self.now < it.reachable.start && broker == it.leader.broker => None,
            Some(it) if it.reachable.contains(&self.now) && self.share_fault(300) => Some(it.leader.broker),
            _ => Some(broker),
        }
    }

    /// Returns the acknowledgement type.
    fn process_record(&mut self, offset: Offset) -> i8 {
        match self.shares.rng.below(20) {
            _ if offset.0 % POISON_INTERVAL == 0 => AcknowledgementBatch::RELEASE,
            0 => AcknowledgementBatch::RELEASE,
            1 => AcknowledgementBatch::REJECT,
            2 => AcknowledgementBatch::RENEW,
            _ => AcknowledgementBatch::ACCEPT,
        }
    }
}
