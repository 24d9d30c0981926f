//! Decides which members read which partitions.
//!
//! Topics with the same subscribers form a *pool*. Each partition of a pool has the same number of *seats*: the fewest
//! that give every subscriber one. The subscribers' seat counts differ by at most one, and subscribers keep their seats
//! as far as that balance allows.
//!
//! A partition whose seats all belong to absent members is also *lent* to a present one. Loans change no seats, so a
//! member that returns finds its assignment unchanged.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::TopicId;

use super::group::{Group, Targets};
use crate::topics::{Topic, Topics};

type Partition = (TopicId, i32);

pub(super) struct Assigned {
    pub seats: Targets,
    /// The seats and the loans.
    pub targets: Targets,
}

pub(super) fn assign(group: &Group, topics: &Topics) -> Assigned {
    let mut seats: Targets = group.members.keys().map(|id| (id.clone(), BTreeMap::new())).collect();
    let mut targets = seats.clone();
    let absent: BTreeSet<&str> = group.absent().collect();
    for (members, topics) in pools(group, topics) {
        let former = members.iter().map(|&id| {
            let held = group.seats.get(id).unwrap_or(&group.members[id].assignment.partitions);
            let of_topic = |id: TopicId| held.get(&id).into_iter().flatten().map(move |&number| (id, number));
            topics.iter().flat_map(|topic| of_topic(topic.id)).collect()
        });
        let partitions: Vec<Partition> = topics
            .iter()
            .flat_map(|topic| (0..).take(topic.partitions.len()).map(|number| (topic.id, number)))
            .collect();
        let mut seated = seat(&partitions, &Vec::from_iter(former));
        add(&mut seats, &members, &seated);
        let present = members.iter().zip(&mut seated).filter(|(id, _)| !absent.contains(**id));
        lend(&partitions, present.map(|(_, held)| held).collect());
        add(&mut targets, &members, &seated);
    }
    Assigned { seats, targets }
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
fn seat(partitions: &[Partition], former: &[BTreeSet<Partition>]) -> Vec<BTreeSet<Partition>> {
    let per_partition = former.len().div_ceil(partitions.len().max(1));
    let total = per_partition * partitions.len();
    let (quota, mut spare) = (total / former.len(), total % former.len());
    let mut seats = Seats(partitions.iter().map(|&partition| (partition, per_partition)).collect());
    let mut seated = vec![BTreeSet::new(); former.len()];
    for (held, former) in seated.iter_mut().zip(former) {
        seats.keep(held, former, quota);
    }
    for (held, former) in seated.iter_mut().zip(former) {
        if spare > 0 {
            seats.keep(held, former, quota + 1);
            spare -= usize::from(held.len() > quota);
        }
    }
    // The partitions with the most free seats come last, and are taken first.
    let mut free: BTreeSet<_> = seats.0.into_iter().map(|(partition, free)| (free, partition)).collect();
    for limit in [quota, quota + 1] {
        for held in &mut seated {
            while held.len() < limit
                && let Some(&(count @ 1.., partition)) = free.iter().rfind(|(_, partition)| !held.contains(partition))
            {
                free.remove(&(count, partition));
                free.insert((count - 1, partition));
                held.insert(partition);
            }
        }
    }
    seated
}

/// The number of free seats in each partition.
struct Seats(BTreeMap<Partition, usize>);

impl Seats {
    /// Gives a member its former seats that are still free, until it holds `limit` seats.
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
            let seated = seat(&all, &former);
            let fewest = seated.iter().map(BTreeSet::len).min().unwrap();
            prop_assert!(fewest > 0 && seated.iter().all(|held| held.len() <= fewest + 1));
            prop_assert_eq!(BTreeSet::from_iter(seated.iter().flatten()), BTreeSet::from_iter(&all));
            for partition in &all {
                let readers = seated.iter().filter(|held| held.contains(partition)).count();
                prop_assert!(readers <= former.len().div_ceil(all.len()));
            }
            prop_assert_eq!(seat(&all, &seated), seated);
        }

        #[test]
        fn loans_are_complete_and_balanced(count in 1..30, members in 1..12_usize, present in 1..12_usize) {
            let all = partitions(count);
            let mut seated = seat(&all, &vec![BTreeSet::new(); members]);
            seated.truncate(present);
            let mut lent = seated.clone();
            lend(&all, lent.iter_mut().collect());
            prop_assert_eq!(BTreeSet::from_iter(lent.iter().flatten()), BTreeSet::from_iter(&all));
            let fewest = lent.iter().map(BTreeSet::len).min().unwrap();
            for (own, with_loans) in seated.iter().zip(&lent) {
                prop_assert!(own.is_subset(with_loans) && with_loans.len() <= fewest + 1);
            }
        }
    }

    #[test]
    fn a_join_moves_partitions_only_to_the_new_member() {
        let mut before = Vec::new();
        for old in 0..12 {
            before.push(BTreeSet::new());
            let after = seat(&partitions(12), &before);
            assert!((0..old).all(|member| after[member].is_subset(&before[member])));
            before = after;
        }
    }
}
