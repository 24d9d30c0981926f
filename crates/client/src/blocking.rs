//! A client for programs without async code. Its background work runs on a thread of its own.
//!
//! The calls block, so they panic inside an async runtime.
//!
//! ```no_run
//! use klamm_client::{Client, OffsetReset, ProducerRecord, blocking};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let client = blocking::Client::connect(Client::builder("localhost:9092"))?;
//! let producer = client.producer(client.producer_builder())?;
//! let delivery = producer.send(ProducerRecord::to("orders").value("one apple"))?;
//! println!("stored at offset {}", delivery.wait()?.offset);
//! producer.try_close()?;
//!
//! let builder = client.consumer_builder().group("billing").offset_reset(OffsetReset::Earliest);
//! let (mut consumer, tracker) = client.tracked_consumer(builder);
//! consumer.subscribe(["orders"])?;
//! let order = consumer.recv()?;
//! println!("{:?}", order.value);
//! tracker.mark_done(&order);
//! consumer.close()?;
//! # Ok(())
//! # }
//! ```

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Handle, Runtime};

use crate::{
    AcknowledgeError, ClientBuilder, CommitError, ConsumeError, ConsumerBuilder, ConsumerRecord, Delivery,
    DeliveryFuture, FlushError, MetadataError, OffsetTracker, ProduceError, ProducerBuilder, ProducerConfigError,
    ProducerRecord, ProducerStatistics, QueueConsumerBuilder, QueueDelivery, QueueError, SendError, background,
};

/// A runtime that may be dropped anywhere. Dropping a plain runtime panics in async code.
#[derive(Debug)]
pub(crate) struct Worker {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Why [`Client::connect`] has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    #[error("starting the client's thread")]
    Thread(#[source] std::io::Error),
    #[error("connecting to the cluster")]
    Connect(#[source] MetadataError),
}

impl StartError {
    /// Whether a later attempt may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            StartError::Thread(_) => true,
            StartError::Connect(cause) => cause.is_retriable(),
        }
    }

    /// Always false: connecting changes nothing.
    pub fn may_have_had_effect(&self) -> bool {
        false
    }
}

/// Dereferences to the async [`crate::Client`], which has the builders and `admin`.
#[derive(Clone, Debug)]
pub struct Client {
    client: crate::Client,
    worker: Arc<Worker>,
}

impl Client {
    /// # Errors
    /// As for [`ClientBuilder::connect`], or the thread cannot be started.
    pub fn connect(builder: ClientBuilder) -> Result<Client, StartError> {
        let runtime = background::start(1).map_err(StartError::Thread)?;
        let worker = Arc::new(Worker {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        });
        let client = worker.handle.block_on(builder.connect()).map_err(StartError::Connect)?;
        client.keep_alive(&worker);
        Ok(Client { client, worker })
    }

    /// # Errors
    /// As for [`ProducerBuilder::build`].
    pub fn producer(&self, builder: ProducerBuilder) -> Result<Producer, ProducerConfigError> {
        let producer = self.block_on(async { builder.build() })?;
        Ok(Producer {
            producer,
            worker: Arc::clone(&self.worker),
        })
    }

    /// The blocking form of [`ConsumerBuilder::build_tracked`].
    pub fn tracked_consumer(&self, builder: ConsumerBuilder) -> (Consumer, OffsetTracker) {
        let (consumer, tracker) = self.block_on(async { builder.build_tracked() });
        let worker = Arc::clone(&self.worker);
        (Consumer { consumer, worker }, tracker)
    }

    /// The blocking form of [`ConsumerBuilder::build`]. In a group, prefer [`tracked_consumer`](Self::tracked_consumer).
    pub fn consumer(&self, builder: ConsumerBuilder) -> Consumer {
        Consumer {
            consumer: self.block_on(async { builder.build() }),
            worker: Arc::clone(&self.worker),
        }
    }

    /// The blocking form of [`QueueConsumerBuilder::build`].
    pub fn queue(&self, builder: QueueConsumerBuilder) -> QueueConsumer {
        QueueConsumer {
            consumer: builder.build(),
            worker: Arc::clone(&self.worker),
        }
    }

    /// Runs any other async call of this library, such as `client.block_on(client.admin().list_topics())`.
    pub fn block_on<T>(&self, call: impl Future<Output = T>) -> T {
        self.worker.handle.block_on(call)
    }
}

impl Deref for Client {
    type Target = crate::Client;

    fn deref(&self) -> &crate::Client {
        &self.client
    }
}

