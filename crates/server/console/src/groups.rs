//! Groups of all kinds: their names at once, their lag for those that somebody looks at.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Path;
use axum::routing::get;
use axum::{Extension, Json, Router};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use klamm_client::admin::{Admin, GroupDescription, GroupListing, GroupState};
use klamm_client::{Client, CommittedOffset, ErrorCode, TopicPartition};
use klamm_types::consumer_lag;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use crate::input::{Asked, Long};
use crate::offsets::{self, BROKER_TIMEOUT, Logs};
use crate::refusal::{Refusal, needs};
use crate::topics::must_exist;
use crate::{Shared, share_groups, streams_groups};

/// Groups whose lag is asked for at once.
const LAGS_MAX: usize = 100;
/// With more groups that have members, the members are not counted in the list.
const COUNTED_MAX: usize = 100;
/// Groups that are asked whether they read a topic.
const ASKED_MAX: usize = 2000;
pub const AT_ONCE: usize = 16;

type Committed = BTreeMap<TopicPartition, CommittedOffset>;

/// How far a group is behind.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    /// `None` if no partition has both an offset and a known end.
    pub records: Option<i64>,
    /// The sum excludes partitions that did not answer.
    pub is_partial: bool,
    /// The sum excludes partitions that have records, but no committed offset.
    pub has_uncommitted: bool,
    pub is_stalled: bool,
}

impl Lag {
    pub const UNKNOWN: Lag = Lag {
        records: None,
        is_partial: true,
        has_uncommitted: false,
        is_stalled: false,
    };
}

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/groups", get(list))
        .route("/api/groups/{group}", get(describe_or_lags).delete(delete))
        .route("/api/topics/{topic}/groups", get(of_topic))
}

