//! The builder of consumers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{
    Assignor, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, GroupProtocol, IsolationLevel, OffsetReset,
};
use crate::builder::setters;
use crate::{
    Client, Failure, ProcessError, Properties, PropertiesError, RetryConfig, RetrySetupError, RetryingConsumer,
};

/// Configures and creates a [`Consumer`] or a [`RetryingConsumer`]. The group's settings count only if
/// [`group`](Self::group) names one.
///
/// ```
/// use klamm_client::OffsetReset;
///
/// # fn example(client: klamm_client::Client) -> Result<(), klamm_client::GroupError> {
/// let mut consumer = client.consumer_builder().group("billing").offset_reset(OffsetReset::Earliest).build();
/// consumer.subscribe(["orders"])?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct ConsumerBuilder {
    client: Client,
    pub(crate) config: ConsumerConfig,
    pub(crate) group: GroupConfig,
    has_group: bool,
    stores_manually: bool,
}

impl Client {
    /// A builder of consumers, with the default settings.
    pub fn consumer_builder(&self) -> ConsumerBuilder {
        ConsumerBuilder {
            client: self.clone(),
            config: ConsumerConfig::default(),
            group: GroupConfig::new(""),
            has_group: false,
            stores_manually: false,
        }
    }
}

impl ConsumerBuilder {
    setters!(ConsumerConfig in config:
        offset_reset: OffsetReset,
        isolation: IsolationLevel,
        buffer_memory: usize,
        fetch_bytes_max: usize,
        partition_fetch_bytes_max: usize,
        fetch_bytes_min: usize,
        fetch_wait_max: Duration,
        poll_records_max: usize,
        decompressed_bytes_max: usize,
    );

    setters!(GroupConfig in group:
        group_protocol: GroupProtocol,
        session_timeout: Duration,
        heartbeat_interval: Duration,
        max_poll_interval: Duration,
        auto_commit_interval: Option<Duration>,
    );

    /// The consumer group in which to share partitions and commit offsets.
    pub fn group(mut self, group_id: impl Into<String>) -> ConsumerBuilder {
        (self.group.group_id, self.has_group) = (group_id.into(), true);
        self
    }

    /// See [`GroupConfig::group_instance_id`].
    pub fn group_instance_id(mut self, id: impl Into<String>) -> ConsumerBuilder {
        self.group.group_instance_id = Some(id.into());
        self
    }

    /// See [`GroupConfig::assignors`].
    pub fn assignors(mut self, assignors: impl IntoIterator<Item = Assignor>) -> ConsumerBuilder {
        self.group.assignors = assignors.into_iter().collect();
        self
    }

    /// See [`GroupConfig::group_remote_assignor`].
    pub fn group_remote_assignor(mut self, name: impl Into<String>) -> ConsumerBuilder {
        self.group.group_remote_assignor = Some(name.into());
        self
    }

    /// See [`Client::consumer_in_rack`].
    pub fn rack(mut self, rack: impl Into<String>) -> ConsumerBuilder {
        self.group.client_rack = Some(rack.into());
        self
    }

    /// With `true`, commits include only the records that the program has passed to [`Consumer::store_offset`], like
    /// librdkafka's `enable.auto.offset.store=false`. By default, they include the records that were returned.
    pub fn store_offsets_manually(mut self, is_manual: bool) -> ConsumerBuilder {
        self.stores_manually = is_manual;
        self
    }

    /// Applies the consumer and group settings among these properties.
    ///
    /// # Errors
    /// A value is invalid, or asks for behaviour that this client lacks.
    pub fn properties(self, properties: &Properties) -> Result<ConsumerBuilder, PropertiesError> {
        properties.configure_consumer(self)
    }

    /// Reads as librdkafka does by default: only committed transactions, from the end if the group has no offset, and
    /// with the range and round robin assignors.
    pub fn librdkafka_defaults(self) -> ConsumerBuilder {
        self.isolation(IsolationLevel::ReadCommitted)
            .offset_reset(OffsetReset::Latest)
            .assignors([Assignor::Range, Assignor::RoundRobin])
    }

    /// Creates a consumer without a subscription or assigned partitions.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn build(self) -> Consumer {
        let (rack, stores_manually) = (self.group.client_rack.clone(), self.stores_manually);
        let (client, config) = self.into_parts();
        let mut consumer = Consumer::start(client, config, rack.as_deref());
        if stores_manually {
            consumer.store_offsets_manually();
        }
        consumer
    }

    /// Creates a consumer that retries records and writes dead letters, as [`Client::retrying_consumer`] does.
    ///
    /// # Errors
    /// As for [`Client::retrying_consumer`].
    pub async fn build_retrying<T: Into<Arc<str>>>(
        self,
        topics: impl IntoIterator<Item = T>,
        retries: RetryConfig,
    ) -> Result<RetryingConsumer, RetrySetupError> {
        let (client, config) = self.into_parts();
        client.retrying_consumer(topics, config, retries).await
    }

    /// Calls `process` for each record of the topics, until `stop` is ready or a call fails. Partitions are processed
    /// concurrently, and the records of one partition in order. An offset is committed only after its record has been
    /// processed, and a rebalance waits for the records in progress. [`RetryingConsumer::run`] has the details.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::ProcessError> {
    /// let stop = async { tokio::signal::ctrl_c().await.unwrap_or_default() };
    /// let builder = client.consumer_builder().group("billing").offset_reset(klamm_client::OffsetReset::Earliest);
    /// builder.process(["orders"], stop, |order| async move {
    ///     tokio::fs::write("bill.txt", order.value.unwrap_or_default()).await?;
    ///     Ok(())
    /// }).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ProcessError::Failed`] after the first failure: the group's offset then stays at that record.
    pub async fn process<T, F, R>(
        self,
        topics: impl IntoIterator<Item = T>,
        stop: impl Future<Output = ()>,
        process: F,
    ) -> Result<(), ProcessError>
    where
        T: Into<Arc<str>>,
        F: Fn(ConsumerRecord) -> R,
        R: Future<Output = Result<(), Failure>>,
    {
        let (client, config) = self.into_parts();
        let topics = topics.into_iter().map(Into::into).collect();
        RetryingConsumer::without_retries(&client, topics, config)?
            .run(stop, process)
            .await
    }

    fn into_parts(self) -> (Client, ConsumerConfig) {
        let group = self.has_group.then_some(self.group);
        (self.client, ConsumerConfig { group, ..self.config })
    }
}

impl fmt::Debug for ConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerBuilder")
            .field("config", &self.config)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
