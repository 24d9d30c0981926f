//! Work that takes long enough to hold up others.

use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};

/// Works on another thread, but not on many things at once: large schemas take much memory while they are read and
/// compared.
pub(crate) async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    static PLACES: Semaphore = Semaphore::const_new(4);
    // It is never closed.
    let place = PLACES.acquire().await.ok();
    let working = move || {
        let _place = place;
        work()
    };
    spawn_blocking(working).await
}
