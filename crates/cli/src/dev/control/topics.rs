//! The operations that create, write, read, empty and delete topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use klamm_client::admin::{self, Admin, AlterConfig, ConfigResource, DeleteBefore, OffsetSpec, TransactionState};
use klamm_client::{
    Client, ClientConfig, ConsumerConfig, ConsumerRecord, ErrorCode, IsolationLevel, Offset, PartitionId,
    ProducerConfig, ProducerRecord, TopicPartition,
};
use klamm_control::{
    Code, CreatedTopic, Header, NewRecord, NewTopic, Position, Problem, Read, Record, Records, Topic, Write,
};
use klamm_types::counted;

use super::kafka::problem;
use super::{Dev, Wait, refused};
use crate::dev::setup::joined;

const READ_BYTES_MAX: usize = 64 << 20;
/// What a record and each of its headers count beside their contents.
const OVERHEAD_BYTES: usize = 64;
const POLICY: &str = "cleanup.policy";

impl Dev {
    pub(super) async fn create_topic(&self, wanted: NewTopic, wait: &Wait) -> Result<CreatedTopic, Problem> {
        let mut topic = admin::NewTopic::new(&wanted.topic);
        if let Some(count) = wanted.partitions {
            topic = topic.partitions(count);
        }
        if let Some(count) = wanted.replication_factor {
            topic = topic.replication_factor(count);
        }
        for (name, value) in wanted.settings {
            let value = joined(&value, ",").and_then(|value| crate::units::setting_value(&name, &value));
            let value = value.map_err(|reason| Code::Invalid.because(format!("{name}: {reason}")))?;
            topic = topic.config(name, value);
        }
        let created = self
            .client(wait)
            .await?
            .admin()
            .create_topic(topic)
            .await
            .map_err(problem)?;
        Ok(CreatedTopic {
            topic: wanted.topic,
            partitions: created.partitions,
            replication_factor: created.replication_factor,
        })
    }

    pub(super) async fn delete_topic(&self, Topic { topic }: Topic, wait: &Wait) -> Result<(), Problem> {
        let admin = self.client(wait).await?.admin();
        admin.delete_and_purge_topic(&topic).await.map_err(problem)?;
        self.note(&format!("delete topic {topic}"));
        Ok(())
    }

    pub(super) async fn empty_topic(&self, Topic { topic }: Topic, wait: &Wait) -> Result<(), Problem> {
        if klamm_metadata::config::is_internal_topic(&topic) || topic == "_schemas" {
            return Err(Code::Refused.because(format!("topic {topic} holds the cluster's own state")));
        }
        let admin = self.client(wait).await?.admin();
        self.note(&format!("empty topic {topic}"));
        // The task restores the cleanup policy even if the operation times out.
        tokio::spawn(empty(admin, topic, Wait::new(wait.timeout)))
            .await
            .map_err(refused)?
    }

    pub(super) async fn write(&self, wanted: Write, wait: &Wait) -> Result<Records<Position>, Problem> {
        let config = ClientConfig {
            auto_create_topics: true,
            ..self.client_config(wait).await
        };
        let (client, topic) = (self.connect(config).await?, wanted.topic);
        wait.note(format!("topic {topic} does not exist"));
        let known = client.topic(&topic).await.map_err(refused)?;
        let mut partitions = wanted.records.iter().filter_map(|record| record.partition);
        if let Some(missing) = partitions.find(|&number| known.partition(PartitionId(number)).is_none()) {
            return Err(Code::NotFound.because(format!("topic {topic} has no partition {missing}")));
        }
        let config = ProducerConfig {
            max_block: client.config().api_timeout,
            delivery_timeout: client.config().api_timeout + client.config().request_timeout,
            ..ProducerConfig::default()
        };
        let (producer, count) = (client.producer(config).map_err(refused)?, wanted.records.len());
        let mut deliveries = Vec::new();
        wait.note("the records are not acknowledged, but may have been written");
        for record in wanted.records {
            deliveries.push(producer.send(to_kafka(&topic, record)).await.map_err(refused)?);
        }
        let mut records = Vec::with_capacity(count);
        for delivery in deliveries {
            let delivery = delivery.await.map_err(refused)?;
            records.push(Position {
                partition: delivery.partition.0,
                offset: delivery.offset.0,
            });
        }
        Ok(Records { records })
    }

