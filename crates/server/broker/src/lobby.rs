//! Limits the connections that have not sent a request yet.
//!
//! A plain limit would let idle connections lock out nodes and health checks. In a full lobby, a new connection evicts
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
pub struct Lobby {
    seats: usize,
    /// Oldest first. Dropping a receiver evicts its connection.
    waiting: VecDeque<(Instant, oneshot::Receiver<()>)>,
}

/// A connection's place in the lobby. The connection drops the seat when it has sent a request, or when it closes.
#[derive(Debug)]
pub struct Seat {
    eviction: oneshot::Sender<()>,
}

impl Lobby {
    pub fn new(seats: usize) -> Lobby {
        Lobby {
            seats: seats.max(1),
            waiting: VecDeque::new(),
        }
    }

    /// Seats a connection that has just been accepted. Never waits for an evicted connection, whose thread may hang.
    pub async fn enter(&mut self) -> Seat {
        if self.is_full() {
            sleep_until(self.waiting[0].0 + GRACE).await;
        }
        if self.is_full() {
            self.waiting.pop_front();
            tokio::task::yield_now().await;
        }
        let (eviction, receiver) = oneshot::channel();
        self.waiting.push_back((Instant::now(), receiver));
        Seat { eviction }
    }

    fn is_full(&mut self) -> bool {
        self.waiting
            .retain_mut(|(_, seat)| seat.try_recv() == Err(TryRecvError::Empty));
        self.waiting.len() >= self.seats
    }
}

impl Seat {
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
    async fn a_full_lobby_evicts_only_its_oldest_connection() {
        let idle =
            |mut seat: Seat| tokio::spawn(async move { seat.unless_evicted(std::future::pending::<()>()).await });
        let mut lobby = Lobby::new(2);
        let began = Instant::now();
        let oldest = idle(lobby.enter().await);
        for _ in 0..5 {
            drop(lobby.enter().await);
        }
        let second = idle(lobby.enter().await);
        assert_eq!(began.elapsed(), Duration::ZERO);
        let _third = lobby.enter().await;
        assert!(began.elapsed() >= GRACE && oldest.is_finished() && !second.is_finished());
    }
}
