//! `klamm group`: lists groups and shows their members, their lag and their history.

pub mod lag;
pub mod offsets;
pub mod share;
mod streams;
mod undo;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use klamm_broker::coordinator::HISTORY_TOPIC;
use klamm_client::admin::{Admin, AdminError, GroupDescription, GroupMember};
use klamm_client::{Client, ConsumerConfig, OffsetReset, Start, TopicPartition};
use klamm_coordinator::history::render::{render, sentence};
use klamm_coordinator::history::{Entry, GroupEntries};
use klamm_coordinator::record::partition_for;
use klamm_types::{ErrorCode, counted};
use serde_json::{Value, json};

use self::lag::Report;
use self::streams::Described;
use super::{all_tried, connect};
use crate::Common;
use crate::confirm::{Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::why;

#[derive(clap::Subcommand)]
pub enum Command {
    /// List groups.
    List {
        /// Only groups in this state, such as Stable or Empty.
        #[arg(long)]
        state: Option<String>,
        /// Only groups of this type: classic, consumer, share or streams.
        #[arg(long = "type", value_name = "TYPE")]
        kind: Option<String>,
    },
    /// Show the state, protocol, epochs, members and lag of groups. For a streams group, also show its topology and why it
    /// is not ready.
    Describe {
        /// One or more group ids.
        #[arg(required = true)]
        groups: Vec<String>,
    },
    /// Show the members of a group and their partitions or tasks.
    Members {
        /// The group id.
        group: String,
    },
    /// Show the committed offsets of a group, or the start offsets of a share group.
    Offsets {
        /// The group id.
        group: String,
    },
    /// Show a group's lag and the assigned member for each partition. Partitions without a committed offset are
    /// excluded from the total. For a share group, show the records in flight and the redeliveries instead of members.
    Lag {
        /// The group id.
        group: String,
    },
    /// Reset the offsets of an inactive group. This is a dry run unless --execute is given.
    ResetOffsets(offsets::ResetArgs),
    /// Undo the last offset reset of an inactive group, whichever tool made it. This is a dry run unless --execute is
    /// given.
    UndoReset(undo::Args),
    /// Delete inactive groups and their offsets.
    Delete {
        /// One or more group ids.
        #[arg(required = true)]
        groups: Vec<String>,
        #[command(flatten)]
        preview: Preview,
    },
    /// Delete a group's committed offsets for a topic that it no longer subscribes to. A share group must be inactive.
    DeleteOffsets(offsets::DeleteArgs),
    /// Explain what happened in a group: who joined, left or was removed and why, and how long rebalances took.
    Why {
        /// The group id.
        group: String,
        #[command(flatten)]
        args: why::Args,
    },
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    let client = connect(common).await?;
    let admin = client.admin();
    match command {
        Command::List { state, kind } => list(common, &admin, state.as_deref(), kind.as_deref()).await?,
        Command::Describe { groups } => describe(common, &admin, &groups).await?,
        Command::Members { group } => members(common, &admin, &group).await?,
        Command::Offsets { group } => offsets::offsets(common, &admin, &group).await?,
        Command::Lag { group } => lag::run(common, &admin, &group).await?,
        Command::ResetOffsets(args) => offsets::reset(common, &client, args).await?,
        Command::UndoReset(args) => undo::run(common, &admin, &args).await?,
        Command::Delete { groups, preview } => delete(common, &admin, &groups, preview).await?,
        Command::DeleteOffsets(args) => offsets::delete(common, &admin, &args).await?,
        Command::Why { group, args } => explain(common, &client, &group, &args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn delete(common: &Common, admin: &Admin, groups: &[String], preview: Preview) -> Result<(), Failure> {
    if preview.is_dry_run() {
        let mut actions = Vec::new();
        for name in groups {
            let group = admin.describe_group(name).await?;
            if !group.members.is_empty() {
                return Err(Failure::refused(format!(
                    "group {name} is active: stop its consumers first"
                )));
            }
            let offsets = offsets::stored_offsets(admin, &group).await?.len();
            actions.push(format!("delete group {name} with {}", counted(offsets, "offset")));
        }
        return print_dry_run(common, &actions);
    }
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    let outcomes = admin.delete_groups(&groups).await;
    for (group, _) in outcomes.iter().filter(|(_, outcome)| outcome.is_ok()) {
        output::note(format_args!("deleted group {group}"));
    }
    all_tried(outcomes.into_values())
}

/// Formats a list of partitions: `orders[0,1] payments[2]`.
pub(super) fn partitions<'a>(list: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    let mut text = String::new();
    let mut topic = None;
    for partition in list {
        if topic == Some(&partition.topic) {
            text.push(',');
        } else {
            if topic.is_some() {
                text.push_str("] ");
            }
            text.push_str(&partition.topic);
            text.push('[');
            topic = Some(&partition.topic);
        }
        text.push_str(&partition.partition.to_string());
    }
    if topic.is_some() {
        text.push(']');
    }
    text
}

async fn list(common: &Common, admin: &Admin, state: Option<&str>, kind: Option<&str>) -> Result<(), Failure> {
    let mut groups = admin.list_groups().await?;
    let fits = |wanted: Option<&str>, found: String| wanted.is_none_or(|wanted| wanted.eq_ignore_ascii_case(&found));
    groups.retain(|group| fits(state, group.state.to_string()) && fits(kind, group.group_type.to_string()));
    let values = groups.iter().map(|group| {
        json!({
            "group": group.group_id,
            "type": group.group_type.to_string(),
            "state": group.state.to_string(),
            "protocol_type": group.protocol_type,
        })
    });
    let headings = ["GROUP", "TYPE", "STATE", "PROTOCOL TYPE"];
    let fields = ["group", "type", "state", "protocol_type"];
    let values: Vec<Value> = values.collect();
    output::print(common.output, &values, |groups| {
        Table::of(groups, &headings, &fields).to_string()
    })
}

async fn describe(common: &Common, admin: &Admin, names: &[String]) -> Result<(), Failure> {
    let mut groups = Vec::with_capacity(names.len());
    for name in names {
        groups.push(Described::fetch(admin, name).await?);
    }
    let mut described = Vec::with_capacity(groups.len());
    for group in &groups {
        described.push((group, lag_if_available(admin, group.group()).await));
    }
    let value: Vec<Value> = described
        .iter()
        .map(|(group, lag)| to_json(group, lag.as_ref()))
        .collect();
    output::print(common.output, &value, |_| {
        let texts = described.iter().map(|(described, lag)| {
            let group = described.group();
            let number = |epoch: Option<i32>| epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string());
            format!(
                "group {}\n  type {}, state {}, protocol type {:?}, assignor {:?}\n  group epoch {}, assignment epoch {}\n{}{}",
                group.group_id,
                group.group_type,
                group.state,
                group.protocol_type,
                group.assignor,
                number(group.group_epoch),
                number(group.assignment_epoch),
                described.streams().map_or_else(|| table(&group.members), streams::to_text),
                lag.as_ref().map(|lag| format!("\n{}", lag.text)).unwrap_or_default(),
            )
        });
        texts.collect::<Vec<_>>().join("\n")
    })
}

/// How long `describe` waits for a group's lag.
const LAG_WAIT_MAX: Duration = Duration::from_secs(8);

/// Describing a group must also work while its offsets are not accessible.
async fn lag_if_available(admin: &Admin, group: &GroupDescription) -> Option<Report> {
    let name = &group.group_id;
    let reason = match tokio::time::timeout(LAG_WAIT_MAX, Report::fetch(admin, group)).await {
        Ok(Ok(lag)) => return Some(lag),
        Ok(Err(failure)) => failure.to_string(),
        Err(_) => format!("no response within {LAG_WAIT_MAX:?}; `klamm group lag` waits longer"),
    };
    output::note(format_args!("the lag of {name} is unavailable: {reason}"));
    None
}

async fn members(common: &Common, admin: &Admin, name: &str) -> Result<(), Failure> {
    let described = Described::fetch(admin, name).await?;
    output::print(common.output, &members_to_json(&described), |_| match &described {
        Described::Streams(group) => streams::members_table(group),
        Described::Other(group) => table(&group.members),
    })
}

fn table(members: &[GroupMember]) -> String {
    let mut table = Table::new(&[
        "MEMBER",
        "INSTANCE",
        "CLIENT",
        "HOST",
        "EPOCH",
        "PARTITIONS",
        "ASSIGNMENT",
    ]);
    for member in members {
        table.row(vec![
            member.member_id.clone(),
            member.group_instance_id.clone().unwrap_or_default(),
            member.client_id.clone(),
            member.client_host.clone(),
            member.epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string()),
            member.assignment.len().to_string(),
            partitions(&member.assignment),
        ]);
    }
    table.to_string()
}

fn to_json(described: &Described, lag: Option<&Report>) -> Value {
    let group = described.group();
    let mut value = json!({
        "group": group.group_id,
        "type": group.group_type.to_string(),
        "state": group.state.to_string(),
        "protocol_type": group.protocol_type,
        "assignor": group.assignor,
        "group_epoch": group.group_epoch,
        "assignment_epoch": group.assignment_epoch,
        "members": members_to_json(described),
        "lag": lag.filter(|lag| lag.total.unavailable == 0).map(|lag| lag.total.known),
        "known_lag": lag.map(|lag| lag.total.known),
        "partitions": lag.map(|lag| &lag.rows),
    });
    if let Some(group) = described.streams() {
        streams::add_to_group(&mut value, group);
    }
    value
}

fn members_to_json(described: &Described) -> Vec<Value> {
    let mut members: Vec<Value> = described.group().members.iter().map(member_to_json).collect();
    let threads = described.streams().into_iter().flat_map(|group| &group.threads);
    for (member, thread) in members.iter_mut().zip(threads) {
        streams::add_to_member(member, thread);
    }
    members
}

fn member_to_json(member: &GroupMember) -> Value {
    let named = |partition: &klamm_client::TopicPartition| json!({"topic": &*partition.topic, "partition": partition.partition.0});
    let topics: Vec<&str> = member.topics.iter().map(|topic| &**topic).collect();
    json!({
        "member": member.member_id,
        "instance": member.group_instance_id,
        "client": member.client_id,
        "host": member.client_host,
        "rack": member.rack,
        "epoch": member.epoch,
        "topics": topics,
        "topic_regex": member.topic_regex,
        "assignment": member.assignment.iter().map(named).collect::<Vec<_>>(),
        "target": member.target.as_ref().map(|target| target.iter().map(named).collect::<Vec<_>>()),
    })
}

const POLL: Duration = Duration::from_millis(500);

/// Prints what happened in a group, in order.
async fn explain(common: &Common, client: &Client, group: &str, args: &why::Args) -> Result<(), Failure> {
    let found = match from_topic(client, group).await {
        // It has the histories of all groups. Whoever may see only this group gets its history from a node.
        Err(failure) if is_topic_refused(&failure) => {
            let cluster = client.cluster();
            let hosts = cluster.brokers.values().map(|broker| broker.host.as_str());
            why::group(common, args, hosts, group).await?
        }
        found => found?,
    };
    if found.is_empty() {
        return Err(no_history(group));
    }
    let skipped = args.max.map_or(0, |max| found.len().saturating_sub(max));
    let entries = &found[skipped..];
    let value = entries
        .iter()
        .map(|entry| json!({"at_ms": entry.at.0, "text": sentence(&entry.happened), "happened": entry.happened}));
    let value: Vec<Value> = value.collect();
    output::print(common.output, &value, |_| render(entries))
}

fn is_topic_refused(failure: &Failure) -> bool {
    let mut codes = failure.error.chain().filter_map(|cause| {
        let of_admin = cause.downcast_ref().and_then(AdminError::code);
        of_admin.or_else(|| cause.downcast_ref().copied())
    });
    codes.any(|code| code == ErrorCode::TopicAuthorizationFailed)
}

/// The group's entries in `__klamm_group_history`.
async fn from_topic(client: &Client, group: &str) -> Result<Vec<Entry>, Failure> {
    let topic = client.admin().describe_topic(HISTORY_TOPIC).await;
    let count = match topic {
        Ok(topic) => topic.partitions.len(),
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    };
    let Some(partition) = partition_for(group, i32::try_from(count).unwrap_or(0)) else {
        return Ok(Vec::new());
    };
    read(client, partition, group).await
}

fn no_history(group: &str) -> Failure {
    Failure::new(
        Failure::REFUSED,
        anyhow!("there is no history for group {group}: it has never had a member, or its history has expired"),
    )
}

/// Reads the newest entry of each slot of the group.
async fn read(client: &Client, partition: i32, group: &str) -> Result<Vec<Entry>, Failure> {
    let config = ConsumerConfig {
        offset_reset: OffsetReset::Earliest,
        ..ConsumerConfig::default()
    };
    let mut consumer = client.consumer(config);
    consumer.assign([(TopicPartition::new(HISTORY_TOPIC, partition), Start::Earliest)]);
    let reading = || format!("reading {HISTORY_TOPIC}");
    let ends = consumer.end_offsets().await.with_context(reading)?;
    let mut entries = GroupEntries::default();
    while !consumer.has_reached(&ends) {
        for record in consumer.poll(POLL).await.with_context(reading)? {
            let key = record.key.as_deref().unwrap_or_default();
            entries.replay(group, key, record.value.as_deref());
        }
    }
    Ok(entries.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_told_by_topic() {
        let at = |topic: &str, number| TopicPartition::new(topic, number);
        let list = [at("a", 0), at("a", 2), at("b", 1)];
        assert_eq!(partitions(&list), "a[0,2] b[1]");
        assert_eq!(partitions(&[]), "");
    }
}
