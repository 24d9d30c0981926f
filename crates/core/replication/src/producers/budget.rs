//! Expires the producers of many partitions, and bounds their total number.
//!
//! Producers have a share of the memory, and borrow more from a pool while the node has memory to spare. That is how the
//! old and the new instances of a redeployed application both fit.
//!
//! A retry from a forgotten producer is appended again. So only idle producers are forgotten to return what was borrowed,
//! and new ones are refused while nothing more can be borrowed. Followers cannot refuse a batch, and forget their oldest
//! producers at twice the pool. Partitions with few producers are never affected, and neither are open transactions.

use std::time::Duration;

use klamm_types::{Moment, ProducerId};

use super::ProducerTable;
use crate::event::Now;

/// The memory of a producer with five batches in one partition, including the nodes of both trees.
const PRODUCER_BYTES: usize = 400;
/// No retry comes later with the default delivery timeouts of Java (120 s) and librdkafka (300 s).
const IDLE_MIN: Duration = Duration::from_secs(300);
/// The wall clock has jumped if it has moved this far against the monotonic clock between two sweeps.
const JUMP_MS_MIN: u64 = 2_000;
/// Every active producer has written again this long after a start or a jump, so all ages are trusted from then on.
const SETTLING_TIME: Duration = Duration::from_secs(3600);

/// The memory for the producers of all workers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerMemory {
    /// Producers may always use this much.
    pub share_bytes: usize,
    /// The limit on the sum of producers and coordinators, up to which producers borrow. At least `share_bytes`.
    pub pool_bytes: usize,
    /// The sum of [`ProducerBudget::bytes`] over all workers.
    pub used_bytes: usize,
    pub coordinator_bytes: usize,
    /// The process is near its memory limit, so nothing is free to borrow.
    pub is_short: bool,
}

impl ProducerMemory {
    /// The size at which new producers are refused now.
    pub fn bytes_max(self) -> usize {
        if self.is_short {
            self.share_bytes
        } else {
            self.pool_bytes
                .saturating_sub(self.coordinator_bytes)
                .max(self.share_bytes)
        }
    }
}

/// The producers of one worker. A producer counts once in each partition.
#[derive(Debug)]
pub struct ProducerBudget {
    /// The worker's part of the share. Idle producers are kept only within it.
    share: usize,
    count: usize,
    /// Every partition may have this many producers.
    guaranteed: usize,
    swept_at: Now,
    /// The wall clock has not jumped since this moment.
    steady_since: Moment,
}

/// A replica's producers, and its `producer.id.expiration.ms`.
pub type Expiring<'a> = (&'a mut ProducerTable, Duration);

impl ProducerBudget {
    /// `share_bytes` is this worker's part of [`ProducerMemory::share_bytes`].
    pub fn new(share_bytes: usize, now: Now) -> ProducerBudget {
        ProducerBudget {
            share: (share_bytes / PRODUCER_BYTES).max(1),
            count: 0,
            guaranteed: 1,
            swept_at: now,
            steady_since: now.moment,
        }
    }

    /// The producers at the last sweep, and those admitted since.
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn bytes(&self) -> usize {
        self.count * PRODUCER_BYTES
    }

    /// Whether a leader may append a batch of this producer. Counts the producer if it is new.
    pub fn admit(
        &mut self,
        table: &ProducerTable,
        producer: ProducerId,
        memory: impl FnOnce() -> ProducerMemory,
    ) -> bool {
        if table.get(producer).is_some() {
            return true;
        }
        let memory = memory();
        let has_room = memory.used_bytes < memory.bytes_max() || table.len() < self.guaranteed;
        self.count += usize::from(has_room);
        has_room
    }

