//! Connections between brokers: each has two ordered streams in each direction, and can break.
//!
//! Within a stream order is preserved, as in TCP, except for an occasional duplicate. There is no order between the two
//! lanes, nor between an old connection and its successor. Some connections are slow, so that messages of an old epoch
//! arrive in a new one. When a connection breaks, the last messages in transit are lost, and each side notices it at
//! its own time, perhaps long before the other. Nothing is lost without a break.

use std::collections::BTreeMap;

use klamm_replication::{Lane, ReplicaBatches, Subscribe, effect};
use klamm_types::{BrokerEpoch, NodeId};

use crate::plan::{MS, Time};
use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Follower,
    Leader,
}

/// A message between brokers.
#[derive(Clone, Debug)]
pub enum Message {
    Subscribe(Subscribe),
    Acknowledge(effect::AcknowledgeToLeader),
    Unsubscribe(effect::UnsubscribeFrom),
    Answer(effect::AnswerSubscribe),
    Batches(ReplicaBatches),
}

/// The streams through which one process follows another.
#[derive(Debug)]
pub struct Connection {
    /// The index of the broker, and the number of its process start.
    pub follower: (usize, u32),
    pub leader: (usize, u32),
    pub follower_node: NodeId,
    pub broker_epoch: BrokerEpoch,
    /// The usual latency of its messages.
    usual_delay: Time,
    /// When the last message so far arrives, by receiving side and lane.
    last: [[Time; 2]; 2],
    /// Messages to this side no longer arrive, but neither side has noticed it yet.
    stalled: [bool; 2],
    /// Set when the connection breaks: messages that would arrive after these times are lost.
    lost_after: Option<[[Time; 2]; 2]>,
}

/// When a message reaches a process.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    pub at: Time,
    /// When the network delivers a duplicate, if it does.
    pub again_at: Option<Time>,
}

#[derive(Debug)]
pub struct Network {
    connections: BTreeMap<ConnectionId, Connection>,
    opened: u64,
    /// The share of new connections that are slow, per mille.
    slow_connections: u64,
}

const USUAL_DELAY: Time = 300;

fn lane_index(lane: Lane) -> usize {
    match lane {
        Lane::InSync => 0,
        Lane::CatchUp => 1,
    }
}

fn side_index(side: Side) -> usize {
    match side {
        Side::Follower => 0,
        Side::Leader => 1,
    }
}

impl Network {
    pub fn new(slow_connections: u64) -> Network {
        Network {
            connections: BTreeMap::new(),
            opened: 0,
            slow_connections,
        }
    }

    pub fn open(
        &mut self,
        (follower, leader): ((usize, u32), (usize, u32)),
        follower_node: NodeId,
        broker_epoch: BrokerEpoch,
        rng: &mut Rng,
    ) -> ConnectionId {
        self.opened += 1;
        let id = ConnectionId(self.opened);
        self.connections.insert(
            id,
            Connection {
                follower,
                leader,
                follower_node,
                broker_epoch,
                usual_delay: if rng.per_mille(self.slow_connections) {
                    rng.between(5 * MS, 60 * MS)
                } else {
                    USUAL_DELAY
                },
                last: [[0; 2]; 2],
                stalled: [false; 2],
                lost_after: None,
            },
        );
        id
    }

    pub fn get(&self, id: ConnectionId) -> Option<&Connection> {
        self.connections.get(&id)
    }

    /// Makes all connections fast from now on.
    pub fn hurry(&mut self) {
        for connection in self.connections.values_mut() {
            connection.usual_delay = USUAL_DELAY;
        }
        self.slow_connections = 0;
    }

    /// When a message that is sent to `side` now arrives; `None` if it is lost.
    pub fn send(
        &mut self,
        (id, side, lane): (ConnectionId, Side, Lane),
        now: Time,
        storm: bool,
        rng: &mut Rng,
    ) -> Option<Arrival> {
        let connection = self.connections.get_mut(&id)?;
        let mut delay = rng.delay(connection.usual_delay, 15 * MS + connection.usual_delay);
        if storm {
            delay += rng.between(0, 60 * MS);
        }
        if connection.lost_after.is_some() || connection.stalled[side_index(side)] {
            return None;
        }
        let last = &mut connection.last[side_index(side)][lane_index(lane)];
        let at = (now + delay).max(*last + 1);
        *last = at;
        let again_at = rng
            .per_mille(if storm { 60 } else { 5 })
            .then(|| at + rng.between(1, 20 * MS));
        Some(Arrival { at, again_at })
    }

    /// From now on, no message to this side arrives. Returns whether the connection was intact until now, so that the
    /// caller must schedule its break.
    pub fn stall(&mut self, id: ConnectionId, side: Side) -> bool {
        let Some(connection) = self.connections.get_mut(&id).filter(|it| it.lost_after.is_none()) else {
            return false;
        };
        let is_first = !connection.stalled.contains(&true);
        connection.stalled[side_index(side)] = true;
        is_first
    }

    /// Whether a message that is due now was lost when the connection broke.
    pub fn is_lost(&self, id: ConnectionId, side: Side, lane: Lane, now: Time) -> bool {
        let lost_after = self.connections.get(&id).and_then(|connection| connection.lost_after);
        lost_after.is_some_and(|after| now > after[side_index(side)][lane_index(lane)])
    }

    /// Breaks a connection. Returns when the last message arrives at each side, the follower's first; `None` if it was
    /// already broken.
    pub fn break_now(&mut self, id: ConnectionId, now: Time, rng: &mut Rng) -> Option<[Time; 2]> {
        let connection = self.connections.get_mut(&id)?;
        if connection.lost_after.is_some() {
            return None;
        }
        let mut after = [[now; 2]; 2];
        for time in after.iter_mut().flatten() {
            if rng.per_mille(500) {
                *time += rng.delay(500 + connection.usual_delay, 200 * MS);
            }
        }
        connection.lost_after = Some(after);
        Some(after.map(|[one, other]| one.max(other)))
    }

    /// All connections of a broker, or those between two brokers.
    pub fn between(&self, one: usize, other: Option<usize>) -> Vec<ConnectionId> {
        let joins = |connection: &Connection| {
            let (follower, leader) = (connection.follower.0, connection.leader.0);
            match other {
                None => follower == one || leader == one,
                Some(other) => (follower, leader) == (one, other) || (follower, leader) == (other, one),
            }
        };
        let unbroken = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.lost_after.is_none());
        unbroken
            .filter(|(_, connection)| joins(connection))
            .map(|(&id, _)| id)
            .collect()
    }

    pub fn unbroken(&self) -> Vec<ConnectionId> {
        let unbroken = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.lost_after.is_none());
        unbroken.map(|(&id, _)| id).collect()
    }
}
