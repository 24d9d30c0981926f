//! Token buckets for all quotas of a broker. This module is pure: time arrives as an argument.
//!
//! A charge always succeeds, and may leave the bucket in debt. The time that repays the debt is the throttle time.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::quota::Kind;
use klamm_types::{Moment, TokenBucket};

use crate::shards::{Shard, Usage};

/// Clients choose their own ids, so a default quota could otherwise create any number of buckets.
const BUCKETS_MAX: usize = 50_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A quota, and the bucket that it is charged to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Limit {
    pub kind: Kind,
    /// Bytes, seconds of thread time, partitions or connections per second.
    pub rate: f64,
    /// A hash of the names of the clients that share the bucket.
    pub owner: u64,
}

#[derive(Debug, Default)]
pub(super) struct Limiter {
    /// A missing bucket is full.
    buckets: BTreeMap<Key, TokenBucket>,
    swept: Moment,
    elsewhere: Usage,
}

/// The rate is part of the key, so a changed quota starts with a full bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// `None` for the overflow bucket of this kind and rate.
    owner: Option<u64>,
    kind: Kind,
    rate_bits: u64,
}

impl Limit {
    /// The amount that a full bucket holds.
    pub fn burst(self) -> f64 {
        self.burst_time().as_secs_f64() * self.rate
    }

    fn burst_time(self) -> Duration {
        match self.kind {
            // Applications create their topics all at once. This is Kafka's default burst.
            Kind::ControllerMutationRate => Duration::from_secs(11),
            _ => Duration::from_secs(1),
        }
    }

    /// Any further debt is forgiven.
    fn debt_max(self) -> Duration {
        match self.kind {
            // As in Kafka. This quota also delays heartbeats, and the request that would raise it.
            Kind::RequestPercentage => Duration::from_secs(1),
            _ => Duration::from_secs(300),
        }
    }
}

impl Shard for Limiter {
    fn usage(&self) -> Usage {
        Usage {
            entries: self.buckets.len(),
            ..Usage::default()
        }
    }

    fn set_elsewhere(&mut self, usage: Usage) {
        self.elsewhere = usage;
    }
}

impl Limiter {
    /// Takes `amount` from the bucket, and returns the throttle time.
    pub fn charge(&mut self, now: Moment, limit: Limit, amount: f64) -> Duration {
        if now.since(self.swept) >= SWEEP_INTERVAL {
            self.buckets.retain(|_, bucket| !bucket.is_full(now));
            self.swept = now;
        }
        let mut bucket = self.bucket(limit);
        bucket.take(now, amount);
        bucket.limit_debt(limit.debt_max());
        self.buckets.insert(self.key(limit), bucket);
        bucket.delay(now)
    }

    /// The time until the bucket is out of debt.
    pub fn throttle_time(&self, now: Moment, limit: Limit) -> Duration {
        self.bucket(limit).delay(now)
    }

    /// The amount in the bucket, which is negative during a debt.
    pub fn balance(&self, now: Moment, limit: Limit) -> f64 {
        self.bucket(limit).balance(now)
    }

    fn bucket(&self, limit: Limit) -> TokenBucket {
        let known = self.buckets.get(&self.key(limit)).copied();
        known.unwrap_or(TokenBucket::full(limit.rate, limit.burst_time()))
    }

    /// While the table is full, new clients share their shard's overflow bucket. Evicting a bucket would forgive its debt.
    fn key(&self, limit: Limit) -> Key {
        let own = Key {
            owner: Some(limit.owner),
            kind: limit.kind,
            rate_bits: limit.rate.to_bits(),
        };
        if self.elsewhere.entries + self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(&own) {
            own
        } else {
            Key { owner: None, ..own }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit {
        kind: Kind::ProducerByteRate,
        rate: 1000.0,
        owner: 0,
    };
    const START: Moment = Moment(0);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn idle_time_saves_one_burst_and_debt_is_capped() {
        let (mut limiter, later) = (Limiter::default(), START + 100 * SECOND);
        assert_eq!(limiter.charge(START, LIMIT, 1000.0), Duration::ZERO);
        assert_eq!(limiter.charge(START, LIMIT, 2000.0), 2 * SECOND);
        assert_eq!(limiter.balance(START + SECOND, LIMIT), -1000.0);
        assert_eq!(limiter.charge(later, LIMIT, 2000.0), SECOND);
        let tiny = Limit {
            rate: f64::MIN_POSITIVE,
            ..LIMIT
        };
        assert_eq!(limiter.throttle_time(later, tiny), Duration::ZERO);
        assert_eq!(limiter.charge(later, tiny, 1e9), 300 * SECOND);
    }

    #[test]
    fn connections_share_a_quota_evenly() {
        let mut limiter = Limiter::default();
        let mut connections = [(START, 0); 10];
        let end = START + 1000 * SECOND;
        while let Some((resume_at, sent)) = connections.iter_mut().filter(|(at, _)| *at < end).min() {
            *resume_at = *resume_at + limiter.charge(*resume_at, LIMIT, 500.0);
            *sent += 500;
        }
        assert!(
            connections.iter().all(|(_, sent)| (100_000..=101_000).contains(sent)),
            "{connections:?}"
        );
    }

    #[test]
    fn a_full_table_keeps_debts_and_does_not_grow() {
        let mut limiter = Limiter::default();
        for owner in 0..BUCKETS_MAX as u64 + 3 {
            limiter.charge(START, Limit { owner, ..LIMIT }, 2000.0);
        }
        assert_eq!(limiter.buckets.len(), BUCKETS_MAX + 1);
        assert_eq!(limiter.throttle_time(START, LIMIT), SECOND);
        assert_eq!(
            limiter.throttle_time(
                START,
                Limit {
                    owner: u64::MAX,
                    ..LIMIT
                }
            ),
            5 * SECOND
        );
        limiter.charge(START + 10 * SECOND, LIMIT, 1.0);
        assert_eq!(limiter.buckets.len(), 1);
    }
}
