//! How records and transients change a KIP-848 group. Only this file changes one.
//!
//! The records may come from a compacted log. The last value of each key is there, in log order, but earlier values may
//! be missing. Any record of a member can therefore create it, a tombstone for something unknown is ignored, and two
//! members may hold the same partition until loading has ended.

use std::sync::Arc;

use klamm_types::{Moment, Timestamp};

use crate::call::Reader;
use crate::group::Group as AnyGroup;
use crate::record::Record;
use crate::shard::At;

use super::group::{Group, Timer};
use super::member::{LEFT, Member, MemberState};

/// Changes that are not logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transient {
    /// Sets a deadline for the member.
    Arm {
        member: String,
        timer: Timer,
        until: Moment,
    },
    Disarm {
        member: String,
        timer: Timer,
    },
    /// A member with a pattern has said who it is; `None` if it may see all topics.
    Heard {
        member: String,
        reader: Option<Reader>,
    },
    /// The group's metadata hash was compared with the present topics.
    TopicsChecked,
    /// All members have reached the newest targets.
    Settled,
}

/// Applies a record of types 3 to 16.
pub fn apply_record(group: &mut Option<AnyGroup>, at: At, record: &Record) {
    if is_tombstone(record) {
        if let Some(AnyGroup::Consumer(existing)) = group {
            if matches!(record, Record::ConsumerGroup { .. }) {
                *group = None;
            } else {
                existing.remove(at, record);
            }
        }
        return;
    }
    if !matches!(group, Some(AnyGroup::Consumer(_))) {
        *group = Some(AnyGroup::Consumer(Group::default()));
    }
    if let Some(AnyGroup::Consumer(group)) = group {
        group.set(at, record);
    }
}

/// Ignored if the group is no longer a KIP-848 group.
pub fn apply_transient(group: &mut Option<AnyGroup>, _at: At, change: &Transient) {
    let Some(AnyGroup::Consumer(group)) = group else {
        return;
    };
    match change {
        Transient::Arm { member, timer, until } => {
            if member.is_empty() || group.members.contains_key(member) {
                Arc::make_mut(&mut group.timers).arm(member, *timer, *until);
            }
        }
        Transient::Disarm { member, timer } => Arc::make_mut(&mut group.timers).disarm(member, *timer),
        Transient::Heard { member, reader } => {
            if group.members.contains_key(member) {
                Arc::make_mut(&mut group.readers).insert(member.clone(), reader.clone());
            }
        }
        Transient::TopicsChecked => group.topics_checked = true,
        Transient::Settled => group.unstable_since = None,
    }
}

fn is_tombstone(record: &Record) -> bool {
    match record {
        Record::Offset { value, .. } => value.is_none(),
        Record::ClassicGroup { value, .. } => value.is_none(),
        Record::ConsumerGroup { value, .. } => value.is_none(),
        Record::ConsumerMember { value, .. } => value.is_none(),
        Record::ConsumerTargetEpoch { value, .. } => value.is_none(),
        Record::ConsumerTarget { value, .. } => value.is_none(),
        Record::ConsumerCurrent { value, .. } => value.is_none(),
        Record::ConsumerRegex { value, .. } => value.is_none(),
        Record::OffsetReset { value, .. } => value.is_none(),
        Record::Share { record, .. } => record.is_tombstone(),
        Record::Streams { record, .. } => record.is_tombstone(),
    }
}

impl Group {
    fn set(&mut self, at: At, record: &Record) {
        match record {
            Record::ConsumerGroup { value: Some(value), .. } => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
                self.moved = at.moment;
                self.unstable_since = self.unstable_since.or(Some(at.wall));
            }
            Record::ConsumerMember {
                member,
                value: Some(value),
                ..
            } => self.change_member(member, |member| member.set_metadata(value)),
            Record::ConsumerTargetEpoch { value: Some(value), .. } => {
                self.target_timestamp = value.timestamp;
                self.set_target_epoch(value.epoch);
                self.moved = at.moment;
            }
            Record::ConsumerTarget {
                member,
                value: Some(value),
                ..
            } => {
                self.targets.insert(member.clone(), Arc::new(value.clone()));
            }
            Record::ConsumerCurrent {
                member,
                value: Some(value),
                ..
            } => {
                self.change_member(member, |member| member.set_current(value));
                self.moved = at.moment;
            }
            Record::ConsumerRegex {
                regex,
                value: Some(value),
                ..
            } => {
                self.index.count_topics(&value.topics);
                if let Some(former) = self.patterns.insert(regex.clone(), Arc::new(value.clone())) {
                    self.index.discount_topics(&former.topics);
                }
            }
            _ => {}
        }
    }

    fn remove(&mut self, at: At, record: &Record) {
        match record {
            Record::ConsumerMember { member, .. } => {
                if let Some(former) = self.members.remove(member) {
                    self.index.remove(member, &former, self.target_epoch);
                }
                Arc::make_mut(&mut self.timers).forget(member);
                if self.readers.contains_key(member) {
                    Arc::make_mut(&mut self.readers).remove(member);
                }
                self.moved = at.moment;
            }
            Record::ConsumerTargetEpoch { .. } => self.set_target_epoch(0),
            Record::ConsumerTarget { member, .. } => {
                self.targets.remove(member);
            }
            Record::ConsumerCurrent { member, .. } if self.members.contains_key(member) => {
                self.change_member(member, |member| {
                    *member = Member {
                        epoch: LEFT,
                        previous_epoch: LEFT,
                        state: MemberState::Stable,
                        assigned: Default::default(),
                        pending: Default::default(),
                        ..std::mem::take(member)
                    };
                });
            }
            Record::ConsumerRegex { regex, .. } => {
                if let Some(former) = self.patterns.remove(regex) {
                    self.index.discount_topics(&former.topics);
                }
            }
            _ => {}
        }
    }

    fn change_member(&mut self, id: &str, change: impl FnOnce(&mut Member)) {
        let former = self.members.remove(id);
        if let Some(former) = &former {
            self.index.remove(id, former, self.target_epoch);
        }
        let mut member = former.unwrap_or_default();
        change(Arc::make_mut(&mut member));
        self.index.add(id, &member, self.target_epoch);
        self.members.insert(id.to_owned(), member);
    }

    fn set_target_epoch(&mut self, epoch: i32) {
        self.target_epoch = epoch;
        self.index.settled = self.members.values().filter(|member| member.is_settled(epoch)).count();
    }
}

/// How long the present rebalance has lasted.
pub(super) fn restless_ms(group: &Group, now: Timestamp) -> i64 {
    group.unstable_since.map_or(0, |since| (now.0 - since.0).max(0))
}
