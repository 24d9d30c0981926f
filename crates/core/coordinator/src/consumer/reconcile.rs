//! A member's way to its target: which partitions it keeps, gives up and gets.
//!
//! A member gets a partition only when no other member holds it, and enters an epoch only when it has given up the
//! partitions that it loses in it. So a partition never has two owners. This requires that the heartbeats of a member
//! are processed in the order in which it sent them; lost or repeated ones do no harm.

use std::collections::BTreeSet;

use klamm_types::TopicId;

use crate::call::PartitionsByTopic;
use crate::record::AssignedPartitions;

use super::member::{Member, MemberState};

/// What the next step of a member depends on.
pub struct Situation<'a> {
    pub target_epoch: i32,
    pub target: &'a PartitionsByTopic,
    /// The topics that the member subscribes to now. Targets may be older; their other topics are ignored.
    pub subscribed: &'a BTreeSet<TopicId>,
    /// The partitions that the member reports as owned; `None` if the request does not contain them.
    pub owned: Option<&'a PartitionsByTopic>,
    /// Whether another member holds the partition.
    pub held_by_other: &'a dyn Fn(TopicId, i32) -> bool,
    pub subscription: Subscription,
}

/// Whether this request changes the member's subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subscription {
    Same,
    Changed,
}

/// The member after its next step; `None` if nothing changes.
pub fn next(member: &Member, situation: &Situation<'_>) -> Option<Member> {
    let changed = situation.subscription == Subscription::Changed;
    let after = match member.state {
        MemberState::Stable if member.epoch == situation.target_epoch => {
            changed.then(|| drop_unsubscribed(member, situation))?
        }
        MemberState::Unrevoked if owns_any(situation.owned, &member.pending) => {
            changed.then(|| drop_unsubscribed(member, situation))?
        }
        // The state has an unknown meaning, so the member stays as it is until it reports that it owns no partitions.
        MemberState::Unknown(_) if situation.owned.is_none_or(|owned| !owned.is_empty()) => return None,
        MemberState::Stable | MemberState::Unrevoked | MemberState::Unreleased | MemberState::Unknown(_) => {
            advance(member, situation)
        }
    };
    (after != *member).then_some(after)
}

fn advance(member: &Member, situation: &Situation<'_>) -> Member {
    let mut kept = AssignedPartitions::new();
    let mut pending = AssignedPartitions::new();
    for (topic, partitions) in &member.assigned {
        let target = situation
            .target
            .get(topic)
            .filter(|_| situation.subscribed.contains(topic));
        for (partition, since) in partitions {
            let stays = target.is_some_and(|target| target.contains(partition));
            let side = if stays { &mut kept } else { &mut pending };
            side.entry(*topic).or_default().insert(*partition, *since);
        }
    }
    let mut after = member.clone();
    if !pending.is_empty() && owns_any(situation.owned, &pending) {
        after.state = MemberState::Unrevoked;
        after.assigned = kept;
        after.pending = pending;
        return after;
    }
    let mut state = MemberState::Stable;
    for (topic, partitions) in situation.target {
        if !situation.subscribed.contains(topic) {
            continue;
        }
        for partition in partitions {
            if kept.get(topic).is_some_and(|kept| kept.contains_key(partition)) {
                continue;
            }
            if (situation.held_by_other)(*topic, *partition) {
                state = MemberState::Unreleased;
            } else {
                let since = situation.target_epoch;
                kept.entry(*topic).or_default().insert(*partition, since);
            }
        }
    }
    enter(&mut after, situation.target_epoch);
    after.state = state;
    after.assigned = kept;
    after.pending = AssignedPartitions::new();
    after
}

/// Sets the epoch. `previous_epoch` only changes when the epoch does, so that a member that missed several answers of
/// one epoch is still recognized by the epoch before.
fn enter(member: &mut Member, epoch: i32) {
    if member.epoch != epoch {
        member.previous_epoch = member.epoch;
        member.epoch = epoch;
    }
}

/// The new targets are not known yet, but partitions of topics that the member has unsubscribed from can be revoked
/// now.
fn drop_unsubscribed(member: &Member, situation: &Situation<'_>) -> Member {
    let mut after = member.clone();
    after.assigned.retain(|topic, _| situation.subscribed.contains(topic));
    for (topic, partitions) in &member.assigned {
        if !situation.subscribed.contains(topic) {
            after.pending.entry(*topic).or_default().extend(partitions);
        }
    }
    if after.pending.is_empty() {
        return after;
    }
    if owns_any(situation.owned, &after.pending) {
        after.state = MemberState::Unrevoked;
    } else {
        after.pending.clear();
    }
    after
}

/// Whether the member still owns one of these partitions. If it does not report its partitions, it is assumed to.
fn owns_any(owned: Option<&PartitionsByTopic>, pending: &AssignedPartitions) -> bool {
    let Some(owned) = owned else {
        return true;
    };
    pending.iter().any(|(topic, partitions)| {
        let owned = owned.get(topic);
        owned.is_some_and(|owned| partitions.keys().any(|partition| owned.contains(partition)))
    })
}

/// The assignment as members see it.
pub fn without_epochs(assigned: &AssignedPartitions) -> PartitionsByTopic {
    assigned
        .iter()
        .map(|(topic, partitions)| (*topic, partitions.keys().copied().collect()))
        .collect()
}
