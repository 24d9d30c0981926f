//! `kafka-consumer-groups`: its flags, listing and deletion, and the parts that the tools for other groups also use.

mod describe;
mod reset;
pub mod share;
pub mod streams;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use klamm_client::admin::{Admin, GroupListing, GroupType};
use klamm_client::{Client, TopicPartition};
use klamm_coordinator::consumer::pattern::Pattern as Subscription;
use klamm_text::Pattern;

use super::Outcome;
use super::connection::Connection;
use super::properties::choose;
use super::text::{Columns, exception, join, outln};
use crate::commands::partitions_of;
use crate::failure::Failure;

/// List, describe and delete consumer groups, and reset their offsets.
#[derive(clap::Parser)]
#[command(group = clap::ArgGroup::new("action").required(true), group = clap::ArgGroup::new("groups"))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// List groups.
    #[arg(long, group = "action")]
    list: bool,
    /// Show the offsets, members or state of groups.
    #[arg(long, group = "action", requires = "groups")]
    describe: bool,
    /// Delete inactive groups.
    #[arg(long, group = "action", requires = "groups", conflicts_with_all = ["topic", "dry_run", "view", "kind"])]
    delete: bool,
    /// Delete a group's offsets for --topic.
    #[arg(long, group = "action", requires_all = ["group", "topic"], conflicts_with_all = ["all_groups", "all_topics", "dry_run"])]
    delete_offsets: bool,
    /// Set the offsets of inactive groups. This is a dry run unless --execute is given.
    #[arg(long, group = "action", requires_all = ["groups", "Target"])]
    reset_offsets: bool,
    /// Check a pattern for a subscription with group.protocol=consumer.
    #[arg(long, group = "action", value_name = "REGEX")]
    validate_regex: Option<String>,
    /// A group; may be repeated.
    #[arg(long, group = "groups")]
    group: Vec<String>,
    /// Select all consumer groups.
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// A topic, optionally with partitions, such as orders:0,1; may be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// Select all partitions for which the group has committed offsets, instead of --topic.
    #[arg(long)]
    all_topics: bool,
    /// Describe offsets and lag (the default).
    #[arg(long = "offsets", group = "view")]
    _offsets: bool,
    /// Describe the members.
    #[arg(long, group = "view")]
    members: bool,
    /// Show the state. With --list, a value such as stable,empty filters the groups.
    #[arg(long, group = "view", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// With --list, show the type. A value (classic or consumer) filters the groups.
    #[arg(long = "type", value_name = "TYPE", num_args = 0..=1, default_missing_value = "")]
    kind: Option<String>,
    /// Include epochs and assignments.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    target: reset::Target,
    /// Apply the new offsets.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    /// Only show the new offsets.
    #[arg(long)]
    dry_run: bool,
    /// Print the new offsets as CSV, for --from-file.
    #[arg(long)]
    export: bool,
    /// How long to wait for the cluster.
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 30_000)]
    timeout: u64,
    /// Old scripts select the only consumer that exists today.
    #[arg(long = "new-consumer", hide = true)]
    _new_consumer: bool,
}

pub async fn run(args: Args) -> Outcome {
    let Some(text) = &args.validate_regex else {
        return finish("consumer", execute(&args).await);
    };
    let verdict = match (Subscription::new(text), Pattern::new(text)) {
        (Some(_), _) => "valid".to_owned(),
        (None, Err(error)) => format!("invalid: {error}"),
        (None, Ok(_)) => "invalid: it is too large, or uses syntax that RE2 lacks".to_owned(),
    };
    outln!("The regular expression `{text}` is {verdict}.")?;
    Ok(ExitCode::SUCCESS)
}

