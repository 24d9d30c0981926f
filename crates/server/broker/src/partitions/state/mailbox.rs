//! Carries requests from the workers to a task outside the data path. The senders limit the number of their requests.

use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Debug)]
pub(crate) struct Mailbox<T> {
    waiting: Mutex<Vec<T>>,
    arrived: Notify,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Mailbox {
            waiting: Mutex::default(),
            arrived: Notify::new(),
        }
    }
}

impl<T> Mailbox<T> {
    pub fn push(&self, request: T) {
        self.waiting.lock().push(request);
        self.arrived.notify_one();
    }

    /// Waits until there are requests, and takes them all.
    pub async fn next(&self) -> Vec<T> {
        loop {
            let waiting = std::mem::take(&mut *self.waiting.lock());
            if !waiting.is_empty() {
                return waiting;
            }
            self.arrived.notified().await;
        }
    }
}
