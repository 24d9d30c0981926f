//! Sets the offsets of a group without members, or shows what would change; and deletes those of a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::Path;
use axum::routing::{delete, post};
use axum::{Extension, Json, Router};
use klamm_client::admin::{Admin, AdminError, GroupType, OffsetSpec};
use klamm_client::{Client, CommittedOffset, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicPartition};
use klamm_types::Position;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Shared;
use crate::groups::has_members;
use crate::input::{Long, Posted};
use crate::offsets::{self, Led, leaders};
use crate::refusal::{Refusal, needs};

/// Topics whose offsets are set at once.
const TOPICS_MAX: usize = 100;

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/groups/{group}/offsets", post(reset))
        .route("/api/groups/{group}/offsets/{topic}", delete(forget))
}

/// Deletes the offsets of a topic. A consumer group may have members, as long as none of them reads that topic.
async fn forget(
    Extension(client): Extension<Client>,
    Path((group, topic)): Path<(String, String)>,
) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let described = admin.describe_share_group(&group).await;
    let kind = described.map_or(GroupType::Classic, |described| described.group_type);
    let committed = current(&admin, &group, &kind).await?.into_keys();
    let partitions: BTreeSet<TopicPartition> = committed.filter(|partition| *partition.topic == *topic).collect();
    if partitions.is_empty() {
        return Err(Refusal::not_found(format!(
            "The group {group} has no offsets in {topic}"
        )));
    }
    let deleted = Json(json!({"deleted": partitions.len()}));
    if kind.is_share() {
        let refused = admin.delete_share_group_offsets(&group, &[&topic]).await;
        return match refused.map(|refused| refused.into_values().next()) {
            Ok(None) => Ok(deleted),
            Ok(Some(error)) => Err(needs("Read")(error)),
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => Err(has_members(&group)),
            Err(error) => Err(needs("Delete")(error)),
        };
    }
    let refused = admin.delete_group_offsets(&group, &partitions).await;
    match refused.map_err(needs("Delete"))?.into_iter().next() {
        None => Ok(deleted),
        Some((_, code @ ErrorCode::GroupSubscribedToTopic)) => {
            let message = format!("The group {group} is subscribed to {topic}: stop its consumers first");
            Err(Refusal::conflict(code, message))
        }
        Some((partition, code)) => {
            let message = format!("Deleting the offset of {partition}: {}", code.sentence());
            Err(Refusal::of_code(code, message))
        }
    }
}

/// A consumer group's committed offsets, or a share group's start offsets, which are unknown until the first fetch.
async fn current(
    admin: &Admin,
    group: &str,
    kind: &GroupType,
) -> Result<BTreeMap<TopicPartition, Option<Offset>>, AdminError> {
    if kind.is_share() {
        let offsets = admin.list_share_group_offsets(group).await?.into_iter();
        return Ok(offsets.map(|(key, offset)| (key, offset.start_offset)).collect());
    }
    let offsets = admin.list_group_offsets(group).await?.into_iter();
    Ok(offsets.map(|(key, committed)| (key, Some(committed.offset))).collect())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reset {
    topics: Vec<Chosen>,
    to: Target,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Deserialize)]
struct Chosen {
    topic: String,
    /// Empty: all.
    #[serde(default)]
    partitions: BTreeSet<i32>,
}

/// The new position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    /// The first record of this time or later; the end if there is none.
    Time(i64),
    Offset(Long),
    /// So many records forwards, or backwards if negative.
    Shift(Long),
}

impl Target {
    fn position(self) -> Position {
        match self {
            Target::Earliest => Position::Beginning,
            Target::Latest => Position::End,
            Target::Time(time) => Position::Time(time),
            Target::Offset(Long(offset)) => Position::Offset(offset),
            Target::Shift(Long(count)) => Position::Shift(count),
        }
    }
}

struct Change {
    partition: TopicPartition,
    from: Option<i64>,
    to: i64,
}

