//! Finds partitions that a group subscribes to but that no member has owned for some time.
//!
//! Causes are a rebalance that does not end, a member that does not give up its partitions, or an assignment that
//! leaves some out: the group looks alive while its lag grows. Groups without members are ignored, because their
//! consumers were stopped on purpose, and so are groups whose subscriptions cannot be read.
//!
//! The times are kept here, not in the shard: after a change of coordinator they start again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::Timestamp;
use klamm_wire::{ConsumerProtocolAssignment, decode_consumer_protocol};

use super::{Entry, Happened};
use crate::classic;
use crate::group::Group;
use crate::shard::{At, Shard};
use crate::topics::Topics;

/// Watches the groups of one shard.
#[derive(Clone, Debug)]
pub struct Watch {
    /// How long a partition may be without an owner before it is reported.
    wait_max: Duration,
    /// By group, topic and partition.
    seen: BTreeMap<(String, String, i32), Seen>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    since: At,
    told: Told,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    Yes,
    No,
}

impl Watch {
    pub fn new(wait_max: Duration) -> Watch {
        Watch {
            wait_max,
            seen: BTreeMap::new(),
        }
    }

    /// To be called regularly. Returns [`Happened::Unowned`] entries for partitions that have had no owner for too
    /// long. Each is reported once, and again only after it has had an owner in between.
    pub fn observe(&mut self, at: At, shard: &Shard) -> Vec<Entry> {
        let unowned = unowned(shard);
        self.seen.retain(|key, _| unowned.contains(key));
        for key in unowned {
            let seen = Seen {
                since: at,
                told: Told::No,
            };
            self.seen.entry(key).or_insert(seen);
        }
        let mut entries: BTreeMap<(&str, &str), (Vec<i32>, Timestamp)> = BTreeMap::new();
        for ((group, topic, partition), seen) in &mut self.seen {
            if seen.told == Told::No && at.moment.since(seen.since.moment) >= self.wait_max {
                seen.told = Told::Yes;
                let entry = entries.entry((group, topic)).or_insert((Vec::new(), seen.since.wall));
                entry.0.push(*partition);
                entry.1 = entry.1.min(seen.since.wall);
            }
        }
        let entries = entries.into_iter().map(|((group, topic), (partitions, since))| Entry {
            group: group.to_owned(),
            at: at.wall,
            happened: Happened::Unowned {
                topic: topic.to_owned(),
                partitions,
                since,
            },
        });
        entries.collect()
    }
}

/// Partitions with committed offsets that no member owns, although the group has members and subscribes to the topic.
fn unowned(shard: &Shard) -> BTreeSet<(String, String, i32)> {
    let mut unowned = BTreeSet::new();
    for (name, group) in shard.groups() {
        let Some(owned) = owned(group, shard.topics()) else {
            continue;
        };
        for (topic, partition, _) in shard.offsets().of_group(name) {
            let exists = shard.topics().by_name(topic).is_some_and(|topic| topic.has(partition));
            let needs_owner = match group {
                Group::Classic(group) => group.subscribed_topics().is_some_and(|topics| topics.contains(topic)),
                Group::Consumer(group) => group.is_subscribed(topic),
                Group::Streams(group) => group.is_subscribed(topic) && !group.has_owner(topic, partition),
                Group::Share(_) => false,
            };
            if exists && needs_owner && !owned.contains(&(topic.to_owned(), partition)) {
                unowned.insert((name.to_owned(), topic.to_owned(), partition));
            }
        }
    }
    unowned
}

/// The partitions that members own; `None` if there are no members or their assignments cannot be read.
fn owned(group: &Group, topics: &Topics) -> Option<BTreeSet<(String, i32)>> {
    match group {
        Group::Classic(group) => assigned(group),
        Group::Share(_) => None,
        // Its members own tasks, which the caller checks.
        Group::Streams(_) => Some(BTreeSet::new()),
        Group::Consumer(group) if group.is_empty() => None,
        Group::Consumer(group) => {
            let mut owned = BTreeSet::new();
            for (name, topic) in topics.iter().filter(|(name, _)| group.is_subscribed(name)) {
                for partition in (0..).take(topic.partitions.len()) {
                    if group.owner(topic.id, partition).is_some() {
                        owned.insert((name.to_owned(), partition));
                    }
                }
            }
            Some(owned)
        }
    }
}

fn assigned(group: &classic::Group) -> Option<BTreeSet<(String, i32)>> {
    if group.is_empty() || !group.uses_consumer_protocol() {
        return None;
    }
    let mut owned = BTreeSet::new();
    // During a rebalance the former assignments do not count, as this is the time to be measured.
    if group.is_stable() {
        for member in group.members().filter(|member| !member.assignment.is_empty()) {
            let assignment: ConsumerProtocolAssignment<'_> = decode_consumer_protocol(&member.assignment).ok()?;
            for topic in assignment.assigned_partitions {
                owned.extend(
                    topic
                        .partitions
                        .iter()
                        .map(|partition| (topic.topic.to_owned(), *partition)),
                );
            }
        }
    }
    Some(owned)
}
