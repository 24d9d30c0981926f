//! A KIP-848 group: its members, their targets, the partitions that they hold, and its timers.
//!
//! This file only holds the state: `apply.rs` changes it, and the handlers decide on requests. The index (owners,
//! subscriptions, counts) is derived from the members; `validate` checks it. Large parts are in `Arc`s, because a draft
//! that reads its own changes works on a copy of the group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{Moment, Timestamp, TopicId};

use crate::call::{PartitionsByTopic, Reader};
use crate::record::{ConsumerRegex, Record, RecordsOf};
use crate::settings::Settings;
use crate::shard::At;
use crate::timers::Timers;
use crate::topics::Topics;

use super::member::{Member, MemberState};

/// The epoch of a group before its first member has joined, as in Kafka.
pub const FIRST_GROUP_EPOCH: i32 = 1;

/// What the coordinator waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A heartbeat or another call of the member.
    Session,
    /// The member gives up partitions.
    Revocation,
    /// A classic member joins again.
    Join,
    /// A classic member fetches its assignment.
    Sync,
    /// The next time that patterns are resolved. Belongs to the group, so the member id is empty.
    Patterns,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub(super) epoch: i32,
    pub(super) metadata_hash: i64,
    /// The epoch of the targets; 0 if there are none yet.
    pub(super) target_epoch: i32,
    pub(super) target_timestamp: i64,
    pub(super) members: BTreeMap<String, Arc<Member>>,
    pub(super) targets: BTreeMap<String, Arc<PartitionsByTopic>>,
    /// Patterns and the topics that match them.
    pub(super) patterns: BTreeMap<String, Arc<ConsumerRegex>>,
    /// While there are ACLs: who the members with patterns are, as far as this coordinator has heard them.
    /// `None` for one that may see all topics. The log does not contain it.
    pub(super) readers: Arc<BTreeMap<String, Option<Reader>>>,
    pub(super) index: Index,
    pub(super) timers: Arc<Timers<Timer>>,
    /// Whether `metadata_hash` has been compared with this coordinator's topics.
    pub(super) topics_checked: bool,
    /// When the group last made a step: a new epoch, new targets, a changed assignment or a removed member.
    pub(super) moved: Moment,
    /// When the present rebalance began; `None` if the group is stable.
    pub(super) unstable_since: Option<Timestamp>,
}

/// Values derived from the members and patterns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Index {
    /// The member that holds each partition: it is assigned to the member, or the member still has to give it up.
    pub(super) owners: BTreeMap<TopicId, Arc<BTreeMap<i32, Arc<str>>>>,
    /// Instance id to member id.
    pub(super) instances: BTreeMap<String, String>,
    /// For each topic, how many members subscribe to it by name, plus one for each pattern that matches it.
    pub(super) topics: Arc<BTreeMap<String, usize>>,
    /// For each pattern, how many members use it.
    pub(super) patterns: BTreeMap<String, usize>,
    /// For each assignor, how many members prefer it.
    pub(super) assignors: BTreeMap<String, usize>,
    /// For each protocol, how many classic members support it.
    pub(super) protocols: BTreeMap<String, usize>,
    pub(super) classic_members: usize,
    /// How many members are stable in the epoch of the targets.
    pub(super) settled: usize,
}

impl Default for Group {
    fn default() -> Self {
        Self {
            epoch: FIRST_GROUP_EPOCH,
            metadata_hash: 0,
            target_epoch: 0,
            target_timestamp: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            patterns: BTreeMap::new(),
            readers: Arc::default(),
            index: Index::default(),
            timers: Arc::default(),
            topics_checked: false,
            moved: Moment(0),
            unstable_since: None,
        }
    }
}

impl Group {
    /// Called when loading has ended. The index is rebuilt, because records of a compacted log may come in an order in
    /// which two members hold the same partition for a moment. Sessions and revocations get their full time.
    pub fn start(&mut self, at: At, settings: &Settings) {
        self.rebuild_index();
        self.topics_checked = false;
        let mut timers = Timers::default();
        for (id, member) in &self.members {
            let session = member.session_timeout(settings);
            timers.arm(id, Timer::Session, at.moment + session);
            if member.state == MemberState::Unrevoked && !member.is_classic() {
                timers.arm(id, Timer::Revocation, at.moment + member.rebalance_timeout());
            }
        }
        if !self.index.patterns.is_empty() {
            timers.arm("", Timer::Patterns, at.moment + super::pattern::REFRESH_INTERVAL);
        }
        self.timers = Arc::new(timers);
        self.moved = at.moment;
        self.unstable_since = (!self.is_stable()).then_some(at.wall);
    }

