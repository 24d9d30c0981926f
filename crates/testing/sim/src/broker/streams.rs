//! Replica streams between processes: opening them, sending, and receiving.

use std::collections::BTreeMap;

use klamm_replication::{Acknowledge, Event, Lane, Subscribe, SubscribeAnswer, effect, event};
use klamm_types::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId};

use super::hosted::{Here, Host, Process, ReplicaId, Served};
use crate::plan::MS;
use crate::world::{AtProcess, AtReplica, ConnectionId, Message, Side, SimEvent, World};

impl World {
    /// A follower subscribes, on its existing connection or on a new one.
    pub fn subscribe(&mut self, here: &mut Here<'_>, leader: NodeId, subscribe: Subscribe) {
        let Some(target) = self.broker_index(leader) else {
            return;
        };
        if let Some(&connection) = here.host.following.get(&target) {
            self.send(
                (connection, here.partition),
                Side::Leader,
                Lane::InSync,
                Message::Subscribe(subscribe),
            );
            return;
        }
        let alive = self.brokers[target].process.is_some();
        // A follower without disk space opens no connection, since it couldn't store the records.
        let is_full = self.brokers[here.broker].is_full;
        let is_walled = self.now < self.brokers[target].unreachable_until;
        if !alive || is_full || is_walled || !self.is_link_up(here.broker, target) {
            let lost = Event::StreamLost {
                leader,
                subscription: subscribe.subscription,
            };
            let delay = if alive {
                self.rng.between(20 * MS, 80 * MS)
            } else {
                self.rng.delay(300, 5 * MS)
            };
            self.tell_replica(here.replica_id(), self.now + delay, AtReplica::Event(Box::new(lost)));
            return;
        }
        let ends = (
            (here.broker, self.brokers[here.broker].life),
            (target, self.brokers[target].life),
        );
        let connection = self.network.open(
            ends,
            self.brokers[here.broker].node,
            here.host.broker_epoch,
            &mut self.rng,
        );
        here.host.following.insert(target, connection);
        self.send(
            (connection, here.partition),
            Side::Leader,
            Lane::InSync,
            Message::Subscribe(subscribe),
        );
    }

    pub fn send_to_leader(&mut self, here: &Here<'_>, leader: NodeId, message: Message) {
        let target = self.broker_index(leader);
        if let Some(&connection) = target.and_then(|target| here.host.following.get(&target)) {
            self.send((connection, here.partition), Side::Leader, Lane::InSync, message);
        }
    }

    pub fn send(&mut self, (connection, partition): (ConnectionId, usize), side: Side, lane: Lane, message: Message) {
        let Some(known) = self.network.get(connection) else {
            return;
        };
        let ((from, _), (broker, life)) = match side {
            Side::Follower => (known.leader, known.follower),
            Side::Leader => (known.follower, known.leader),
        };
        if !self.reaches(from, broker) || self.breaks_in_the_storm() {
            // Later messages on the connection don't arrive either, and eventually one side notices.
            if self.network.stall(connection, side) {
                let timeout = self.rng.between(20 * MS, 150 * MS);
                self.after(timeout, SimEvent::Break { connection });
            }
            return;
        }
        let storm = self.now < self.storm_until;
        let Some(arrival) = self
            .network
            .send((connection, side, lane), self.now, storm, &mut self.rng)
        else {
            return;
        };
        if let Some(again) = arrival.again_at.filter(|_| !matches!(message, Message::Acknowledge(_))) {
            let what = AtProcess::Message {
                connection,
                side,
                lane,
                partition,
                message: Box::new(message.clone()),
                has_arrived: false,
            };
            self.at(again, SimEvent::Process { broker, life, what });
        }
        let what = AtProcess::Message {
            connection,
            side,
            lane,
            partition,
            message: Box::new(message),
            has_arrived: false,
        };
        self.at(arrival.at, SimEvent::Process { broker, life, what });
    }

