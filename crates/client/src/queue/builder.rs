//! The builder of queue consumers.

use std::fmt;
use std::time::Duration;

use super::{AcquireMode, QueueConfig, QueueConsumer, QueueError};
use crate::builder::setters;
use crate::{Client, Properties, PropertiesError};

/// Configures and creates a [`QueueConsumer`].
///
/// ```
/// # fn example(client: klamm_client::Client) -> Result<(), klamm_client::QueueError> {
/// let mut queue = client.queue_consumer_builder("encoders").prefetch_records_max(1).build();
/// queue.subscribe(["videos"])?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct QueueConsumerBuilder {
    client: Client,
    config: QueueConfig,
}

impl Client {
    /// A builder of members of this share group, with the default settings. Share groups need Klamm, or Kafka 4.2 or later.
    pub fn queue_consumer_builder(&self, group_id: impl Into<String>) -> QueueConsumerBuilder {
        QueueConsumerBuilder {
            client: self.clone(),
            config: QueueConfig::new(group_id),
        }
    }

    /// Creates a queue consumer and subscribes it. Prefer [`Client::queue_consumer_builder`].
    ///
    /// # Errors
    /// As for [`QueueConsumer::subscribe`].
    pub fn queue_consumer(
        &self,
        topics: impl IntoIterator<Item = impl Into<String>>,
        config: QueueConfig,
    ) -> Result<QueueConsumer, QueueError> {
        let mut consumer = QueueConsumer::new(self, config);
        consumer.subscribe(topics.into_iter().map(Into::<String>::into))?;
        Ok(consumer)
    }
}

impl QueueConsumerBuilder {
    setters!(QueueConfig in config:
        prefetch_records_max: usize,
        acquire_mode: AcquireMode,
        deliveries_max: Option<u64>,
        fetch_bytes_max: usize,
        buffer_memory: usize,
        fetch_wait_max: Duration,
        decompressed_bytes_max: usize,
    );

    /// Replaces the share group.
    pub fn group(mut self, group_id: impl Into<String>) -> QueueConsumerBuilder {
        self.config.group_id = group_id.into();
        self
    }

    /// Applies `group.id`, `max.poll.records` (as `prefetch_records_max`), `share.acquire.mode`, `fetch.max.bytes`,
    /// `fetch.max.wait.ms` and `queued.max.messages.kbytes`. The start offset and the isolation level are settings of the
    /// group, which the cluster stores.
    ///
    /// # Errors
    /// A value is invalid, or `share.acknowledgement.mode` is `implicit`.
    pub fn properties(self, properties: &Properties) -> Result<QueueConsumerBuilder, PropertiesError> {
        properties.configure_queue(self)
    }

    /// Creates a consumer without a subscription. [`QueueConsumer::subscribe`] checks the settings.
    pub fn build(self) -> QueueConsumer {
        QueueConsumer::new(&self.client, self.config)
    }
}

impl fmt::Debug for QueueConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueueConsumerBuilder")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}
