//! The progress of share groups, which the group routes show in place of committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use klamm_client::admin::{
    Admin, AdminError, ConfigEntry, ConfigResource, GroupDescription, ShareGroupOffset, ShareGroupStatus,
};
use klamm_client::{Client, ConsumerConfig, ErrorCode, IsolationLevel, TopicPartition};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::groups::{AT_ONCE, Lag};
use crate::input::Long;
use crate::offsets::{self, BROKER_TIMEOUT, Logs, Offsets};

pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// Each key costs the fetch of a batch at every refresh of the page.
const HOT_KEYS_MAX: usize = 10;
const KEY_CHARACTERS_MAX: usize = 80;

/// The total lag of each group, in one topic or in all. Groups without share-partitions there are missing.
pub async fn lags(admin: &Admin, groups: &[&str], topic: Option<&str>) -> BTreeMap<String, Lag> {
    let requests = groups.iter().map(|group| async move {
        let status = match timeout(BROKER_TIMEOUT, admin.share_group_status(group)).await {
            Ok(status) => status.ok()?,
            // Without an answer, nobody knows whether the group reads the topic.
            Err(_) => return topic.is_none().then(|| ((*group).to_owned(), Lag::UNKNOWN)),
        };
        let mut offsets = status.offsets;
        offsets.retain(|partition, _| topic.is_none_or(|topic| *partition.topic == *topic));
        let lag = Lag {
            records: offsets
                .values()
                .filter_map(|offset| offset.lag)
                .reduce(i64::saturating_add),
            is_partial: offsets.values().any(|offset| offset.error.is_some()),
            has_uncommitted: false,
            is_stalled: status.stalls.keys().any(|partition| offsets.contains_key(partition)),
        };
        (!offsets.is_empty()).then(|| ((*group).to_owned(), lag))
    });
    let requests: Vec<_> = requests.collect();
    let found: Vec<_> = stream::iter(requests).buffer_unordered(AT_ONCE).collect().await;
    found.into_iter().flatten().collect()
}

/// The partitions and the dead-letter topic. The topic's name is empty if there is none, and null if the user may not
/// see the group's settings.
pub async fn progress(client: &Client, group: &GroupDescription) -> Result<Value, AdminError> {
    let admin = &client.admin();
    let id = &group.group_id;
    let settings = timeout(BROKER_TIMEOUT, admin.describe_group_configs(id));
    let (status, settings) = tokio::join!(admin.share_group_status(id), settings);
    let (status, settings) = (status?, settings.ok().and_then(Result::ok).unwrap_or_default());
    let topic = settings.into_iter().find(|entry| entry.name == DEAD_LETTER_TOPIC);
    let logs = Logs::of(admin, status.offsets.keys().map(|key| &*key.topic).collect()).await?;
    Ok(json!({
        "partitions": rows(group, &status, &logs.ends, &hot_keys(client, &status).await),
        "deadLetterTopic": topic.map(|entry| entry.value.unwrap_or_default()),
        "deadLetterFault": status.dead_letter_fault,
        "absentMembers": status.absent_members,
    }))
}

/// The hottest keys, if the user may read their topics. Brokers report only an offset of each key.
async fn hot_keys(client: &Client, status: &ShareGroupStatus) -> BTreeMap<TopicPartition, String> {
    let hot = status
        .offsets
        .iter()
        .filter_map(|(partition, offset)| Some((offset.hot_key_records?, partition, offset.hot_key_offset?)));
    let hot: BTreeSet<_> = hot.collect();
    let config = ConsumerConfig {
        fetch_bytes_max: 1,
        isolation: IsolationLevel::ReadUncommitted,
        ..ConsumerConfig::default()
    };
    let mut keys = BTreeMap::new();
    let reading = async {
        for (_, partition, offset) in hot.into_iter().rev().take(HOT_KEYS_MAX) {
            if let Ok(mut fetched) = client.fetch(&[(partition.clone(), offset)].into(), &config).await
                && let Some(Ok(fetched)) = fetched.remove(partition)
                && let Some(record) = fetched.records.first().filter(|record| record.offset == offset)
            {
                keys.extend(record.key.as_deref().map(|key| (partition.clone(), abbreviated(key))));
            }
        }
    };
    // The page links to the records of the missing keys.
    let _ = timeout(BROKER_TIMEOUT, reading).await;
    keys
}

fn abbreviated(key: &[u8]) -> String {
    let text = match str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => key.escape_ascii().to_string(),
    };
    match text.char_indices().nth(KEY_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Why a topic cannot take dead letters. Brokers accept any name, as Kafka's do. Settings that the user may not read are
/// not checked.
pub async fn dead_letter_fault(admin: &Admin, topic: &str) -> Option<String> {
    const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
    const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
    const ENABLE: &str = "errors.deadletterqueue.group.enable";
    let value = |entries: &[ConfigEntry], name: &str| entries.iter().find(|entry| entry.name == name)?.value.clone();
    let is_off = |entries: &[ConfigEntry], name: &str| {
        value(entries, name).is_some_and(|value| value.eq_ignore_ascii_case("false"))
    };
    let brokers = admin.describe_cluster().await.ok()?.brokers;
    let broker = ConfigResource::Broker(brokers.iter().find(|broker| !broker.fenced)?.id);
    let cluster = admin.describe_configs(&broker).await.unwrap_or_default();
    if let Some(prefix) = value(&cluster, PREFIX).filter(|prefix| !topic.starts_with(prefix)) {
        return Some(format!("The name of a dead-letter topic must start with {prefix:?}"));
    }
    match admin.describe_configs(&ConfigResource::Topic(topic.to_owned())).await {
        Ok(entries) => is_off(&entries, ENABLE).then(|| format!("The topic {topic} needs the setting {ENABLE}=true")),
        Err(error) => {
            let is_missing = error.code() == Some(ErrorCode::UnknownTopicOrPartition);
            (is_missing && is_off(&cluster, AUTO_CREATE)).then(|| format!("The topic {topic} does not exist"))
        }
    }
}

/// Rows with the fields of a consumer group's rows, where `committed` is the start offset, and the queue's own fields.
fn rows(
    group: &GroupDescription,
    status: &ShareGroupStatus,
    ends: &Offsets,
    hot_keys: &BTreeMap<TopicPartition, String>,
) -> Vec<Value> {
    let row = |(partition, offset): (&TopicPartition, &ShareGroupOffset)| {
        let consumers = group
            .members
            .iter()
            .filter(|member| member.assignment.contains(partition))
            .filter(|member| !status.absent_members.contains(&member.member_id));
        json!({
            "topic": &*partition.topic,
            "partition": partition.partition.0,
            "committed": offset.start_offset.map(|start| Long(start.0)),
            "end": offsets::of(ends, partition).map(Long),
            "lag": offset.lag.map(Long),
            "member": null,
            "metadata": null,
            "inFlight": offset.in_flight.map(Long),
            "redeliveries": offset.redeliveries.map(Long),
            "waiting": offset.waiting.map(Long),
            "blocked": offset.blocked.map(Long),
            "hotKey": hot_keys.get(partition),
            "hotKeyOffset": offset.hot_key_offset.map(|oldest| Long(oldest.0)),
            "hotKeyRecords": offset.hot_key_records.map(Long),
            "slowdown": offset.slowdown(),
            "consumers": consumers.count(),
            "stall": status.stalls.get(partition),
        })
    };
    status.offsets.iter().map(row).collect()
}
