//! Chooses the thread on which a produced batch is checked.
//!
//! A client decides how much work its batch is, and the size of a compressed batch does not tell. So each batch starts
//! on the cheapest thread that may take it, and moves on when it expands beyond that thread's limit. A connection has
//! one batch under way at a time, which bounds the queues and keeps its batches in order.

use std::time::{Duration, Instant};

use bytes::Bytes;
use klamm_types::{ErrorCode, Timestamp};
use tokio::sync::oneshot;

use crate::api::PartitionError;
use crate::disk_threads::DiskThreads;
use crate::partitions::state::threads::Checks;
use crate::partitions::topic::check::{self, Accepted, ProduceRules};

/// The limit on a data thread, after decompression. It covers the default batch sizes of Kafka's clients.
pub(super) const INLINE_BYTES_MAX: usize = (1 << 20) + (64 << 10);
/// The limit on the shared checking threads.
pub(super) const ORDINARY_BYTES_MAX: usize = 8 << 20;
/// After a longer check, the other tasks of the data thread get their turn.
pub(super) const YIELD_AFTER: Duration = Duration::from_micros(200);

pub(super) async fn accept(
    threads: &Checks,
    records: &Bytes,
    rules: ProduceRules,
    now: Timestamp,
) -> Result<Accepted, PartitionError> {
    if !check::recompresses(records, &rules) {
        let start = Instant::now();
        let outcome = check::accept_within(records.clone(), &rules, now, INLINE_BYTES_MAX);
        if start.elapsed() > YIELD_AFTER {
            tokio::task::yield_now().await;
        }
        if let Some(accepted) = outcome {
            return Ok(accepted);
        }
    }
    let (first, second) = (records.clone(), records.clone());
    let ordinary = move || check::accept_within(first, &rules, now, ORDINARY_BYTES_MAX);
    match run(&threads.ordinary, ordinary).await? {
        Some(accepted) => Ok(accepted),
        None => run(&threads.large, move || check::accept(second, &rules, now)).await?,
    }
}

pub(super) async fn run<T: Send + 'static>(
    pool: &DiskThreads,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, PartitionError> {
    let (done, outcome) = oneshot::channel();
    // A pool refuses jobs only when the broker stops, and then drops the sender.
    let _ = pool.submit(move || {
        if !done.is_closed() {
            let _ = done.send(job());
        }
    });
    outcome.await.map_err(|_| ErrorCode::NotLeaderOrFollower.into())
}
