//! The state of a share group. Only this file changes it.
//!
//! In a compacted log, a group's records may come in any order. Any value can therefore create its group and its
//! member, and a tombstone for an unknown key is ignored.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_sharing::Stored;
use klamm_types::{Moment, PartitionId, TopicId, TopicPartition};

use super::{Assignment, Record, Session, Subscription, presence};
use crate::call::PartitionsByTopic;
use crate::group::Group as AnyGroup;
use crate::settings::Settings;
use crate::shard::At;

/// The assignment that each member gets with its next heartbeat.
pub type Targets = BTreeMap<String, PartitionsByTopic>;

/// A share group. Its large parts are reference-counted, because drafts copy the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub(super) epoch: i32,
    pub(super) members: BTreeMap<String, Arc<Member>>,
    /// No topic is without partitions.
    pub(super) topics: Arc<BTreeMap<TopicId, BTreeMap<PartitionId, Stored>>>,
    pub(super) sessions: BTreeMap<String, Session>,
    /// The targets without loans. Not logged: a new coordinator derives them from the members' assignments.
    pub(super) slots: Arc<Targets>,
    pub(super) targets: Arc<Targets>,
    /// Whether the targets reflect the members, their presence and the topics.
    pub(super) has_current_targets: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub subscription: Subscription,
    pub assignment: Assignment,
}

/// Changes that are not logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transient {
    Session { member: String, session: Session },
    Presence { member: String, is_absent: bool },
    Targets { slots: Arc<Targets>, targets: Arc<Targets> },
    TopicsChanged,
}

pub(crate) fn apply_record(group: &mut Option<AnyGroup>, record: &Record) {
    match group {
        Some(AnyGroup::Share(_)) if *record == Record::Epoch(None) => *group = None,
        Some(AnyGroup::Share(group)) => group.apply(record),
        _ if record.is_tombstone() => {}
        _ => {
            let mut created = Group::default();
            created.apply(record);
            *group = Some(AnyGroup::Share(created));
        }
    }
}

pub(crate) fn apply_transient(group: &mut Option<AnyGroup>, change: &Transient) {
    let Some(AnyGroup::Share(group)) = group else { return };
    match change {
        Transient::Session { member, session } => {
            group.sessions.insert(member.clone(), *session);
        }
        Transient::Presence { member, is_absent } => {
            if let Some(session) = group.sessions.get_mut(member) {
                session.is_absent = *is_absent;
                group.has_current_targets = false;
            }
        }
        Transient::Targets { slots, targets } => {
            (group.slots, group.targets) = (slots.clone(), targets.clone());
            group.has_current_targets = true;
        }
        Transient::TopicsChanged => group.has_current_targets = false,
    }
}

impl Group {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Kafka's name for the group's state.
    pub fn state(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    pub fn stored(&self, partition: TopicPartition) -> Option<&Stored> {
        self.topics.get(&partition.topic)?.get(&partition.partition)
    }

    /// The number of partitions with delivery state.
    pub fn partition_count(&self) -> usize {
        self.topics.values().map(BTreeMap::len).sum()
    }

    pub(super) fn absent(&self) -> impl Iterator<Item = &str> {
        let absent = self.sessions.iter().filter(|(_, session)| session.is_absent);
        absent.map(|(member, _)| member.as_str())
    }

    pub(super) fn partitions_of(&self, topic: TopicId) -> impl Iterator<Item = (TopicPartition, &Stored)> {
        let partitions = self.topics.get(&topic).into_iter().flatten();
        partitions.map(move |(&partition, stored)| (TopicPartition { topic, partition }, stored))
    }

    pub(super) fn tombstones_of(&self, topic: TopicId) -> impl Iterator<Item = Record> {
        self.partitions_of(topic)
            .map(|(partition, _)| Record::State(partition, None))
    }

    /// The records that remove a group without members.
    pub(crate) fn tombstones(&self, name: &str) -> Vec<crate::Record> {
        let states = self.topics.keys().flat_map(|&topic| self.tombstones_of(topic));
        states
            .chain([Record::Epoch(None)])
            .map(|record| record.of(name))
            .collect()
    }

    pub(crate) fn restart_sessions(&mut self, at: At, settings: &Settings) {
        let session = Session::restarted(at.moment, presence::interval(self, settings), settings);
        self.sessions = self.members.keys().map(|id| (id.clone(), session)).collect();
        self.has_current_targets = false;
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.sessions.values().map(|session| session.ends).min()
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        if !self.members.keys().eq(self.sessions.keys()) {
            return Err("the sessions do not match the members".to_owned());
        }
        if self.has_current_targets && !self.members.keys().eq(self.targets.keys()) {
            return Err("the targets do not match the members".to_owned());
        }
        match self
            .members
            .iter()
            .find(|(_, member)| member.assignment.epoch > self.epoch)
        {
            Some((id, _)) => Err(format!("member {id} is ahead of the group's epoch")),
            None => Ok(()),
        }
    }

    fn apply(&mut self, record: &Record) {
        match record {
            Record::Epoch(Some(epoch)) => self.epoch = *epoch,
            Record::Subscription(id, Some(subscription)) => {
                self.member_mut(id).subscription.clone_from(subscription);
                self.has_current_targets = false;
            }
            Record::Subscription(id, None) => {
                self.members.remove(id);
                self.sessions.remove(id);
                self.has_current_targets = false;
            }
            Record::Assignment(id, Some(assignment)) => self.member_mut(id).assignment.clone_from(assignment),
            Record::State(key, stored) => {
                let topics = Arc::make_mut(&mut self.topics);
                let partitions = topics.entry(key.topic).or_default();
                match stored {
                    Some(stored) => partitions.insert(key.partition, stored.clone()),
                    None => partitions.remove(&key.partition),
                };
                if partitions.is_empty() {
                    topics.remove(&key.topic);
                }
            }
            Record::Epoch(None) | Record::Assignment(_, None) | Record::HighestStateEpoch(_) => {}
        }
    }

    fn member_mut(&mut self, id: &str) -> &mut Member {
        Arc::make_mut(self.members.entry(id.to_owned()).or_default())
    }
}
