//! The record to send, and the future of its delivery, which `send` returns.

use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use klamm_record::Header;
use klamm_types::{Offset, PartitionId, Timestamp, TraceContext};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::core::{Share, Written};
use super::error::{Effect, ProduceError};
use super::failures::FailedBatch;

/// A record to send.
///
/// ```
/// use klamm_client::ProducerRecord;
///
/// let record = ProducerRecord::to("orders").key("customer-7").value("{}").header("trace", "abc");
/// assert_eq!(record.key.as_deref(), Some(&b"customer-7"[..]));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerRecord {
    pub topic: Arc<str>,
    /// If `None`, the key determines the partition. Records without a key are spread over all partitions.
    pub partition: Option<PartitionId>,
    /// If `None`, the time of `send`.
    pub timestamp: Option<Timestamp>,
    pub key: Option<Bytes>,
    /// `None` is a tombstone on compacted topics.
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

impl ProducerRecord {
    /// An empty record for this topic.
    pub fn to(topic: impl Into<Arc<str>>) -> ProducerRecord {
        ProducerRecord {
            topic: topic.into(),
            partition: None,
            timestamp: None,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> ProducerRecord {
        self.key = Some(key.into());
        self
    }

    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> ProducerRecord {
        self.value = Some(value.into());
        self
    }

    /// Adds a header. Several headers may have the same name.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> ProducerRecord {
        self.headers.push(Header::new(name, value));
        self
    }

    /// Sets the `traceparent` header, so that a consumer can continue the trace.
    #[must_use]
    pub fn trace_context(mut self, context: TraceContext) -> ProducerRecord {
        self.headers.retain(|header| header.key != TraceContext::HEADER);
        self.header(TraceContext::HEADER, context.to_string())
    }

    /// Sends the record to this partition, whatever its key.
    #[must_use]
    pub fn partition(mut self, partition: i32) -> ProducerRecord {
        self.partition = Some(PartitionId(partition));
        self
    }

    /// Sets the timestamp, in milliseconds since 1970. Topics with LogAppendTime replace it.
    #[must_use]
    pub fn timestamp(mut self, timestamp: Timestamp) -> ProducerRecord {
        self.timestamp = Some(timestamp);
        self
    }
}

/// The position of a delivered record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    /// -1 with [`Acks::NoneUnsafe`](crate::Acks::NoneUnsafe).
    pub offset: Offset,
    /// The record's own timestamp, or the broker's if the topic has LogAppendTime.
    pub timestamp: Timestamp,
}

type BatchOutcome = Result<Written, Arc<FailedBatch>>;

/// The result of a ticket's records.
#[derive(Clone)]
pub(super) enum Outcome {
    Whole(BatchOutcome),
    Split(Arc<[(Range<i32>, BatchOutcome)]>),
}

impl Outcome {
    /// The result of the batch with this record, and the record's position in that batch.
    fn of(self, index: i32) -> Option<(BatchOutcome, i32)> {
        match self {
            Outcome::Whole(outcome) => Some((outcome, index)),
            Outcome::Split(parts) => {
                let (records, outcome) = parts.iter().find(|(records, _)| records.contains(&index))?;
                Some((outcome.clone(), index - records.start))
            }
        }
    }
}

struct Unresolved {
    sender: oneshot::Sender<Outcome>,
    /// The parts of a split batch that have their result.
    parts: Vec<(Range<i32>, BatchOutcome)>,
}

/// Passes a batch's result to everyone waiting for it. Clones share the result.
#[derive(Clone)]
pub(super) struct Ticket {
    pub topic: Arc<str>,
    unresolved: Arc<Mutex<Option<Unresolved>>>,
    outcome: Shared<oneshot::Receiver<Outcome>>,
}

impl Ticket {
    pub fn new(topic: Arc<str>) -> Ticket {
        let (sender, receiver) = oneshot::channel();
        Ticket {
            topic,
            unresolved: Arc::new(Mutex::new(Some(Unresolved {
                sender,
                parts: Vec::new(),
            }))),
            outcome: receiver.shared(),
        }
    }

    /// Sets the result of a batch. The ticket resolves once all its records have a result.
    pub fn resolve(&self, share: Share, outcome: BatchOutcome) {
        let mut slot = self.unresolved.lock();
        let Some(mut unresolved) = slot.take() else { return };
        let total = share.total as usize;
        if share.records.len() == total {
            let _ = unresolved.sender.send(Outcome::Whole(outcome));
            return;
        }
        unresolved.parts.push((share.records, outcome));
        if unresolved.parts.iter().map(|(records, _)| records.len()).sum::<usize>() == total {
            drop(unresolved.sender.send(Outcome::Split(unresolved.parts.into())));
        } else {
            *slot = Some(unresolved);
        }
    }

    /// Returns when the batch is delivered or has failed.
    pub async fn ended(self) {
        let _ = self.outcome.await;
    }
}

/// Resolves to the position of a written record, or to the reason why it was not written. Dropping it does not stop the
/// delivery. A failure is then logged, and [`try_flush`](crate::Producer::try_flush) reports it in any case.
#[must_use = "a record can fail after it was queued; await this future to find out"]
pub struct DeliveryFuture {
    pub(super) outcome: Shared<oneshot::Receiver<Outcome>>,
    pub(super) topic: Arc<str>,
    pub(super) partition: PartitionId,
    /// The record's position in its batch.
    pub(super) index: i32,
    pub(super) timestamp: Timestamp,
}

impl fmt::Debug for DeliveryFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeliveryFuture")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl DeliveryFuture {
    pub(super) fn new(ticket: Ticket, partition: PartitionId, index: i32, at: Timestamp) -> Self {
        DeliveryFuture {
            outcome: ticket.outcome,
            topic: ticket.topic,
            partition,
            index,
            timestamp: at,
        }
    }

    /// The record's partition. Known before the record is delivered.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }
}

impl Future for DeliveryFuture {
    type Output = Result<Delivery, ProduceError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Poll::Ready(received) = self.outcome.poll_unpin(context) else {
            return Poll::Pending;
        };
        let Some((outcome, index)) = received.ok().and_then(|outcome| outcome.of(self.index)) else {
            // The ticket was dropped without a result because the producer is gone.
            return Poll::Ready(Err(ProduceError::Closed {
                effect: Effect::Possible,
            }));
        };
        Poll::Ready(outcome.map_err(|batch| batch.observe()).map(|written| Delivery {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset: match written.base_offset {
                Offset::NONE => Offset::NONE,
                base => Offset(base.0.saturating_add(i64::from(index))),
            },
            timestamp: if written.append_time.is_none() {
                self.timestamp
            } else {
                written.append_time
            },
        }))
    }
}
