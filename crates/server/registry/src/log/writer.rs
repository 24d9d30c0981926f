//! Appends to the topic, as the only writer.

use std::time::{Duration, Instant};

use bytes::Bytes;
use klamm_client::admin::{AdminError, NewTopic};
use klamm_client::{
    Client, ErrorCode, FencingProducer, Offset, ProduceError, ProducerRecord, SendError, TransactionalProducerConfig,
};

use super::{TIMEOUT, TOPIC, failed, unavailable};
use crate::error::RegistryError;
use crate::record::Record;

/// The registries of all nodes fence each other under this name.
const TRANSACTIONAL_ID: &str = "klamm-schema-registry";

/// Longer than `append` takes to add the records of a decision.
const LINGER: Duration = Duration::from_millis(200);

/// A claim is not used for longer. The cluster forgets a transactional id that nobody has started a producer with for some
/// days (`transactional.id.expiration.ms`), and the next producer then fences no earlier one.
const AGE_MAX: Duration = Duration::from_secs(60 * 60);

/// The right to write, until another node takes it.
pub struct Claim {
    producer: FencingProducer,
    made: Instant,
    /// The record that fences all earlier writers.
    pub fence: Offset,
    /// The last record that this claim has written.
    pub last: Offset,
}

/// Records that were not written, or perhaps not.
pub struct Failed {
    pub error: RegistryError,
    pub may_have_had_effect: bool,
}

impl Claim {
    /// Fences all other writers, and creates the topic if there is none.
    pub async fn new(client: &Client, fence: Record) -> Result<Claim, RegistryError> {
        let mut config = TransactionalProducerConfig::new(TRANSACTIONAL_ID);
        let producer = &mut config.producer;
        // The records of a decision go into one batch, which is written as a whole. `append` sends it at once.
        producer.batch_size = producer.request_size_max;
        producer.linger = LINGER;
        producer.delivery_timeout = TIMEOUT;
        producer.max_block = TIMEOUT;
        let made = Instant::now();
        let producer = client.fencing_producer(config).await;
        let producer = producer.map_err(|error| failed(error.is_retriable() || error.is_fenced(), &error))?;
        create_topic(client)
            .await
            .map_err(|error| failed(error.is_retriable(), &error))?;
        let mut claim = Claim {
            producer,
            made,
            fence: Offset::NONE,
            last: Offset::NONE,
        };
        claim.append(&[fence]).await.map_err(|failed| failed.error)?;
        if !claim.producer.can_be_fenced() {
            // It has fenced earlier writers, and must not write anything else.
            return Err(unavailable("the producer id has no epochs left; try again"));
        }
        Ok(claim)
    }

    pub fn is_too_old(&self) -> bool {
        self.made.elapsed() > AGE_MAX
    }

    pub async fn append(&mut self, records: &[Record]) -> Result<(), Failed> {
        let mut deliveries = Vec::with_capacity(records.len());
        for record in records {
            let (key, value) = record.to_bytes().map_err(|error| Failed {
                error: failed(false, &error),
                may_have_had_effect: !deliveries.is_empty(),
            })?;
            let mut message = ProducerRecord::to(TOPIC).partition(0).key(key);
            message.value = value.map(Bytes::from);
            let sent = self.producer.send(message).await.map_err(|error| Failed {
                error: match error {
                    SendError::TooLarge { .. } => RegistryError::TooLarge,
                    error => failed(error.is_retriable(), &error),
                },
                may_have_had_effect: !deliveries.is_empty(),
            });
            deliveries.push(sent?);
        }
        self.producer.flush().await;
        for (index, (record, delivery)) in records.iter().zip(deliveries).enumerate() {
            let delivery = delivery.await.map_err(|error| Failed {
                error: match error {
                    ProduceError::Refused { code, .. } if is_too_large(code) => RegistryError::TooLarge,
                    _ => failed(true, &error),
                },
                may_have_had_effect: error.may_have_had_effect() || index > 0,
            })?;
            self.last = delivery.offset;
            if matches!(record, Record::Fence { .. }) {
                self.fence = delivery.offset;
            }
        }
        Ok(())
    }
}

fn is_too_large(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)
}

/// The controller chooses the replication factor, as for the other internal topics.
async fn create_topic(client: &Client) -> Result<(), AdminError> {
    let admin = client.admin();
    match admin.describe_topic(TOPIC).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
        other => return other.map(|_| ()),
    }
    let topic = NewTopic::new(TOPIC).partitions(1);
    match admin.create_topic(topic.config("cleanup.policy", "compact")).await {
        // Another node was faster.
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
        created => created.map(|_| ()),
    }
}
