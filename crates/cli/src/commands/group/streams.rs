//! The parts of `klamm group` that differ for streams groups: tasks, the topology, and why the group is not ready.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::admin::{Admin, GroupDescription, StreamTasks, StreamThread, StreamsGroup};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output::Table;

/// A group of any kind.
pub(super) enum Described {
    Streams(StreamsGroup),
    Other(GroupDescription),
}

impl Described {
    pub async fn fetch(admin: &Admin, name: &str) -> Result<Described, Failure> {
        let group = admin.describe_group(name).await?;
        Ok(if group.group_type.is_streams() {
            Described::Streams(admin.describe_streams_group(name).await?)
        } else {
            Described::Other(group)
        })
    }

    pub fn group(&self) -> &GroupDescription {
        match self {
            Described::Streams(streams) => &streams.group,
            Described::Other(group) => group,
        }
    }

    pub fn streams(&self) -> Option<&StreamsGroup> {
        match self {
            Described::Streams(streams) => Some(streams),
            Described::Other(_) => None,
        }
    }
}

/// Tasks by the names that Kafka Streams logs: `0_3` is partition 3 of subtopology 0.
fn names(tasks: &BTreeMap<String, BTreeSet<i32>>) -> Vec<String> {
    let mut names = Vec::new();
    for (subtopology, partitions) in tasks {
        names.extend(partitions.iter().map(|partition| format!("{subtopology}_{partition}")));
    }
    names
}

fn lags(thread: &StreamThread) -> BTreeMap<String, i64> {
    let lags = thread.task_lags.iter();
    lags.map(|((subtopology, partition), &lag)| (format!("{subtopology}_{partition}"), lag))
        .collect()
}

/// The warm-up tasks, with their lags if those are known.
fn warmups(thread: &StreamThread) -> Vec<String> {
    let lags = lags(thread);
    let with_lag = |name: String| match lags.get(&name) {
        Some(lag) => format!("{name} (lag {lag})"),
        None => name,
    };
    names(&thread.tasks.warmup).into_iter().map(with_lag).collect()
}

fn cell(items: &[String]) -> String {
    if items.is_empty() {
        "-".to_owned()
    } else {
        items.join(",")
    }
}

/// The threads of each process stand together.
pub(super) fn members_table(group: &StreamsGroup) -> String {
    let mut members = Vec::from_iter(group.members());
    members.sort_by_key(|(member, thread)| (&thread.process_id, &member.client_id));
    let headings = [
        "MEMBER", "INSTANCE", "CLIENT", "HOST", "PROCESS", "EPOCH", "ACTIVE", "STANDBY", "WARM-UP",
    ];
    let mut table = Table::new(&headings);
    for (member, thread) in members {
        table.row(vec![
            member.member_id.clone(),
            member.group_instance_id.clone().unwrap_or_default(),
            member.client_id.clone(),
            member.client_host.clone(),
            thread.process_id.clone(),
            member.epoch.unwrap_or_default().to_string(),
            cell(&names(&thread.tasks.active)),
            cell(&names(&thread.tasks.standby)),
            cell(&warmups(thread)),
        ]);
    }
    table.to_string()
}

/// The statuses, the topology and the members.
pub(super) fn to_text(group: &StreamsGroup) -> String {
    let statuses = group.statuses.iter().map(|status| format!("  not running: {status}\n"));
    let mut topology = Table::new(&["SUBTOPOLOGY", "READS", "REPARTITIONS TO", "CHANGELOGS"]);
    for part in &group.subtopologies {
        let inputs: Vec<String> = part.inputs().map(str::to_owned).collect();
        topology.row(vec![
            part.id.clone(),
            cell(&inputs),
            cell(&part.repartition_sinks),
            cell(&part.changelogs),
        ]);
    }
    format!("{}{topology}\n{}", statuses.collect::<String>(), members_table(group))
}

/// Adds the statuses and the topology to a group's JSON.
pub(super) fn add_to_group(value: &mut Value, group: &StreamsGroup) {
    let parts = group.subtopologies.iter().map(|part| {
        json!({
            "id": part.id,
            "source_topics": part.source_topics,
            "repartition_sources": part.repartition_sources,
            "repartition_sinks": part.repartition_sinks,
            "changelogs": part.changelogs,
        })
    });
    value["statuses"] = json!(group.statuses);
    value["topology"] = json!({"epoch": group.topology_epoch, "subtopologies": parts.collect::<Vec<_>>()});
}

/// Adds the process and the tasks to a member's JSON.
pub(super) fn add_to_member(value: &mut Value, thread: &StreamThread) {
    let tasks = |tasks: &StreamTasks| {
        json!({
            "active": names(&tasks.active),
            "standby": names(&tasks.standby),
            "warmup": names(&tasks.warmup),
        })
    };
    value["process"] = json!(thread.process_id);
    value["endpoint"] = json!(thread.endpoint);
    value["tasks"] = tasks(&thread.tasks);
    value["target_tasks"] = tasks(&thread.target);
    value["task_lags"] = json!(lags(thread));
}
