//! The memory of a share group.

use std::collections::BTreeMap;

use klamm_sharing::Stored;
use klamm_types::{PartitionId, TopicId};

use super::group::{Member, Targets};
use super::{Group, Record, Session};
use crate::memory::groups::Part;
use crate::memory::sizes::{client, entry, heap, list, map, names, node, optional, partitions, text};

type OfTopic = BTreeMap<PartitionId, Stored>;

pub(crate) fn touched(record: &Record) -> Part<'_> {
    match record {
        Record::Subscription(member, _) | Record::Assignment(member, _) => Part::Member(member),
        Record::State(partition, _) => Part::Delivery(*partition),
        Record::Epoch(Some(_)) | Record::HighestStateEpoch(_) => Part::Nothing,
        Record::Epoch(None) => Part::Whole,
    }
}

impl Group {
    pub(crate) fn bytes(&self, part: Part<'_>) -> usize {
        match part {
            Part::Nothing => 0,
            Part::Member(id) => self.members.get(id).map_or(0, |found| member(id, found)),
            Part::Delivery(key) => self.topics.get(&key.topic).map_or(0, topic) + self.stored(key).map_or(0, ranges),
            Part::Common => {
                let trees = node::<(TopicId, OfTopic)>() + 2 * node::<(String, Session)>();
                trees + targets(&self.slots) + targets(&self.targets)
            }
            Part::Whole => {
                let members = self.members.iter().map(|(id, found)| member(id, found));
                let topics = self.topics.values().map(topic);
                let states = self.topics.values().flat_map(BTreeMap::values).map(ranges);
                self.bytes(Part::Common) + members.chain(topics).chain(states).sum::<usize>()
            }
        }
    }
}

fn member(id: &str, member: &Member) -> usize {
    let subscription = &member.subscription;
    2 * (entry::<(String, Session)>() + text(id))
        + heap(size_of::<Member>())
        + optional(subscription.rack.as_ref())
        + client(&subscription.client)
        + names(&subscription.names)
        + partitions(&member.assignment.partitions)
}

fn targets(targets: &Targets) -> usize {
    let members = targets.iter().map(|(id, target)| text(id) + partitions(target));
    map(targets) + members.sum::<usize>()
}

/// Without the ranges of its partitions.
fn topic(states: &OfTopic) -> usize {
    entry::<(TopicId, OfTopic)>() + map(states)
}

fn ranges(stored: &Stored) -> usize {
    stored.state.as_ref().map_or(0, |state| list(&state.ranges, |_| 0))
}