    pub(super) async fn read(&self, wanted: &Read, wait: &Wait) -> Result<Records<Record>, Problem> {
        let (client, topic) = (self.client(wait).await?, &wanted.topic);
        let isolation = if wanted.uncommitted {
            IsolationLevel::ReadUncommitted
        } else {
            IsolationLevel::ReadCommitted
        };
        let (mut records, mut bytes, mut positions) = (Vec::new(), 0, BTreeMap::new());
        loop {
            let spans = match spans(&client, topic).await {
                Err(missing) if missing.code == Code::NotFound && wanted.count.is_some() => {
                    wait.pause(format!("topic {topic} does not exist")).await;
                    continue;
                }
                spans => spans?,
            };
            for mut span in spans {
                span.next = span
                    .next
                    .max(positions.get(&span.partition).copied().unwrap_or(span.next));
                while let Some(more) = span.read(&client, isolation, wait).await? {
                    bytes += more.iter().map(size).sum::<usize>();
                    if bytes > READ_BYTES_MAX {
                        return Err(Code::Refused.because(format!("topic {topic} has more than 64 MiB of records")));
                    }
                    records.extend(more.iter().map(from_kafka));
                }
                positions.insert(span.partition, span.next);
            }
            let Some(count) = wanted.count.filter(|&count| records.len() < count) else {
                records.sort_by_key(|record: &Record| (record.partition, record.offset));
                return Ok(Records { records });
            };
            wait.pause(format!(
                "topic {topic} has {} of {}",
                records.len(),
                counted(count, "record")
            ))
            .await;
        }
    }
}

/// DeleteRecords needs the cleanup policy `delete`, which a compacted topic therefore gets for the moment.
async fn empty(admin: Admin, topic: String, wait: Wait) -> Result<(), Problem> {
    let resource = ConfigResource::Topic(topic.clone());
    let settings = admin.describe_configs(&resource).await.map_err(problem)?;
    let policy = settings
        .into_iter()
        .find(|setting| setting.name == POLICY)
        .and_then(|setting| setting.value);
    let deleting = wait.limit("empty-topic", delete_records(&admin, &topic, &wait));
    let Some(policy) = policy.filter(|policy| !policy.contains("delete")) else {
        return deleting.await;
    };
    let set = |value| {
        [AlterConfig::Set {
            name: POLICY.to_owned(),
            value,
        }]
    };
    admin
        .alter_configs(&resource, &set("delete".to_owned()))
        .await
        .map_err(problem)?;
    let deleted = deleting.await;
    admin.alter_configs(&resource, &set(policy)).await.map_err(problem)?;
    deleted
}

async fn delete_records(admin: &Admin, topic: &str, wait: &Wait) -> Result<(), Problem> {
    for described in admin.describe_topic(topic).await.map_err(problem)?.partitions {
        while let Err(error) = admin
            .delete_records(topic, PartitionId(described.partition), DeleteBefore::End)
            .await
        {
            // The leader may not know the new policy yet.
            if error.code() != Some(ErrorCode::PolicyViolation) {
                return Err(problem(error));
            }
            wait.pause(error.to_string()).await;
        }
    }
    Ok(())
}

/// The unread offsets of a partition.
#[derive(Clone)]
pub struct Span {
    pub partition: TopicPartition,
    pub next: Offset,
    pub end: Offset,
}

