//! `kafka-share-groups`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use klamm_client::admin::{Admin, GroupDescription, GroupListing, GroupState};
use klamm_client::{Client, ErrorCode};

use super::describe::{assignment, coordinator};
use super::{connect, finish, list_with_states, named_partitions, print_deletions, reset};
use crate::commands::group::share;
use crate::failure::Failure;
use crate::kafka_commands::Outcome;
use crate::kafka_commands::connection::Connection;
use crate::kafka_commands::text::{Columns, exception, message, or_dash, outln};
use crate::output;

/// List, describe and delete share groups, and reset their offsets.
#[derive(clap::Parser)]
#[command(group = clap::ArgGroup::new("action").required(true))]
#[command(groups = ["groups", "topics", "view", "mode"].map(clap::ArgGroup::new))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// List share groups.
    #[arg(long, group = "action")]
    list: bool,
    /// Show the offsets, members or state of groups.
    #[arg(long, group = "action", requires = "groups")]
    describe: bool,
    /// Delete inactive groups.
    #[arg(long, group = "action", requires = "groups", conflicts_with_all = ["topics", "dry_run", "view"])]
    delete: bool,
    /// Delete an inactive group's offsets for --topic.
    #[arg(long, group = "action", requires_all = ["group", "topic"], conflicts_with_all = ["all_groups", "all_topics", "dry_run"])]
    delete_offsets: bool,
    /// Set the start offsets of an inactive group.
    #[arg(long, group = "action", requires_all = ["group", "Target", "mode"], conflicts_with = "all_groups")]
    reset_offsets: bool,
    /// A group; may be repeated.
    #[arg(long, group = "groups")]
    group: Vec<String>,
    /// Select all share groups.
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// A topic; may be repeated. With --reset-offsets it may name partitions, such as jobs:0,1.
    #[arg(long, group = "topics")]
    topic: Vec<String>,
    /// Select all partitions for which the group has offsets.
    #[arg(long, group = "topics")]
    all_topics: bool,
    /// Describe start offsets and lag (the default).
    #[arg(long = "offsets", group = "view")]
    _offsets: bool,
    /// Describe the members.
    #[arg(long, group = "view")]
    members: bool,
    /// Show the state. With --list, a value such as stable,empty filters the groups.
    #[arg(long, group = "view", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Include epochs.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    target: reset::Target,
    /// Print the new offsets as CSV for --from-file.
    #[arg(long)]
    export: bool,
    /// Apply the new offsets.
    #[arg(long, group = "mode")]
    execute: bool,
    /// Only show the new offsets.
    #[arg(long, group = "mode")]
    dry_run: bool,
    /// How long to wait for the cluster.
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 30_000)]
    timeout: u64,
}

pub async fn run(args: Args) -> Outcome {
    finish("share", execute(&args).await)
}

async fn execute(args: &Args) -> Result<(), Failure> {
    let client = connect(&args.connection, args.timeout).await?;
    let admin = client.admin();
    let mut listed = Vec::new();
    if args.list || args.all_groups || args.delete {
        listed = admin.list_groups().await?;
        listed.retain(|group| group.group_type.is_share());
    }
    if args.list {
        return list_with_states(listed, args.state.as_deref(), &["Empty", "Stable", "Dead"]);
    }
    let groups: BTreeSet<&str> = if args.all_groups {
        listed.iter().map(|group| group.group_id.as_str()).collect()
    } else {
        args.group.iter().map(String::as_str).collect()
    };
    if args.delete {
        return delete(&admin, groups, &listed).await;
    }
    for group in groups {
        if args.describe {
            describe(&client, group, args).await?;
        } else if args.reset_offsets {
            reset_offsets(&admin, group, args).await?;
        } else {
            delete_offsets(&admin, group, &args.topic).await?;
        }
    }
    Ok(())
}

async fn describe(client: &Client, name: &str, args: &Args) -> Result<(), Failure> {
    let admin = client.admin();
    let group = admin.describe_share_group(name).await?;
    if !args.members && args.state.is_none() {
        return Ok(outln!("\n{}", offsets(&admin, name, args).await?)?);
    }
    if group.state == GroupState::Empty {
        output::note(format_args!("\nShare group '{name}' has no active members."));
    }
    if !args.members {
        outln!("\n{}", state(&group, &coordinator(client, name).await?, args))?;
    } else if !group.members.is_empty() {
        outln!("\n{}", members(&group, args))?;
    }
    Ok(())
}

async fn offsets(admin: &Admin, group: &str, args: &Args) -> Result<String, Failure> {
    let rows = Vec::from_iter(share::status(admin, group).await?.offsets);
    if rows.is_empty() {
        return Ok(format!("Share group '{group}' has no offset information."));
    }
    let mut table = Columns::new(&rows);
    table.add("GROUP", 15, &|_| group.to_owned());
    table.add("TOPIC", 15, &|(key, _)| key.topic.to_string());
    table.add("PARTITION", 10, &|(key, _)| key.partition.to_string());
    if args.verbose {
        table.add("LEADER-EPOCH", 13, &|(_, offset)| or_dash(offset.leader_epoch));
    }
    table.add("START-OFFSET", 13, &|(_, offset)| or_dash(offset.start_offset));
    table.add("LAG", 0, &|(_, offset)| or_dash(offset.lag));
    Ok(table.to_text())
}

