//! The assignors of the coordinator: they choose which member gets which partitions.
//!
//! An assignor is a pure function of members, subscriptions, topics and former targets. It does not know who holds a
//! partition now.

mod heterogeneous;
mod uniform;

use std::collections::BTreeSet;

use klamm_types::TopicId;

use crate::call::PartitionsByTopic;

/// The assignor of a group in which no member chooses one.
pub const DEFAULT: &str = "uniform";

/// The assignors that a member can choose.
pub const NAMES: [&str; 2] = ["uniform", "range"];

/// The input of an assignor.
#[derive(Clone, Debug, Default)]
pub struct Input<'a> {
    /// Sorted by id.
    pub members: Vec<Assignee<'a>>,
    /// Sorted by id.
    pub topics: Vec<Subject<'a>>,
    /// The distinct subscriptions, each as ascending indexes into `topics`.
    pub subscriptions: Vec<Vec<usize>>,
}

#[derive(Clone, Copy, Debug)]
pub struct Assignee<'a> {
    pub id: &'a str,
    pub instance: Option<&'a str>,
    pub rack: Option<&'a str>,
    /// Index into [`Input::subscriptions`].
    pub subscription: usize,
    /// Its former target.
    pub target: &'a PartitionsByTopic,
}

/// A topic that at least one member subscribes to.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub id: TopicId,
    /// For each partition, the racks that hold a replica.
    pub racks: &'a [BTreeSet<String>],
}

/// The new target of each member. An unknown name means the default assignor.
pub fn assign(name: &str, input: &Input<'_>) -> Vec<PartitionsByTopic> {
    match name {
        "range" => range(input),
        _ if input.subscriptions.len() == 1 => uniform::assign(input),
        _ => heterogeneous::assign(input),
    }
}

/// The range assignor: for each topic, a member gets a range of neighbouring partitions. All topics use the same order
/// of members, so topics with the same partition count and subscribers are co-partitioned. Static members come first,
/// sorted by instance id, so that a restarted member gets its partitions back. Otherwise the assignor is not sticky.
fn range(input: &Input<'_>) -> Vec<PartitionsByTopic> {
    let mut order: Vec<usize> = (0..input.members.len()).collect();
    order.sort_by_key(|index| {
        let member = &input.members[*index];
        (member.instance.is_none(), member.instance.unwrap_or(member.id))
    });
    let mut subscribers: Vec<Vec<usize>> = vec![Vec::new(); input.topics.len()];
    for member in order {
        for topic in input.subscription(member) {
            subscribers[*topic].push(member);
        }
    }
    let mut targets = vec![PartitionsByTopic::new(); input.members.len()];
    for (topic, subscribers) in subscribers.iter().enumerate() {
        let partitions = input.topics[topic].racks.len();
        let mut first = 0;
        for (place, member) in subscribers.iter().enumerate() {
            let share = partitions / subscribers.len() + usize::from(place < partitions % subscribers.len());
            if share > 0 {
                let range = (first..first + share).map(number).collect();
                targets[*member].insert(input.topics[topic].id, range);
            }
            first += share;
        }
    }
    targets
}

impl Subject<'_> {
    fn in_rack(&self, partition: usize, rack: Option<&str>) -> bool {
        rack.is_some_and(|rack| self.racks.get(partition).is_some_and(|racks| racks.contains(rack)))
    }
}

impl<'a> Input<'a> {
    fn subscription(&self, member: usize) -> &[usize] {
        let found = self.subscriptions.get(self.members[member].subscription);
        found.map_or(&[], Vec::as_slice)
    }

    /// A member's former target, as (topic index, partition), without partitions that do not exist or are not
    /// subscribed to.
    fn former(&self, member: usize) -> Vec<(usize, usize)> {
        let subscription = self.subscription(member);
        let mut former = Vec::new();
        for (id, partitions) in self.members[member].target {
            let Ok(topic) = self.topics.binary_search_by_key(id, |subject| subject.id) else {
                continue;
            };
            if subscription.binary_search(&topic).is_err() {
                continue;
            }
            let known = self.topics[topic].racks.len();
            let partitions = partitions
                .iter()
                .filter_map(|partition| usize::try_from(*partition).ok());
            former.extend(
                partitions
                    .filter(|partition| *partition < known)
                    .map(|partition| (topic, partition)),
            );
        }
        former
    }
}

/// Converts to Kafka's partition numbers, which are signed 32-bit integers.
fn number(partition: usize) -> i32 {
    i32::try_from(partition).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod assignor_test;
