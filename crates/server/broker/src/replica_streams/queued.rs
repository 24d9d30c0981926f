//! Counts the bytes of batches that a leader has read for one stream and not sent yet, so that it can stop reading.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct QueuedBytes {
    bytes: AtomicUsize,
    has_ended: AtomicBool,
    fallen: Notify,
}

/// Stands for the batches of a read in progress, until it is dropped.
#[derive(Debug)]
pub struct Expected {
    queued: Arc<QueuedBytes>,
    bytes: usize,
}

impl QueuedBytes {
    /// A stream that has ended is never full, so that nobody waits for it.
    pub fn is_full(&self, limit: usize) -> bool {
        self.bytes.load(Ordering::Acquire) >= limit && !self.has_ended.load(Ordering::Acquire)
    }

    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.fallen.notify_waiters();
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
    }

    pub fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
        self.fallen.notify_waiters();
    }

    pub fn expect(self: &Arc<Self>, bytes: usize) -> Expected {
        self.add(bytes);
        let queued = Arc::clone(self);
        Expected { queued, bytes }
    }

    pub async fn wait_for_room(&self, limit: usize) {
        loop {
            let fallen = self.fallen.notified();
            if !self.is_full(limit) {
                return;
            }
            fallen.await;
        }
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        self.queued.remove(self.bytes);
    }
}