    /// See [`crate::group::Group::restart_waits`].
    pub fn restart_waits(&mut self, at: At, settings: &Settings) {
        let mut timers = Timers::default();
        for (until, id, timer) in self.timers.in_order() {
            let whole = match (timer, self.members.get(id)) {
                (Timer::Session, Some(member)) => member.session_timeout(settings),
                (Timer::Revocation | Timer::Join | Timer::Sync, Some(member)) => member.rebalance_timeout(),
                (Timer::Patterns, _) | (_, None) => Duration::ZERO,
            };
            timers.arm(id, timer, until.max(at.moment + whole));
        }
        self.timers = Arc::new(timers);
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.timers.first().map(|(moment, _, _)| moment)
    }

    /// `Empty`, `Assigning`, `Reconciling` or `Stable`.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self.index.settled < self.members.len() {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn members(&self) -> impl Iterator<Item = (&str, &Member)> {
        self.members.iter().map(|(id, member)| (id.as_str(), &**member))
    }

    /// Whether a member subscribes to the topic, by name or by a pattern.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        self.index.topics.contains_key(topic)
    }

    /// Sorted by name.
    pub fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        self.index.topics.keys().map(String::as_str)
    }

    /// The member that holds the partition.
    pub fn owner(&self, topic: TopicId, partition: i32) -> Option<&str> {
        self.index.owners.get(&topic)?.get(&partition).map(|owner| &**owner)
    }

    /// The assignor with the most votes; the first by name if there is a tie, the default if there are no votes.
    pub fn assignor(&self) -> &str {
        preferred(&self.index.assignors)
    }

    /// Whether all members have reached the newest targets.
    pub(super) fn is_stable(&self) -> bool {
        self.epoch <= self.target_epoch && self.index.settled == self.members.len()
    }

    /// Whether ACLs decide what this member's pattern finds, and it is not known yet to be this reader.
    pub(super) fn is_stranger(&self, id: &str, reader: Option<&Reader>, topics: &Topics) -> bool {
        topics.has_access_rules()
            && self.members.get(id).is_some_and(|member| member.pattern().is_some())
            && self.readers.get(id).map(Option::as_ref) != Some(reader)
    }

    /// The readers with this pattern that have been heard, one for each user; without those that may see all topics. Also
    /// whether all members with the pattern have been heard.
    pub(super) fn readers_of(&self, pattern: &str) -> (BTreeMap<&str, &Reader>, bool) {
        let members = self
            .members
            .iter()
            .filter(|(_, member)| member.pattern() == Some(pattern));
        let heard: Vec<Option<&Option<Reader>>> = members.map(|(id, _)| self.readers.get(id)).collect();
        let are_all = !heard.is_empty() && heard.iter().all(Option::is_some);
        let readers = heard.into_iter().flatten().flatten();
        (
            readers.map(|reader| (reader.principal.as_str(), reader)).collect(),
            are_all,
        )
    }

    pub(super) fn static_member(&self, instance: &str) -> Option<(&str, &Member)> {
        let id = self.index.instances.get(instance)?;
        let (id, member) = self.members.get_key_value(id)?;
        Some((id, &**member))
    }

    /// The records that delete the group and everything in it, in Kafka's order.
    pub fn tombstones(&self, group: &str) -> Vec<Record> {
        let of_group = RecordsOf(group);
        let members = || self.members.keys();
        let targeted: BTreeSet<&String> = members().chain(self.targets.keys()).collect();
        let mut records: Vec<Record> = members().map(|member| of_group.current(member, None)).collect();
        records.extend(targeted.into_iter().map(|member| of_group.target(member, None)));
        records.push(of_group.target_epoch(None));
        records.extend(members().map(|member| of_group.member(member, None)));
        records.extend(self.patterns.keys().map(|regex| of_group.regex(regex, None)));
        records.push(of_group.group(None));
        records
    }

    /// Checks what must hold after every change of a loaded group.
    pub fn validate(&self) -> Result<(), String> {
        let mut again = self.clone();
        again.rebuild_index();
        if again.index != self.index {
            return Err(format!(
                "the index is {:?}, but the members result in {:?}",
                self.index, again.index
            ));
        }
        let mut held = BTreeSet::new();
        for (id, member) in &self.members {
            for (topic, partition) in member.held() {
                if !held.insert((topic, partition)) {
                    return Err(format!("{topic:?}-{partition} is held by {id} and another member"));
                }
            }
            if member.epoch > self.epoch {
                return Err(format!("{id} is at {}, the group at {}", member.epoch, self.epoch));
            }
            if (member.state == MemberState::Unrevoked) == member.pending.is_empty() {
                return Err(format!(
                    "{id} is {:?} with {:?} to revoke",
                    member.state, member.pending
                ));
            }
        }
        if let Some(unknown) = self.readers.keys().find(|id| !self.members.contains_key(*id)) {
            return Err(format!("{unknown} is a reader, but no member"));
        }
        if self.target_epoch > self.epoch {
            return Err(format!("targets of {} in epoch {}", self.target_epoch, self.epoch));
        }
        self.timers.validate()
    }

    pub(super) fn rebuild_index(&mut self) {
        let members = std::mem::take(&mut self.members);
        self.index = Index::default();
        for regex in self.patterns.values() {
            self.index.count_topics(&regex.topics);
        }
        for (id, member) in &members {
            self.index.add(id, member, self.target_epoch);
        }
        self.members = members;
    }
}

