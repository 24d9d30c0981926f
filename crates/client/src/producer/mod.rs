//! The producer. `core` makes the decisions, `task` carries them out.

mod builder;
mod config;
mod core;
mod error;
mod exchange;
mod fencing;
mod partitioner;
mod record;
mod task;
mod transaction;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_record::record_size;
use klamm_types::TraceContext;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use self::builder::Options;
use self::core::{AppendError, Core, CoreConfig, NewRecord};
use self::exchange::ExchangeConfig;
use self::record::Ticket;
use self::task::{Shared, Task};
use self::transaction::Coordinator;
use crate::client::Client;
use crate::metadata::{Interest, Topic};
use crate::statistics::ProducerStatistics;

pub use self::builder::ProducerBuilder;
pub use self::config::{Acks, Guarantee, ProducerConfig, ProducerConfigError};
pub use self::error::{Effect, ProduceError, SendError};
pub use self::fencing::FencingProducer;
pub use self::partitioner::{KeyHash, Partitioner, murmur2, partition_for_key};
pub use self::record::{Delivery, DeliveryFuture, ProducerRecord};
pub use self::transaction::{
    Recovery, Transaction, TransactionError, TransactionOutcome, TransactionalProducer, TransactionalProducerConfig,
};

/// A request that is unanswered for this long triggers a metadata refresh, to find a new leader.
const SLOW_AFTER: Duration = Duration::from_millis(250);
/// How long a former leader may still answer once a new one is known.
const ABANDON_AFTER: Duration = Duration::from_millis(20);

/// Sends records to any number of topics. Created by [`Client::producer_builder`] or [`Client::producer`].
///
/// [`send`](Producer::send) adds a record to a batch and returns a future for its delivery. It waits only while the
/// buffer is full or the topic is unknown. Records of one partition keep the order of the `send` calls. With the
/// default guarantee, retries never write a record twice.
///
/// Share it between tasks by reference or in an `Arc`. Call [`close`](Producer::close) at the end: dropping the
/// producer fails all undelivered records.
///
/// ```
/// use klamm_client::{Client, ProducerRecord};
///
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// let cluster = klamm_testkit::Cluster::start().await?;
/// let client = Client::builder(cluster.bootstrap()).connect().await?;
/// let producer = client.producer_builder().build()?;
/// let delivery = producer.send(ProducerRecord::to("orders").key("customer-7").value("one apple")).await?;
/// let delivered = delivery.await?;
/// println!("partition {}, offset {}", delivered.partition, delivered.offset);
/// producer.close().await;
/// # cluster.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Producer {
    client: Client,
    shared: Arc<Shared>,
    task: Option<JoinHandle<()>>,
    config: ProducerConfig,
    options: Options,
    interest: Mutex<Interest>,
}

impl Drop for Producer {
    fn drop(&mut self) {
        // The task sees the flag, fails all undelivered records and ends.
        self.shared.closed.store(true, Ordering::Release);
        self.shared.wake.notify_one();
    }
}

impl Producer {
    pub(crate) fn start(client: Client, config: ProducerConfig) -> Result<Producer, ProducerConfigError> {
        Producer::start_with(client, config, None)
    }

    /// `coordinator`: that of a transactional producer.
    fn start_with(
        client: Client,
        config: ProducerConfig,
        coordinator: Option<Arc<Coordinator>>,
    ) -> Result<Producer, ProducerConfigError> {
        config.validate()?;
        let core_config = CoreConfig {
            acks: config.acks,
            guarantee: config.guarantee,
            compression: config.compression,
            level: config.compression_level,
            batch_size: config.batch_size,
            linger: config.linger,
            request_size_max: config.request_size_max,
            delivery_timeout: config.delivery_timeout,
            retry_backoff: client.config().retry_backoff,
            in_flight_max: config.in_flight_max,
            slow_after: SLOW_AFTER,
            abandon_after: ABANDON_AFTER,
            seed: rand::random(),
        };
        let shared = Arc::new(Shared::new(
            Core::new(core_config, client.cluster()),
            config.buffer_memory,
        ));
        let exchange = ExchangeConfig {
            acks: config.acks.code(),
            request_timeout: client.config().request_timeout,
        };
        let task = Task::new(client.clone(), Arc::clone(&shared), exchange, coordinator);
        let task = tokio::spawn(task.run());
        Ok(Producer {
            options: Options::default(),
            interest: Mutex::new(client.interest()),
            client,
            shared,
            task: Some(task),
            config,
        })
    }

    fn set_options(&mut self, options: Options) {
        self.shared.core().sticky_time_max = options.sticky_time_max.unwrap_or(Duration::MAX);
        self.shared.core().resends_valid_records = options.resends_valid_records;
        self.options = options;
    }

    /// Adds a record to a batch. The returned future resolves when the record is acknowledged or has failed. Dropping
    /// it does not stop the delivery.
    ///
    /// Waits up to `max_block` for the topic's metadata and for space in the buffer. If the future of `send` itself is
    /// dropped before it completes, nothing is sent.
    ///
    /// # Errors
    /// The record was not accepted: its topic or partition does not exist, it is too large, the buffer stayed full, or
    /// the producer is closed, for example because its runtime has shut down.
    pub async fn send(&self, record: ProducerRecord) -> Result<DeliveryFuture, SendError> {
        // Lets other tasks run if the caller does nothing but send. Nothing waits once the record is in a batch, or a
        // cancelled call could still send it.
        tokio::task::coop::consume_budget().await;
        let record = self.traced(record);
        let topic = self.topic(&record.topic).await?;
        let record = self.partitioned(record, &topic);
        let size = self.reserve(&record).await?;
        self.append(&topic, &record, size)
    }

