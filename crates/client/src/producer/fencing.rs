//! A producer that fences earlier ones with the same id, without transactions.

use super::Producer;
use super::core::TransactionVersion;
use super::error::{FlushError, SendError};
use super::record::{DeliveryFuture, ProducerRecord};
use super::transaction::{Coordinator, TransactionError, TransactionalProducerConfig};
use crate::client::Client;

/// Writes records outside of transactions. Once a partition has a record of it, the partition refuses all records of
/// earlier producers with the same transactional id. Created by [`Client::fencing_producer`].
///
/// So a program can append to a partition only what it has decided with everything before it in view: it sends a record
/// that means nothing, reads the partition up to that record, decides, and sends the result. If another producer with this
/// id has begun to do the same meanwhile, the result is refused. In contrast to a transaction, nothing that is refused ever
/// stands in the log, where consumers without [`IsolationLevel::ReadCommitted`](crate::IsolationLevel) would see it.
///
/// After the first record that was not delivered all others fail. Start a new producer then.
///
/// ```
/// use klamm_client::{Client, ProducerRecord, TransactionalProducerConfig};
///
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// let cluster = klamm_testkit::Cluster::start().await?;
/// let client = Client::builder(cluster.bootstrap()).connect().await?;
/// let config = TransactionalProducerConfig::new("counter");
/// let former = client.fencing_producer(config.clone()).await?;
/// former.send(ProducerRecord::to("counts").partition(0).value("1")).await?.await?;
/// let latter = client.fencing_producer(config).await?;
/// latter.send(ProducerRecord::to("counts").partition(0).value("2")).await?.await?;
/// let refused = former.send(ProducerRecord::to("counts").partition(0).value("3")).await?.await;
/// assert!(!refused.unwrap_err().may_have_had_effect());
/// # cluster.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct FencingProducer {
    producer: Producer,
    can_be_fenced: bool,
}

impl Client {
    /// Creates a producer that fences earlier ones with the same transactional id, without transactions.
    ///
    /// # Errors
    /// As for [`build_transactional`](crate::ProducerBuilder::build_transactional).
    pub async fn fencing_producer(
        &self,
        config: TransactionalProducerConfig,
    ) -> Result<FencingProducer, TransactionError> {
        config.validate()?;
        let coordinator = Coordinator::new(self.clone(), config.transactional_id, config.transaction_timeout);
        let (identity, _) = coordinator.init(None).await?;
        let producer = Producer::start(self.clone(), config.producer).map_err(TransactionError::Config)?;
        producer.shared.core().begin(identity, TransactionVersion::Outside);
        Ok(FencingProducer {
            producer,
            can_be_fenced: identity.producer_epoch.0 < i16::MAX - 1,
        })
    }
}

impl FencingProducer {
    /// Whether the next producer with this transactional id will fence this one. It won't if this one has the last epoch of
    /// its producer id, since the next one then gets another producer id.
    pub fn can_be_fenced(&self) -> bool {
        self.can_be_fenced
    }

    /// Adds a record to a batch. Works like [`Producer::send`].
    ///
    /// # Errors
    /// The record was not accepted.
    pub async fn send(&self, record: ProducerRecord) -> Result<DeliveryFuture, SendError> {
        self.producer.send(record).await
    }

    /// Works like [`Producer::try_flush`].
    ///
    /// # Errors
    /// Records have failed since the last call.
    pub async fn try_flush(&self) -> Result<(), FlushError> {
        self.producer.try_flush().await
    }

    /// Prefer [`try_flush`](Self::try_flush), which also reports failed records.
    pub async fn flush(&self) {
        self.producer.flush().await;
    }
}
