//! Reads the topic and applies its records.
//!
//! The topic is read only on demand. While a node is idle, compaction may remove a tombstone that the node has not
//! seen. That leaves a gap in the offsets, so the reader starts over whenever it meets a gap after its initial load.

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
/// How long gaps are expected if the initial load is interrupted and resumed by later requests.
const LOAD_TIME_MAX: Duration = Duration::from_secs(10 * 60);

#[derive(Default)]
pub struct Reader {
    /// `None` as long as there is no topic.
    consumer: Option<Consumer>,
    topic: TopicId,
    /// The last attempt failed or was given up, perhaps because the topic was deleted.
    in_doubt: bool,
    /// When it began to read for the last time that it reached the end.
    read_at: Option<Instant>,
    /// When the initial load began; `None` once it is complete.
    loading_since: Option<Instant>,
}

enum Progress {
    Complete,
    MissedRecords,
}

impl Reader {
    pub fn has_topic(&self) -> bool {
        self.consumer.is_some()
    }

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
        loop {
            if self.in_doubt || self.consumer.is_none() {
                self.find_topic(client, known).await?;
            }
            self.in_doubt = true;
            match self.read_through(known, last).await {
                Ok(Progress::Complete) => break,
                Ok(Progress::MissedRecords) => self.consumer = None,
                Err(error) => {
                    if !error.is_retriable() {
                        // The topic was cut or replaced, so everything is read again.
                        self.consumer = None;
                    }
                    return Err(failed(true, &error));
                }
            }
        }
        self.loading_since = None;
        self.in_doubt = false;
        if last.is_none() {
            self.read_at = Some(begun);
        }
        Ok(())
    }

    async fn read_through(&mut self, known: &Mutex<Known>, last: Option<Offset>) -> Result<Progress, ConsumeError> {
        let Some(consumer) = &mut self.consumer else {
            return Ok(Progress::Complete);
        };
        let expects_gaps = self.loading_since.is_some_and(|since| since.elapsed() < LOAD_TIME_MAX);
        let partition = TopicPartition::new(TOPIC, 0);
        let ends = match last {
            Some(last) => BTreeMap::from([(partition.clone(), Offset(last.0 + 1))]),
            None => consumer.end_offsets().await?,
        };
        if last.is_none() && consumer.position(&partition) > ends.get(&partition).copied() {
            return Err(ConsumeError::TopicReplaced { partition });
        }
        while !consumer.has_reached(&ends) {
            let before = consumer.position(&partition);
            let records = consumer.poll(POLL).await?;
            let without_gap = before.map(|before| Offset(before.0 + records.len() as i64));
            if !expects_gaps && consumer.position(&partition) != without_gap {
                return Ok(Progress::MissedRecords);
            }
            if !records.is_empty() {
                apply(known, records);
            }
        }
        Ok(Progress::Complete)
    }

    /// Starts from the beginning if the topic is new, and forgets everything if there is none. Never creates it.
    async fn find_topic(&mut self, client: &Client, known: &Mutex<Known>) -> Result<(), RegistryError> {
        let found = match client.admin().describe_topic(TOPIC).await {
            Ok(found) => found,
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                self.consumer = None;
                known.lock().reset();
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
        known.lock().reset();
        self.consumer = Some(consumer);
        self.topic = found.id;
        self.read_at = None;
        self.loading_since = Some(Instant::now());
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
                tracing::warn!(%error, "ignoring the record at offset {} of {TOPIC}", record.offset);
                if let Some(remains) = value.and_then(|value| Record::remains(key, value)) {
                    state.apply(remains);
                }
            }
        }
    }
}
