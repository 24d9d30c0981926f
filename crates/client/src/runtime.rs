//! Timers, tasks and sockets for callers with or without a tokio runtime.
//!
//! tokio's functions panic outside a runtime. Code that the program can poll therefore uses these functions, which fall
//! back to a runtime of the library. That runtime is separate from `background`, because it also runs the program's
//! rebalance listeners, which may block.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::runtime::{EnterGuard, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, Timeout};

use crate::background;

/// One thread may be blocked by a listener.
const FALLBACK_THREADS: usize = 2;

/// Enters the fallback runtime if this thread has no runtime.
fn enter() -> Option<EnterGuard<'static>> {
    static FALLBACK: LazyLock<Runtime> =
        LazyLock::new(|| background::start(FALLBACK_THREADS).expect("the process can start threads"));
    Handle::try_current().is_err().then(|| FALLBACK.enter())
}

/// Polls a future that uses tokio directly, for example to open a socket.
pub(crate) async fn hosted<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let _runtime = enter();
        future.as_mut().poll(context)
    })
    .await
}

pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let _runtime = enter();
    tokio::spawn(task)
}

pub(crate) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let _runtime = enter();
    tokio::task::spawn_blocking(work)
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    let _runtime = enter();
    tokio::time::sleep(duration)
}

pub(crate) fn sleep_until(deadline: Instant) -> Sleep {
    let _runtime = enter();
    tokio::time::sleep_until(deadline)
}

pub(crate) fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    let _runtime = enter();
    tokio::time::timeout(duration, future)
}

pub(crate) fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    let _runtime = enter();
    tokio::time::timeout_at(deadline, future)
}
