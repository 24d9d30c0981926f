//! The lines of a stream's response that the client has not read yet. Most HTTP libraries read nothing before they have
//! sent their whole request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::stream;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::Call;
use crate::limits::UNRESERVED_BYTES;
use crate::memory::Reservation;

/// The HTTP port resets a connection whose client reads nothing for 75 s, and the client must get an error before that.
pub const UNREAD_TIMEOUT: Duration = Duration::from_secs(45);
const FULL_BACKOFF: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub struct Backlog {
    lines: mpsc::UnboundedSender<Box<[u8]>>,
    usage: Arc<Mutex<Usage>>,
}

struct Usage {
    bytes: usize,
    bytes_max: usize,
    memory: Reservation,
    /// When the client last took a line, or had no line to take.
    progress: Instant,
}

impl Backlog {
    /// The body ends when all clones of the backlog are dropped.
    pub fn new(call: &Call) -> (Backlog, Body) {
        let (lines, mut unread) = mpsc::unbounded_channel::<Box<[u8]>>();
        let usage = Arc::new(Mutex::new(Usage {
            bytes: 0,
            bytes_max: call.proxy.limits.caller_bytes / 3,
            memory: call.empty_reservation(),
            progress: Instant::now(),
        }));
        let backlog = Backlog {
            lines,
            usage: Arc::clone(&usage),
        };
        // Each line is a chunk of its own, because some clients parse chunks instead of lines.
        let chunks = stream::poll_fn(move |context| {
            unread.poll_recv(context).map(|line| {
                let line = line?;
                usage.lock().remove(line.len());
                Some(Ok::<_, Infallible>(line))
            })
        });
        (backlog, Body::from_stream(chunks))
    }

    /// Waits while the backlog is full.
    pub async fn push(&self, line: Vec<u8>) {
        while !self.lines.is_closed() && !self.usage.lock().try_add(line.len()) {
            sleep(FULL_BACKOFF).await;
        }
        let _ = self.lines.send(line.into());
    }

    pub async fn until_disconnected(&self) {
        self.lines.closed().await;
    }

    /// Returns once the client has left a line unread for [`UNREAD_TIMEOUT`].
    pub async fn until_ignored(&self) {
        loop {
            let deadline = self.usage.lock().waiting_since() + UNREAD_TIMEOUT;
            if deadline <= Instant::now() {
                return;
            }
            sleep_until(deadline).await;
        }
    }
}

impl Usage {
    fn waiting_since(&self) -> Instant {
        if self.bytes == 0 { Instant::now() } else { self.progress }
    }

    fn try_add(&mut self, bytes: usize) -> bool {
        let total = self.bytes + bytes;
        let fits = self.bytes == 0
            || (total <= self.bytes_max && self.memory.try_grow_to(total.saturating_sub(UNRESERVED_BYTES)));
        if fits {
            self.progress = self.waiting_since();
            self.bytes = total;
        }
        fits
    }

    fn remove(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.memory.shrink_to(self.bytes.saturating_sub(UNRESERVED_BYTES));
        self.progress = Instant::now();
    }
}
