//! The producer. `core` makes the decisions, `task` carries them out.

mod builder;
mod config;
mod core;
mod error;
mod exchange;
mod failures;
mod fencing;
mod partitioner;
mod record;
mod task;
mod transaction;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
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
use crate::metadata::{Creation, Interest, Topic};
use crate::runtime;
use crate::statistics::ProducerStatistics;

pub use self::builder::ProducerBuilder;
pub use self::config::{Acks, Guarantee, ProducerConfig, ProducerConfigError};
pub use self::error::{Effect, FlushError, ProduceError, SendError};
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

/// Sends records to any number of topics. Created by [`Client::producer_builder`].
///
/// [`send`](Producer::send) adds a record to a batch and returns a future for its delivery. It waits only while the
/// buffer is full or the topic is unknown. Records of one partition keep the order of the `send` calls. With the
/// default guarantee, retries never write a record twice.
///
/// Give each task a clone: clones are cheap, and share their batches and connections. Call
/// [`try_close`](Producer::try_close) at the end, because dropping the last clone fails all undelivered records.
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
/// producer.try_close().await?;
/// # cluster.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Producer {
    client: Client,
    shared: Arc<Shared>,
    owner: Arc<Owner>,
    config: ProducerConfig,
    options: Options,
    /// This clone's mark in the shared count of failures.
    failures_reported: AtomicU64,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Clone for Producer {
    fn clone(&self) -> Producer {
        Producer {
            client: self.client.clone(),
            shared: Arc::clone(&self.shared),
            owner: Arc::clone(&self.owner),
            config: self.config.clone(),
            options: self.options.clone(),
            failures_reported: AtomicU64::new(self.shared.failures.lock().reported),
        }
    }
}

/// Stops the producer when its last clone is dropped.
struct Owner {
    shared: Arc<Shared>,
    task: Mutex<Option<JoinHandle<()>>>,
    interest: Mutex<Interest>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.stop();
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
            coordinator.is_none().then(Arc::default),
        ));
        let exchange = ExchangeConfig {
            acks: config.acks.code(),
            request_timeout: client.config().request_timeout,
        };
        let task = Task::new(client.clone(), Arc::clone(&shared), exchange, coordinator);
        let task = runtime::spawn(task.run());
        let owner = Owner {
            shared: Arc::clone(&shared),
            task: Mutex::new(Some(task)),
            interest: Mutex::new(client.interest()),
        };
        Ok(Producer {
            client,
            shared,
            owner: Arc::new(owner),
            config,
            options: Options::default(),
            failures_reported: AtomicU64::new(0),
        })
    }

    fn set_options(&mut self, options: Options) {
        self.shared.core().sticky_time_max = options.sticky_time_max.unwrap_or(Duration::MAX);
        self.shared.core().resends_valid_records = options.resends_valid_records;
        self.shared.core().waits_out_throttling = options.waits_out_throttling;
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
        // Closing sets the flag before it takes the lock for the last flush.
        if self.shared.closing.load(Ordering::Acquire) {
            self.shared.memory.add_permits(size);
            return Err(SendError::Closed);
        }
        let topic_count = core.topic_count();
        let appended = core.append(self.client.now(), topic, new, || Ticket::new(Arc::clone(&topic.name)));
        let is_new_topic = core.topic_count() > topic_count;
        drop(core);
        if is_new_topic {
            self.owner.interest.lock().add(&topic.name);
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
        Ok(DeliveryFuture::new(
            appended.ticket,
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
            .wait_for_topic(name, self.config.max_block, Creation::Allowed)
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
        let acquired = runtime::timeout(waited, self.shared.memory.acquire_many(permits)).await;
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
            records_failed: self.shared.failures.lock().records,
            requests: core.requests_sent,
            batches_retried: core.batches_retried,
            buffered_bytes: self
                .config
                .buffer_memory
                .saturating_sub(self.shared.memory.available_permits()),
        }
    }

    /// Sends all accepted records without lingering, and returns when each is delivered or has failed. Cancelling the call
    /// does not stop the deliveries.
    ///
    /// # Errors
    /// Records have failed since this clone's last `try_flush`, whichever clone has sent them. Each clone reports a failure
    /// once, so a task that relies on the result needs its own clone. A new clone skips the failures that are already reported.
    pub async fn try_flush(&self) -> Result<(), FlushError> {
        self.report_after(self.flush()).await
    }

    /// Delivers all accepted records, and stops the producer with all its clones. Takes at most `delivery_timeout`. After a
    /// cancelled call, `send` fails, and the deliveries continue until the last clone is dropped.
    ///
    /// # Errors
    /// As for [`try_flush`](Producer::try_flush). The producer is closed nevertheless.
    pub async fn try_close(&self) -> Result<(), FlushError> {
        self.report_after(self.shut_down()).await
    }

    async fn report_after(&self, work: impl Future<Output = ()>) -> Result<(), FlushError> {
        // Calls that overlap on one clone all report a failure.
        let mark = self.failures_reported.load(Ordering::Relaxed);
        work.await;
        let mut failures = self.shared.failures.lock();
        self.failures_reported.store(failures.records, Ordering::Relaxed);
        failures.report(mark)
    }

    async fn shut_down(&self) {
        self.shared.closing.store(true, Ordering::Release);
        self.flush().await;
        self.shared.stop();
        let task = self.owner.task.lock().take();
        if let Some(task) = task {
            let _ = task.await;
        }
    }

    /// Prefer [`try_flush`](Producer::try_flush), which also reports failed records.
    pub async fn flush(&self) {
        let tickets = self.shared.core().flush();
        self.shared.wake.notify_one();
        join_all(tickets.into_iter().map(Ticket::ended)).await;
    }

    /// Prefer [`try_close`](Producer::try_close), which also reports failed records.
    pub async fn close(self) {
        self.shut_down().await;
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
