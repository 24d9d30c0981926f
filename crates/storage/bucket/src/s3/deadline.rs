//! Deadlines that follow progress, so that transfers which share a slow link do not time out together.
//!
//! A request fails once it has made no progress for the timeout. The kernel accepts the last megabytes of an upload long
//! before it sends them, so the timeout grows with the bytes that all uploads may still have in their sockets.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::Cause;

/// What the buffers on the way may hold of one upload.
const BUFFERED_BYTES_MAX: u64 = 8 << 20;
/// The slowest link that is expected to empty those buffers: 2 Mbit/s.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// Fewer bytes do not count as progress, so a trickle cannot keep a request alive.
pub(super) const STEP_BYTES: usize = 64 << 10;

tokio::task_local! {
    /// When the task's request last made progress.
    static PROGRESS: Arc<Mutex<Instant>>;
}

pub(super) struct Deadlines {
    timeout: Duration,
    buffered: AtomicU64,
}

/// One upload's part of [`Deadlines::buffered`].
struct Share<'a>(&'a AtomicU64, u64);

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Deadlines {
    pub fn new(timeout: Duration) -> Deadlines {
        Deadlines {
            timeout,
            buffered: AtomicU64::new(0),
        }
    }

    /// Runs a request that uploads so many bytes.
    pub async fn limit<T>(&self, bytes: u64, work: impl Future<Output = Result<T, Cause>>) -> Result<T, Cause> {
        let share = Share(&self.buffered, bytes.min(BUFFERED_BYTES_MAX));
        self.buffered.fetch_add(share.1, Ordering::Relaxed);
        let progress = Arc::new(Mutex::new(Instant::now()));
        let mut work = pin!(PROGRESS.scope(Arc::clone(&progress), work));
        let mut allowed = self.timeout;
        loop {
            let draining = Duration::from_secs(self.buffered.load(Ordering::Relaxed) / BYTES_PER_SECOND_MIN);
            allowed = allowed.max(self.timeout + draining);
            let deadline = *progress.lock() + allowed;
            if Instant::now() >= deadline {
                return Err(Cause::TimedOut(allowed));
            }
            if let Ok(outcome) = timeout_at(deadline, &mut work).await {
                return outcome;
            }
        }
    }
}

/// Extends the deadline of the task's request.
pub(super) fn note_progress() {
    let _ = PROGRESS.try_with(|progress| *progress.lock() = Instant::now());
}

/// A request's body that extends the deadline whenever the connection takes another piece.
pub(super) struct Watched<B> {
    body: B,
    rest: Bytes,
    progress: Option<Arc<Mutex<Instant>>>,
}

impl<B> Watched<B> {
    /// Must be called in the request's task. The connection's task reads the body.
    pub fn new(body: B) -> Watched<B> {
        Watched {
            body,
            rest: Bytes::new(),
            progress: PROGRESS.try_with(Arc::clone).ok(),
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Watched<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        while self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) if frame.is_data() => self.rest = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
        }
        if let Some(progress) = &self.progress {
            *progress.lock() = Instant::now();
        }
        let length = self.rest.len().min(STEP_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::new, |bytes| {
            SizeHint::with_exact(bytes + self.rest.len() as u64)
        })
    }
}
