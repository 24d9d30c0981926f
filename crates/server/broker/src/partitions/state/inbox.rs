//! The queue in front of one partition worker: many senders, and one task that takes everything at once.
//!
//! Producers, coordinators and followers first reserve space, so the queue is bounded in bytes, and a sender waits
//! without blocking its thread. Producers have space of their own, because their batches may wait for the followers'
//! acknowledgements. Commands from the broker itself (flush completions, answers, metadata) are limited in number and
//! never wait: a worker that waited for another could end up waiting for itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Bytes for each semaphore permit.
const BYTES_PER_PERMIT: usize = 1024;
/// Partitions are hashed onto this many shares.
const SHARES: u64 = 251;
/// One share may take the producers' space divided by this, so that a flooded partition leaves room for the others.
const SHARE_DIVISOR: usize = 16;

/// The worker has ended, and handles nothing that is sent to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("sending to a partition worker that has ended")]
pub struct Closed;

/// Reserved space in the queue. Dropping it releases the space.
#[derive(Debug)]
pub struct Admission {
    space: OwnedSemaphorePermit,
    _share: Option<OwnedSemaphorePermit>,
}

impl Admission {
    /// Splits off the space of so many bytes, or all that is left.
    pub fn split(&mut self, bytes: usize) -> Option<Admission> {
        let permits = bytes.div_ceil(BYTES_PER_PERMIT).min(self.space.num_permits());
        let space = self.space.split(permits)?;
        Some(Admission { space, _share: None })
    }
}

#[derive(Debug)]
pub struct Space {
    permits: Arc<Semaphore>,
    permits_max: usize,
}

impl Space {
    pub fn new(bytes_max: usize) -> Space {
        let permits_max = (bytes_max / BYTES_PER_PERMIT).clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Space {
            permits: Arc::new(Semaphore::new(permits_max)),
            permits_max,
        }
    }

    pub async fn admit(&self, bytes: usize) -> Result<Admission, Closed> {
        let space = self.reserve(bytes).await?;
        Ok(Admission { space, _share: None })
    }

    async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Closed> {
        let wanted = bytes.div_ceil(BYTES_PER_PERMIT).clamp(1, self.permits_max);
        let permit = Arc::clone(&self.permits).acquire_many_owned(wanted as u32).await;
        permit.map_err(|_| Closed)
    }
}

#[derive(Debug)]
struct State<T> {
    queue: VecDeque<T>,
    closed: bool,
}

#[derive(Debug)]
pub struct Inbox<T> {
    state: Mutex<State<T>>,
    ready: Notify,
    internal: Space,
    producers: Space,
    shares: Vec<Space>,
}

impl<T> Inbox<T> {
    /// A queue that admits about `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            state: Mutex::new(State {
                queue: VecDeque::new(),
                closed: false,
            }),
            ready: Notify::new(),
            internal: Space::new(bytes_max),
            producers: Space::new(bytes_max),
            shares: (0..SHARES).map(|_| Space::new(bytes_max / SHARE_DIVISOR)).collect(),
        }
    }

    /// Waits until the queue has room for `bytes`. An item larger than the whole queue waits until the queue is empty.
    pub async fn admit(&self, bytes: usize) -> Result<Admission, Closed> {
        self.internal.admit(bytes).await
    }

    /// Like `admit`, for a producer's batch to the partition with this hash.
    pub async fn admit_produced(&self, hash: u64, bytes: usize) -> Result<Admission, Closed> {
        let share = self.shares[(hash % SHARES) as usize].reserve(bytes).await?;
        Ok(Admission {
            space: self.producers.reserve(bytes).await?,
            _share: Some(share),
        })
    }

    /// Puts an item at the end. Never waits.
    pub fn push(&self, item: T) -> Result<(), Closed> {
        self.push_all([item])
    }

    /// Like `push`, for items that are to be taken together.
    pub fn push_all(&self, items: impl IntoIterator<Item = T>) -> Result<(), Closed> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(Closed);
        }
        let was_empty = state.queue.is_empty();
        state.queue.extend(items);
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

    /// Lets `change` take items out of the queue. It MUST NOT add any.
    pub fn edit<R>(&self, change: impl FnOnce(&mut VecDeque<T>) -> R) -> R {
        change(&mut self.state.lock().queue)
    }

    pub fn is_empty(&self) -> bool {
        self.state.lock().queue.is_empty()
    }

    /// Refuses new items. Those in the queue can still be taken.
    pub fn close(&self) {
        self.state.lock().closed = true;
        for space in self.shares.iter().chain([&self.internal, &self.producers]) {
            space.permits.close();
        }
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
    async fn a_flooded_partition_leaves_room_for_others_and_for_acknowledgements() {
        let inbox: Inbox<u8> = Inbox::new(SHARE_DIVISOR * 4096);
        let _flood = inbox.admit_produced(0, 4096).await.unwrap();
        let more = inbox.admit_produced(0, 1);
        tokio::pin!(more);
        assert!(futures_util::poll!(more.as_mut()).is_pending());
        let _rest = inbox.admit_produced(1, (SHARE_DIVISOR - 1) * 4096).await.unwrap();
        assert!(inbox.admit(1).await.is_ok());
        inbox.close();
        assert!(more.await.is_err());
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
