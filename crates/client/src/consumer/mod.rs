//! The public [`Consumer`]: assignment, positions and polling for records. `core` makes the decisions, `task` carries
//! them out, and `reader` returns the records. The program assigns the partitions, or `group` does, for consumers that
//! share them.

mod builder;
mod config;
mod core;
mod ends;
mod error;
pub(crate) mod group;
mod offsets;
mod once;
mod reader;
mod receiving;
mod record;
mod requests;
mod task;
mod tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{HighWatermark, LogStartOffset, Offset, PartitionId};
use tokio::task::JoinHandle;

use self::builder::Options;
use self::core::{Core, CoreConfig, Marking};
use self::group::Group;
use self::reader::Reader;
use self::requests::ExchangeConfig;
use self::task::{Shared, Task};
use self::tracker::OverlapWatch;
use crate::client::Client;
use crate::metadata::{Creation, Interest};
use crate::runtime;
use crate::statistics::{ConsumerStatistics, PartitionStatistics};

pub use self::builder::ConsumerBuilder;
pub use self::config::{ConsumerConfig, GroupConfig, GroupProtocol, IsolationLevel, OffsetReset, Start};
pub use self::error::{CommitError, ConsumeError, GroupError, Obstacle};
pub use self::group::{
    Assigned, Assignor, CommittedOffset, GroupMembership, PendingCommit, RebalanceListener, Revoked,
};
pub use self::once::FetchedRecords;
pub use self::record::{ConsumerRecord, TopicPartition};
pub use self::tracker::OffsetTracker;

