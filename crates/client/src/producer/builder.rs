//! The builder of producers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use klamm_record::{Compression, CompressionLevel};
use klamm_types::TraceContext;

use super::{
    Acks, Guarantee, KeyHash, Partitioner, Producer, ProducerConfig, ProducerConfigError, TransactionError,
    TransactionalProducer, TransactionalProducerConfig,
};
use crate::builder::setters;
use crate::{Client, Properties, PropertiesError};

/// The options that [`ProducerConfig`] lacks.
#[derive(Clone, Default)]
pub(super) struct Options {
    pub partitioner: Option<Arc<dyn Partitioner>>,
    pub sticky_time_max: Option<Duration>,
    pub resends_valid_records: bool,
    pub waits_out_throttling: bool,
    pub trace_context: Option<Arc<dyn Fn() -> Option<TraceContext> + Send + Sync>>,
}

/// Configures and creates a [`Producer`] or a [`TransactionalProducer`].
///
/// ```
/// use klamm_client::{Compression, KeyHash};
///
/// # fn example(client: klamm_client::Client) -> Result<(), klamm_client::ProducerConfigError> {
/// let producer = client.producer_builder().compression(Compression::Zstd).partitioner(KeyHash::Crc32).build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct ProducerBuilder {
    client: Client,
    pub(crate) config: ProducerConfig,
    transaction_timeout: Option<Duration>,
    options: Options,
}

impl Client {
    /// A builder of producers, with the default settings.
    pub fn producer_builder(&self) -> ProducerBuilder {
        ProducerBuilder {
            client: self.clone(),
            config: ProducerConfig::default(),
            transaction_timeout: None,
            options: Options::default(),
        }
    }
}

impl ProducerBuilder {
    setters!(ProducerConfig in config:
        acks: Acks,
        guarantee: Guarantee,
        compression: Compression,
        compression_level: CompressionLevel,
        batch_size: usize,
        linger: Duration,
        request_size_max: usize,
        buffer_memory: usize,
        max_block: Duration,
        delivery_timeout: Duration,
        in_flight_max: usize,
    );

    /// Applies the producer settings among these properties. `transactional.id` is an error, because
    /// [`build_transactional`](Self::build_transactional) takes that id.
    ///
    /// # Errors
    /// A value is invalid, or asks for behaviour that this client lacks.
    pub fn properties(self, properties: &Properties) -> Result<ProducerBuilder, PropertiesError> {
        properties.configure_producer(self)
    }

    /// Places and batches records as librdkafka does by default: [`KeyHash::Crc32`], a `sticky_time_max` of 10 ms, and a
    /// linger of 5 ms. The producer stays idempotent.
    pub fn librdkafka_defaults(self) -> ProducerBuilder {
        self.partitioner(KeyHash::Crc32)
            .sticky_time_max(Duration::from_millis(10))
            .linger(Duration::from_millis(5))
    }

    /// Default [`KeyHash::Murmur2`], as in Java.
    pub fn partitioner(mut self, partitioner: impl Partitioner) -> ProducerBuilder {
        self.options.partitioner = Some(Arc::new(partitioner));
        self
    }

    /// The longest time for which records without a key go to one partition. By default, the partition changes only after
    /// `batch_size` bytes, as in Java.
    pub fn sticky_time_max(mut self, time: Duration) -> ProducerBuilder {
        self.options.sticky_time_max = Some(time);
        self
    }

    /// When a broker refuses a batch and names its invalid records, fails only those records and sends the others again, in
    /// order. By default the whole batch fails, as in Java. Transactions ignore this option.
    pub fn resend_valid_records(mut self, resend: bool) -> ProducerBuilder {
        self.options.resends_valid_records = resend;
        self
    }

    /// Restarts the delivery timeout whenever a broker's throttle time ends, so that a quota delays records but never fails
    /// them. Records that are being retried after an error still time out. By default the throttle time counts, as in Java.
    pub fn wait_out_throttling(mut self, wait: bool) -> ProducerBuilder {
        self.options.waits_out_throttling = wait;
        self
    }

    /// Calls `current` in the sender's task for each record without a `traceparent` header, and adds that header.
    pub fn trace_context(
        mut self,
        current: impl Fn() -> Option<TraceContext> + Send + Sync + 'static,
    ) -> ProducerBuilder {
        self.options.trace_context = Some(Arc::new(current));
        self
    }

    /// See [`TransactionalProducerConfig::transaction_timeout`].
    pub fn transaction_timeout(mut self, timeout: Duration) -> ProducerBuilder {
        self.transaction_timeout = Some(timeout);
        self
    }

    /// # Errors
    /// The settings are out of range or contradict each other.
    pub fn build(self) -> Result<Producer, ProducerConfigError> {
        let mut producer = self.client.producer(self.config)?;
        producer.set_options(self.options);
        Ok(producer)
    }

    /// Creates a producer that writes in transactions. Aborts the transaction that an earlier producer with this id has left
    /// open, and fences that producer. Read the group's committed offsets only after this.
    ///
    /// # Errors
    /// The settings are invalid, the cluster refuses the producer, or no coordinator answered within `api_timeout`.
    pub async fn build_transactional(
        self,
        transactional_id: impl Into<String>,
    ) -> Result<TransactionalProducer, TransactionError> {
        let mut config = TransactionalProducerConfig::new(transactional_id);
        config.transaction_timeout = self.transaction_timeout.unwrap_or(config.transaction_timeout);
        config.producer = self.config;
        let mut producer = self.client.transactional_producer(config).await?;
        producer.set_options(self.options);
        Ok(producer)
    }
}

impl fmt::Debug for ProducerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProducerBuilder")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}