fn finish(kind: &str, outcome: Result<(), Failure>) -> Outcome {
    match outcome {
        // Kafka's tool exits with 0 after an error, and scripts rely on that when a group does not exist yet.
        Err(failure) if failure.code == Failure::REFUSED => {
            outln!(
                "\nError: Executing {kind} group command failed due to {}",
                exception(&failure)
            )?;
        }
        outcome => outcome?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn connect(connection: &Connection, timeout_ms: u64) -> Result<Client, Failure> {
    let mut settings = connection.settings()?;
    settings.config.api_timeout = Duration::from_millis(timeout_ms.min(i32::MAX as u64));
    let connected = settings.connect().await;
    connected.map_err(|failure| Failure::new(Failure::UNREACHABLE, failure.error))
}

async fn execute(args: &Args) -> Result<(), Failure> {
    let client = connect(&args.connection, args.timeout).await?;
    let admin = client.admin();
    if args.list {
        return list(consumer_groups(&admin).await?, args);
    }
    let listed = if args.all_groups {
        consumer_groups(&admin).await?
    } else {
        Vec::new()
    };
    let groups: Vec<&str> = listed
        .iter()
        .map(|group| &group.group_id)
        .chain(&args.group)
        .map(String::as_str)
        .collect();
    if args.delete {
        return delete(&admin, &groups).await;
    }
    if args.reset_offsets {
        return reset::run(&admin, &groups, args).await;
    }
    for group in groups {
        if args.describe {
            describe::run(&client, group, args).await?;
        } else {
            delete_offsets(&admin, group, named_partitions(&admin, &args.topic).await?).await?;
        }
    }
    Ok(())
}

/// Excludes other kinds of groups, such as share groups and the groups of Connect workers.
async fn consumer_groups(admin: &Admin) -> Result<Vec<GroupListing>, Failure> {
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| matches!(group.protocol_type.as_str(), "" | "consumer"));
    Ok(groups)
}

const STATES: [&str; 7] = [
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "Stable",
    "Dead",
];

/// Parses a comma-separated list of known names.
fn filter(flag: Option<&str>, known: &[&str]) -> Result<Vec<String>, Failure> {
    let choices: Vec<_> = known.iter().map(|&name| (name, name)).collect();
    let names = flag.unwrap_or_default().split_terminator(',');
    let parse = |name: &str| {
        choose(name.trim(), &choices)
            .map(str::to_owned)
            .map_err(|error| format!("{name}: {error}"))
    };
    names.map(parse).collect::<Result<Vec<_>, _>>().map_err(Failure::usage)
}

fn list(mut groups: Vec<GroupListing>, args: &Args) -> Result<(), Failure> {
    let (states, kinds) = (
        filter(args.state.as_deref(), &STATES)?,
        filter(args.kind.as_deref(), &["Classic", "Consumer"])?,
    );
    let kind = |group: &GroupListing| match group.group_type {
        GroupType::Classic => "Classic".to_owned(),
        GroupType::Consumer => "Consumer".to_owned(),
        GroupType::Unknown(_) => "Unknown".to_owned(),
    };
    groups.retain(|group| states.is_empty() || states.contains(&group.state.to_string()));
    groups.retain(|group| kinds.is_empty() || kinds.contains(&kind(group)));
    if args.state.is_none() && args.kind.is_none() {
        return Ok(groups.iter().try_for_each(|group| outln!("{}", group.group_id))?);
    }
    let mut table = Columns::new(&groups);
    table.add("GROUP", 25, &|group| group.group_id.clone());
    if args.kind.is_some() {
        table.add("TYPE", 20, &kind);
    }
    if args.state.is_some() {
        table.add("STATE", 20, &|group| group.state.to_string());
    }
    Ok(outln!("{}", table.to_text())?)
}

/// The list of share groups or streams groups. `state` is the value of `--state`.
fn list_with_states(mut groups: Vec<GroupListing>, state: Option<&str>, known: &[&str]) -> Result<(), Failure> {
    if state.is_none() {
        return Ok(groups.iter().try_for_each(|group| outln!("{}", group.group_id))?);
    }
    let states = filter(state, known)?;
    groups.retain(|group| states.is_empty() || states.contains(&group.state.to_string()));
    let mut table = Columns::new(&groups);
    table.add("GROUP", 15, &|group| group.group_id.clone());
    table.add("STATE", 0, &|group| group.state.to_string());
    Ok(outln!("{}", table.to_text())?)
}

async fn delete(admin: &Admin, groups: &[&str]) -> Result<(), Failure> {
    let outcomes = admin.delete_groups(groups).await.into_iter();
    let outcomes = outcomes.map(|(group, outcome)| (group, outcome.map_err(|error| exception(&error.into()))));
    print_deletions("consumer", outcomes.collect())
}

fn print_deletions(kind: &str, outcomes: Vec<(String, Result<(), String>)>) -> Result<(), Failure> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for (group, outcome) in outcomes {
        match outcome {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(cause) => failed.push(format!("* Group '{group}' could not be deleted due to: {cause}")),
        }
    }
    let deleted = join(deleted, ", ");
    if failed.is_empty() {
        return Ok(outln!(
            "Deletion of requested {kind} groups ({deleted}) was successful."
        )?);
    }
    outln!("\nError: Deletion of some {kind} groups failed:\n{}", failed.join("\n"))?;
    if !deleted.is_empty() {
        outln!("\nThese {kind} groups were deleted successfully: {deleted}")?;
    }
    Ok(())
}

async fn delete_offsets(admin: &Admin, group: &str, partitions: BTreeSet<TopicPartition>) -> Result<(), Failure> {
    let refused = admin.delete_group_offsets(group, &partitions).await?;
    if refused.is_empty() {
        outln!("Request succeeded for deleting offsets from group {group}.")?;
    } else {
        outln!("\nError: Encountered some partition-level error, see the follow-up details.")?;
    }
    let rows = Vec::from_iter(partitions);
    let mut table = Columns::new(&rows);
    table.add("TOPIC", 15, &|row| row.topic.to_string());
    table.add("PARTITION", 10, &|row| row.partition.to_string());
    table.add("STATUS", 15, &|row| {
        refused
            .get(row)
            .map_or_else(|| "Successful".to_owned(), |code| format!("Error: {code}"))
    });
    Ok(outln!("\n{}", table.to_text())?)
}

/// Resolves the values of `--topic`.
async fn named_partitions(admin: &Admin, topics: &[String]) -> Result<BTreeSet<TopicPartition>, Failure> {
    let mut partitions = BTreeSet::new();
    for text in topics {
        let Some((topic, numbers)) = text.split_once(':') else {
            partitions.extend(partitions_of(&admin.describe_topic(text).await?));
            continue;
        };
        let existing: Vec<_> = partitions_of(&admin.describe_topic(topic).await?).collect();
        for number in numbers.split(',') {
            let found = existing.iter().find(|one| number.parse() == Ok(one.partition.0));
            partitions.insert(
                found
                    .with_context(|| format!("topic {topic} has no partition {number:?}"))?
                    .clone(),
            );
        }
    }
    Ok(partitions)
}
