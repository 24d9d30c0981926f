//! `kafka-streams-groups --describe`.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::admin::{Admin, GroupDescription, GroupState, OffsetSpec, StreamTasks, StreamsGroup};
use klamm_client::{Client, TopicPartition};

use super::Args;
use crate::commands::group::lag::{Lag, PartitionLag};
use crate::commands::log_offsets;
use crate::failure::Failure;
use crate::kafka_commands::groups::describe::coordinator;
use crate::kafka_commands::text::{Columns, join, or_dash, outln};
use crate::output;

pub(super) async fn run(client: &Client, name: &str, args: &Args) -> Result<(), Failure> {
    let admin = client.admin();
    let described = admin.describe_streams_group(name).await?;
    let group = &described.group;
    for status in &described.statuses {
        output::note(format_args!("warning: {name} is not running: {status}"));
    }
    if args.state.is_some() {
        if group.state == GroupState::Empty {
            outln!("\nError: Streams group '{name}' has no active members.")?;
        }
        let coordinator = coordinator(client, name).await?.replace("  (", " (");
        outln!("{}", state(group, &coordinator, args))?;
    } else if group.members.is_empty() {
        output::note(format_args!(
            "Streams group '{name}' has no active members; `klamm group lag` shows its offsets."
        ));
    } else if args.members {
        outln!("{}", members(&described, args))?;
    } else {
        outln!("{}", offsets(&admin, group, args).await?)?;
    }
    Ok(())
}

fn state(group: &GroupDescription, coordinator: &str, args: &Args) -> String {
    let mut table = Columns::new(std::slice::from_ref(group));
    table.add("GROUP", 15, &|group| group.group_id.clone());
    table.add("COORDINATOR (ID)", 25, &|_| coordinator.to_owned());
    table.add("STATE", 25, &|group| group.state.to_string());
    if args.verbose {
        table.add("GROUP-EPOCH", 15, &|group| or_dash(group.group_epoch));
        table.add("TARGET-ASSIGNMENT-EPOCH", 25, &|group| or_dash(group.assignment_epoch));
    }
    table.add("#MEMBERS", 0, &|group| group.members.len().to_string());
    table.to_text()
}

fn members(described: &StreamsGroup, args: &Args) -> String {
    let (group, rows) = (&described.group, Vec::from_iter(described.members()));
    let mut table = Columns::new(&rows);
    table.add("GROUP", 15, &|_| group.group_id.clone());
    if args.verbose {
        table.add("TARGET-ASSIGNMENT-EPOCH", 25, &|_| or_dash(group.assignment_epoch));
        // Kafka's tool leaves no space after this column.
        table.add("TOPOLOGY-EPOCH", 14, &|_| described.topology_epoch.to_string());
    }
    table.add("MEMBER", 15, &|(member, _)| member.member_id.clone());
    if args.verbose {
        table.add("MEMBER-PROTOCOL", 15, &|_| "streams".to_owned());
        table.add("MEMBER-EPOCH", 15, &|(member, _)| or_dash(member.epoch));
    }
    table.add("PROCESS", 15, &|(_, thread)| thread.process_id.clone());
    table.add("CLIENT-ID", 15, &|(member, _)| member.client_id.clone());
    table.add("ASSIGNMENTS", 0, &|(_, thread)| {
        if args.verbose {
            tasks("", &thread.tasks) + &tasks("TARGET-", &thread.target)
        } else {
            tasks("", &thread.tasks)
        }
    });
    table.to_text()
}

/// Formats tasks as `ACTIVE: 0:[0,1]; 1:[0]; STANDBY: 1:[1]; `.
fn tasks(prefix: &str, tasks: &StreamTasks) -> String {
    let mut text = String::new();
    for (role, tasks) in [
        ("ACTIVE", &tasks.active),
        ("STANDBY", &tasks.standby),
        ("WARMUP", &tasks.warmup),
    ] {
        if !tasks.is_empty() {
            text += &format!("{prefix}{role}: ");
        }
        for (subtopology, partitions) in tasks {
            text += &format!("{subtopology}:[{}]; ", join(partitions, ","));
        }
    }
    text
}

/// The input partitions of the active tasks. Without a committed offset, all records of a partition count as lag.
async fn offsets(admin: &Admin, group: &GroupDescription, args: &Args) -> Result<String, Failure> {
    let mut rows = Lag::fetch(admin, &group.group_id, &group.members).await?.rows;
    rows.retain(|row| row.owner.is_some());
    let uncommitted = rows.iter().filter(|row| row.committed.is_none());
    let uncommitted: BTreeSet<TopicPartition> = uncommitted.map(|row| row.partition.clone()).collect();
    let starts: BTreeMap<_, _> = log_offsets::list(admin, uncommitted, OffsetSpec::Earliest).await?;
    let unread = |row: &PartitionLag<'_>| Some(row.end? - starts.get(&row.partition)?.ok()?.0);
    let mut table = Columns::new(&rows);
    table.add("GROUP", 15, &|_| group.group_id.clone());
    table.add("TOPIC", 15, &|row| row.partition.topic.to_string());
    table.add("PARTITION", 10, &|row| row.partition.partition.to_string());
    if args.verbose {
        table.add("CURRENT-OFFSET", 15, &|row| or_dash(row.offset()));
        table.add("LEADER-EPOCH", 15, &|row| {
            let epoch = row.committed.as_ref().map(|committed| committed.leader_epoch.0);
            or_dash(epoch.filter(|epoch| *epoch >= 0))
        });
        table.add("LOG-END-OFFSET", 15, &|row| or_dash(row.end));
    }
    table.add("OFFSET-LAG", 0, &|row| or_dash(row.lag().or_else(|| unread(row))));
    Ok(table.to_text())
}
