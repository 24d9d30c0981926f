//! The runtime for group membership. Heartbeats and lock renewals must continue while the program blocks its threads,
//! so they run on threads that all clients of the process share. The first group or queue consumer starts these threads.

use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

/// Queue consumers also decode their records here, so one thread would limit their throughput.
const THREADS_MAX: usize = 4;

/// How long dropping a consumer may block. A broker that works answers within a few milliseconds.
const DROP_WAIT_MAX: Duration = Duration::from_millis(100);

/// Waits briefly until a consumer's task has dropped the sender. A program that returns an error from `main` exits right
/// after dropping its consumer, before the task could tell the brokers.
pub(crate) fn wait_for_exit(exited: &mpsc::Receiver<()>) {
    let _ = exited.recv_timeout(DROP_WAIT_MAX);
}

/// `None` if the runtime cannot be started. The caller then uses the program's runtime.
pub(crate) fn runtime() -> Option<&'static Handle> {
    static RUNTIME: OnceLock<Option<Runtime>> = OnceLock::new();
    let started = RUNTIME.get_or_init(|| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = start(cores.min(THREADS_MAX));
        runtime
            .inspect_err(|error| tracing::warn!(%error, "heartbeats run on the program's runtime"))
            .ok()
    });
    started.as_ref().map(Runtime::handle)
}

pub(crate) fn start(threads: usize) -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("klamm-client")
        .enable_all()
        .build()
}