    /// Expires producers, and makes room if the share is nearly full. Returns how many producers were forgotten before
    /// their expiry. The worker calls this every few seconds, with all its replicas.
    pub fn sweep(&mut self, now: Now, tables: &mut [Expiring<'_>], memory: ProducerMemory) -> usize {
        let of_others = memory.used_bytes.saturating_sub(self.bytes());
        // This limit ignores coordinators and shortages, which must not cost an active producer its state.
        let count_max = memory.pool_bytes.saturating_mul(2).saturating_sub(of_others) / PRODUCER_BYTES;
        self.watch_clock(now);
        for (table, expiration) in tables.iter_mut() {
            table.clamp_last_seen(now.wall);
            if self.trusts(*expiration) {
                table.expire(now.wall, *expiration);
            }
        }
        self.guaranteed = (self.share / 2 / tables.len().max(1)).max(1);
        self.count = tables.iter().map(|(table, _)| table.len()).sum();
        let before = self.count;
        // Halving the age approximates the order by age across all tables.
        let ages = std::iter::successors(Some(IDLE_MIN * 256), |age| (age.as_millis() > 0).then(|| *age / 2));
        for age in ages {
            let is_idle = age >= IDLE_MIN && self.trusts(age);
            let target = if is_idle {
                self.share / 8 * 7
            } else {
                count_max.max(2 * self.share)
            };
            for (table, _) in tables.iter_mut() {
                if self.count <= target {
                    break;
                }
                let surplus = table.len().saturating_sub(self.guaranteed).min(self.count - target);
                self.count -= table.forget_idle(now.wall, age, surplus);
            }
        }
        before - self.count
    }

    fn watch_clock(&mut self, now: Now) {
        let last = std::mem::replace(&mut self.swept_at, now);
        let elapsed_ms = i64::try_from(now.moment.since(last.moment).as_millis()).unwrap_or(i64::MAX);
        if now.wall.0.abs_diff(last.wall.0.saturating_add(elapsed_ms)) >= JUMP_MS_MIN {
            self.steady_since = now.moment;
        }
    }

    /// Whether a producer that the wall clock shows to be this old really is idle.
    fn trusts(&self, age: Duration) -> bool {
        self.swept_at.moment.since(self.steady_since) >= age.min(SETTLING_TIME)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use klamm_types::{Offset, ProducerEpoch, Timestamp};

    use super::*;
    use crate::producers::ProducerEntry;

    const DAY: u64 = 86_400;

    fn at(seconds: u64, wall_seconds: u64) -> Now {
        Now {
            moment: Moment::default() + Duration::from_secs(seconds),
            wall: Timestamp(wall_seconds.cast_signed() * 1000),
        }
    }

    fn write(table: &mut ProducerTable, producers: Range<i64>, now: Now) {
        for producer in producers.map(ProducerId) {
            table.take(producer);
            table.put(producer, ProducerEntry::new(ProducerEpoch(0), now.wall));
        }
    }

    /// A node with this one worker, and with nothing to borrow.
    fn alone(budget: &ProducerBudget) -> ProducerMemory {
        ProducerMemory {
            share_bytes: budget.share * PRODUCER_BYTES,
            pool_bytes: budget.share * PRODUCER_BYTES,
            used_bytes: budget.bytes(),
            coordinator_bytes: 0,
            is_short: false,
        }
    }

    fn admit(budget: &mut ProducerBudget, table: &ProducerTable, producer: i64) -> bool {
        let memory = alone(budget);
        budget.admit(table, ProducerId(producer), || memory)
    }

    fn sweep<const N: usize>(budget: &mut ProducerBudget, now: Now, tables: &mut [ProducerTable; N]) -> [usize; N] {
        let mut expiring = tables.each_mut().map(|table| (table, Duration::from_secs(DAY)));
        budget.sweep(now, &mut expiring, alone(budget));
        tables.each_ref().map(ProducerTable::len)
    }

    #[test]
    fn producers_borrow_what_is_free_and_return_it_only_when_they_are_idle() {
        let mut budget = ProducerBudget::new(80 * PRODUCER_BYTES, at(0, 0));
        let mut table = ProducerTable::default();
        let free = ProducerMemory {
            pool_bytes: 320 * PRODUCER_BYTES,
            used_bytes: 300 * PRODUCER_BYTES,
            ..alone(&budget)
        };
        let short = ProducerMemory { is_short: true, ..free };
        let [beside_groups, after_failover] = [20, 1000].map(|count| ProducerMemory {
            coordinator_bytes: count * PRODUCER_BYTES,
            ..free
        });
        write(&mut table, 0..300, at(0, 0));
        let cases = [free, short, beside_groups, after_failover];
        assert_eq!(
            cases.map(|memory| memory.bytes_max() / PRODUCER_BYTES),
            [320, 80, 300, 80]
        );
        let admitted = cases.map(|memory| budget.admit(&table, ProducerId(300), || memory));
        assert_eq!(admitted, [true, false, false, false]);
        let forgotten = [299, 299, 301].map(|seconds| {
            let mut tables = [(&mut table, Duration::from_secs(DAY))];
            budget.sweep(at(seconds, seconds), &mut tables, short)
        });
        assert_eq!(forgotten, [0, 0, 230]);
    }

    #[test]
    fn a_jump_of_the_clock_neither_expires_active_producers_nor_keeps_idle_ones() {
        let mut budget = ProducerBudget::new(1 << 20, at(0, 0));
        let mut tables = [ProducerTable::default()];
        write(&mut tables[0], 0..2, at(DAY, DAY));
        assert_eq!(sweep(&mut budget, at(DAY, 9 * DAY), &mut tables), [2]);
        write(&mut tables[0], 0..1, at(DAY, 9 * DAY));
        assert_eq!(sweep(&mut budget, at(DAY + 3600, 9 * DAY + 3600), &mut tables), [1]);
        assert_eq!(sweep(&mut budget, at(2 * DAY, 2 * DAY), &mut tables), [1]);
        assert_eq!(sweep(&mut budget, at(3 * DAY, 3 * DAY), &mut tables), [0]);
    }

    #[test]
    fn a_full_budget_refuses_new_producers_until_others_are_idle() {
        let mut budget = ProducerBudget::new(80 * PRODUCER_BYTES, at(0, 0));
        let mut tables = [ProducerTable::default(), ProducerTable::default()];
        write(&mut tables[0], 0..5, at(0, 0));
        write(&mut tables[1], 0..75, at(10, 10));
        assert_eq!(sweep(&mut budget, at(309, 309), &mut tables), [5, 75]);
        assert!(!admit(&mut budget, &tables[1], 100));
        assert!(admit(&mut budget, &tables[1], 0) && admit(&mut budget, &tables[0], 100));
        write(&mut tables[1], 0..1, at(309, 309));
        assert_eq!(sweep(&mut budget, at(310, 310), &mut tables), [5, 65]);
        assert!(tables[1].get(ProducerId(0)).is_some() && admit(&mut budget, &tables[1], 100));
    }

    #[test]
    fn a_follower_keeps_its_newest_producers_and_all_open_transactions() {
        let mut budget = ProducerBudget::new(2 * PRODUCER_BYTES, at(0, 0));
        let mut tables = [ProducerTable::default()];
        let open = ProducerEntry {
            transaction_start: Some(Offset(0)),
            ..ProducerEntry::new(ProducerEpoch(0), Timestamp(0))
        };
        tables[0].put(ProducerId(0), open);
        write(&mut tables[0], 4..100, at(1, 1));
        write(&mut tables[0], 1..4, at(2, 2));
        sweep(&mut budget, at(2, 2), &mut tables);
        assert_eq!(tables[0].iter().map(|(id, _)| id.0).collect::<Vec<_>>(), [0, 1, 2, 3]);
        assert_eq!(sweep(&mut budget, at(2 * DAY, 2 * DAY), &mut tables), [1]);
    }
}
