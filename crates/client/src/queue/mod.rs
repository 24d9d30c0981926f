//! The public [`QueueConsumer`], a member of a share group (KIP-932). `core` makes the decisions, `task` carries them
//! out, `exchange` encodes the requests, and `records` decodes the batches.

mod config;
mod core;
mod delivery;
mod error;
mod exchange;
mod records;
mod task;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use klamm_types::Uuid;
use tokio::task::{JoinHandle, coop};

pub use self::config::{AcquireMode, QueueConfig};
use self::core::{Core, CoreConfig, Outcome};
pub use self::delivery::{Confirmation, QueueDelivery};
pub use self::error::{AcknowledgeError, QueueError};
use self::exchange::Exchange;
use self::task::{Shared, Task};
use crate::client::Client;
use crate::statistics::QueueStatistics;

/// Consumes topics as a queue: the members of a share group take records from the same partitions and acknowledge each
/// record separately. Delivery is at least once. Created by [`Client::queue_consumer`].
///
/// A new group starts at the end of each partition, unless its `share.auto.offset.reset` setting says otherwise.
/// Two more group settings need no change to the program. With `share.release.backoff.mode`, a released record waits
/// before its next delivery. With `klamm.share.key.order.enable`, the group holds only one record of each key at a time,
/// so a program may process all its deliveries concurrently and still keeps each key's order.
///
/// ```no_run
/// # async fn example(client: klamm_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut queue = client.queue_consumer(["jobs"], klamm_client::QueueConfig::new("workers"))?;
/// let delivery = queue.receive().await?;
/// println!("attempt {}: {:?}", delivery.delivery_count(), delivery.record().value);
/// delivery.accept().await?;
/// queue.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct QueueConsumer {
    shared: Arc<Shared>,
    task: JoinHandle<Outcome>,
    statistics: QueueStatistics,
}

impl Client {
    /// Creates a queue consumer, which joins its share group and prefetches in the background. It works with Klamm, and
    /// with Kafka 4.2 or later.
    ///
    /// # Errors
    /// There are no topics, or the settings are out of range or contradict each other.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn queue_consumer(
        &self,
        topics: impl IntoIterator<Item = impl Into<String>>,
        config: QueueConfig,
    ) -> Result<QueueConsumer, QueueError> {
        QueueConsumer::start(
            self.in_background(),
            topics.into_iter().map(Into::into).collect(),
            config,
        )
    }
}

impl QueueConsumer {
    fn start(client: Client, topics: Vec<String>, config: QueueConfig) -> Result<QueueConsumer, QueueError> {
        config.check(&topics)?;
        let mut interest = client.interest();
        for topic in &topics {
            interest.add_or_create(&Arc::from(topic.as_str()));
        }
        let core = Core::new(CoreConfig {
            prefetch_records_max: config.prefetch_records_max.min(i32::MAX as usize),
            deliveries_max: config.deliveries_max.unwrap_or(u64::MAX),
            fetch_wait_max: config.fetch_wait_max,
            retry_backoff: client.config().retry_backoff.max(Duration::from_millis(1)),
            unavailable_after: client.config().api_timeout,
        });
        let shared = Arc::new(Shared::new(client.clone(), core));
        let member_id = Uuid::from_u128(rand::random()).to_string();
        let exchange = Exchange {
            client,
            config,
            topics,
            _interest: interest,
            member_id,
        };
        let task = shared.client.spawn(Task::new(Arc::clone(&shared), exchange).run());
        Ok(QueueConsumer {
            shared,
            task,
            statistics: QueueStatistics::default(),
        })
    }

    /// Waits for the next record. The call is cancel-safe: it takes a record only at the moment it returns.
    ///
    /// # Errors
    /// See [`QueueError`]. The consumer handles leader changes and broker restarts without an error.
    pub async fn receive(&mut self) -> Result<QueueDelivery, QueueError> {
        std::future::poll_fn(|context| self.poll_receive(context)).await
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<QueueDelivery, QueueError>> {
        // A program that never has to wait must still let other tasks run.
        let budget = ready!(coop::poll_proceed(context));
        self.shared.ready.register(context.waker());
        let failure = self.shared.state.lock().core.take_failure();
        let Some(received) = failure.map(Err).or_else(|| self.try_receive().map(Ok)) else {
            return Poll::Pending;
        };
        budget.made_progress();
        Poll::Ready(received)
    }

    /// Takes a prefetched record without waiting. Call it after [`receive`](Self::receive), which also reports errors,
    /// to collect a batch.
    #[must_use = "dropping the delivery releases the record"]
    pub fn try_receive(&mut self) -> Option<QueueDelivery> {
        let acquired = self.shared.state.lock().core.take(self.shared.client.now());
        self.shared.wake.notify_one();
        let acquired = acquired?;
        self.statistics.deliveries += 1;
        self.statistics.redeliveries += u64::from(acquired.delivery_count > 1);
        Some(QueueDelivery::new(Arc::clone(&self.shared), acquired))
    }

    /// Counters since the consumer was created.
    pub fn statistics(&self) -> QueueStatistics {
        QueueStatistics {
            buffered_records: self.shared.state.lock().core.buffered(),
            ..self.statistics
        }
    }

    /// Sends the outstanding acknowledgements, releases all other records and leaves the group. Deliveries that the
    /// program still holds lose their locks. Klamm does not count an attempt for the prefetched records; Kafka does.
    /// Dropping the consumer, or cancelling this call, does the same in the background, and blocks for at most 100 ms.
    ///
    /// # Errors
    /// An accept or reject that was still outstanding was not confirmed.
    pub async fn close(mut self) -> Result<(), AcknowledgeError> {
        self.begin_closing();
        (&mut self.task).await.unwrap_or(Err(AcknowledgeError::UNANSWERED))
    }

    fn begin_closing(&self) {
        self.shared.state.lock().core.close();
        self.shared.wake.notify_one();
    }
}

/// Yields the results of [`QueueConsumer::receive`], and ends after `deliveries_max` deliveries.
impl Stream for QueueConsumer {
    type Item = Result<QueueDelivery, QueueError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_receive(context)
            .map(|received| Some(received).filter(|received| !matches!(received, Err(QueueError::LimitReached))))
    }
}

impl Drop for QueueConsumer {
    fn drop(&mut self) {
        let (on_exit, exited) = std::sync::mpsc::channel();
        let mut state = self.shared.state.lock();
        let waits = state.core.buffered() > 0 && self.shared.client.is_in_background();
        state.on_exit = Some(on_exit);
        drop(state);
        self.begin_closing();
        if waits {
            crate::background::wait_for_exit(&exited);
        }
    }
}