/// All groups. The answer of a broker that can't be reached is missing.
async fn all(client: &Client) -> Result<Vec<GroupListing>, Refusal> {
    let admin = client.admin();
    let brokers = admin.describe_cluster().await?.brokers;
    let asked = brokers.iter().filter(|broker| !broker.fenced).map(|broker| {
        let asked = timeout(BROKER_TIMEOUT, admin.list_groups_at(broker.id));
        async move { asked.await.unwrap_or_else(|_| Ok(Vec::new())) }
    });
    let (mut found, mut failure) = (BTreeMap::new(), None);
    for listed in join_all(asked).await {
        match listed {
            Ok(groups) => found.extend(groups.into_iter().map(|group| (group.group_id.clone(), group))),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if found.is_empty() => Err(error.into()),
        _ => Ok(found.into_values().collect()),
    }
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let groups = all(&client).await?;
    let busy = groups.iter().filter(|group| group.state != GroupState::Empty);
    let busy: Vec<&str> = busy.map(|group| group.group_id.as_str()).collect();
    let members = if busy.len() <= COUNTED_MAX {
        count_members(&client.admin(), &busy).await
    } else {
        BTreeMap::new()
    };
    let row = |group: &GroupListing| {
        let members = match group.state {
            GroupState::Empty => Some(0),
            _ => members.get(&group.group_id).copied(),
        };
        json!({
            "id": group.group_id,
            "state": group.state.to_string(),
            "type": group.group_type.to_string(),
            "protocol": group.protocol_type,
            "members": members,
        })
    };
    Ok(Json(json!({"groups": groups.iter().map(row).collect::<Vec<_>>()})))
}

async fn count_members(admin: &Admin, groups: &[&str]) -> BTreeMap<String, usize> {
    let asked = groups.iter().map(|group| async move {
        let described = timeout(BROKER_TIMEOUT, admin.describe_group(group)).await.ok()?.ok()?;
        Some((described.group_id, described.members.len()))
    });
    let asked: Vec<_> = asked.collect();
    let counted: Vec<_> = stream::iter(asked).buffer_unordered(AT_ONCE).collect().await;
    counted.into_iter().flatten().collect()
}

/// `/api/groups/lags?id=…` returns the lag of groups. Without ids it is a group that is called so.
async fn describe_or_lags(
    Extension(client): Extension<Client>,
    Path(group): Path<String>,
    asked: Asked,
) -> Result<Json<Value>, Refusal> {
    if group == "lags" && asked.has("id") {
        lags(&client, &asked).await
    } else {
        describe(&client, &group).await
    }
}

/// The offsets that each group has committed. A group without an answer is missing.
/// With `topic`, the offsets of other topics are dropped as each response arrives.
async fn committed(admin: &Admin, groups: &[&str], topic: Option<&str>) -> BTreeMap<String, Committed> {
    let asked = groups.iter().map(|group| async move {
        let mut offsets = timeout(BROKER_TIMEOUT, admin.list_group_offsets(group))
            .await
            .ok()?
            .ok()?;
        offsets.retain(|partition, _| topic.is_none_or(|topic| *partition.topic == *topic));
        Some(((*group).to_owned(), offsets))
    });
    let asked: Vec<_> = asked.collect();
    let found: Vec<_> = stream::iter(asked).buffer_unordered(AT_ONCE).collect().await;
    found.into_iter().flatten().collect()
}

fn topics_of(committed: &BTreeMap<String, Committed>) -> BTreeSet<&str> {
    let partitions = committed.values().flat_map(BTreeMap::keys);
    partitions.map(|partition| &*partition.topic).collect()
}

fn lag(committed: &Committed, logs: &Logs) -> Lag {
    let ends = &logs.ends;
    let topics: BTreeSet<&str> = committed.keys().map(|partition| &*partition.topic).collect();
    let mut all = topics.into_iter().flat_map(|topic| logs.partitions(topic));
    let behind = committed.iter().filter_map(|(partition, committed)| {
        let end = offsets::of(ends, partition)?;
        Some(consumer_lag(committed.offset.0, end))
    });
    Lag {
        records: behind.reduce(i64::saturating_add),
        is_partial: committed.keys().any(|partition| offsets::of(ends, partition).is_none()),
        has_uncommitted: all.any(|partition| !committed.contains_key(partition) && logs.records(partition) > Some(0)),
        is_stalled: false,
    }
}

/// Adds the lists `partial`, `uncommitted` and `stalled` to a response, unless they name no group.
fn add_marks(response: &mut Value, lags: &BTreeMap<String, Lag>) {
    let partial = lags.iter().filter(|(_, lag)| lag.is_partial).map(|(group, _)| group);
    let uncommitted = lags
        .iter()
        .filter(|(_, lag)| lag.has_uncommitted)
        .map(|(group, _)| group);
    let stalled = lags.iter().filter(|(_, lag)| lag.is_stalled).map(|(group, _)| group);
    for (mark, groups) in [
        ("partial", Vec::from_iter(partial)),
        ("uncommitted", Vec::from_iter(uncommitted)),
        ("stalled", Vec::from_iter(stalled)),
    ] {
        if !groups.is_empty() {
            response[mark] = json!(groups);
        }
    }
}

async fn lags(client: &Client, asked: &Asked) -> Result<Json<Value>, Refusal> {
    let mut groups = asked.some("id", LAGS_MAX)?;
    groups.sort_unstable();
    groups.dedup();
    let admin = client.admin();
    let committed = committed(&admin, &groups, None).await;
    let logs = Logs::of(&admin, topics_of(&committed)).await?;
    // Only a group without committed offsets can be a share group.
    groups.retain(|group| committed.get(*group).is_none_or(BTreeMap::is_empty));
    let shared = share_groups::lags(&admin, &groups, None).await;
    let lags = committed
        .iter()
        .map(|(group, committed)| (group.clone(), lag(committed, &logs)));
    let lags: BTreeMap<String, Lag> = lags.chain(shared).collect();
    let sums = lags
        .iter()
        .map(|(group, lag)| (group.clone(), json!(lag.records.map(Long))));
    let mut response = json!({"lags": sums.collect::<Map<_, _>>()});
    add_marks(&mut response, &lags);
    Ok(Json(response))
}

/// The groups that have offsets in a topic.
async fn of_topic(Extension(client): Extension<Client>, Path(topic): Path<String>) -> Result<Json<Value>, Refusal> {
    must_exist(&client, &topic).await?;
    let groups = all(&client).await?;
    let (mut asked, mut shared) = (Vec::new(), Vec::new());
    for group in groups.iter().take(ASKED_MAX) {
        if group.group_type.is_share() {
            shared.push(group.group_id.as_str());
        } else {
            asked.push(group.group_id.as_str());
        }
    }
    let admin = client.admin();
    let (committed, mut lags) = tokio::join!(
        committed(&admin, &asked, Some(&topic)),
        share_groups::lags(&admin, &shared, Some(&topic))
    );
    let logs = Logs::of(&admin, topics_of(&committed)).await?;
    let readers = committed.iter().filter(|(_, offsets)| !offsets.is_empty());
    lags.extend(readers.map(|(group, offsets)| (group.clone(), lag(offsets, &logs))));
    let rows = groups.iter().filter_map(|group| {
        let lag = lags.get(&group.group_id)?.records;
        Some(json!({
            "id": group.group_id,
            "state": group.state.to_string(),
            "lag": lag.map(Long),
        }))
    });
    let mut response = json!({"groups": rows.collect::<Vec<_>>()});
    add_marks(&mut response, &lags);
    if groups.len() > ASKED_MAX {
        response["unchecked"] = (groups.len() - ASKED_MAX).into();
    }
    Ok(Json(response))
}

async fn describe(client: &Client, group: &str) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let (described, committed) = tokio::join!(admin.describe_group(group), admin.list_group_offsets(group));
    let described = described.map_err(|error| Refusal::from(error).hidden())?;
    let progress = async {
        if described.group_type.is_share() {
            return share_groups::progress(client, &described).await;
        }
        let committed = committed?;
        let assigned = described.members.iter().flat_map(|member| &member.assignment);
        let mut partitions: BTreeSet<&TopicPartition> = assigned.chain(committed.keys()).collect();
        let logs = Logs::of(&admin, partitions.iter().map(|partition| &*partition.topic).collect()).await?;
        partitions.extend(logs.ends.keys());
        Ok(json!({"partitions": rows(&described, &committed, &logs, &partitions)}))
    };
    let (progress, coordinator) = tokio::join!(progress, admin.group_coordinator(group));
    let (coordinator, mut response) = (coordinator?, progress?);
    response["id"] = json!(described.group_id);
    response["state"] = json!(described.state.to_string());
    response["type"] = json!(described.group_type.to_string());
    response["coordinator"] = json!(coordinator.0);
    response["assignor"] = json!(Some(&described.assignor).filter(|name| !name.is_empty()));
    response["members"] = json!(members(&described));
    if described.group_type.is_streams() {
        response["streams"] = streams_groups::details(&admin.describe_streams_group(group).await?);
    }
    Ok(Json(response))
}

