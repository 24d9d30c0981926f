//! Tells overload from failure by comparing the speeds of the in-sync replicas.
//!
//! A replica's speed counts only the time in which it had records to store. Otherwise a slow replica that throttles the
//! producers would look as fast as the replicas that wait for it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use klamm_types::{Moment, NodeId, Offset};

/// A replica keeps pace unless the others are more than this many times as fast. Flushes complete in bursts, so equal
/// disks often differ by a factor of two.
const SLOWDOWN_MAX: f64 = 4.0;
/// The number of samples per `replica.lag.time.max.ms`.
pub(super) const SAMPLES: u32 = 4;

#[derive(Clone, Copy, Debug)]
struct Sample {
    opened: Moment,
    offsets: i64,
    busy: Duration,
}

/// The recent progress of one replica.
#[derive(Debug)]
struct Pace {
    level: Offset,
    /// Since when the replica has lacked records without advancing.
    waiting_since: Option<Moment>,
    samples: VecDeque<Sample>,
}

impl Pace {
    fn advance(&mut self, now: Moment, level: Offset, lag_time_max: Duration) {
        let offsets = level.0 - self.level.0;
        let busy = self.waiting_since.take().map_or(Duration::ZERO, |at| now.since(at));
        match self.samples.back_mut() {
            Some(last) if now.since(last.opened) < lag_time_max / SAMPLES => {
                last.offsets += offsets;
                last.busy += busy;
            }
            _ => {
                self.samples.retain(|old| now.since(old.opened) < lag_time_max);
                self.samples.push_back(Sample {
                    opened: now,
                    offsets,
                    busy,
                });
            }
        }
    }

    /// Offsets per second of work. A replica that has had nothing to do counts as infinitely fast.
    fn speed(&self, now: Moment, lag_time_max: Duration) -> f64 {
        let recent = || self.samples.iter().filter(|one| now.since(one.opened) < lag_time_max);
        let waiting = self.waiting_since.map_or(Duration::ZERO, |at| now.since(at));
        let busy = recent().map(|one| one.busy).sum::<Duration>() + waiting;
        match busy.is_zero() {
            true => f64::INFINITY,
            false => recent().map(|one| one.offsets).sum::<i64>() as f64 / busy.as_secs_f64(),
        }
    }
}

/// The paces of the ISR members, including the leader.
#[derive(Debug, Default)]
pub(super) struct Paces(BTreeMap<NodeId, Pace>);

impl Paces {
    /// Records that `node` holds the log up to `level`.
    pub fn observe(&mut self, now: Moment, node: NodeId, level: Offset, log_end: Offset, lag_time_max: Duration) {
        let pace = self.0.entry(node).or_insert_with(|| Pace {
            level,
            waiting_since: None,
            samples: VecDeque::new(),
        });
        if level > pace.level {
            pace.advance(now, level, lag_time_max);
        }
        pace.level = level;
        if level < log_end {
            pace.waiting_since.get_or_insert(now);
        }
    }

    pub fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Since when `node` has lacked records without advancing.
    pub fn waiting_since(&self, node: NodeId) -> Option<Moment> {
        self.0.get(&node)?.waiting_since
    }

    /// Whether most of the other members are much faster than `node`.
    pub fn is_outpaced(&self, now: Moment, node: NodeId, lag_time_max: Duration) -> bool {
        let Some(own) = self.0.get(&node) else {
            return true;
        };
        let limit = own.speed(now, lag_time_max) * SLOWDOWN_MAX;
        let faster = self.0.values().filter(|other| other.speed(now, lag_time_max) > limit);
        faster.count() * 2 >= self.0.len()
    }

    /// Whether `node` has advanced within `lag_time_max`, about as fast as the other members.
    pub fn keeps_pace(&self, now: Moment, node: NodeId, lag_time_max: Duration) -> bool {
        let advances = |pace: &Pace| pace.speed(now, lag_time_max) > 0.0;
        self.0.get(&node).is_some_and(advances) && !self.is_outpaced(now, node, lag_time_max)
    }
}
