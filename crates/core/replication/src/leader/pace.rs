//! Tells overload from failure by comparing the speeds of the in-sync replicas.
//!
//! A replica's speed counts only the time in which it had records to store. Otherwise a slow replica that throttles the
//! producers would look as fast as the replicas that wait for it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use klamm_types::{Moment, NodeId, Offset};

use crate::Throughputs;

/// A replica keeps pace unless the others are more than this many times as fast. Flushes complete in bursts, so equal
/// disks often differ by a factor of two.
const SLOWDOWN_MAX: f64 = 4.0;
/// The number of samples per `replica.lag.time.max.ms`.
pub(crate) const SAMPLES: u32 = 4;

/// Whether most of the other speeds are much higher than `own`.
pub(crate) fn is_outpaced(own: f64, others: impl Iterator<Item = f64>) -> bool {
    let votes = others.map(|other| if other > own * SLOWDOWN_MAX { 1 } else { -1 });
    votes.sum::<i32>() > 0
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    opened: Moment,
    amount: i64,
    busy: Duration,
}

/// The work done during the `replica.lag.time.max.ms` before the latest advance.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<Sample>);

impl Samples {
    pub fn add(&mut self, now: Moment, amount: i64, busy: Duration, lag_time_max: Duration) {
        match self.0.back_mut() {
            Some(last) if now.since(last.opened) < lag_time_max / SAMPLES => {
                last.amount = last.amount.saturating_add(amount);
                last.busy += busy;
            }
            _ => {
                self.0.retain(|old| now.since(old.opened) < lag_time_max);
                self.0.push_back(Sample {
                    opened: now,
                    amount,
                    busy,
                });
            }
        }
    }

    /// The work done within the last `lag_time_max`.
    pub fn amount(&self, now: Moment, lag_time_max: Duration) -> f64 {
        let recent = self.0.iter().filter(|one| now.since(one.opened) < lag_time_max);
        recent.map(|one| one.amount as f64).sum()
    }

    /// The amount per second of work, including an unfinished wait. An idle replica keeps its last speed.
    pub fn speed(&self, now: Moment, waiting: Duration, lag_time_max: Duration) -> f64 {
        let counts = |one: &&Sample| waiting.is_zero() || now.since(one.opened) < lag_time_max;
        let counted = || self.0.iter().filter(counts);
        let busy = counted().map(|one| one.busy).sum::<Duration>() + waiting;
        if busy.is_zero() {
            f64::INFINITY
        } else {
            counted().map(|one| one.amount as f64).sum::<f64>() / busy.as_secs_f64()
        }
    }
}

/// The recent progress of one replica.
#[derive(Debug)]
struct Pace {
    end_offset: Offset,
    /// Since when the replica has lacked records without advancing.
    waiting_since: Option<Moment>,
    offsets: Samples,
    /// The offsets that are not in the worker's totals yet, and when the wait for them began.
    unshared: Option<(i64, Moment)>,
    /// The worker's totals show that the broker is busy with other partitions.
    is_congested: bool,
}

impl Pace {
    fn speed(&self, now: Moment, lag_time_max: Duration) -> f64 {
        let waiting = self.waiting_since.map_or(Duration::ZERO, |at| now.since(at));
        self.offsets.speed(now, waiting, lag_time_max)
    }
}

/// The paces of the ISR members, including the leader.
#[derive(Debug, Default)]
pub(super) struct Paces(BTreeMap<NodeId, Pace>);

impl Paces {
    /// Records that `node` holds the log up to `end_offset`.
    pub fn observe(&mut self, now: Moment, node: NodeId, end_offset: Offset, log_end: Offset, lag_time_max: Duration) {
        let pace = self.0.entry(node).or_insert_with(|| Pace {
            end_offset,
            waiting_since: None,
            offsets: Samples::default(),
            unshared: None,
            is_congested: false,
        });
        if end_offset > pace.end_offset {
            let (offsets, since) = (
                end_offset.0 - pace.end_offset.0,
                pace.waiting_since.take().unwrap_or(now),
            );
            pace.offsets.add(now, offsets, now.since(since), lag_time_max);
            pace.unshared.get_or_insert((0, since)).0 += offsets;
        }
        pace.end_offset = end_offset;
        if end_offset < log_end {
            pace.waiting_since.get_or_insert(now);
        }
    }

    pub fn share(&mut self, now: Moment, totals: &mut Throughputs, record_bytes: i64, lag_time_max: Duration) {
        for (&node, pace) in &mut self.0 {
            if let Some((offsets, since)) = pace.unshared.take() {
                totals.add(now, node, offsets.saturating_mul(record_bytes), since, lag_time_max);
            }
        }
    }

    pub fn set_congested(&mut self, is_congested: impl Fn(NodeId) -> bool) {
        for (&node, pace) in &mut self.0 {
            pace.is_congested = is_congested(node);
        }
    }

    pub fn is_congested(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|pace| pace.is_congested)
    }

    pub fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Since when `node` has lacked records without advancing.
    pub fn waiting_since(&self, node: NodeId) -> Option<Moment> {
        self.0.get(&node)?.waiting_since
    }

    /// Whether `node` advances about as fast as the other members, here or over all partitions.
    pub fn keeps_pace(&self, now: Moment, node: NodeId, lag_time_max: Duration) -> bool {
        let others = self.0.iter().filter(|&(&other, _)| other != node);
        let others = others.map(|(_, other)| other.speed(now, lag_time_max));
        let own = self.0.get(&node);
        own.is_some_and(|own| own.is_congested || !is_outpaced(own.speed(now, lag_time_max), others))
    }
}
