//! Offsets of many partitions: one request to each leader, whatever their number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::admin::{Admin, AdminError, ListedOffset, OffsetSpec, TopicDescription};
use klamm_client::{ErrorCode, NodeId, TopicPartition};
use tokio::time::timeout;

/// A broker that is silent for longer counts as unreachable, so that the others' answers are shown.
pub const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

/// Partitions by their leaders.
pub type Led = BTreeMap<NodeId, BTreeSet<TopicPartition>>;

/// What the leaders answered. Partitions without such a record are missing.
pub type Offsets = BTreeMap<TopicPartition, Result<ListedOffset, ErrorCode>>;

pub fn leaders<'t>(topics: impl IntoIterator<Item = &'t TopicDescription>) -> Led {
    let mut led = Led::new();
    for topic in topics {
        let name: Arc<str> = topic.name.as_str().into();
        for partition in &topic.partitions {
            if let Some(leader) = partition.leader {
                let key = TopicPartition::new(Arc::clone(&name), partition.partition);
                led.entry(leader).or_default().insert(key);
            }
        }
    }
    led
}

pub async fn list(admin: &Admin, led: &Led, spec: OffsetSpec) -> Offsets {
    let asked = led.iter().map(|(leader, partitions)| async move {
        match timeout(BROKER_TIMEOUT, admin.list_records_at(*leader, partitions, spec)).await {
            Ok(Ok(listed)) => listed,
            Ok(Err(error)) => all(partitions, error.code().unwrap_or(ErrorCode::NetworkException)),
            Err(_) => all(partitions, ErrorCode::RequestTimedOut),
        }
    });
    join_all(asked).await.into_iter().flatten().collect()
}

fn all(partitions: &BTreeSet<TopicPartition>, code: ErrorCode) -> Offsets {
    partitions
        .iter()
        .map(|partition| (partition.clone(), Err(code)))
        .collect()
}

/// The offset of a partition, if it is known.
pub fn of(offsets: &Offsets, partition: &TopicPartition) -> Option<i64> {
    let found = offsets.get(partition)?.as_ref().ok()?;
    Some(found.offset.0)
}

/// Where the logs of some topics start and end. Partitions without a leader are missing.
#[derive(Default)]
pub struct Logs {
    pub starts: Offsets,
    pub ends: Offsets,
}

impl Logs {
    /// Takes two rounds of requests, whatever the number of partitions.
    pub async fn of(admin: &Admin, topics: BTreeSet<&str>) -> Result<Logs, AdminError> {
        if topics.is_empty() {
            return Ok(Logs::default());
        }
        let led = leaders(&admin.describe_topics(&Vec::from_iter(topics)).await?);
        let (starts, ends) = tokio::join!(
            list(admin, &led, OffsetSpec::Earliest),
            list(admin, &led, OffsetSpec::Latest)
        );
        Ok(Logs { starts, ends })
    }

    pub fn partitions<'a>(&'a self, topic: &str) -> impl Iterator<Item = &'a TopicPartition> + use<'a> {
        let all = TopicPartition::new(topic, 0)..=TopicPartition::new(topic, i32::MAX);
        self.ends.range(all).map(|(partition, _)| partition)
    }

    /// An estimate: compaction and transactions leave gaps between offsets.
    pub fn records(&self, partition: &TopicPartition) -> Option<i64> {
        Some((of(&self.ends, partition)? - of(&self.starts, partition)?).max(0))
    }
}
