//! Decides which members read which partitions.
//!
//! Topics with the same subscribers form a *pool*. Each partition of a pool has the same number of *slots*: the fewest
//! that give every subscriber one. The subscribers' slot counts differ by at most one, and subscribers keep their slots
//! as far as that balance allows.
//!
//! A partition whose slots all belong to absent members is also *lent* to a present one. Loans change no slots, so a
//! member that returns finds its assignment unchanged.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::TopicId;

use super::group::{Group, Targets};
use crate::topics::{Topic, Topics};

type Partition = (TopicId, i32);

pub(super) struct Assigned {
    pub slots: Targets,
    /// The slots and the loans.
    pub targets: Targets,
}

pub(super) fn assign(group: &Group, topics: &Topics) -> Assigned {
    let mut slots: Targets = group.members.keys().map(|id| (id.clone(), BTreeMap::new())).collect();
    let mut targets = slots.clone();
    let absent: BTreeSet<&str> = group.absent().collect();
    for (members, topics) in pools(group, topics) {
        let former = members.iter().map(|&id| {
            let held = group.slots.get(id).unwrap_or(&group.members[id].assignment.partitions);
            let of_topic = |id: TopicId| held.get(&id).into_iter().flatten().map(move |&number| (id, number));
            topics.iter().flat_map(|topic| of_topic(topic.id)).collect()
        });
        let partitions: Vec<Partition> = topics
            .iter()
            .flat_map(|topic| (0..).take(topic.partitions.len()).map(|number| (topic.id, number)))
            .collect();
        let mut filled = fill_slots(&partitions, &Vec::from_iter(former));
        add(&mut slots, &members, &filled);
        let present = members.iter().zip(&mut filled).filter(|(id, _)| !absent.contains(**id));
        lend(&partitions, present.map(|(_, held)| held).collect());
        add(&mut targets, &members, &filled);
    }
    Assigned { slots, targets }
}

fn add(targets: &mut Targets, members: &[&str], held: &[BTreeSet<Partition>]) {
    for (&id, partitions) in members.iter().zip(held) {
        let target = targets.entry(id.to_owned()).or_default();
        for &(topic, number) in partitions {
            target.entry(topic).or_default().insert(number);
        }
    }
}

/// Gives each partition that no present member reads to the present member with the fewest partitions.
fn lend(partitions: &[Partition], mut present: Vec<&mut BTreeSet<Partition>>) {
    let read: BTreeSet<Partition> = present.iter().flat_map(|held| held.iter().copied()).collect();
    let mut loads: BTreeSet<(usize, usize)> = present.iter().map(|held| held.len()).zip(0..).collect();
    for partition in partitions.iter().filter(|partition| !read.contains(partition)) {
        let Some((load, member)) = loads.pop_first() else {
            return;
        };
        present[member].insert(*partition);
        loads.insert((load + 1, member));
    }
}

/// The existing topics, grouped by their subscribers.
fn pools<'a>(group: &'a Group, topics: &'a Topics) -> BTreeMap<Vec<&'a str>, Vec<&'a Topic>> {
    let mut subscribers = BTreeMap::new();
    for (id, member) in &group.members {
        for topic in member.subscription.names.iter().filter_map(|name| topics.by_name(name)) {
            let (_, members) = subscribers.entry(topic.id).or_insert((topic, Vec::new()));
            members.push(id.as_str());
        }
    }
    let mut pools = BTreeMap::<_, Vec<_>>::new();
    for (topic, members) in subscribers.into_values() {
        pools.entry(members).or_default().push(topic);
    }
    pools
}

/// The partitions of each member of a pool, given its former ones. A pool has at least one member.
fn fill_slots(partitions: &[Partition], former: &[BTreeSet<Partition>]) -> Vec<BTreeSet<Partition>> {
    let per_partition = former.len().div_ceil(partitions.len().max(1));
    let total = per_partition * partitions.len();
    let (quota, mut spare) = (total / former.len(), total % former.len());
    let mut slots = FreeSlots(partitions.iter().map(|&partition| (partition, per_partition)).collect());
    let mut filled = vec![BTreeSet::new(); former.len()];
    for (held, former) in filled.iter_mut().zip(former) {
        slots.keep(held, former, quota);
    }
    for (held, former) in filled.iter_mut().zip(former) {
        if spare > 0 {
            slots.keep(held, former, quota + 1);
            spare -= usize::from(held.len() > quota);
        }
    }
    // The partitions with the most free slots come last, and are taken first.
    let mut free: BTreeSet<_> = slots.0.into_iter().map(|(partition, free)| (free, partition)).collect();
    for limit in [quota, quota + 1] {
        for held in &mut filled {
            while held.len() < limit
                && let Some(&(count @ 1.., partition)) = free.iter().rfind(|(_, partition)| !held.contains(partition))
            {
                free.remove(&(count, partition));
                free.insert((count - 1, partition));
                held.insert(partition);
            }
        }
    }
    filled
}

/// The number of free slots in each partition.
struct FreeSlots(BTreeMap<Partition, usize>);

impl FreeSlots {
    /// Gives a member its former slots that are still free, until it holds `limit` slots.
    fn keep(&mut self, held: &mut BTreeSet<Partition>, former: &BTreeSet<Partition>, limit: usize) {
        for partition in former {
            if held.len() < limit
                && let Some(free @ 1..) = self.0.get_mut(partition)
                && held.insert(*partition)
            {
                *free -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    fn partitions(count: i32) -> Vec<Partition> {
        (0..count).map(|number| (TopicId::ZERO, number)).collect()
    }

    proptest! {
        #[test]
        fn assignments_are_complete_balanced_and_stable(
            count in 1..12,
            former in vec(btree_set((Just(TopicId::ZERO), 0..14), 0..5), 1..30),
        ) {
            let all = partitions(count);
            let filled = fill_slots(&all, &former);
            let fewest = filled.iter().map(BTreeSet::len).min().unwrap();
            prop_assert!(fewest > 0 && filled.iter().all(|held| held.len() <= fewest + 1));
            prop_assert_eq!(BTreeSet::from_iter(filled.iter().flatten()), BTreeSet::from_iter(&all));
            for partition in &all {
                let readers = filled.iter().filter(|held| held.contains(partition)).count();
                prop_assert!(readers <= former.len().div_ceil(all.len()));
            }
            prop_assert_eq!(fill_slots(&all, &filled), filled);
        }

        #[test]
        fn loans_are_complete_and_balanced(count in 1..30, members in 1..12_usize, present in 1..12_usize) {
            let all = partitions(count);
            let mut filled = fill_slots(&all, &vec![BTreeSet::new(); members]);
            filled.truncate(present);
            let mut lent = filled.clone();
            lend(&all, lent.iter_mut().collect());
            prop_assert_eq!(BTreeSet::from_iter(lent.iter().flatten()), BTreeSet::from_iter(&all));
            let fewest = lent.iter().map(BTreeSet::len).min().unwrap();
            for (own, with_loans) in filled.iter().zip(&lent) {
                prop_assert!(own.is_subset(with_loans) && with_loans.len() <= fewest + 1);
            }
        }
    }

    #[test]
    fn a_join_moves_partitions_only_to_the_new_member() {
        let mut before = Vec::new();
        for old in 0..12 {
            before.push(BTreeSet::new());
            let after = fill_slots(&partitions(12), &before);
            assert!((0..old).all(|member| after[member].is_subset(&before[member])));
            before = after;
        }
    }
}
