//! Reads the topic and applies its records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_client::admin::ConfigResource;
use klamm_client::{
    Client, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, ErrorCode, Offset, Start, TopicId, TopicPartition,
};
use parking_lot::Mutex;

use super::{Known, TOPIC, failed};
use crate::error::RegistryError;
use crate::record::Record;

/// How long to wait for the next records before looking again.
const POLL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Reader {
    /// `None` as long as there is no topic.
    consumer: Option<Consumer>,
    topic: TopicId,
    /// The last attempt failed or was given up, perhaps because the topic was deleted.
    in_doubt: bool,
    /// When it began to read for the last time that it reached the end.
    read_at: Option<Instant>,
}

impl Reader {
    pub fn has_read_since(&self, moment: Instant) -> bool {
        self.read_at.is_some_and(|at| at >= moment)
    }

    /// Reads up to the end of the topic, or only through the record at `last`.
    pub async fn read(
        &mut self,
        client: &Client,
        known: &Mutex<Known>,
        last: Option<Offset>,
    ) -> Result<(), RegistryError> {
        let begun = Instant::now();
        if self.in_doubt || self.consumer.is_none() {
            self.find_topic(client, known).await?;
        }
        self.in_doubt = true;
        if let Some(consumer) = &mut self.consumer
            && let Err(error) = read_through(consumer, known, last).await
        {
            if !error.is_retriable() {
                // The topic was cut or replaced, so everything is read again.
                self.consumer = None;
            }
            return Err(failed(true, &error));
        }
        self.in_doubt = false;
        if last.is_none() {
            self.read_at = Some(begun);
        }
        Ok(())
    }

    /// Starts from the beginning if the topic is new, and forgets everything if there is none. Never creates it.
    async fn find_topic(&mut self, client: &Client, known: &Mutex<Known>) -> Result<(), RegistryError> {
        let found = match client.admin().describe_topic(TOPIC).await {
            Ok(found) => found,
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                self.consumer = None;
                *known.lock() = Known::default();
                return Ok(());
            }
            Err(error) => return Err(failed(error.is_retriable(), &error)),
        };
        if self.consumer.is_some() && self.topic == found.id {
            return Ok(());
        }
        if found.partitions.len() != 1 {
            return Err(RegistryError::Unusable {
                reason: format!("it must have one partition, not {}", found.partitions.len()),
            });
        }
        warn_unless_compacted(client).await;
        let mut consumer = client.consumer(ConsumerConfig::default());
        consumer.assign([(TopicPartition::new(TOPIC, 0), Start::Earliest)]);
        *known.lock() = Known::default();
        self.consumer = Some(consumer);
        self.topic = found.id;
        Ok(())
    }
}

/// Somebody else may have created the topic, and then schemas could be deleted after a week.
async fn warn_unless_compacted(client: &Client) {
    let resource = ConfigResource::Topic(TOPIC.to_owned());
    let Ok(settings) = client.admin().describe_configs(&resource).await else {
        return;
    };
    let policy = settings.into_iter().find(|setting| setting.name == "cleanup.policy");
    if let Some(policy) = policy
        .and_then(|policy| policy.value)
        .filter(|policy| policy != "compact")
    {
        tracing::warn!("the topic {TOPIC} has cleanup.policy={policy}: set it to compact, or schemas will be deleted");
    }
}

async fn read_through(consumer: &mut Consumer, known: &Mutex<Known>, last: Option<Offset>) -> Result<(), ConsumeError> {
    let partition = TopicPartition::new(TOPIC, 0);
    let ends = match last {
        Some(last) => BTreeMap::from([(partition.clone(), Offset(last.0 + 1))]),
        None => consumer.end_offsets().await?,
    };
    if last.is_none() && consumer.position(&partition) > ends.get(&partition).copied() {
        return Err(ConsumeError::TopicReplaced { partition });
    }
    while !consumer.has_reached(&ends) {
        let records = consumer.poll(POLL).await?;
        if !records.is_empty() {
            apply(known, records);
        }
    }
    Ok(())
}

fn apply(known: &Mutex<Known>, records: Vec<ConsumerRecord>) {
    let mut known = known.lock();
    let Known { state, fence } = &mut *known;
    let state = Arc::make_mut(state);
    for record in records {
        let (key, value) = (record.key.as_deref().unwrap_or_default(), record.value.as_deref());
        match Record::read(key, value) {
            Ok(Some(read)) => {
                if matches!(read, Record::Fence { .. }) {
                    *fence = Some(record.offset);
                }
                state.apply(read);
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "the record at offset {} of {TOPIC} is ignored", record.offset);
                if let Some(remains) = value.and_then(|value| Record::remains(key, value)) {
                    state.apply(remains);
                }
            }
        }
    }
}
