//! How fast each broker stores batches, over all partitions that one worker leads.
//!
//! When many partitions are flooded, each of them waits for its turn on the follower's disk. One partition alone cannot
//! tell that wait from a stall, so its leader also consults the totals.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::{Moment, NodeId};

use crate::leader::pace::{SAMPLES, Samples, is_outpaced};

#[derive(Debug)]
struct Throughput {
    bytes: Samples,
    advanced: Moment,
    /// When the broker last stored batches that had waited for long.
    delayed: Option<Moment>,
}

/// Shared by the replicas of a worker through [`crate::Replica::share_progress`].
#[derive(Debug, Default)]
pub struct Throughputs(BTreeMap<NodeId, Throughput>);

impl Throughputs {
    /// Records that `node` has stored `bytes` of a partition that had been waiting `since`.
    pub(crate) fn add(&mut self, now: Moment, node: NodeId, bytes: i64, since: Moment, lag_time_max: Duration) {
        let total = self.0.entry(node).or_insert_with(|| Throughput {
            bytes: Samples::default(),
            advanced: since,
            delayed: None,
        });
        // The waits of several partitions overlap, and count only once.
        let busy = now.since(since.max(total.advanced));
        total.bytes.add(now, bytes, busy, lag_time_max);
        total.advanced = now;
        if now.since(since) >= lag_time_max / SAMPLES {
            total.delayed = Some(now);
        }
    }

    /// Whether `node`, which lags in some partition, is working through a queue about as fast as `others`.
    pub(crate) fn is_congested(
        &self,
        now: Moment,
        node: NodeId,
        others: impl Iterator<Item = NodeId>,
        lag_time_max: Duration,
    ) -> bool {
        let has_queue = |total: &&Throughput| total.delayed.is_some_and(|at| now.since(at) < lag_time_max);
        let Some(own) = self.0.get(&node).filter(has_queue) else {
            return false;
        };
        let speed = own.bytes.amount(now, lag_time_max) / lag_time_max.as_secs_f64();
        let others = others.filter_map(|other| self.0.get(&other));
        !is_outpaced(
            speed,
            others.map(|other| other.bytes.speed(now, Duration::ZERO, lag_time_max)),
        )
    }
}
