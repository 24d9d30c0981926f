//! Enforces client quotas on this broker.
//!
//! A request is charged and answered at once. If its bucket is then in debt, the response carries a throttle time, and
//! the connection starts no request until that time has passed (KIP-219).
//!
//! A pause would keep a share consumer from acknowledging its locked records, so that consumer pays differently: its
//! fetches acquire nothing until the time has passed. If other requests pause its connection, its locks last longer.
//!
//! A connection gets an [`Account`] only once the cluster has a quota. Until then, no lock is taken and no clock is read.
//!
//! The unstarted requests of paused connections may take a quarter of `request_memory_bytes_max`. Beyond that, a
//! connection is closed, and its client resends unless it uses `acks=0`.

mod account;
mod limiter;
mod mutations;

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::quota::{Applied, Kind, Quotas};
use klamm_types::Moment;
use tokio::time::Instant;

use crate::LogLimit;
use crate::metrics::Metrics;
use crate::net::Listener;
use crate::shards::Shards;

pub(crate) use account::{Account, timed};
use limiter::{Limit, Limiter};
pub(crate) use mutations::{DeferredCharge, Mutations};

/// A new connection that would have to wait longer is closed after this time.
const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);

/// The buckets that all connections of this broker share.
pub(crate) struct Buckets {
    limiter: Shards<Limiter>,
    /// The key is random, so a client cannot choose a name that maps to another client's bucket.
    hasher: RandomState,
    started: Instant,
    metrics: Arc<Metrics>,
    log: LogLimit,
}

impl Buckets {
    pub fn new(metrics: Arc<Metrics>) -> Buckets {
        Buckets {
            limiter: Shards::new(&metrics.quota_buckets, Limiter::default),
            hasher: RandomState::new(),
            started: Instant::now(),
            metrics,
            log: LogLimit::default(),
        }
    }

    /// Delays a new connection as its address's quota requires. Returns false if the connection must be closed.
    pub async fn admit_connection(&self, quotas: &Quotas, address: IpAddr) -> bool {
        let Some(applied) = quotas.of_address(address) else {
            return true;
        };
        let limit = self.limit(Kind::ConnectionCreationRate, &applied);
        // Refused connections are not charged, or a client that keeps retrying would never get in.
        let admitted = self.with_limiter(limit, |limiter, now| {
            let available = limiter.balance(now, limit) + limit.rate * CONNECTION_DELAY_MAX.as_secs_f64();
            (available >= 1.0).then(|| limiter.charge(now, limit, 1.0))
        });
        self.delay_connection(address, admitted.unwrap_or(CONNECTION_DELAY_MAX))
            .await;
        admitted.is_some()
    }

    /// Delays a new connection as the creation rates of the broker and of its listener require. The listener accepts
    /// nothing meanwhile, so further connections wait in the kernel's queue.
    pub async fn pace_connection(&self, broker_rate: Option<u32>, listener: &Listener, address: IpAddr) {
        let rates = [
            (None, broker_rate),
            (Some(&listener.name), listener.limits.connections_per_second_max),
        ];
        let delays = rates.into_iter().filter_map(|(owner, rate)| {
            let limit = Limit {
                kind: Kind::ConnectionCreationRate,
                // Kafka delays a connection by at most a second, so a rate of 0 acts as 1.
                rate: f64::from(rate?.max(1)),
                owner: self.hasher.hash_one(("listener", owner)),
            };
            Some(self.with_limiter(limit, |limiter, now| limiter.charge(now, limit, 1.0)))
        });
        let delay = delays.max().unwrap_or_default();
        self.delay_connection(address, delay).await;
    }

    async fn delay_connection(&self, address: IpAddr, delay: Duration) {
        if delay.is_zero() {
            return;
        }
        let kind = Kind::ConnectionCreationRate;
        self.metrics.throttled(kind, delay);
        if let Some(missed) = self.log.may_log() {
            tracing::info!(quota = kind.key(), %address, ?delay, missed, "throttling a client");
        }
        tokio::time::sleep(delay).await;
    }

    fn limit(&self, kind: Kind, applied: &Applied) -> Limit {
        let rate = match kind {
            Kind::RequestPercentage => applied.value / 100.0,
            _ => applied.value,
        };
        Limit {
            kind,
            rate,
            owner: self.hasher.hash_one(&applied.shared_by),
        }
    }

    fn with_limiter<T>(&self, limit: Limit, decide: impl FnOnce(&mut Limiter, Moment) -> T) -> T {
        self.limiter.with(limit.owner, |limiter| {
            decide(limiter, Moment::default() + self.started.elapsed())
        })
    }
}