/// The blocking form of [`crate::Producer`], whose methods have the details. Give each thread a clone.
#[derive(Clone, Debug)]
pub struct Producer {
    producer: crate::Producer,
    worker: Arc<Worker>,
}

impl Producer {
    /// Adds a record to a batch. Blocks only while the buffer is full or the topic is unknown.
    ///
    /// # Errors
    /// The record was not accepted.
    pub fn send(&self, record: ProducerRecord) -> Result<PendingDelivery, SendError> {
        let delivery = self.worker.handle.block_on(self.producer.send(record))?;
        Ok(PendingDelivery {
            delivery,
            worker: Arc::clone(&self.worker),
        })
    }

    /// # Errors
    /// Records have failed since this clone's last call.
    pub fn try_flush(&self) -> Result<(), FlushError> {
        self.worker.handle.block_on(self.producer.try_flush())
    }

    /// Delivers all accepted records, and stops the producer. Dropping the last clone fails the records instead.
    ///
    /// # Errors
    /// As for [`try_flush`](Self::try_flush).
    pub fn try_close(&self) -> Result<(), FlushError> {
        self.worker.handle.block_on(self.producer.try_close())
    }

    /// Prefer [`try_flush`](Self::try_flush), which also reports failed records.
    pub fn flush(&self) {
        self.worker.handle.block_on(self.producer.flush());
    }

    pub fn statistics(&self) -> ProducerStatistics {
        self.producer.statistics()
    }

    /// Prefer [`try_close`](Self::try_close), which also reports failed records.
    pub fn close(self) {
        self.worker.handle.block_on(self.producer.close());
    }
}

/// A record on its way. Dropping this value does not stop the delivery.
#[derive(Debug)]
#[must_use = "a record can fail after it was queued; call `wait` to find out"]
pub struct PendingDelivery {
    delivery: DeliveryFuture,
    worker: Arc<Worker>,
}

impl PendingDelivery {
    /// # Errors
    /// The record was not acknowledged.
    pub fn wait(self) -> Result<Delivery, ProduceError> {
        self.worker.handle.block_on(self.delivery)
    }
}

/// The blocking form of [`crate::Consumer`], whose methods have the details. It dereferences to that type for the
/// methods that never wait, such as `subscribe` and `seek`.
#[derive(Debug)]
pub struct Consumer {
    consumer: crate::Consumer,
    worker: Arc<Worker>,
}

impl Consumer {
    /// # Errors
    /// A partition cannot be read.
    pub fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        self.worker.handle.block_on(self.consumer.poll(timeout))
    }

    /// # Errors
    /// A partition cannot be read.
    pub fn recv(&mut self) -> Result<ConsumerRecord, ConsumeError> {
        self.worker.handle.block_on(self.consumer.recv())
    }

    /// # Errors
    /// The offsets may not have been stored.
    pub fn commit(&self) -> Result<(), CommitError> {
        self.worker.handle.block_on(self.consumer.commit())
    }

    /// # Errors
    /// The last commit has failed. The consumer is closed nevertheless.
    pub fn close(self) -> Result<(), CommitError> {
        self.worker.handle.block_on(self.consumer.close())
    }
}

impl Deref for Consumer {
    type Target = crate::Consumer;

    fn deref(&self) -> &crate::Consumer {
        &self.consumer
    }
}

impl DerefMut for Consumer {
    fn deref_mut(&mut self) -> &mut crate::Consumer {
        &mut self.consumer
    }
}

/// The blocking form of [`crate::QueueConsumer`], to which it dereferences for `subscribe` and `try_recv`. To wait for a
/// confirmation, pass it to [`Client::block_on`].
#[derive(Debug)]
pub struct QueueConsumer {
    consumer: crate::QueueConsumer,
    worker: Arc<Worker>,
}

impl QueueConsumer {
    /// # Errors
    /// See [`QueueError`].
    pub fn recv(&mut self) -> Result<QueueDelivery, QueueError> {
        self.worker.handle.block_on(self.consumer.recv())
    }

    /// # Errors
    /// An accept or reject was not confirmed. The consumer is closed nevertheless.
    pub fn close(self) -> Result<(), AcknowledgeError> {
        self.worker.handle.block_on(self.consumer.close())
    }
}

impl Deref for QueueConsumer {
    type Target = crate::QueueConsumer;

    fn deref(&self) -> &crate::QueueConsumer {
        &self.consumer
    }
}

impl DerefMut for QueueConsumer {
    fn deref_mut(&mut self) -> &mut crate::QueueConsumer {
        &mut self.consumer
    }
}