async fn reset(
    Extension(client): Extension<Client>,
    Path(group): Path<String>,
    Posted(wanted): Posted<Reset>,
) -> Result<Json<Value>, Refusal> {
    if wanted.topics.is_empty() || wanted.topics.len() > TOPICS_MAX {
        return Err(Refusal::bad(format!("Select 1 to {TOPICS_MAX} topics")));
    }
    let admin = client.admin();
    let kind = match admin.describe_group(&group).await {
        Ok(described) if !described.members.is_empty() => return Err(has_members(&group)),
        Ok(described) => described.group_type,
        // It is created with its first offsets.
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => GroupType::Classic,
        Err(error) => return Err(error.into()),
    };
    let changes = changes(&client, &group, &kind, &wanted).await?;
    if !wanted.dry_run {
        let set = changes.iter().map(|change| {
            let offset = CommittedOffset {
                leader_epoch: LeaderEpoch::NONE,
                ..CommittedOffset::new(Offset(change.to))
            };
            (change.partition.clone(), offset)
        });
        let set: BTreeMap<TopicPartition, CommittedOffset> = set.collect();
        let outcome = if kind.is_share() {
            let starts = set.into_iter().map(|(key, new)| (key, new.offset)).collect();
            admin.alter_share_group_offsets(&group, &starts).await
        } else {
            admin.alter_group_offsets(&group, &set).await
        };
        let refused = match outcome {
            Ok(refused) => refused,
            // A consumer has joined in the meantime.
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup)
                ) =>
            {
                return Err(has_members(&group));
            }
            Err(error) => return Err(needs("Read")(error)),
        };
        if let Some((partition, code)) = refused.first_key_value() {
            let message = format!("Setting the offset of {partition}: {}", code.sentence());
            return Err(Refusal::of_code(*code, message));
        }
    }
    let change = |change: &Change| {
        json!({
            "topic": &*change.partition.topic,
            "partition": change.partition.partition.0,
            "from": change.from.map(Long),
            "to": Long(change.to),
        })
    };
    Ok(Json(json!({"changes": changes.iter().map(change).collect::<Vec<_>>()})))
}

async fn changes(client: &Client, group: &str, kind: &GroupType, wanted: &Reset) -> Result<Vec<Change>, Refusal> {
    let admin = client.admin();
    let (led, partitions) = chosen(client, &wanted.topics).await?;
    let at_time = async {
        match wanted.to {
            Target::Time(time) => offsets::list(&admin, &led, OffsetSpec::AtOrAfter(Timestamp(time))).await,
            _ => offsets::Offsets::new(),
        }
    };
    let (starts, ends, at_time, committed) = tokio::join!(
        offsets::list(&admin, &led, OffsetSpec::Earliest),
        offsets::list(&admin, &led, OffsetSpec::Latest),
        at_time,
        current(&admin, group, kind),
    );
    let committed = committed?;
    let mut changes = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let from = committed.get(&partition).copied().flatten().map(|offset| offset.0);
        let time_is_known = !matches!(at_time.get(&partition), Some(Err(_)));
        let (Some(start), Some(end), true) = (
            offsets::of(&starts, &partition),
            offsets::of(&ends, &partition),
            time_is_known,
        ) else {
            let message = format!("The offsets of {partition} are unavailable, so nothing was changed");
            return Err(Refusal::of_code(ErrorCode::LeaderNotAvailable, message));
        };
        let at_time = offsets::of(&at_time, &partition);
        if let Some(to) = wanted.to.position().resolve(start..end, from, at_time) {
            changes.push(Change { partition, from, to });
        }
    }
    Ok(changes)
}

/// The partitions that were chosen, with their leaders.
async fn chosen(client: &Client, chosen: &[Chosen]) -> Result<(Led, BTreeSet<TopicPartition>), Refusal> {
    let names: BTreeSet<&str> = chosen.iter().map(|chosen| chosen.topic.as_str()).collect();
    let topics = client
        .admin()
        .describe_topics(&names.into_iter().collect::<Vec<_>>())
        .await?;
    let mut partitions = BTreeSet::new();
    for Chosen {
        topic,
        partitions: numbers,
    } in chosen
    {
        let Some(known) = topics.iter().find(|known| known.name == *topic) else {
            let message = format!("There is no topic {topic}");
            return Err(Refusal::of_code(ErrorCode::UnknownTopicOrPartition, message));
        };
        let all: BTreeSet<i32> = known.partitions.iter().map(|partition| partition.partition).collect();
        if let Some(unknown) = numbers.difference(&all).next() {
            let message = format!("{topic} has no partition {unknown}");
            return Err(Refusal::of_code(ErrorCode::UnknownTopicOrPartition, message));
        }
        let (name, numbers): (Arc<str>, _) = (topic.as_str().into(), if numbers.is_empty() { &all } else { numbers });
        partitions.extend(
            numbers
                .iter()
                .map(|number| TopicPartition::new(Arc::clone(&name), *number)),
        );
    }
    let mut led = leaders(&topics);
    for led in led.values_mut() {
        led.retain(|partition| partitions.contains(partition));
    }
    led.retain(|_, led| !led.is_empty());
    Ok((led, partitions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_read() {
        for (target, expected) in [
            (r#""earliest""#, Position::Beginning),
            (r#""latest""#, Position::End),
            (r#"{"time": 1000}"#, Position::Time(1000)),
            (r#"{"offset": "12"}"#, Position::Offset(12)),
            (r#"{"shift": "-9223372036854775808"}"#, Position::Shift(i64::MIN)),
        ] {
            assert_eq!(serde_json::from_str::<Target>(target).unwrap().position(), expected);
        }
        assert!(serde_json::from_str::<Target>("\"yesterday\"").is_err());
    }
}
