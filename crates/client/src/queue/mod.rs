//! The public [`QueueConsumer`], a member of a share group (KIP-932). `core` makes the decisions, `task` carries them
//! out, `exchange` encodes the requests, and `records` decodes the batches.

mod builder;
mod config;
mod core;
mod delivery;
mod error;
mod exchange;
mod failures;
mod records;
mod task;

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use tokio::task::{JoinHandle, coop};

pub use self::builder::QueueConsumerBuilder;
pub use self::config::{AcquireMode, QueueConfig};
use self::core::{Core, CoreConfig, Outcome};
pub use self::delivery::{Confirmation, QueueDelivery};
pub use self::error::{AcknowledgeError, QueueError};
use self::exchange::Exchange;
use self::task::{Shared, Task};
use crate::client::Client;
use crate::statistics::QueueStatistics;

/// Consumes topics as a queue: the members of a share group take records from the same partitions and acknowledge each
/// record separately. Delivery is at least once. Created by [`Client::queue_consumer_builder`].
///
/// A new group starts at the end of each partition, unless its `share.auto.offset.reset` setting says otherwise.
/// Two more group settings need no change to the program. With `share.release.backoff.mode`, a released record waits
/// before its next delivery. With `klamm.share.key.order.enable`, the group holds only one record of each key at a time,
/// so a program may process all its deliveries concurrently and still keeps each key's order.
///
/// The consumer works on the library's own threads, so any thread or executor may use it.
///
/// ```no_run
/// # async fn example(client: klamm_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut queue = client.queue_consumer_builder("workers").build();
/// queue.subscribe(["jobs"])?;
/// let delivery = queue.recv().await?;
/// println!("attempt {}: {:?}", delivery.delivery_count(), delivery.record().value);
/// delivery.accept().await?;
/// queue.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Last attempts
/// If the group's delivery limit is at least 3, a record's last attempt runs alone. The consumer delivers it once the
/// program has acknowledged all other deliveries or lost their locks, and delivers nothing else meanwhile. A program that
/// collects batches must therefore not wait for a full batch: use [`try_recv`](Self::try_recv) or a timeout.
///
/// With Klamm, a record that crashes the program thus cannot use up another record's last attempt. Kafka can lock a last
/// attempt for a consumer that is still busy, and a crash at that time loses the attempt.
pub struct QueueConsumer {
    shared: Arc<Shared>,
    exchange: Arc<Exchange>,
    /// The first subscription starts the task.
    task: Option<JoinHandle<Outcome>>,
    statistics: QueueStatistics,
}

impl QueueConsumer {
    fn new(client: &Client, config: QueueConfig) -> QueueConsumer {
        let client = client.in_background();
        let core = Core::new(CoreConfig {
            prefetch_records_max: config.prefetch_records_max.min(i32::MAX as usize),
            deliveries_max: config.deliveries_max.unwrap_or(u64::MAX),
            fetch_wait_max: config.fetch_wait_max,
            retry_backoff: client.config().retry_backoff.max(Duration::from_millis(1)),
            unavailable_after: client.config().api_timeout,
        });
        QueueConsumer {
            shared: Arc::new(Shared::new(client.clone(), core, config.group_id.clone())),
            exchange: Arc::new(Exchange::new(client, config)),
            task: None,
            statistics: QueueStatistics::default(),
        }
    }

    /// Joins the share group, and prefetches records of these topics in the background. A later call replaces the topics;
    /// the records that the consumer acquires until its new assignment arrives are still delivered.
    ///
    /// # Errors
    /// There are no topics, or the settings are out of range or contradict each other. `recv` returns later errors.
    pub fn subscribe<T: Into<Arc<str>>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<(), QueueError> {
        let topics = topics.into_iter().map(Into::into).collect();
        self.exchange.config.check(&topics)?;
        self.exchange.subscribe(&topics);
        if self.task.is_some() {
            self.shared.state.lock().core.resubscribe();
            self.shared.wake.notify_one();
        } else {
            let task = Task::new(Arc::clone(&self.shared), Arc::clone(&self.exchange));
            self.task = Some(self.shared.client.spawn(task.run()));
        }
        Ok(())
    }

    /// The subscribed topics.
    pub fn subscription(&self) -> BTreeSet<Arc<str>> {
        self.exchange.topics()
    }