/// A fetch that is overdue by this much triggers a metadata refresh, in case the partition has a new leader.
const OVERDUE_AFTER: Duration = Duration::from_millis(200);
/// Lower limit of the retry back-off, so that retries do not spin.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Reads records from its assigned partitions, chosen by the program or by a consumer group. Created by
/// [`Client::consumer_builder`]. In a group, use the builder's [`build_tracked`](ConsumerBuilder::build_tracked), so that
/// commits include only the records that the program has finished.
///
/// The consumer prefetches in the background, up to `buffer_memory`. [`poll`](Consumer::poll) returns prefetched
/// records: those of one partition in offset order, each once. A partition's position is the offset after the last
/// record returned. Besides `poll`, only the program can change it, or `offset_reset` if it is set. The consumer keeps
/// working through leader changes and broker restarts.
///
/// ```
/// use std::time::Duration;
/// use klamm_client::{Client, Start};
///
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// let cluster = klamm_testkit::Cluster::start().await?;
/// let client = Client::builder(cluster.bootstrap()).connect().await?;
/// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
/// # client.producer_builder().build()?.send(order).await?.await?;
/// let mut consumer = client.consumer_builder().build();
/// consumer.assign_topic("orders", Start::Earliest).await?;
/// let ends = consumer.end_offsets().await?;
/// while !consumer.has_reached(&ends) {
///     for record in consumer.poll(Duration::from_millis(500)).await? {
///         println!("{}-{} at {}: {:?}", record.topic, record.partition, record.offset, record.value);
///     }
/// }
/// # cluster.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Consumer {
    client: Client,
    config: ConsumerConfig,
    shared: Arc<Shared>,
    reader: Reader,
    /// The records that the current call is about to return.
    collected: Vec<ConsumerRecord>,
    records_returned: u64,
    bytes_returned: u64,
    /// In the topics that the program has assigned.
    interest: Interest,
    group: Option<Group>,
    creation: Creation,
    /// Set while auto-commit relies on the program to process one record at a time.
    overlaps: Option<OverlapWatch>,
    task: JoinHandle<()>,
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Consumer {
    fn start(client: Client, mut config: ConsumerConfig, rack: Option<&str>, options: Options) -> Consumer {
        let rack: Option<Arc<str>> = rack.filter(|rack| !rack.is_empty()).map(Arc::from);
        if let Some(group) = &mut config.group {
            group.client_rack = rack.as_deref().map(str::to_owned);
        }
        let core_config = CoreConfig {
            isolation: config.isolation,
            offset_reset: config.offset_reset,
            buffer_memory: config.buffer_memory,
            fetch_bytes_max: config.fetch_bytes_max,
            partition_fetch_bytes_max: config.partition_fetch_bytes_max,
            retry_backoff: client.config().retry_backoff.max(PAUSE_MIN),
            unavailable_after: client.config().api_timeout,
            slow_after: config.fetch_wait_max.saturating_add(OVERDUE_AFTER),
        };
        let exchange = ExchangeConfig {
            rack,
            isolation: config.isolation,
            bytes_min: config.fetch_bytes_min,
            wait_max: config.fetch_wait_max,
            request_timeout: client.config().request_timeout,
        };
        let mut core = Core::new(core_config, client.cluster());
        core.marking = options.marking;
        core.commits_by_itself = config
            .group
            .as_ref()
            .is_some_and(|group| group.auto_commit_interval.is_some());
        let overlaps = (core.commits_by_itself && core.marking == Marking::NextPoll).then(OverlapWatch::default);
        let shared = Arc::new(Shared::new(core));
        let task = runtime::spawn(Task::new(client.clone(), Arc::clone(&shared), exchange).run());
        let reader = Reader::new(config.decompressed_bytes_max);
        let group = config.group.clone().map(|group| Group::start(&client, group, &shared));
        Consumer {
            collected: Vec::new(),
            records_returned: 0,
            bytes_returned: 0,
            interest: client.interest(),
            client,
            config,
            shared,
            reader,
            group,
            creation: options.creation,
            overlaps,
            task,
        }
    }

    /// Adds partitions, each with its starting position. A partition that is already assigned restarts from the new
    /// position; all others stay as they are. If a partition does not exist, [`poll`](Consumer::poll) reports it.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # client.admin().create_topic(klamm_client::admin::NewTopic::new("returns").partitions(2)).await?;
    /// use klamm_client::{Offset, Start, TopicPartition};
    ///
    /// let mut consumer = client.consumer_builder().build();
    /// consumer.assign([
    ///     (TopicPartition::new("orders", 0), Start::Earliest),
    ///     (TopicPartition::new("returns", 1), Start::Offset(Offset(0))),
    /// ]);
    /// let record = consumer.recv().await?;
    /// println!("{:?}", record.key);
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, Start)>) {
        let partitions: Vec<_> = partitions.into_iter().collect();
        let mut has_new_topic = false;
        for (partition, _) in &partitions {
            has_new_topic |= self.interest.add_with(&partition.topic, self.creation);
        }
        self.shared.core().assign(partitions);
        if has_new_topic {
            let assigned: BTreeSet<_> = self.assignment().into_iter().map(|partition| partition.topic).collect();
            self.interest.retain(|topic| assigned.contains(topic));
        }
        self.shared.wake.notify_one();
    }

    /// Adds all current partitions of a topic and returns their number.
    ///
    /// # Errors
    /// [`ConsumeError::Topic`] if the topic does not appear within the client's `api_timeout`.
    pub async fn assign_topic(&mut self, topic: &str, start: Start) -> Result<usize, ConsumeError> {
        let partitions = self.partitions_of(topic).await?;
        let count = partitions.len();
        self.assign(partitions.into_iter().map(|partition| (partition, start)));
        Ok(count)
    }

    async fn partitions_of(&self, topic: &str) -> Result<Vec<TopicPartition>, ConsumeError> {
        let lookup = self
            .client
            .wait_for_topic(topic, self.client.config().api_timeout, self.creation);
        let found = lookup.await.map_err(|cause| ConsumeError::Topic(Arc::new(cause)))?;
        let partition = |id: PartitionId| TopicPartition {
            topic: Arc::clone(&found.name),
            partition: id,
        };
        Ok(found.partitions.iter().map(|state| partition(state.id)).collect())
    }

    /// Stops reading a partition and forgets its position. Does nothing if the partition is not assigned.
    pub fn unassign(&mut self, partition: &TopicPartition) {
        self.shared.core().unassign(partition);
        self.shared.wake.notify_one();
    }

    /// Removes all partitions from the assignment.
    pub fn unassign_all(&mut self) {
        for partition in self.assignment() {
            self.unassign(&partition);
        }
    }

    /// Moves a partition's position. This also restarts a partition that an error has stopped.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let mut consumer = client.consumer_builder().build();
    /// # consumer.assign_topic("orders", klamm_client::Start::Earliest).await?;
    /// use std::time::Duration;
    /// use klamm_client::{ConsumeError, Start};
    ///
    /// match consumer.poll(Duration::from_secs(1)).await {
    ///     Err(ConsumeError::OffsetOutOfRange { partition, .. }) => consumer.seek(&partition, Start::Earliest)?,
    ///     Err(failure) if !failure.is_retriable() => return Err(failure.into()),
    ///     Err(_) | Ok(_) => {}
    /// }
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn seek(&mut self, partition: &TopicPartition, to: Start) -> Result<(), ConsumeError> {
        let known = self.shared.core().seek(partition, to);
        self.changed(partition, known)
    }

    /// Stops returning records of a partition until it is resumed. Its prefetched records are dropped, so that they do
    /// not use memory that other partitions need; its position stays.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let mut consumer = client.consumer_builder().build();
    /// # consumer.assign_topic("orders", klamm_client::Start::Earliest).await?;
    /// let behind = |partition: &klamm_client::TopicPartition| consumer.lag(partition).is_some_and(|lag| lag > 10_000);
    /// if let Some(partition) = consumer.assignment().into_iter().find(behind) {
    ///     consumer.pause(&partition)?;
    ///     // ... and later:
    ///     consumer.resume(&partition)?;
    /// }
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<(), ConsumeError> {
        let known = self.shared.core().pause(partition);
        self.changed(partition, known)
    }

    /// Resumes a paused partition. Does nothing if it is not paused.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<(), ConsumeError> {
        let known = self.shared.core().resume(partition);
        self.changed(partition, known)
    }

    fn changed(&self, partition: &TopicPartition, known: bool) -> Result<(), ConsumeError> {
        self.shared.wake.notify_one();
        if known {
            Ok(())
        } else {
            Err(ConsumeError::NotAssigned {
                partition: partition.clone(),
            })
        }
    }

    /// The assigned partitions, in order.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared.core().assignment()
    }

    /// The assigned partitions that are paused, in order.
    pub fn paused(&self) -> Vec<TopicPartition> {
        self.shared.core().paused()
    }

    /// The offset after the last record returned, or the starting offset if none was returned yet. `None` while the
    /// starting offset is being looked up, or if the partition is not assigned.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.shared.core().position(partition)
    }

    /// The positions of all assigned partitions whose position is known.
    pub fn positions(&self) -> BTreeMap<TopicPartition, Offset> {
        let core = self.shared.core();
        let known = |partition: TopicPartition| Some((partition.clone(), core.position(&partition)?));
        core.assignment().into_iter().filter_map(known).collect()
    }

    /// The high watermark from the leader's last fetch response: records below it were readable then. With
    /// [`IsolationLevel::ReadCommitted`](crate::IsolationLevel), reading may stop earlier, at the first open
    /// transaction.
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<HighWatermark> {
        self.shared.core().high_watermark(partition)
    }

    /// The log start offset from the leader's last fetch response; `None` also if the leader did not send one.
    pub fn log_start_offset(&self, partition: &TopicPartition) -> Option<LogStartOffset> {
        self.shared.core().log_start_offset(partition)
    }

    /// The number of offsets between the position and the end of the readable records, as of the leader's last fetch
    /// response. It can exceed the number of records: transaction markers take offsets, and compaction leaves gaps.
    pub fn lag(&self, partition: &TopicPartition) -> Option<u64> {
        self.shared.core().lag(partition)
    }

    /// Counters since the consumer was created, and the state of each assigned partition.
    pub fn statistics(&self) -> ConsumerStatistics {
        let assignments = self.group.as_ref().map_or(0, Group::assignments);
        let core = self.shared.core();
        let describe = |key: TopicPartition| {
            let (position, high_watermark, lag) = (core.position(&key), core.high_watermark(&key), core.lag(&key));
            (
                key,
                PartitionStatistics {
                    position,
                    high_watermark,
                    lag,
                },
            )
        };
        ConsumerStatistics {
            records: self.records_returned,
            bytes: self.bytes_returned,
            buffered_bytes: core.buffered_bytes(),
            assignments,
            unfinished_records: core.unfinished.count(),
            partitions: core.assignment().into_iter().map(describe).collect(),
        }
    }
}
