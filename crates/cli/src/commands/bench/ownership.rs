//! Tracks which member owns which partition and when that last changed. No I/O: callers pass in the time.
//!
//! It works on what the members' rebalance callbacks report, for any protocol. A partition that two members hold at
//! once is therefore counted whether the client or the cluster caused it.

use std::collections::BTreeMap;
use std::time::Duration;

/// A member, by its number in the run.
pub type MemberNumber = usize;

/// The current owners, and when they last changed.
pub struct Ownership {
    partitions: usize,
    owners: BTreeMap<i32, MemberNumber>,
    counts: BTreeMap<MemberNumber, usize>,
    last_news: Duration,
    doubled: u64,
}

impl Ownership {
    /// Starts without owners for a topic with `partitions` partitions.
    pub fn new(partitions: usize, members: usize) -> Ownership {
        Ownership {
            partitions,
            owners: BTreeMap::new(),
            counts: (0..members).map(|member| (member, 0)).collect(),
            last_news: Duration::ZERO,
            doubled: 0,
        }
    }

    /// Partitions were assigned to a member. An empty list counts as a change too: the member's rebalance has ended.
    pub fn assigned(&mut self, member: MemberNumber, partitions: &[i32], at: Duration) {
        for partition in partitions {
            match self.owners.insert(*partition, member) {
                Some(owner) if owner != member => {
                    self.doubled += 1;
                    self.subtract(owner);
                    self.add(member);
                }
                Some(_) => {}
                None => self.add(member),
            }
        }
        self.last_news = self.last_news.max(at);
    }

    /// A member gave up or lost partitions.
    pub fn given_up(&mut self, member: MemberNumber, partitions: &[i32], at: Duration) {
        for partition in partitions {
            if self.owners.get(partition) == Some(&member) {
                self.owners.remove(partition);
                self.subtract(member);
            }
        }
        self.last_news = self.last_news.max(at);
    }

    /// A member is about to leave, so its partitions need other owners. It holds them until it gives them up. This
    /// alone is not counted as a change.
    pub fn leaves(&mut self, member: MemberNumber) {
        self.counts.remove(&member);
    }

    /// Every partition is owned by a member that stays, and shares differ by at most one partition.
    pub fn is_complete(&self) -> bool {
        let (least, most) = self.spread();
        self.owned() == self.partitions && most - least <= 1
    }

    /// The fewest and the most partitions of any member.
    pub fn spread(&self) -> (usize, usize) {
        let least = self.counts.values().min().copied().unwrap_or(0);
        (least, self.counts.values().max().copied().unwrap_or(0))
    }

    /// How many partitions are owned by a member that stays.
    pub fn owned(&self) -> usize {
        self.counts.values().sum()
    }

    pub fn last_news(&self) -> Duration {
        self.last_news
    }

    /// How often a partition was assigned to a member while another one held it.
    pub fn doubled(&self) -> u64 {
        self.doubled
    }

    fn add(&mut self, member: MemberNumber) {
        if let Some(count) = self.counts.get_mut(&member) {
            *count += 1;
        }
    }

    fn subtract(&mut self, member: MemberNumber) {
        if let Some(count) = self.counts.get_mut(&member) {
            *count = count.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn complete_is_every_partition_once_and_shares_alike() {
        let mut ownership = Ownership::new(3, 2);
        ownership.assigned(0, &[0, 1, 2], at(10));
        assert!(!ownership.is_complete(), "member 1 has nothing yet");
        ownership.given_up(0, &[2], at(20));
        assert!(!ownership.is_complete(), "partition 2 has no owner");
        ownership.assigned(1, &[2], at(30));
        assert_eq!((ownership.is_complete(), ownership.spread()), (true, (1, 2)));
        assert_eq!((ownership.last_news(), ownership.doubled()), (at(30), 0));
    }

    #[test]
    fn a_partition_with_two_owners_is_counted() {
        let mut ownership = Ownership::new(2, 2);
        ownership.assigned(0, &[0], at(1));
        ownership.assigned(1, &[0, 1], at(2));
        assert_eq!((ownership.doubled(), ownership.spread()), (1, (0, 2)));
        // The former owner gives up a partition that it no longer owns.
        ownership.given_up(0, &[0], at(3));
        assert_eq!((ownership.owned(), ownership.spread()), (2, (0, 2)));
    }

    #[test]
    fn who_leaves_holds_its_partitions_until_it_gives_them_up() {
        let mut ownership = Ownership::new(2, 2);
        ownership.assigned(0, &[0], at(1));
        ownership.assigned(1, &[1], at(2));
        ownership.leaves(1);
        assert_eq!((ownership.is_complete(), ownership.owned()), (false, 1));
        ownership.given_up(1, &[1], at(4));
        ownership.assigned(0, &[1], at(5));
        assert_eq!((ownership.is_complete(), ownership.doubled()), (true, 0));
        // The end of a rebalance without any new partitions counts as a change too.
        ownership.assigned(0, &[], at(9));
        assert_eq!(ownership.last_news(), at(9));
        ownership.assigned(1, &[0], at(10));
        assert_eq!((ownership.is_complete(), ownership.doubled()), (false, 1));
    }
}