    fn traced(&self, record: ProducerRecord) -> ProducerRecord {
        let is_traced = || record.headers.iter().any(|header| header.key == TraceContext::HEADER);
        match self
            .options
            .trace_context
            .as_ref()
            .filter(|_| !is_traced())
            .and_then(|current| current())
        {
            Some(context) => record.trace_context(context),
            None => record,
        }
    }

    fn partitioned(&self, mut record: ProducerRecord, topic: &Topic) -> ProducerRecord {
        if let (None, Some(partitioner)) = (record.partition, &self.options.partitioner) {
            record.partition = partitioner.partition(&record, topic);
        }
        record
    }

    /// Adds a record, for which `size` bytes are reserved, to a batch. Separate from `send`, so that this work is compiled
    /// here and not in the caller's crate.
    fn append(&self, topic: &Arc<Topic>, record: &ProducerRecord, size: usize) -> Result<DeliveryFuture, SendError> {
        let timestamp = record.timestamp.unwrap_or_else(|| std::time::SystemTime::now().into());
        let new = NewRecord {
            partition: record.partition,
            hashes_key: self.options.partitioner.is_none(),
            timestamp,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &record.headers,
        };
        let mut core = self.shared.core();
        // The task sets the flag before it takes the lock for the last time.
        if self.shared.closed.load(Ordering::Acquire) {
            return Err(SendError::Closed);
        }
        let topic_count = core.topic_count();
        let appended = core.append(self.client.now(), topic, new, Ticket::new);
        let is_new_topic = core.topic_count() > topic_count;
        drop(core);
        if is_new_topic {
            self.interest.lock().add(&topic.name);
        }
        let appended = match appended {
            Ok(appended) => appended,
            Err(failure) => {
                self.shared.memory.add_permits(size);
                return Err(refusal(failure, topic));
            }
        };
        if appended.wake {
            self.shared.wake.notify_one();
        }
        let name = Arc::clone(&topic.name);
        Ok(DeliveryFuture::new(
            &appended.ticket,
            name,
            appended.partition,
            appended.index,
            timestamp,
        ))
    }

    async fn topic(&self, name: &str) -> Result<Arc<Topic>, SendError> {
        if let Some(topic) = self.client.cluster().topic(name) {
            return Ok(Arc::clone(topic));
        }
        self.client
            .wait_for_topic(name, self.config.max_block)
            .await
            .map_err(SendError::Topic)
    }

    /// Reserves buffer memory for the record. It is released when the record's batch is resolved.
    async fn reserve(&self, record: &ProducerRecord) -> Result<usize, SendError> {
        let size = record_size(record.key.as_deref(), record.value.as_deref(), &record.headers);
        let size_max = self.config.request_size_max;
        let permits = match u32::try_from(size) {
            Ok(permits) if size <= size_max => permits,
            _ => return Err(SendError::TooLarge { size, size_max }),
        };
        if let Ok(permit) = self.shared.memory.try_acquire_many(permits) {
            permit.forget();
            return Ok(size);
        }
        let waiting = Waiting::begin(&self.shared.waiting);
        self.shared.wake.notify_one();
        let waited = self.config.max_block;
        let acquired = tokio::time::timeout(waited, self.shared.memory.acquire_many(permits)).await;
        drop(waiting);
        match acquired {
            Ok(Ok(permit)) => {
                permit.forget();
                Ok(size)
            }
            Ok(Err(_)) => Err(SendError::Closed),
            Err(_) => Err(SendError::BufferFull { waited }),
        }
    }

    /// Counters since the producer was created.
    pub fn statistics(&self) -> ProducerStatistics {
        let core = self.shared.core();
        ProducerStatistics {
            records_accepted: core.records_accepted,
            records_delivered: self.shared.records_delivered.load(Ordering::Relaxed),
            records_failed: self.shared.records_failed.load(Ordering::Relaxed),
            requests: core.requests_sent,
            batches_retried: core.batches_retried,
            buffered_bytes: self
                .config
                .buffer_memory
                .saturating_sub(self.shared.memory.available_permits()),
        }
    }

    /// Sends all accepted records without lingering. Returns when each is delivered or has failed. Cancelling the call
    /// does not stop the deliveries.
    pub async fn flush(&self) {
        let tickets = self.shared.core().flush();
        self.shared.wake.notify_one();
        join_all(tickets.into_iter().map(Ticket::ended)).await;
    }

    /// Delivers all accepted records and stops the producer. Takes at most `delivery_timeout`. The call is not
    /// cancel-safe: cancelling it drops the producer, which fails the undelivered records.
    pub async fn close(mut self) {
        self.flush().await;
        self.shared.closed.store(true, Ordering::Release);
        self.shared.wake.notify_one();
        if let Some(task) = self.task.take() {
            let _ = task.await;
        }
    }
}

/// Counts a caller that waits for buffer memory, also if its call is cancelled.
struct Waiting<'a>(&'a AtomicUsize);

impl Waiting<'_> {
    fn begin(count: &AtomicUsize) -> Waiting<'_> {
        count.fetch_add(1, Ordering::Relaxed);
        Waiting(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn refusal(failure: AppendError, topic: &Topic) -> SendError {
    match failure {
        AppendError::UnknownPartition(partition) => SendError::UnknownPartition {
            topic: Arc::clone(&topic.name),
            partition,
            count: topic.partitions.len(),
        },
        AppendError::Build(cause) => SendError::Build(cause),
    }
}
