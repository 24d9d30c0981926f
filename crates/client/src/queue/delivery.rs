//! A delivered record, which must be acknowledged, and the confirmation of that acknowledgement.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use klamm_types::NodeId;
use tokio::sync::oneshot;

use super::core::{Kind, Prefetched};
use super::error::AcknowledgeError;
use super::failures::Failed;
use super::task::Shared;
use crate::consumer::ConsumerRecord;

/// A record that is locked for this consumer. Finish it with [`accept`](Self::accept), [`release`](Self::release) or
/// [`reject`](Self::reject). Dropping the delivery releases the record, so an early return, a panic or a cancelled task
/// never marks it as processed. A delivery can be moved to another task.
///
/// ```
/// use klamm_client::{AcknowledgeError, QueueDelivery};
///
/// async fn save(delivery: QueueDelivery) -> Result<(), AcknowledgeError> {
///     let Some(value) = &delivery.record().value else {
///         return delivery.reject().await;
///     };
///     match tokio::fs::write("job.txt", value).await {
///         Ok(()) => delivery.accept().await,
///         Err(_) => delivery.release().await,
///     }
/// }
/// ```
#[must_use = "accept, release or reject the delivery; dropping it releases the record"]
pub struct QueueDelivery {
    shared: Arc<Shared>,
    acquired: Prefetched,
    is_acknowledged: bool,
}

impl QueueDelivery {
    pub(super) fn new(shared: Arc<Shared>, acquired: Prefetched) -> QueueDelivery {
        QueueDelivery {
            shared,
            acquired,
            is_acknowledged: false,
        }
    }

    pub fn record(&self) -> &ConsumerRecord {
        &self.acquired.record
    }

    /// The number of this delivery attempt, starting at 1. An attempt that ended with a leader change may be uncounted.
    pub fn delivery_count(&self) -> u16 {
        self.acquired.delivery_count
    }

    /// The broker that granted the lock.
    pub fn broker(&self) -> NodeId {
        self.acquired.ticket.node
    }

    /// When the consumer issued the fetch that acquired the record.
    pub fn requested_at(&self) -> Instant {
        self.shared.client.instant(self.acquired.requested)
    }

    /// The time until the lock expires, or zero if the lock is known to be lost. The broker's deadline is earlier by the
    /// transit time of its response, so renew well ahead. In key order, a lost lock also lets other consumers pass this
    /// record, so check the lock before an effect that must not come late.
    pub fn lock_remaining(&self) -> Duration {
        let now = self.shared.client.now();
        let expiry = self.shared.state.lock().core.lock_expiry(now, self.acquired.ticket);
        expiry.map_or(Duration::ZERO, |expiry| expiry.since(now))
    }

    /// Marks the record as processed. No fetch that is sent after the confirmation returns the record to this group.
    pub fn accept(self) -> Confirmation {
        self.finish(Kind::Accept)
    }

    /// Returns the record to the group for another attempt, unless it has reached the group's delivery limit. The
    /// attempt follows after the group's backoff, if the group has one.
    pub fn release(self) -> Confirmation {
        self.finish(Kind::Release)
    }

    /// Marks the record as unprocessable. It goes to the group's dead-letter topic, if the group has one.
    pub fn reject(self) -> Confirmation {
        self.finish(Kind::Reject)
    }

    /// Restarts the lock's timer without counting another delivery. `examples/queue.rs` renews during a long job.
    pub fn renew(&mut self) -> Confirmation {
        self.send(Kind::Renew)
    }

    fn finish(mut self, kind: Kind) -> Confirmation {
        self.is_acknowledged = true;
        self.send(kind)
    }

    fn send(&self, kind: Kind) -> Confirmation {
        Confirmation(self.shared.acknowledge(self.acquired.ticket, kind))
    }
}

impl Drop for QueueDelivery {
    fn drop(&mut self) {
        // A lost lock has already released the record.
        if !self.is_acknowledged && !self.lock_remaining().is_zero() {
            drop(self.send(Kind::Release));
        }
    }
}

impl fmt::Debug for QueueDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueueDelivery")
            .field("record", self.record())
            .field("delivery_count", &self.delivery_count())
            .finish_non_exhaustive()
    }
}

/// Resolves when the cluster has confirmed an acknowledgement, or when the acknowledgement has failed.
///
/// The acknowledgement is sent even if this future is dropped. A failure is then logged as a warning, at most once a
/// second, and [`QueueConsumer::close`](crate::QueueConsumer::close) reports a failed accept or reject.
///
/// Acknowledgements share requests, so awaiting several confirmations together is much faster than awaiting each before
/// the next record.
#[derive(Debug)]
#[must_use = "await the confirmation, or drop it explicitly if a repeated delivery is acceptable"]
pub struct Confirmation(oneshot::Receiver<Result<(), Failed>>);

impl Future for Confirmation {
    type Output = Result<(), AcknowledgeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = Pin::new(&mut self.0).poll(context);
        outcome.map(|outcome| {
            outcome
                .map_err(|_| AcknowledgeError::UNANSWERED)?
                .map_err(Failed::observe)
        })
    }
}