fn members(group: &GroupDescription, args: &Args) -> String {
    let mut table = Columns::new(&group.members);
    table.add("GROUP", 15, &|_| group.group_id.clone());
    table.add("CONSUMER-ID", 15, &|member| member.member_id.clone());
    table.add("HOST", 15, &|member| member.client_host.clone());
    table.add("CLIENT-ID", 15, &|member| member.client_id.clone());
    table.add("#PARTITIONS", 12, &|member| member.assignment.len().to_string());
    if args.verbose {
        table.add("MEMBER-EPOCH", 13, &|member| or_dash(member.epoch));
    }
    table.add("ASSIGNMENT", 0, &|member| assignment(&member.assignment));
    table.to_text()
}

fn state(group: &GroupDescription, coordinator: &str, args: &Args) -> String {
    let mut table = Columns::new(std::slice::from_ref(group));
    table.add("GROUP", 15, &|group| group.group_id.clone());
    table.add("COORDINATOR (ID)", 25, &|_| coordinator.to_owned());
    table.add("STATE", 15, &|group| group.state.to_string());
    if args.verbose {
        table.add("GROUP-EPOCH", 12, &|group| or_dash(group.group_epoch));
        table.add("ASSIGNMENT-EPOCH", 17, &|group| or_dash(group.assignment_epoch));
    }
    table.add("#MEMBERS", 0, &|group| group.members.len().to_string());
    table.to_text()
}

/// Consults the list of share groups first, because DeleteGroups would also delete a consumer group.
async fn delete(admin: &Admin, groups: BTreeSet<&str>, listed: &[GroupListing]) -> Result<(), Failure> {
    let mut outcomes = Vec::new();
    for group in groups {
        let outcome = match listed.iter().find(|listing| listing.group_id == group) {
            None => Err(format!(
                "org.apache.kafka.common.errors.GroupIdNotFoundException: Group '{group}' is not a share group."
            )),
            Some(listing) if listing.state != GroupState::Empty => Err(format!(
                "org.apache.kafka.common.errors.GroupNotEmptyException: Share group '{group}' is not EMPTY."
            )),
            Some(_) => admin
                .delete_group(group)
                .await
                .map_err(|error| exception(&error.into())),
        };
        outcomes.push((group.to_owned(), outcome));
    }
    print_deletions("share", outcomes)
}

async fn reset_offsets(admin: &Admin, group: &str, args: &Args) -> Result<(), Failure> {
    let plan = args.target.plan(args.group.len())?;
    if plan.is_none() && args.topic.is_empty() && !args.all_topics {
        return Err(Failure::usage(
            "--reset-offsets needs --topic, --all-topics or --from-file",
        ));
    }
    // Unlike other refusals, these make Kafka's tool exit with an error.
    match admin.describe_share_group(group).await {
        Ok(described) if !described.members.is_empty() => {
            return Err(anyhow!("Share group '{group}' is not empty.").into());
        }
        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
            return Err(anyhow!(message(&error.into())).into());
        }
        _ => {}
    }
    let partitions = if args.topic.is_empty() || plan.is_some() {
        None
    } else {
        Some(named_partitions(admin, &args.topic).await?)
    };
    let starts = match admin.list_share_group_offsets(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
        listed => listed?,
    };
    let starts = starts
        .into_iter()
        .map(|(partition, state)| (partition, state.start_offset.map(|offset| offset.0)));
    let current = reset::CurrentOffsets {
        group,
        offsets: starts.collect(),
    };
    let offsets = current
        .after_reset(admin, plan.as_deref(), &args.target, partitions)
        .await?;
    if args.execute && !offsets.is_empty() {
        share::reset(admin, group, &offsets).await?;
    }
    let rows = offsets
        .into_iter()
        .map(|(partition, offset)| (group, partition, offset));
    let rows = Vec::from_iter(rows);
    Ok(if args.export {
        reset::print_plan(&rows, args.group.len())
    } else {
        reset::print_table(&rows, 15)
    }?)
}

async fn delete_offsets(admin: &Admin, group: &str, topics: &[String]) -> Result<(), Failure> {
    let topics = Vec::from_iter(BTreeSet::from_iter(topics.iter().map(String::as_str)));
    let mut errors = BTreeMap::new();
    match admin.delete_share_group_offsets(group, &topics).await {
        Ok(refused) => errors.extend(
            refused
                .into_iter()
                .map(|(topic, error)| (topic, message(&error.into()))),
        ),
        Err(error) if error.code().is_some() => {
            let text = message(&error.into());
            outln!("\nError: {text}")?;
            errors.extend(topics.iter().map(|&topic| (topic.to_owned(), text.clone())));
        }
        Err(error) => return Err(error.into()),
    }
    let mut table = Columns::new(&topics);
    table.add("TOPIC", 15, &|&topic| topic.to_owned());
    table.add("STATUS", 0, &|&topic| match errors.get(topic) {
        Some(text) => format!("Error: {text}"),
        None => "Successful".to_owned(),
    });
    Ok(outln!("\n{}", table.to_text())?)
}
