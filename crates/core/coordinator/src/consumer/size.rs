//! The memory of a KIP-848 group.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Group;
use super::member::Member;
use crate::call::PartitionsByTopic;
use crate::memory::groups::Part;
use crate::memory::sizes::{client, entry, heap, map, names, optional, partitions, protocols, text, texts};
use crate::record::{AssignedPartitions, ConsumerRegex, Record};

/// The first nodes of the trees of members, targets, timers and the index, which an emptied tree keeps.
const TREES_BYTES: usize = 2560;
/// A member's entries in those trees.
const MEMBER_ENTRIES_BYTES: usize = 640;

pub(crate) fn touched(record: &Record) -> Part<'_> {
    match record {
        Record::ConsumerMember { member, .. }
        | Record::ConsumerTarget { member, .. }
        | Record::ConsumerCurrent { member, .. } => Part::Member(member),
        Record::ConsumerGroup { value: Some(_), .. } | Record::ConsumerTargetEpoch { .. } => Part::Nothing,
        Record::ConsumerRegex { .. } => Part::Common,
        _ => Part::Whole,
    }
}

impl Group {
    pub(crate) fn bytes(&self, part: Part<'_>) -> usize {
        match part {
            Part::Nothing | Part::Delivery(_) => 0,
            Part::Member(id) => {
                self.members.get(id).map_or(0, |found| member(id, found))
                    + self.targets.get(id).map_or(0, |found| target(id, found))
            }
            Part::Common => {
                // The index repeats the topics.
                let pattern = |(regex, found): (&String, &Arc<ConsumerRegex>)| text(regex) + 3 * texts(&found.topics);
                TREES_BYTES + map(&self.patterns) + self.patterns.iter().map(pattern).sum::<usize>()
            }
            Part::Whole => {
                let members = self.members.iter().map(|(id, found)| member(id, found));
                let targets = self.targets.iter().map(|(id, found)| target(id, found));
                self.bytes(Part::Common) + members.chain(targets).sum::<usize>()
            }
        }
    }
}

/// The index may repeat the instance id and the subscription, and the timers repeat the member id.
fn member(id: &str, member: &Member) -> usize {
    let indexed = optional(member.instance.as_ref()) + names(&member.subscribed_names) + text(&member.subscribed_regex);
    let classic = member.classic.as_ref();
    MEMBER_ENTRIES_BYTES
        + heap(size_of::<Member>())
        + 4 * text(id)
        + 2 * indexed
        + optional(member.rack.as_ref())
        + client(&member.client)
        + classic.map_or(0, |classic| protocols(&classic.protocols))
        + held(&member.assigned)
        + held(&member.pending)
}

/// Each partition also has an owner in the index.
fn held(held: &AssignedPartitions) -> usize {
    let of_topic = |epochs: &BTreeMap<i32, i32>| map(epochs) + epochs.len() * entry::<(i32, Arc<str>)>();
    map(held) + held.values().map(of_topic).sum::<usize>()
}

fn target(id: &str, target: &PartitionsByTopic) -> usize {
    entry::<(String, Arc<PartitionsByTopic>)>() + text(id) + partitions(target)
}
