//! Partition assignment in classic groups, computed by the group leader. Pure functions.
//!
//! Each member offers assignors in order of preference, the coordinator picks one that all members offer, and the
//! leader applies it. The result must be like that of Kafka's assignor of the same name, because members may use
//! different clients. Range and round robin give exactly the same assignment; cooperative-sticky gives the same
//! guarantees (balance, stickiness, and no partition is assigned while another member still owns it). Racks are
//! ignored.

mod sticky;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::consumer::record::TopicPartition;

/// A strategy by which the leader of a classic group assigns partitions. Members may offer several; the group uses one
/// that all of them offer.
///
/// To switch to another assignor, restart the members twice: first so that all offer both, then so that all offer only
/// the new one.
///
/// ```
/// # fn example(client: klamm_client::Client) {
/// let builder = client.consumer_builder().group("billing").assignors([klamm_client::Assignor::CooperativeSticky]);
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Assignor {
    /// Assigns each topic separately: each member gets a range of adjacent partitions, with the same numbers in topics
    /// of equal size. Good for joining topics; uneven if there are many topics with few partitions.
    Range,
    /// Assigns the partitions of all topics one by one, to each member in turn.
    RoundRobin,
    /// Balances the partitions, while members keep as many of theirs as possible. If a member offers only this
    /// assignor, it continues to read during a rebalance and stops only the partitions that move to another member.
    CooperativeSticky,
}

impl Assignor {
    /// All assignors.
    pub const ALL: [Assignor; 3] = [Assignor::Range, Assignor::RoundRobin, Assignor::CooperativeSticky];

    /// The name that Kafka uses in the group protocol.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
            Assignor::CooperativeSticky => "cooperative-sticky",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }
}

/// Whether a member keeps its partitions during a rebalance: only if all assignors that it offers allow it.
pub(crate) fn is_cooperative(assignors: &[Assignor]) -> bool {
    !assignors.is_empty()
        && assignors
            .iter()
            .all(|assignor| *assignor == Assignor::CooperativeSticky)
}

/// A member as the group leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberSubscription {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub topics: BTreeSet<Arc<str>>,
    /// The partitions that the member claims to own.
    pub owned: BTreeSet<TopicPartition>,
    /// The generation in which it got them; -1: unknown.
    pub generation: i32,
}

/// The partition count of each topic.
pub(crate) type PartitionCounts = BTreeMap<Arc<str>, i32>;

/// The partitions assigned to each member, by member id. Contains all members.
pub(crate) type Assignment = BTreeMap<String, BTreeSet<TopicPartition>>;

/// Assigns all partitions of the subscribed topics that exist.
pub(crate) fn assign(assignor: Assignor, members: &[MemberSubscription], counts: &PartitionCounts) -> Assignment {
    match assignor {
        Assignor::Range => range(members, counts),
        Assignor::RoundRobin => round_robin(members, counts),
        Assignor::CooperativeSticky => sticky::assign(members, counts),
    }
}

/// Sorts static members first, by instance id, which survives restarts; then the others, by member id.
fn in_order(members: &[MemberSubscription]) -> Vec<&MemberSubscription> {
    let mut sorted: Vec<&MemberSubscription> = members.iter().collect();
    sorted.sort_by(|one, other| {
        let key = |member: &MemberSubscription| (member.instance_id.is_none(), member.instance_id.clone());
        key(one)
            .cmp(&key(other))
            .then_with(|| one.member_id.cmp(&other.member_id))
    });
    sorted
}

fn nothing_yet(members: &[MemberSubscription]) -> Assignment {
    members
        .iter()
        .map(|member| (member.member_id.clone(), BTreeSet::new()))
        .collect()
}

/// The existing topics that at least one member subscribes to.
fn subscribed<'a>(members: &[MemberSubscription], counts: &'a PartitionCounts) -> Vec<(&'a Arc<str>, i32)> {
    let wanted: BTreeSet<&Arc<str>> = members.iter().flat_map(|member| &member.topics).collect();
    counts
        .iter()
        .filter(|(topic, _)| wanted.contains(topic))
        .map(|(topic, &count)| (topic, count))
        .collect()
}

fn partition(topic: &Arc<str>, number: i32) -> TopicPartition {
    TopicPartition {
        topic: Arc::clone(topic),
        partition: klamm_types::PartitionId(number),
    }
}

/// For each topic, gives each member a range of adjacent partitions.
fn range(members: &[MemberSubscription], counts: &PartitionCounts) -> Assignment {
    let mut assignment = nothing_yet(members);
    let sorted = in_order(members);
    for (topic, count) in subscribed(members, counts) {
        let takers: Vec<&&MemberSubscription> = sorted.iter().filter(|member| member.topics.contains(topic)).collect();
        let takers_count = i32::try_from(takers.len()).unwrap_or(i32::MAX).max(1);
        let (share, more) = (count / takers_count, count % takers_count);
        let mut next = 0;
        for (index, member) in (0..).zip(takers) {
            // The first members get one more partition each if the count does not divide evenly.
            let end = next + share + i32::from(index < more);
            if let Some(given) = assignment.get_mut(&member.member_id) {
                given.extend((next..end).map(|number| partition(topic, number)));
            }
            next = end;
        }
    }
    assignment
}

/// Gives all partitions in order to one member after another, skipping members that do not subscribe to the topic.
fn round_robin(members: &[MemberSubscription], counts: &PartitionCounts) -> Assignment {
    let mut assignment = nothing_yet(members);
    let sorted = in_order(members);
    let mut turn = 0;
    for (topic, count) in subscribed(members, counts) {
        for number in 0..count {
            // Every topic here has at least one subscriber, so one round finds a member.
            let found = (0..sorted.len())
                .map(|step| (turn + step) % sorted.len())
                .find(|&index| sorted[index].topics.contains(topic));
            let Some(index) = found else { break };
            if let Some(given) = assignment.get_mut(&sorted[index].member_id) {
                given.insert(partition(topic, number));
            }
            turn = (index + 1) % sorted.len();
        }
    }
    assignment
}
