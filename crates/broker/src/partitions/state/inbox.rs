//! The queue in front of one partition worker: many senders, and one task that takes everything at once.
//!
//! Requests from clients and followers first reserve space (`admit`), so the queue is bounded in bytes, and a sender
//! waits without blocking its thread. Commands from the broker itself (flush completions, answers, metadata) are
//! limited in number and never wait: a worker that waited for another could end up waiting for itself. The queue knows
//! nothing of partitions.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Bytes for each semaphore permit.
const BYTES_PER_PERMIT: usize = 1024;

/// The worker has ended, and handles nothing that is sent to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("sending to a partition worker that has ended")]
pub struct Closed;

/// Reserved space in the queue. Dropping it releases the space.
#[derive(Debug)]
pub struct Admission(#[allow(dead_code, reason = "held for its drop")] OwnedSemaphorePermit);

#[derive(Debug)]
struct State<T> {
    queue: VecDeque<T>,
    closed: bool,
}

#[derive(Debug)]
pub struct Inbox<T> {
    state: Mutex<State<T>>,
    ready: Notify,
    permits: Arc<Semaphore>,
    permits_max: usize,
}

impl<T> Inbox<T> {
    /// A queue that admits about `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        let permits_max = (bytes_max / BYTES_PER_PERMIT).clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Self {
            state: Mutex::new(State {
                queue: VecDeque::new(),
                closed: false,
            }),
            ready: Notify::new(),
            permits: Arc::new(Semaphore::new(permits_max)),
            permits_max,
        }
    }

    /// Waits until the queue has room for `bytes`. An item larger than the whole queue waits until the queue is empty.
    pub async fn admit(&self, bytes: usize) -> Result<Admission, Closed> {
        let wanted = bytes.div_ceil(BYTES_PER_PERMIT).clamp(1, self.permits_max);
        let permit = Arc::clone(&self.permits).acquire_many_owned(wanted as u32).await;
        permit.map(Admission).map_err(|_| Closed)
    }

    /// Puts an item at the end. Never waits.
    pub fn push(&self, item: T) -> Result<(), Closed> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(Closed);
        }
        let was_empty = state.queue.is_empty();
        state.queue.push_back(item);
        drop(state);
        if was_empty {
            self.ready.notify_one();
        }
        Ok(())
    }

    /// Moves all items into `taken`, which must be empty. Waits until an item arrives or `deadline` passes; without a
    /// deadline, until an item arrives. Returns `Closed` once the queue is closed and empty. Only one task may call this.
    pub async fn take_all(&self, taken: &mut VecDeque<T>, deadline: Option<Instant>) -> Result<(), Closed> {
        loop {
            {
                let mut state = self.state.lock();
                if !state.queue.is_empty() {
                    std::mem::swap(&mut state.queue, taken);
                    return Ok(());
                }
                if state.closed {
                    return Err(Closed);
                }
            }
            // An item that arrives from here on leaves a permit, so no wake-up is lost.
            match deadline {
                None => self.ready.notified().await,
                Some(deadline) => {
                    let woken = tokio::time::timeout_at(deadline.into(), self.ready.notified()).await;
                    if woken.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.state.lock().queue.is_empty()
    }

    /// Refuses new items. Those in the queue can still be taken.
    pub fn close(&self) {
        self.state.lock().closed = true;
        self.permits.close();
        self.ready.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn takes_all_in_order_and_ends_when_closed() {
        let inbox = Inbox::new(1024);
        for item in 0..3 {
            assert_eq!(inbox.push(item), Ok(()));
        }
        let mut taken = VecDeque::new();
        assert_eq!(inbox.take_all(&mut taken, None).await, Ok(()));
        assert_eq!(taken, [0, 1, 2]);
        taken.clear();
        assert_eq!(inbox.take_all(&mut taken, Some(Instant::now())).await, Ok(()));
        assert!(taken.is_empty());
        assert_eq!(inbox.push(3), Ok(()));
        inbox.close();
        assert_eq!(inbox.push(4), Err(Closed));
        assert_eq!(inbox.take_all(&mut taken, None).await, Ok(()));
        assert_eq!(taken, [3]);
        taken.clear();
        assert_eq!(inbox.take_all(&mut taken, None).await, Err(Closed));
    }

    #[tokio::test]
    async fn admits_by_bytes() {
        let inbox: Inbox<u8> = Inbox::new(4096);
        let first = inbox.admit(3000).await.unwrap();
        let second = inbox.admit(1).await.unwrap();
        let third = inbox.admit(1_000_000);
        tokio::pin!(third);
        assert!(futures_util::poll!(third.as_mut()).is_pending());
        drop(first);
        assert!(futures_util::poll!(third.as_mut()).is_pending());
        drop(second);
        assert!(third.await.is_ok());
        inbox.close();
        assert!(inbox.admit(1).await.is_err());
    }

    #[tokio::test]
    async fn a_sleeping_taker_is_woken() {
        let inbox = Inbox::new(1024);
        let mut taken = VecDeque::new();
        {
            let taking = inbox.take_all(&mut taken, None);
            tokio::pin!(taking);
            assert!(futures_util::poll!(taking.as_mut()).is_pending());
            inbox.push(7).unwrap();
            assert_eq!(taking.await, Ok(()));
        }
        assert_eq!(taken, [7]);
    }
}
