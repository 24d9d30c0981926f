//! `kafka-consumer-groups --describe`.

use std::collections::BTreeSet;

use anyhow::anyhow;
use klamm_client::admin::{GroupDescription, GroupState};
use klamm_client::{Client, TopicPartition};

use super::Args;
use crate::commands::group::lag::{Lag, PartitionLag};
use crate::failure::Failure;
use crate::kafka_commands::text::{Columns, join, or_dash, outln};
use crate::output;

pub async fn run(client: &Client, name: &str, args: &Args) -> Result<(), Failure> {
    let admin = client.admin();
    let group = admin.describe_group(name).await?;
    if group.group_type.is_share() || group.group_type.is_streams() {
        let kind = &group.protocol_type;
        return Err(Failure::new(
            Failure::REFUSED,
            anyhow!("{name} is a {kind} group; use kafka-{kind}-groups"),
        ));
    }
    match group.state {
        GroupState::Empty => output::note(format_args!("\nConsumer group '{name}' has no active members.")),
        GroupState::Stable => {}
        _ => output::note(format_args!("\nWarning: Consumer group '{name}' is rebalancing.")),
    }
    let table = if args.members {
        members(&group, args)
    } else if args.state.is_some() {
        state(&group, &coordinator(client, name).await?, args)
    } else {
        offsets(name, &Lag::fetch(&admin, name, &group.members).await?.rows, args)
    };
    Ok(outln!("\n{table}")?)
}

/// The address and id of a group's coordinator.
pub async fn coordinator(client: &Client, group: &str) -> Result<String, Failure> {
    let id = client.admin().group_coordinator(group).await?;
    let cluster = client.cluster();
    let address = cluster
        .brokers
        .get(&id)
        .map(|broker| format!("{}:{}", broker.host, broker.port));
    Ok(format!("{}  ({id})", or_dash(address)))
}

fn offsets(group: &str, rows: &[PartitionLag<'_>], args: &Args) -> String {
    let mut table = Columns::new(rows);
    table.add("GROUP", 15, &|_| group.to_owned());
    table.add("TOPIC", 15, &|row| row.partition.topic.to_string());
    table.add("PARTITION", 10, &|row| row.partition.partition.to_string());
    if args.verbose {
        table.add("LEADER-EPOCH", 15, &|row| {
            let epoch = row.committed.as_ref().map(|committed| committed.leader_epoch.0);
            or_dash(epoch.filter(|epoch| *epoch >= 0))
        });
    }
    table.add("CURRENT-OFFSET", 15, &|row| or_dash(row.offset()));
    table.add("LOG-END-OFFSET", 15, &|row| or_dash(row.end));
    table.add("LAG", 15, &|row| or_dash(row.lag()));
    table.add("CONSUMER-ID", 15, &|row| {
        or_dash(row.owner.map(|owner| &owner.member_id))
    });
    table.add("HOST", 15, &|row| or_dash(row.owner.map(|owner| &owner.client_host)));
    table.add("CLIENT-ID", 15, &|row| or_dash(row.owner.map(|owner| &owner.client_id)));
    table.to_text()
}

fn members(group: &GroupDescription, args: &Args) -> String {
    let mut table = Columns::new(&group.members);
    table.add("GROUP", 15, &|_| group.group_id.clone());
    table.add("CONSUMER-ID", 15, &|member| member.member_id.clone());
    if group.members.iter().any(|member| member.group_instance_id.is_some()) {
        table.add("GROUP-INSTANCE-ID", 17, &|member| {
            or_dash(member.group_instance_id.as_ref())
        });
    }
    table.add("HOST", 15, &|member| member.client_host.clone());
    table.add("CLIENT-ID", 15, &|member| member.client_id.clone());
    table.add("#PARTITIONS", 15, &|member| member.assignment.len().to_string());
    if args.verbose {
        table.add("CURRENT-EPOCH", 15, &|member| or_dash(member.epoch));
        table.add("CURRENT-ASSIGNMENT", 20, &|member| {
            or_dash(Some(assignment(&member.assignment)))
        });
        table.add("TARGET-EPOCH", 15, &|_| or_dash(group.assignment_epoch));
        table.add("TARGET-ASSIGNMENT", 20, &|member| {
            or_dash(member.target.as_ref().map(assignment))
        });
    }
    table.to_text()
}

/// Formats partitions as `orders:0,1;payments:2`.
pub fn assignment(partitions: &BTreeSet<TopicPartition>) -> String {
    let partitions = Vec::from_iter(partitions);
    let topics = partitions.chunk_by(|one, next| one.topic == next.topic);
    join(
        topics.map(|same| format!("{}:{}", same[0].topic, join(same.iter().map(|one| one.partition), ","))),
        ";",
    )
}

fn state(group: &GroupDescription, coordinator: &str, args: &Args) -> String {
    let mut table = Columns::new(std::slice::from_ref(group));
    table.add("GROUP", 15, &|group| group.group_id.clone());
    table.add("COORDINATOR (ID)", 25, &|_| coordinator.to_owned());
    table.add("ASSIGNMENT-STRATEGY", 20, &|group| or_dash(Some(&group.assignor)));
    table.add("STATE", 20, &|group| group.state.to_string());
    if args.verbose {
        table.add("GROUP-EPOCH", 15, &|group| or_dash(group.group_epoch));
        table.add("TARGET-ASSIGNMENT-EPOCH", 25, &|group| or_dash(group.assignment_epoch));
    }
    table.add("#MEMBERS", 0, &|group| group.members.len().to_string());
    table.to_text()
}
