//! The throttle time of a connection. A broker reads no requests during that time, so timeouts must not count it.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::runtime::{sleep, timeout_at};

#[derive(Debug, Default)]
pub(crate) struct Throttle {
    until: Mutex<Option<Instant>>,
}

impl Throttle {
    /// Records the throttle time of a response.
    pub fn extend(&self, throttle_time_ms: i32) {
        if let Ok(milliseconds @ 1..) = u64::try_from(throttle_time_ms) {
            let mut until = self.until.lock();
            *until = (*until).max(Some(Instant::now() + Duration::from_millis(milliseconds)));
        }
    }

    pub fn remaining(&self) -> Duration {
        let until = *self.until.lock();
        until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()))
    }

    /// Waits for the end of the throttle time. Returns false if `limit` has passed first.
    pub async fn wait(&self, limit: Duration) -> bool {
        let remaining = self.remaining();
        if !remaining.is_zero() {
            sleep(remaining.min(limit)).await;
        }
        remaining <= limit
    }

    /// Like Tokio's `timeout`, but the limit starts again at the end of each throttle time.
    pub async fn timeout<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        let mut start = Instant::now();
        while let Some(deadline) = start.checked_add(limit) {
            if let Ok(output) = timeout_at(deadline, future.as_mut()).await {
                return Some(output);
            }
            start = self.until.lock().filter(|until| *until > start)?;
        }
        Some(future.await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn the_throttle_time_delays_requests_and_their_timeouts() {
        let (throttle, began) = (Throttle::default(), Instant::now());
        throttle.extend(5000);
        assert!(!throttle.wait(SECOND).await);
        assert!(throttle.wait(10 * SECOND).await);
        assert_eq!(began.elapsed().as_secs(), 5);
        throttle.extend(5000);
        assert_eq!(throttle.timeout(SECOND, std::future::pending::<()>()).await, None);
        assert_eq!(began.elapsed().as_secs(), 11);
    }
}
