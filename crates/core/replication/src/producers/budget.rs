//! Expires the producers of many partitions, and bounds their total number.
//!
//! A retry from a forgotten producer is appended again. So a full budget forgets only idle producers, and otherwise
//! refuses new ones. Followers cannot refuse a batch, and forget their oldest producers at twice the budget. Partitions
//! with few producers are never affected, and neither are open transactions.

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

/// The producers of one worker. A producer counts once in each partition.
#[derive(Debug)]
pub struct ProducerBudget {
    count_max: usize,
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
    pub fn new(bytes: usize, now: Now) -> ProducerBudget {
        ProducerBudget {
            count_max: (bytes / PRODUCER_BYTES).max(1),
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

    /// Whether a leader may append a batch of this producer. Counts the producer if it is new.
    pub fn admit(&mut self, table: &ProducerTable, producer: ProducerId) -> bool {
        if table.get(producer).is_some() {
            return true;
        }
        let has_room = self.count < self.count_max || table.len() < self.guaranteed;
        self.count += usize::from(has_room);
        has_room
    }

    /// Expires producers, and makes room if the budget is nearly full. Returns how many producers were forgotten before
    /// their expiry. The worker calls this every few seconds, with all its replicas.
    pub fn sweep(&mut self, now: Now, tables: &mut [Expiring<'_>]) -> usize {
        self.watch_clock(now);
        for (table, expiration) in tables.iter_mut() {
            table.clamp_last_seen(now.wall);
            if self.trusts(*expiration) {
                table.expire(now.wall, *expiration);
            }
        }
        self.guaranteed = (self.count_max / 2 / tables.len().max(1)).max(1);
        self.count = tables.iter().map(|(table, _)| table.len()).sum();
        let before = self.count;
        // Halving the age approximates the order by age across all tables.
        let ages = std::iter::successors(Some(IDLE_MIN * 256), |age| (age.as_millis() > 0).then(|| *age / 2));
        for age in ages {
            let is_idle = age >= IDLE_MIN && self.trusts(age);
            let target = if is_idle {
                self.count_max / 8 * 7
            } else {
                2 * self.count_max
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

    fn sweep<const N: usize>(budget: &mut ProducerBudget, now: Now, tables: &mut [ProducerTable; N]) -> [usize; N] {
        budget.sweep(
            now,
            &mut tables.each_mut().map(|table| (table, Duration::from_secs(DAY))),
        );
        tables.each_ref().map(ProducerTable::len)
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
        assert!(!budget.admit(&tables[1], ProducerId(100)));
        assert!(budget.admit(&tables[1], ProducerId(0)) && budget.admit(&tables[0], ProducerId(100)));
        write(&mut tables[1], 0..1, at(309, 309));
        assert_eq!(sweep(&mut budget, at(310, 310), &mut tables), [5, 65]);
        assert!(tables[1].get(ProducerId(0)).is_some() && budget.admit(&tables[1], ProducerId(100)));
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