/// The name with the most votes; the first by name if there is a tie.
pub(super) fn preferred(votes: &BTreeMap<String, usize>) -> &str {
    let most = votes.values().max();
    votes
        .iter()
        .find(|(_, count)| Some(*count) == most)
        .map_or(super::assignor::DEFAULT, |(name, _)| name)
}

impl Index {
    pub(super) fn add(&mut self, id: &str, member: &Member, target_epoch: i32) {
        let owner: Arc<str> = Arc::from(id);
        for (topic, partition) in member.held() {
            Arc::make_mut(self.owners.entry(topic).or_default()).insert(partition, owner.clone());
        }
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), id.to_owned());
        }
        self.count_topics(member.subscribed_names.iter());
        if let Some(pattern) = member.pattern() {
            *self.patterns.entry(pattern.to_owned()).or_default() += 1;
        }
        if let Some(assignor) = &member.server_assignor {
            *self.assignors.entry(assignor.clone()).or_default() += 1;
        }
        if let Some(classic) = &member.classic {
            self.classic_members += 1;
            for (protocol, _) in &classic.protocols {
                *self.protocols.entry(protocol.clone()).or_default() += 1;
            }
        }
        self.settled += usize::from(member.is_settled(target_epoch));
    }

    pub(super) fn remove(&mut self, id: &str, member: &Member, target_epoch: i32) {
        for (topic, partition) in member.held() {
            if let Some(owners) = self.owners.get_mut(&topic) {
                let owners = Arc::make_mut(owners);
                if owners.get(&partition).is_some_and(|owner| **owner == *id) {
                    owners.remove(&partition);
                }
                if owners.is_empty() {
                    self.owners.remove(&topic);
                }
            }
        }
        if let Some(instance) = &member.instance
            && self.instances.get(instance).is_some_and(|owner| owner == id)
        {
            self.instances.remove(instance);
        }
        self.discount_topics(member.subscribed_names.iter());
        if let Some(pattern) = member.pattern() {
            discount(&mut self.patterns, pattern);
        }
        if let Some(assignor) = &member.server_assignor {
            discount(&mut self.assignors, assignor);
        }
        if let Some(classic) = &member.classic {
            self.classic_members -= 1;
            for (protocol, _) in &classic.protocols {
                discount(&mut self.protocols, protocol);
            }
        }
        self.settled -= usize::from(member.is_settled(target_epoch));
    }

    pub(super) fn count_topics<'a>(&mut self, topics: impl IntoIterator<Item = &'a String>) {
        let counts = Arc::make_mut(&mut self.topics);
        for topic in topics {
            *counts.entry(topic.clone()).or_default() += 1;
        }
    }

    pub(super) fn discount_topics<'a>(&mut self, topics: impl IntoIterator<Item = &'a String>) {
        let counts = Arc::make_mut(&mut self.topics);
        for topic in topics {
            discount(counts, topic);
        }
    }
}

fn discount(counts: &mut BTreeMap<String, usize>, key: &str) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
