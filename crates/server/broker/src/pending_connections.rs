//! Limits the connections that have not sent a request yet.
//!
//! A plain limit would let idle connections lock out nodes and health checks. At the limit, a new connection evicts
//! the oldest one instead, so a client that speaks at once always gets through.
//!
//! On the gRPC port, only calls to Klamm's own services count as requests.

use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, sleep_until};

/// No connection is evicted sooner. Further connections wait in the listener's backlog meanwhile.
const GRACE: Duration = Duration::from_millis(10);

/// Belongs to the accept loop of one port.
pub struct PendingConnections {
    capacity: usize,
    /// Oldest first. Dropping a receiver evicts its connection.
    waiting: VecDeque<(Instant, oneshot::Receiver<()>)>,
}

/// A connection's place among the pending ones. The connection drops the permit when it has sent a request, or when it
/// closes.
#[derive(Debug)]
pub struct PendingPermit {
    eviction: oneshot::Sender<()>,
}

impl PendingConnections {
    pub fn new(capacity: usize) -> PendingConnections {
        PendingConnections {
            capacity: capacity.max(1),
            waiting: VecDeque::new(),
        }
    }

    /// Adds a connection that has just been accepted. Never waits for an evicted connection, whose thread may hang.
    pub async fn enter(&mut self) -> PendingPermit {
        if self.is_full() {
            sleep_until(self.waiting[0].0 + GRACE).await;
        }
        if self.is_full() {
            self.waiting.pop_front();
            tokio::task::yield_now().await;
        }
        let (eviction, receiver) = oneshot::channel();
        self.waiting.push_back((Instant::now(), receiver));
        PendingPermit { eviction }
    }

    fn is_full(&mut self) -> bool {
        self.waiting
            .retain_mut(|(_, pending_permit)| pending_permit.try_recv() == Err(TryRecvError::Empty));
        self.waiting.len() >= self.capacity
    }
}

impl PendingPermit {
    pub fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.eviction.poll_closed(cx)
    }

    /// Returns `None` if the connection is evicted while `work` waits.
    pub async fn unless_evicted<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            outcome = work => Some(outcome),
            () = self.eviction.closed() => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_oldest_pending_connection_is_evicted() {
        let idle = |mut pending_permit: PendingPermit| {
            tokio::spawn(async move { pending_permit.unless_evicted(std::future::pending::<()>()).await })
        };
        let mut pending = PendingConnections::new(2);
        let began = Instant::now();
        let oldest = idle(pending.enter().await);
        for _ in 0..5 {
            drop(pending.enter().await);
        }
        let second = idle(pending.enter().await);
        assert_eq!(began.elapsed(), Duration::ZERO);
        let _third = pending.enter().await;
        assert!(began.elapsed() >= GRACE && oldest.is_finished() && !second.is_finished());
    }
}
