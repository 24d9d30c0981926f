//! A broker's replication throttles: one token bucket for each rate, which serves its requests in order.
//!
//! A paused rate has no deadline, so waiting replicas cost nothing. Incoming moves also need disk space, which the
//! shell reports after each measurement.

#[cfg(test)]
mod throttles_test;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_replication::{Rate, SubscriptionNumber, Throttle, ThrottleGrant, ThrottleUse};
use klamm_types::{Moment, NodeId, TokenBucket, TopicPartition};

use crate::rates::Rates;

/// An idle bucket saves tokens for this long, which makes up for late timers.
const BURST: Duration = Duration::from_millis(50);
const GRANTS_PER_SECOND: u64 = 40;
/// A rate below this many bytes per second grants one second of its bytes instead.
const GRANT_BYTES_MIN: u64 = 1 << 10;
/// Even the smallest grant admits a whole batch, so each grant reserves at least this much disk space.
const SPACE_BYTES_MIN: u64 = 1 << 20;

/// The requests of one queue have the same rate. For an incoming move, the second value is its data directory's number.
type Queue = (Rate, Option<usize>);

/// The throttles of one broker. Call [`Throttles::grant`] after every change, and at [`Throttles::next_deadline`].
#[derive(Debug, Default)]
pub struct Throttles {
    /// A rate without a bucket is unlimited, and a rate of zero is paused.
    buckets: BTreeMap<Rate, TokenBucket>,
    /// The waiting requests by arrival number.
    queues: BTreeMap<Queue, BTreeMap<u64, Request>>,
    places: BTreeMap<(TopicPartition, NodeId), (Queue, u64)>,
    arrivals: u64,
    /// By data directory: the disk space that incoming moves may use until the next measurement.
    space_bytes: BTreeMap<usize, u64>,
    /// The replicas outside data directory 0.
    directories: BTreeMap<TopicPartition, usize>,
}

#[derive(Debug)]
struct Request {
    partition: TopicPartition,
    follower: NodeId,
    subscription: SubscriptionNumber,
}

impl Throttles {
    /// Changes the rates. Debts are paid off at the new rates.
    pub fn set_rates(&mut self, now: Moment, rates: Rates) {
        for (rate, limit) in [
            (Rate::Leader, rates.leader),
            (Rate::Follower, rates.follower),
            (Rate::PlanOut, rates.plan),
            (Rate::PlanIn, rates.plan),
        ] {
            let Some(limit) = limit else {
                self.buckets.remove(&rate);
                continue;
            };
            let bucket = self.buckets.entry(rate).or_insert(TokenBucket::empty(now, 0.0, BURST));
            bucket.set_rate(now, limit as f64);
        }
    }

    /// Sets the disk space that incoming moves may use in a data directory until the next call.
    pub fn set_space(&mut self, directory: usize, bytes: u64) {
        self.space_bytes.insert(directory, bytes);
    }

    /// Notes the data directory of a replica, until the replica is forgotten. The default is directory 0.
    pub fn set_directory(&mut self, partition: TopicPartition, directory: usize) {
        match directory {
            0 => self.directories.remove(&partition),
            _ => self.directories.insert(partition, directory),
        };
    }

    /// Handles a message from one of the partition's subscriptions.
    pub fn handle(&mut self, now: Moment, partition: TopicPartition, throttle: Throttle, message: ThrottleUse) {
        match message {
            ThrottleUse::Request { follower, subscription } => {
                self.withdraw((partition, follower));
                self.arrivals += 1;
                let directory = self.directories.get(&partition).copied().unwrap_or(0);
                let queue = (throttle.rate, throttle.is_incoming_move.then_some(directory));
                let request = Request {
                    partition,
                    follower,
                    subscription,
                };
                self.queues.entry(queue).or_default().insert(self.arrivals, request);
                self.places.insert((partition, follower), (queue, self.arrivals));
            }
            ThrottleUse::Transferred { excess, .. } => self.charge(now, throttle.rate, excess as f64),
            ThrottleUse::Refund { bytes } => self.charge(now, throttle.rate, -(bytes as f64)),
        }
    }

    /// Drops the requests of a replica that was released.
    pub fn forget(&mut self, partition: TopicPartition) {
        self.directories.remove(&partition);
        let followers = (partition, NodeId(i32::MIN))..=(partition, NodeId(i32::MAX));
        while let Some((&key, _)) = self.places.range(followers.clone()).next() {
            self.withdraw(key);
        }
    }

    /// Returns the grants that are due, each of at most `bytes_max`.
    pub fn grant(&mut self, now: Moment, bytes_max: u64) -> Vec<(TopicPartition, ThrottleGrant)> {
        let mut grants = Vec::new();
        while let Some(((rate, directory), request)) = self.take_due(now) {
            let limit = self.buckets.get(&rate).map_or(u64::MAX, |bucket| bucket.rate() as u64);
            let mut bytes = (limit / GRANTS_PER_SECOND)
                .max(GRANT_BYTES_MIN.min(limit))
                .min(bytes_max);
            let is_incoming_move = directory.is_some();
            if let Some(space) = directory.and_then(|directory| self.space_bytes.get_mut(&directory)) {
                bytes = bytes.min(*space);
                *space = space.saturating_sub(bytes.max(SPACE_BYTES_MIN));
            }
            self.charge(now, rate, bytes as f64);
            let grant = ThrottleGrant {
                follower: request.follower,
                subscription: request.subscription,
                throttle: Throttle { rate, is_incoming_move },
                bytes,
            };
            grants.push((request.partition, grant));
        }
        grants
    }

    /// When the next grant is due, unless the rates or the disk space change first.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.heads().map(|(_, _, ready_at)| ready_at).min()
    }

    /// The number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.places.len()
    }

    /// The number of incoming moves that wait for disk space.
    pub fn waiting_for_space(&self) -> usize {
        let blocked = self.queues.iter().filter(|(queue, _)| self.lacks_space(**queue));
        blocked.map(|(_, requests)| requests.len()).sum()
    }

    fn lacks_space(&self, (_, directory): Queue) -> bool {
        directory.is_some_and(|directory| self.space_bytes.get(&directory).is_none_or(|&bytes| bytes == 0))
    }

    /// The first request of each queue that is not paused: its arrival number, its queue, and when it is due.
    fn heads(&self) -> impl Iterator<Item = (u64, Queue, Moment)> {
        self.queues.iter().filter_map(|(&queue, requests)| {
            let &arrival = requests.keys().next().filter(|_| !self.lacks_space(queue))?;
            let unless_paused = |bucket: &TokenBucket| (bucket.rate() > 0.0).then(|| bucket.ready_at());
            let ready_at = self.buckets.get(&queue.0).map_or(Some(Moment(0)), unless_paused)?;
            Some((arrival, queue, ready_at))
        })
    }

    fn take_due(&mut self, now: Moment) -> Option<(Queue, Request)> {
        let (arrival, queue, _) = self.heads().filter(|&(_, _, ready_at)| ready_at <= now).min()?;
        let request = self.queues.get_mut(&queue)?.remove(&arrival)?;
        self.places.remove(&(request.partition, request.follower));
        Some((queue, request))
    }

    fn withdraw(&mut self, key: (TopicPartition, NodeId)) {
        if let Some((queue, arrival)) = self.places.remove(&key) {
            self.queues.entry(queue).or_default().remove(&arrival);
        }
    }

    fn charge(&mut self, now: Moment, rate: Rate, bytes: f64) {
        if let Some(bucket) = self.buckets.get_mut(&rate) {
            bucket.take(now, bytes);
        }
    }
}
