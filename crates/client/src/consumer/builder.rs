//! The builder of consumers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::core::Marking;
use super::{
    Assignor, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, GroupProtocol, IsolationLevel, OffsetReset,
    OffsetTracker,
};
use crate::builder::setters;
use crate::metadata::Creation;
use crate::{
    Client, Failure, ProcessError, Properties, PropertiesError, RetryConfig, RetrySetupError, RetryingConsumer,
};

/// The options that [`ConsumerConfig`] lacks.
#[derive(Clone, Copy)]
pub(super) struct Options {
    pub marking: Marking,
    pub creation: Creation,
}

/// Configures and creates a [`Consumer`] or a [`RetryingConsumer`]. The group's settings count only if
/// [`group`](Self::group) names one.
///
/// ```
/// use klamm_client::OffsetReset;
///
/// # fn example(client: klamm_client::Client) -> Result<(), klamm_client::GroupError> {
/// let builder = client.consumer_builder().group("billing").offset_reset(OffsetReset::Earliest);
/// let (mut consumer, tracker) = builder.build_tracked();
/// consumer.subscribe(["orders"])?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct ConsumerBuilder {
    pub(crate) client: Client,
    pub(crate) config: ConsumerConfig,
    pub(crate) group: GroupConfig,
    pub(crate) has_group: bool,
    options: Options,
}

impl Client {
    /// A builder of consumers, with the default settings.
    pub fn consumer_builder(&self) -> ConsumerBuilder {
        self.consumer_builder_with(ConsumerConfig::default())
    }

    pub(crate) fn consumer_builder_with(&self, mut config: ConsumerConfig) -> ConsumerBuilder {
        ConsumerBuilder {
            client: self.clone(),
            has_group: config.group.is_some(),
            group: config.group.take().unwrap_or_else(|| GroupConfig::new("")),
            config,
            options: Options {
                marking: Marking::NextPoll,
                creation: Creation::Allowed,
            },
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

    /// Kafka's `client.rack`. If the brokers have a rack-aware `replica.selector.class`, the consumer fetches from in-sync
    /// replicas in this rack. When such a replica fails, the consumer continues at the same offset on the leader. An empty
    /// string means no rack.
    pub fn rack(mut self, rack: impl Into<String>) -> ConsumerBuilder {
        self.group.client_rack = Some(rack.into());
        self
    }

    /// With `true`, commits include only the records that the program has passed to [`Consumer::store_offset`], like
    /// librdkafka's `enable.auto.offset.store=false`. By default, they include the records that were returned.
    ///
    /// Prefer [`build_tracked`](Self::build_tracked), which overrides this option.
    pub fn store_offsets_manually(mut self, is_manual: bool) -> ConsumerBuilder {
        self.options.marking = if is_manual { Marking::Stored } else { Marking::NextPoll };
        self
    }

    /// Whether subscribing to a missing topic, or assigning it, may create the topic. Default true, as in Java. The
    /// client's [`auto_create_topics`](crate::ClientBuilder::auto_create_topics) and the cluster must allow that too.
    pub fn auto_create_topics(mut self, is_allowed: bool) -> ConsumerBuilder {
        self.options.creation = if is_allowed {
            Creation::Allowed
        } else {
            Creation::Forbidden
        };
        self
    }

    /// Applies the consumer and group settings among these properties.
    ///
    /// # Errors
    /// A value is invalid, or asks for behaviour that this client lacks.
    pub fn properties(self, properties: &Properties) -> Result<ConsumerBuilder, PropertiesError> {
        properties.configure_consumer(self)
    }

    /// Reads as librdkafka does by default: only committed transactions, from the end if the group has no offset,
    /// with the range and round robin assignors, and without creating missing topics.
    pub fn librdkafka_defaults(self) -> ConsumerBuilder {
        self.isolation(IsolationLevel::ReadCommitted)
            .offset_reset(OffsetReset::Latest)
            .assignors([Assignor::Range, Assignor::RoundRobin])
            .auto_create_topics(false)
    }

    /// Creates a consumer without a subscription or assigned partitions. Use this without a group, or with transactions.
    ///
    /// If the consumer commits offsets itself, prefer [`build_tracked`](Self::build_tracked). This consumer counts a record as
    /// processed when the program asks for more records, commits or closes it. It therefore loses records that are processed
    /// concurrently, or whose failure is followed by `close`.
    pub fn build(self) -> Consumer {
        let rack = self.group.client_rack.clone();
        let group = self.has_group.then_some(self.group);
        Consumer::start(
            self.client,
            ConsumerConfig { group, ..self.config },
            rack.as_deref(),
            self.options,
        )
    }

    /// Creates a consumer whose commits never pass a record that the program has not marked as done.
    pub fn build_tracked(mut self) -> (Consumer, OffsetTracker) {
        self.options.marking = Marking::Tracked;
        let consumer = self.build();
        let shared = Arc::downgrade(&consumer.shared);
        (consumer, OffsetTracker { shared })
    }

    /// Creates a consumer that retries records and writes dead letters. Creates the dead-letter topics, too, if they
    /// don't exist yet, without a limit on the age of their records.
    ///
    /// `auto_commit_interval` says how often processed records are committed. Half of `buffer_memory` is for prefetching,
    /// and the other half for the records that wait for their turn.
    ///
    /// # Errors
    /// The builder has no group, or a dead-letter topic can't be created.
    pub async fn build_retrying<T: Into<Arc<str>>>(
        self,
        topics: impl IntoIterator<Item = T>,
        retries: RetryConfig,
    ) -> Result<RetryingConsumer, RetrySetupError> {
        let topics = topics.into_iter().map(Into::into).collect();
        RetryingConsumer::with_retries(self, topics, retries).await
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
    ///
    /// # Panics
    /// If `process` panics, the panic continues after the finished records are committed.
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
        let topics = topics.into_iter().map(Into::into).collect();
        RetryingConsumer::without_retries(self, topics)?
            .run(stop, process)
            .await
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
