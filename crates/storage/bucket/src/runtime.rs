//! The threads on which all buckets of a process work, so that TLS and checksums never delay a partition. They start
//! with the first request.

use std::io;
use std::num::NonZero;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

/// Limits the threads that a hung folder or name server can block.
const BLOCKING_THREADS_MAX: usize = 128;

static RUNTIME: Mutex<Option<Runtime>> = Mutex::new(None);

/// The buckets' runtime, for tasks that prepare uploads or check downloads. They must not block.
///
/// # Errors
/// The process has run out of file descriptors.
pub fn runtime() -> io::Result<Handle> {
    let mut slot = RUNTIME.lock();
    if let Some(runtime) = slot.as_ref() {
        return Ok(runtime.handle().clone());
    }
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let runtime = Builder::new_multi_thread()
        .worker_threads((cores / 4).clamp(2, 4))
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("bucket")
        .enable_all()
        .build()?;
    Ok(slot.insert(runtime).handle().clone())
}

/// Runs the work on the buckets' runtime until it ends, or until the returned future is dropped.
pub(crate) async fn run<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
    let mut task = JoinSet::new();
    task.spawn_on(work, &runtime()?);
    Ok(task.join_next().await.ok_or(io::ErrorKind::Interrupted)??)
}