    /// Waits for the next record. The call is cancel-safe: it takes a record only at the moment it returns.
    ///
    /// # Errors
    /// See [`QueueError`]. The consumer handles leader changes and broker restarts without an error.
    pub async fn recv(&mut self) -> Result<QueueDelivery, QueueError> {
        std::future::poll_fn(|context| self.poll_recv(context)).await
    }

    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<QueueDelivery, QueueError>> {
        // A program that never has to wait must still let other tasks run.
        let budget = ready!(coop::poll_proceed(context));
        if self.task.is_none() {
            budget.made_progress();
            return Poll::Ready(Err(QueueError::NotSubscribed));
        }
        self.shared.ready.register(context.waker());
        let failure = self.shared.state.lock().core.take_failure();
        let Some(received) = failure.map(Err).or_else(|| self.try_recv().map(Ok)) else {
            return Poll::Pending;
        };
        budget.made_progress();
        Poll::Ready(received)
    }

    /// Takes a prefetched record without waiting. Call it after [`recv`](Self::recv), which also reports errors,
    /// to collect a batch.
    #[must_use = "dropping the delivery releases the record"]
    pub fn try_recv(&mut self) -> Option<QueueDelivery> {
        let acquired = self.shared.state.lock().core.take(self.shared.client.now());
        self.shared.wake.notify_one();
        let acquired = acquired?;
        self.statistics.deliveries += 1;
        self.statistics.redeliveries += u64::from(acquired.delivery_count > 1);
        Some(QueueDelivery::new(Arc::clone(&self.shared), acquired))
    }

    /// An older name. Prefer [`recv`](Self::recv).
    ///
    /// # Errors
    /// As for `recv`.
    pub async fn receive(&mut self) -> Result<QueueDelivery, QueueError> {
        self.recv().await
    }

    /// An older name. Prefer [`try_recv`](Self::try_recv).
    #[must_use = "dropping the delivery releases the record"]
    pub fn try_receive(&mut self) -> Option<QueueDelivery> {
        self.try_recv()
    }

    /// Counters since the consumer was created.
    pub fn statistics(&self) -> QueueStatistics {
        QueueStatistics {
            buffered_records: self.shared.state.lock().core.buffered(),
            failed_acknowledgements: self.shared.failures.lock().count,
            ..self.statistics
        }
    }

    /// Sends the outstanding acknowledgements, releases all other records and leaves the group. Deliveries that the
    /// program still holds lose their locks. Klamm does not count an attempt for the prefetched records; Kafka does.
    /// Dropping the consumer, or cancelling this call, does the same in the background, and blocks for at most 100 ms.
    ///
    /// # Errors
    /// An accept or reject was not confirmed: one that was still outstanding, or an earlier one whose [`Confirmation`]
    /// the program has not awaited. The consumer is closed nevertheless.
    pub async fn close(mut self) -> Result<(), AcknowledgeError> {
        self.begin_closing();
        if let Some(task) = &mut self.task {
            task.await.unwrap_or(Err(AcknowledgeError::UNANSWERED))?;
        }
        self.shared.failures.lock().unobserved().map_or(Ok(()), Err)
    }

    fn begin_closing(&self) {
        self.shared.state.lock().core.close();
        self.shared.wake.notify_one();
    }
}

/// Yields the results of [`QueueConsumer::recv`], and ends after `deliveries_max` deliveries.
///
/// Give a combinator `&mut queue`. A combinator that owns the consumer drops it at the end of the stream, which releases
/// the records in progress.
impl Stream for QueueConsumer {
    type Item = Result<QueueDelivery, QueueError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_recv(context)
            .map(|received| Some(received).filter(|received| !matches!(received, Err(QueueError::LimitReached))))
    }
}

impl fmt::Debug for QueueConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueueConsumer")
            .field("config", &self.exchange.config)
            .field("subscription", &self.subscription())
            .finish_non_exhaustive()
    }
}

impl Drop for QueueConsumer {
    fn drop(&mut self) {
        let (on_exit, exited) = std::sync::mpsc::channel();
        let mut state = self.shared.state.lock();
        let waits = state.has_unfinished_work(self.shared.client.now()) && self.shared.client.is_in_background();
        state.on_exit = Some(on_exit);
        drop(state);
        self.begin_closing();
        if waits {
            crate::background::wait_for_exit(&exited);
        }
    }
}