fn place(partition: &TopicPartition) -> Value {
    json!({"topic": &*partition.topic, "partition": partition.partition.0})
}

fn members(group: &GroupDescription) -> Vec<Value> {
    let member = group.members.iter().map(|member| {
        json!({
            "id": member.member_id,
            "clientId": member.client_id,
            "host": member.client_host,
            "instance": member.group_instance_id,
            "partitions": member.assignment.iter().map(place).collect::<Vec<_>>(),
        })
    });
    member.collect()
}

/// A row for each partition of the group's topics. Without an offset the lag is unknown, not 0.
fn rows(
    group: &GroupDescription,
    committed: &Committed,
    logs: &Logs,
    partitions: &BTreeSet<&TopicPartition>,
) -> Vec<Value> {
    let mut owners = BTreeMap::new();
    for member in &group.members {
        owners.extend(member.assignment.iter().map(|partition| (partition, &member.member_id)));
    }
    let row = |partition: &&TopicPartition| {
        let offset = committed.get(*partition);
        let end = offsets::of(&logs.ends, partition);
        let lag = offset.and_then(|offset| Some(consumer_lag(offset.offset.0, end?)));
        json!({
            "topic": &*partition.topic,
            "partition": partition.partition.0,
            "committed": offset.map(|offset| Long(offset.offset.0)),
            "end": end.map(Long),
            "lag": lag.map(Long),
            "records": logs.records(partition).map(Long),
            "member": owners.get(*partition),
            "metadata": offset.map(|offset| &offset.metadata),
        })
    };
    partitions.iter().map(row).collect()
}

