//! The rate limiter behind quotas, throttles and background transfers.

use std::time::Duration;

use crate::Moment;

const MILLION: f64 = 1e6;

/// Taking tokens always succeeds, and may leave a debt. The caller waits until the debt is paid.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    /// Tokens per second. At zero, a debt is never paid.
    rate: f64,
    /// An idle bucket saves tokens for this long.
    burst: Duration,
    /// In millionths, so that whole rates and amounts are not rounded.
    tokens: f64,
    counted_at: Moment,
}

impl TokenBucket {
    pub fn empty(now: Moment, rate: f64, burst: Duration) -> TokenBucket {
        TokenBucket {
            rate,
            burst,
            tokens: 0.0,
            counted_at: now,
        }
    }

    pub fn full(rate: f64, burst: Duration) -> TokenBucket {
        TokenBucket {
            tokens: f64::INFINITY,
            ..TokenBucket::empty(Moment(0), rate, burst)
        }
    }

    pub fn rate(&self) -> f64 {
        self.rate
    }

    /// The rest of a debt is paid at the new rate.
    pub fn set_rate(&mut self, now: Moment, rate: f64) {
        self.take(now, 0.0);
        self.rate = rate;
    }

    /// A negative amount is a refund.
    pub fn take(&mut self, now: Moment, amount: f64) {
        self.tokens = self.tokens_at(now) - amount * MILLION;
        self.counted_at = self.counted_at.max(now);
    }

    /// Forgives the part of a debt that takes longer than this to pay.
    pub fn limit_debt(&mut self, time: Duration) {
        self.tokens = self.tokens.max(-self.earned_in(time));
    }

    /// Negative during a debt.
    pub fn balance(&self, now: Moment) -> f64 {
        self.tokens_at(now) / MILLION
    }

    pub fn is_full(&self, now: Moment) -> bool {
        self.tokens_at(now) >= self.earned_in(self.burst)
    }

    /// When the debt is paid. Without a debt, that moment has passed.
    pub fn ready_at(&self) -> Moment {
        // The cast saturates, and turns a negative quotient or 0/0 into zero.
        self.counted_at + Duration::from_micros((-self.tokens / self.rate).ceil() as u64)
    }

    /// The time until the debt is paid.
    pub fn delay(&self, now: Moment) -> Duration {
        self.ready_at().since(now.max(self.counted_at))
    }

    fn tokens_at(&self, now: Moment) -> f64 {
        (self.tokens + self.earned_in(now.since(self.counted_at))).min(self.earned_in(self.burst))
    }

    fn earned_in(&self, time: Duration) -> f64 {
        self.rate * time.as_micros() as f64
    }
}