    pub fn message(
        &mut self,
        replica_id: ReplicaId,
        process: &mut Process,
        (connection, side): (ConnectionId, Side),
        message: Message,
    ) {
        let Some(known) = self.network.get(connection) else {
            return;
        };
        let event = match side {
            Side::Leader => {
                let (follower, broker_epoch) = (known.follower_node, known.broker_epoch);
                Self::hear_follower(
                    &mut process.host,
                    replica_id.partition,
                    connection,
                    (follower, broker_epoch),
                    message,
                )
            }
            Side::Follower => {
                let leader = self.brokers[known.leader.0].node;
                Self::hear_leader(leader, message)
            }
        };
        if let Some(event) = event {
            self.send_command(replica_id, process, AtReplica::Event(Box::new(event)));
        }
    }

    /// Refuses a subscription to a partition that the process does not host.
    pub fn refuse_unknown(&mut self, host: &Host, partition: usize, subscribe: &Subscribe) {
        let Some(connection) = host.connection_of(partition, subscribe.follower, subscribe.subscription) else {
            return;
        };
        let answer = effect::AnswerSubscribe {
            follower: subscribe.follower,
            subscription: subscribe.subscription,
            leader_epoch: subscribe.leader_epoch,
            answer: SubscribeAnswer::Refused {
                error: ErrorCode::UnknownTopicId,
                leader_epoch: LeaderEpoch::NONE,
            },
        };
        self.send(
            (connection, partition),
            Side::Follower,
            Lane::InSync,
            Message::Answer(answer),
        );
    }

    fn hear_follower(
        host: &mut Host,
        partition: usize,
        connection: ConnectionId,
        (follower, broker_epoch): (NodeId, BrokerEpoch),
        message: Message,
    ) -> Option<Event> {
        let served = host.serving.entry(connection).or_insert(Served {
            follower,
            broker_epoch,
            subscriptions: BTreeMap::new(),
        });
        match message {
            Message::Subscribe(subscribe) => {
                let newest = served.subscriptions.entry(partition).or_default();
                *newest = subscribe.subscription.max(*newest);
                Some(Event::Subscribe(subscribe))
            }
            Message::Acknowledge(told) => Some(Event::Acknowledged(Acknowledge {
                follower,
                broker_epoch,
                subscription: told.subscription,
                leader_epoch: told.leader_epoch,
                written: told.written,
                flushed: told.flushed,
                log_start: Some(told.log_start),
                is_storing_endorsements: told.is_storing_endorsements,
                credit_bytes: told.credit_bytes,
            })),
            Message::Unsubscribe(from) => Some(Event::Unsubscribe(event::Unsubscribe {
                follower,
                subscription: from.subscription,
                leader_epoch: from.leader_epoch,
            })),
            Message::Answer(_) | Message::Batches(_) => None,
        }
    }

    fn hear_leader(leader: NodeId, message: Message) -> Option<Event> {
        match message {
            Message::Answer(answer) => Some(Event::SubscribeAnswered(event::SubscribeAnswered {
                leader,
                subscription: answer.subscription,
                leader_epoch: answer.leader_epoch,
                answer: answer.answer,
            })),
            Message::Batches(batches) => Some(Event::ReplicaBatches(batches)),
            Message::Subscribe(_) | Message::Acknowledge(_) | Message::Unsubscribe(_) => None,
        }
    }

    /// One side learns that a connection has ended.
    pub fn ended(&mut self, index: usize, process: &mut Process, connection: ConnectionId, side: Side) {
        match side {
            Side::Leader => {
                let Some(served) = process.host.serving.remove(&connection) else {
                    return;
                };
                for (partition, subscription) in served.subscriptions {
                    let ended = Event::FollowerStreamEnded(event::FollowerStreamEnded {
                        follower: served.follower,
                        broker_epoch: served.broker_epoch,
                        subscription,
                    });
                    self.send_command(
                        ReplicaId {
                            broker: index,
                            partition,
                        },
                        process,
                        AtReplica::Event(Box::new(ended)),
                    );
                }
            }
            Side::Follower => {
                let known = process.host.following.iter().find(|(_, known)| **known == connection);
                let Some(target) = known.map(|(&target, _)| target) else {
                    return;
                };
                process.host.following.remove(&target);
                let leader = self.brokers[target].node;
                self.for_each_replica(index, process, |world, here| {
                    if let Some((subscribed, subscription, _)) = here.own.subscribed
                        && subscribed == leader
                    {
                        world.feed(here, Event::StreamLost { leader, subscription });
                    }
                });
            }
        }
    }
}
