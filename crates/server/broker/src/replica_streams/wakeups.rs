//! Lets a worker wake its streams after an iteration instead of after each partition.
//!
//! A stream on another thread would otherwise send a request's batches in many small messages.

use std::sync::Arc;

use tokio::sync::Notify;

/// The streams that have new messages. Dropping the list wakes them too.
#[derive(Default)]
pub struct Wakeups(Vec<Arc<Notify>>);

impl Wakeups {
    pub(super) fn add(&mut self, stream: &Arc<Notify>) {
        if !self.0.iter().any(|known| Arc::ptr_eq(known, stream)) {
            self.0.push(Arc::clone(stream));
        }
    }

    pub fn wake_all(&mut self) {
        self.0.drain(..).for_each(|stream| stream.notify_one());
    }
}

impl Drop for Wakeups {
    fn drop(&mut self) {
        self.wake_all();
    }
}
