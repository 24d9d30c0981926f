//! The public [`QueueConsumer`], a member of a share group (KIP-932). `core` makes the decisions, `task` carries them
//! out, `exchange` encodes the requests, and `records` decodes the batches.

mod config;
mod core;
mod delivery;
mod error;
mod exchange;
mod records;
mod task;

use std::sync::Arc;
use std::time::Duration;

use klamm_types::Uuid;
use tokio::task::JoinHandle;

pub use self::config::{AcquireMode, QueueConfig};
use self::core::{Core, CoreConfig, Outcome};
pub use self::delivery::{Confirmation, QueueDelivery};
pub use self::error::{AcknowledgeError, QueueError};
use self::exchange::Exchange;
use self::task::{Shared, Task};
use crate::client::Client;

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
        QueueConsumer::start(self.clone(), topics.into_iter().map(Into::into).collect(), config)
    }
}

impl QueueConsumer {
    fn start(client: Client, topics: Vec<String>, config: QueueConfig) -> Result<QueueConsumer, QueueError> {
        config.check(&topics)?;
        topics.iter().for_each(|topic| client.want_topic(topic));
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
            member_id,
        };
        let task = tokio::spawn(Task::new(Arc::clone(&shared), exchange).run());
        Ok(QueueConsumer { shared, task })
    }

    /// Waits for the next record. The call is cancel-safe: it takes a record only at the moment it returns.
    ///
    /// # Errors
    /// See [`QueueError`]. The consumer handles leader changes and broker restarts without an error.
    pub async fn receive(&mut self) -> Result<QueueDelivery, QueueError> {
        // A program that never has to wait must still let the background task send acknowledgements.
        tokio::task::consume_budget().await;
        loop {
            if let Some(failure) = self.shared.state.lock().core.take_failure() {
                return Err(failure);
            }
            if let Some(delivery) = self.try_receive() {
                return Ok(delivery);
            }
            self.shared.ready.notified().await;
        }
    }

    /// Takes a prefetched record without waiting. Call it after [`receive`](Self::receive), which also reports errors,
    /// to collect a batch.
    #[must_use = "dropping the delivery releases the record"]
    pub fn try_receive(&mut self) -> Option<QueueDelivery> {
        let acquired = self.shared.state.lock().core.take(self.shared.client.now());
        self.shared.wake.notify_one();
        Some(QueueDelivery::new(Arc::clone(&self.shared), acquired?))
    }

    /// Sends the outstanding acknowledgements, releases all other records and leaves the group. Deliveries that the
    /// program still holds lose their locks. Dropping the consumer does the same in the background.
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

impl Drop for QueueConsumer {
    fn drop(&mut self) {
        self.begin_closing();
    }
}