async fn delete(Extension(client): Extension<Client>, Path(group): Path<String>) -> Result<Json<Value>, Refusal> {
    match client.admin().delete_group(&group).await {
        Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => Err(has_members(&group)),
        deleted => deleted.map(|()| Json(json!({}))).map_err(needs("Delete")),
    }
}

/// Members would commit over what is changed.
pub fn has_members(group: &str) -> Refusal {
    let message = format!("The group {group} is active: stop its consumers first");
    Refusal::conflict(ErrorCode::NonEmptyGroup, message)
}

#[cfg(test)]
mod tests {
    use klamm_client::admin::{GroupMember, GroupType, ListedOffset};
    use klamm_client::{LeaderEpoch, Offset, Timestamp};

    use super::*;
    use crate::offsets::Offsets;

    fn key(partition: i32) -> TopicPartition {
        TopicPartition::new("orders", partition)
    }

    #[test]
    fn no_commit_is_no_lag() {
        let at = |offset| {
            Ok(ListedOffset {
                offset: Offset(offset),
                timestamp: Timestamp::NONE,
                leader_epoch: LeaderEpoch(0),
            })
        };
        let ends = Offsets::from([
            (key(0), at(10)),
            (key(1), at(20)),
            (key(2), Err(ErrorCode::NotLeaderOrFollower)),
        ]);
        let starts = Offsets::from([(key(0), at(10)), (key(1), at(5))]);
        let logs = Logs { starts, ends };
        let offsets = |list: &[(i32, i64)]| {
            let offsets = list
                .iter()
                .map(|(partition, offset)| (key(*partition), CommittedOffset::new(Offset(*offset))));
            offsets.collect::<Committed>()
        };
        let sum = |list: &[(i32, i64)]| {
            let lag = lag(&offsets(list), &logs);
            (lag.records, lag.is_partial)
        };
        assert_eq!(sum(&[]), (None, false));
        assert_eq!(sum(&[(0, 4), (1, 20)]), (Some(6), false));
        // The end is not known, or older than the offset.
        assert_eq!(sum(&[(0, 12), (2, 5)]), (Some(0), true));
        // Only partition 1 has records.
        assert!(lag(&offsets(&[(0, 10)]), &logs).has_uncommitted);
        assert!(!lag(&offsets(&[(1, 10)]), &logs).has_uncommitted);

        let member = GroupMember {
            member_id: "m".to_owned(),
            group_instance_id: None,
            client_id: "billing".to_owned(),
            client_host: "127.0.0.1".to_owned(),
            rack: None,
            epoch: None,
            topics: BTreeSet::new(),
            topic_regex: None,
            assignment: [key(0), key(1)].into(),
            target: None,
        };
        let group = GroupDescription {
            group_id: "g".to_owned(),
            group_type: GroupType::Classic,
            state: GroupState::Stable,
            protocol_type: "consumer".to_owned(),
            assignor: "range".to_owned(),
            group_epoch: None,
            assignment_epoch: None,
            members: vec![member],
        };
        let committed = offsets(&[(0, 4), (2, 5)]);
        let keys = [key(0), key(1), key(2)];
        let rows = rows(&group, &committed, &logs, &keys.iter().collect());
        let shown = |row: &Value| (row["committed"].clone(), row["lag"].clone(), row["member"].clone());
        let expected = [
            (json!("4"), json!("6"), json!("m")),
            (json!(null), json!(null), json!("m")),
            (json!("5"), json!(null), json!(null)),
        ];
        assert_eq!(rows.iter().map(shown).collect::<Vec<_>>(), expected);
    }
}
