//! Lets a distant follower join the ISR of a busy partition.
//!
//! A follower may join only at the high watermark. If the ISR commits faster than the follower's acknowledgements
//! travel, the follower trails by a constant time and never gets there. The high watermark then waits briefly.

use std::time::Duration;

use klamm_types::{Moment, Offset};

/// A follower that lacks nothing but the newest committed records.
#[derive(Debug)]
pub(crate) struct Pursuit {
    /// The high watermark at `since`. The lag is the time that the follower needs to reach this offset.
    target: Offset,
    since: Moment,
    shortest_lag: Duration,
    /// When the lag last fell by a quarter. A follower that keeps gaining needs no help.
    gained_at: Moment,
    /// Until then, the follower counts towards the high watermark.
    pub awaited_until: Option<Moment>,
}

impl Pursuit {
    pub fn new(now: Moment, high_watermark: Offset) -> Pursuit {
        Pursuit {
            target: high_watermark,
            since: now,
            shortest_lag: Duration::MAX,
            gained_at: now,
            awaited_until: None,
        }
    }

    /// `end` is the follower's durable log end.
    pub fn advance(&mut self, now: Moment, end: Offset, high_watermark: Offset, lag_time_max: Duration) {
        match self.awaited_until {
            Some(until) if until <= now => *self = Pursuit::new(now, high_watermark),
            None if end >= self.target => {
                let (lag, wait_max) = (now.since(self.since), lag_time_max / 2);
                (self.target, self.since) = (high_watermark, now);
                if lag < self.shortest_lag / 4 * 3 {
                    (self.shortest_lag, self.gained_at) = (lag, now);
                } else if lag < wait_max && now.since(self.gained_at) >= lag_time_max {
                    self.awaited_until = Some(now + wait_max);
                }
            }
            Some(_) | None => {}
        }
    }
}