/// The offsets that each partition of a topic has now.
pub async fn spans(client: &Client, topic: &str) -> Result<Vec<Span>, Problem> {
    let (admin, mut spans) = (client.admin(), Vec::new());
    for described in admin.describe_topic(topic).await.map_err(problem)?.partitions {
        let partition = TopicPartition::new(topic, described.partition);
        let mut ends = [Offset(0); 2];
        for (offset, spec) in ends.iter_mut().zip([OffsetSpec::Earliest, OffsetSpec::Latest]) {
            let listed = admin
                .list_offset(topic, partition.partition, spec)
                .await
                .map_err(problem)?;
            *offset = listed.map_or(Offset(0), |listed| listed.offset);
        }
        let [next, end] = ends;
        spans.push(Span { partition, next, end });
    }
    Ok(spans)
}

impl Span {
    /// The next records, which may reach beyond the span's end. `None` if nothing more of the span is readable.
    pub async fn read(
        &mut self,
        client: &Client,
        isolation: IsolationLevel,
        wait: &Wait,
    ) -> Result<Option<Vec<ConsumerRecord>>, Problem> {
        let config = ConsumerConfig {
            isolation,
            fetch_wait_max: Duration::ZERO,
            ..ConsumerConfig::default()
        };
        let mut has_settled = false;
        while self.next < self.end {
            let from = [(self.partition.clone(), self.next)].into();
            let Some((_, fetched)) = client.fetch(&from, &config).await.map_err(refused)?.pop_first() else {
                continue;
            };
            let fetched = fetched.map_err(refused)?;
            let is_blocked = std::mem::replace(&mut self.next, fetched.next) == fetched.next;
            if !fetched.records.is_empty() {
                return Ok(Some(fetched.records));
            }
            if is_blocked && std::mem::replace(&mut has_settled, true) {
                break;
            }
            if is_blocked {
                settle_transactions(client, wait).await?;
            }
        }
        Ok(None)
    }
}

/// Waits for the markers of decided transactions. A producer's commit returns before they are written, and a test that
/// reads right after it expects the records.
async fn settle_transactions(client: &Client, wait: &Wait) -> Result<(), Problem> {
    let mut awaited: Option<BTreeSet<String>> = None;
    loop {
        let listed = client.admin().list_transactions().await.map_err(problem)?.into_iter();
        let decided = listed
            .filter(|one| {
                matches!(
                    one.state,
                    TransactionState::PrepareCommit | TransactionState::PrepareAbort
                )
            })
            .map(|one| one.transactional_id);
        let left: BTreeSet<String> = decided
            .filter(|id| awaited.as_ref().is_none_or(|ids| ids.contains(id)))
            .collect();
        let Some(id) = left.first() else { return Ok(()) };
        wait.pause(format!("the transaction of {id} is still ending")).await;
        awaited = Some(left);
    }
}

fn size(record: &ConsumerRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers = headers.map(|header| OVERHEAD_BYTES + header.key.len() + length(&header.value));
    OVERHEAD_BYTES + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

fn to_kafka(topic: &str, record: NewRecord) -> ProducerRecord {
    let headers = record.headers.into_iter().map(|header| klamm_client::Header {
        key: header.name.into(),
        value: header.value.map(Bytes::from),
    });
    ProducerRecord {
        partition: record.partition.map(PartitionId),
        key: record.key.map(Bytes::from),
        value: record.value.map(Bytes::from),
        headers: headers.collect(),
        ..ProducerRecord::to(topic)
    }
}

fn from_kafka(record: &ConsumerRecord) -> Record {
    let headers = record.headers.iter().map(|header| Header {
        name: String::from_utf8_lossy(&header.key).into_owned(),
        value: header.value.as_deref().map(Vec::from),
    });
    Record {
        partition: record.partition.0,
        offset: record.offset.0,
        timestamp_ms: record.timestamp.0,
        key: record.key.as_deref().map(Vec::from),
        value: record.value.as_deref().map(Vec::from),
        headers: headers.collect(),
    }
}
