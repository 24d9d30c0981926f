//! `kafka-reassign-partitions`.

pub mod file;
mod log_dirs;
mod placement;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use klamm_client::TopicPartition;
use klamm_client::admin::{Admin, AdminError, ReplicationFactorChange};

use self::file::{Assignment, Directories, Replicas, ensure_distinct, to_json};
use self::placement::Brokers;
use self::throttles::Participants;
use super::Outcome;
use super::connection::Connection;
use super::text::{self, join, outln};
use crate::commands::nodes;
use crate::failure::Failure;

/// Move partitions between brokers, and between the log directories of a broker.
#[derive(clap::Parser)]
#[command(group = clap::ArgGroup::new("action").required(true))]
// In this tool, --broker-list is not an old name of --bootstrap-server.
#[command(mut_arg("bootstrap_server", |flag| flag.alias(None)))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// Propose an assignment without executing it.
    #[arg(long, group = "action", requires_all = ["topics_to_move_json_file", "broker_list"])]
    generate: bool,
    /// Start the reassignments in the file.
    #[arg(long, group = "action", requires = "reassignment_json_file")]
    execute: bool,
    /// Check the reassignments in the file, and remove the throttles once no partition is moving.
    #[arg(long, group = "action", requires = "reassignment_json_file")]
    verify: bool,
    /// Cancel the reassignments in the file, and remove the throttles.
    #[arg(long, group = "action", requires = "reassignment_json_file")]
    cancel: bool,
    /// List the reassignments in progress.
    #[arg(long, group = "action")]
    list: bool,
    /// The target replicas, as in {"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[2, 3, 4]}]}.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["generate", "list"])]
    reassignment_json_file: Option<PathBuf>,
    /// Keep the throttles after --verify or --cancel.
    #[arg(long, conflicts_with_all = ["generate", "execute", "list"])]
    preserve_throttles: bool,
    #[command(flatten)]
    generate_options: GenerateOptions,
    #[command(flatten)]
    execution: Execution,
    /// How long to wait until the moves between log directories have started.
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    timeout: i64,
}

#[derive(clap::Args)]
#[group(conflicts_with_all = ["execute", "verify", "cancel", "list"])]
struct GenerateOptions {
    /// The topics for --generate, as in {"version":1,"topics":[{"topic":"orders"}]}.
    #[arg(long, value_name = "FILE")]
    topics_to_move_json_file: Option<PathBuf>,
    /// The brokers for --generate, such as 2,3,4.
    #[arg(long, value_delimiter = ',', value_name = "ID,…")]
    broker_list: Vec<i32>,
    /// Ignore the brokers' racks.
    #[arg(long)]
    disable_rack_aware: bool,
}

#[derive(clap::Args)]
#[group(conflicts_with_all = ["generate", "verify", "cancel", "list"])]
struct Execution {
    /// Execute even though other reassignments are in progress, or change their throttle.
    #[arg(long)]
    additional: bool,
    /// Limit the copying on each broker to this rate.
    #[arg(long, value_name = "BYTES_PER_SECOND")]
    throttle: Option<i64>,
    /// Limit the copying between log directories to this rate.
    #[arg(long, value_name = "BYTES_PER_SECOND")]
    replica_alter_log_dirs_throttle: Option<i64>,
    /// Refuse to change a partition's number of replicas.
    #[arg(long)]
    disallow_replication_factor_change: bool,
}

/// An error that Kafka's tool prints without the prefix `Error:`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Terse(String);

pub async fn run(args: Args) -> Outcome {
    let Err(failure) = perform(&args).await else {
        return Ok(ExitCode::SUCCESS);
    };
    let prefix = if failure.error.is::<Terse>() { "" } else { "Error: " };
    outln!("{prefix}{}", text::message(&failure))?;
    Ok(ExitCode::FAILURE)
}

async fn perform(args: &Args) -> Result<(), Failure> {
    let wanted = args
        .reassignment_json_file
        .as_deref()
        .map(file::read_assignment)
        .transpose()?;
    let admin = args.connection.admin().await?;
    if let Some(path) = &args.generate_options.topics_to_move_json_file {
        return Ok(generate(&admin, path, &args.generate_options).await?);
    }
    let Some(wanted) = wanted else {
        return list(&admin).await;
    };
    let timeout = Duration::from_millis(args.timeout.try_into().unwrap_or(0));
    if args.execute {
        execute(&admin, &wanted, &args.execution).await?;
        return log_dirs::start(&admin, &wanted.directories, timeout).await;
    }
    let finished = if args.cancel {
        cancel(&admin, &wanted.replicas).await?;
        log_dirs::cancel(&admin, &wanted, timeout).await?;
        true
    } else {
        verify(&admin, &wanted).await?
    };
    if finished && !args.preserve_throttles {
        throttles::clear(&admin, &wanted.replicas).await?;
    }
    Ok(())
}

async fn list(admin: &Admin) -> Result<(), Failure> {
    let active = admin.list_partition_reassignments().await?;
    if active.is_empty() {
        return Ok(outln!("No partition reassignments found.")?);
    }
    outln!("Current partition reassignments:")?;
    for (key, moving) in active {
        let lists = [
            ("replicas", moving.replicas),
            ("adding", moving.adding),
            ("removing", moving.removing),
        ];
        let lists = lists.iter().filter(|(_, list)| !list.is_empty());
        outln!(
            "{key}: {}",
            join(lists.map(|(name, list)| format!("{name}: {}.", nodes(list))), " ")
        )?;
    }
    Ok(())
}

async fn generate(admin: &Admin, path: &Path, args: &GenerateOptions) -> anyhow::Result<()> {
    let listed = ensure_distinct(&args.broker_list, "Broker list contains duplicate entries:")?;
    let topics = file::read_topics(path)?;
    let mut current = all_replicas(admin).await?;
    current.retain(|key, _| topics.contains(&*key.topic));
    if let Some(missing) = topics.difference(&topics_of(&current)).next() {
        bail!("Topic {missing} not found.");
    }
    let mut brokers = live_brokers(admin).await?;
    brokers.retain(|broker, _| listed.contains(&broker.0));
    if args.disable_rack_aware {
        brokers.values_mut().for_each(|rack| *rack = None);
    }
    // A moving partition temporarily has more replicas than its replication factor.
    let mut settled = current.clone();
    for (key, moving) in admin.list_partition_reassignments().await? {
        settled.entry(key).and_modify(|replicas| *replicas = moving.target());
    }
    let proposal = to_json(&placement::propose(&settled, &brokers)?, &Directories::new())?;
    let current = to_json(&current, &log_dirs::locate(admin, &current).await?.current)?;
    outln!(
        "Current partition replica assignment\n{current}\n\nProposed partition reassignment configuration\n{proposal}"
    )
}

async fn execute(admin: &Admin, wanted: &Assignment, args: &Execution) -> Result<(), Failure> {
    let targets = &wanted.replicas;
    check_lists(targets)?;
    let active = admin.list_partition_reassignments().await?;
    if !active.is_empty() && !args.additional {
        let text = "Cannot execute because there is an existing partition assignment.  Use --additional to override \
                    this and create a new partition assignment in addition to the existing one. The --additional flag \
                    can also be used to change the throttle by resubmitting the current reassignment.";
        return Err(anyhow!(Terse(text.to_owned())).into());
    }
    check_brokers(admin, wanted).await?;
    let mut current = all_replicas(admin).await?;
    current.retain(|key, _| targets.contains_key(key));
    let missing = join(targets.keys().filter(|key| !current.contains_key(key)), ", ");
    if !missing.is_empty() {
        return Err(anyhow!("Unable to find partition: {missing}").into());
    }
    outln!(
        "Current partition replica assignment\n\n{}\n\nSave this to use as the --reassignment-json-file option during \
         rollback",
        to_json(&current, &log_dirs::locate(admin, &current).await?.current)?
    )?;
    // A negative rate means no throttle.
    let [rate, log_dir_rate] =
        [args.throttle, args.replica_alter_log_dirs_throttle].map(|rate| rate.filter(|rate| *rate >= 0));
    if rate.or(log_dir_rate).is_some() {
        outln!(
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is \
             removed."
        )?;
    }
    if let Some(rate) = rate {
        Participants::of(&active, &current, targets)
            .throttle(admin, rate)
            .await?;
    }
    if let Some(rate) = log_dir_rate {
        let brokers = wanted.directories.keys().map(|(broker, _)| *broker).collect();
        throttles::throttle_log_dirs(admin, &brokers, rate).await?;
    }
    let change = if args.disallow_replication_factor_change {
        ReplicationFactorChange::Refuse
    } else {
        ReplicationFactorChange::Allow
    };
    let requests = targets.iter().map(|(key, list)| (key.clone(), Some(list.clone())));
    let outcomes = admin.alter_partition_reassignments(&requests.collect(), change).await?;
    ensure_accepted(outcomes, |_| "Error reassigning partition(s):".to_owned())?;
    outln!(
        "Successfully started partition reassignment{} for {}",
        plural(targets.len()),
        join(targets.keys(), ",")
    )?;
    Ok(())
}

fn check_lists(targets: &Replicas) -> anyhow::Result<()> {
    ensure!(!targets.is_empty(), "Partition reassignment list cannot be empty");
    for (key, replicas) in targets {
        ensure!(!replicas.is_empty(), "Partition replica list cannot be empty");
        let message =
            format!("Partition replica lists may not contain duplicate entries: {key} contains multiple entries for");
        ensure_distinct(replicas, &message)?;
    }
    Ok(())
}

/// Checks that the target brokers are live, and have the named log directories.
async fn check_brokers(admin: &Admin, wanted: &Assignment) -> anyhow::Result<()> {
    let live = live_brokers(admin).await?;
    for broker in wanted.replicas.values().flatten() {
        ensure!(live.contains_key(broker), "Unknown broker id {broker}");
    }
    log_dirs::check(admin, &wanted.directories).await
}

/// Returns whether the whole cluster is without reassignments, since all reassignments share the brokers' throttles.
async fn verify(admin: &Admin, wanted: &Assignment) -> Result<bool, Failure> {
    let active = admin.list_partition_reassignments().await?;
    let current = all_replicas(admin).await?;
    outln!("Status of partition reassignment:")?;
    for (key, target) in &wanted.replicas {
        let replicas = current.get(key).map_or(&[][..], Vec::as_slice);
        if active.contains_key(key) {
            outln!("Reassignment of partition {key} is still in progress.")?;
        } else if replicas == target {
            outln!("Reassignment of partition {key} is completed.")?;
        } else {
            outln!(
                "There is no active reassignment of partition {key}, but replica set is {} rather than {}.",
                nodes(replicas),
                nodes(target)
            )?;
        }
    }
    Ok(log_dirs::verify(admin, wanted).await? && active.is_empty())
}

async fn cancel(admin: &Admin, targets: &Replicas) -> Result<(), Failure> {
    let active = admin.list_partition_reassignments().await?.into_keys();
    let requests: BTreeMap<_, _> = active
        .filter(|key| targets.contains_key(key))
        .map(|key| (key, None))
        .collect();
    if requests.is_empty() {
        outln!("None of the specified partition reassignments are active.")?;
    } else {
        let outcomes = admin
            .alter_partition_reassignments(&requests, ReplicationFactorChange::Allow)
            .await?;
        ensure_accepted(outcomes, |count| {
            format!("Error cancelling partition reassignment{} for:", plural(count))
        })?;
        outln!(
            "Successfully cancelled partition reassignment{} for: {}",
            plural(requests.len()),
            join(requests.keys(), ",")
        )?;
    }
    Ok(())
}

/// Lists the refused partitions under a heading, which may depend on their number.
fn ensure_accepted(
    outcomes: BTreeMap<TopicPartition, Result<(), AdminError>>,
    heading: fn(usize) -> String,
) -> anyhow::Result<()> {
    let refused = outcomes
        .into_iter()
        .filter_map(|(key, outcome)| Some((key, outcome.err()?)));
    let lines: Vec<_> = refused
        .map(|(key, error)| format!("{key}: {}", text::message(&error.into())))
        .collect();
    ensure!(
        lines.is_empty(),
        Terse(format!("{}\n{}", heading(lines.len()), lines.join("\n")))
    );
    Ok(())
}

async fn all_replicas(admin: &Admin) -> Result<Replicas, AdminError> {
    let mut replicas = Replicas::new();
    for topic in admin.describe_all_topics().await? {
        for partition in topic.partitions {
            replicas.insert(
                TopicPartition::new(topic.name.as_str(), partition.partition),
                partition.replicas,
            );
        }
    }
    Ok(replicas)
}

async fn live_brokers(admin: &Admin) -> Result<Brokers, AdminError> {
    let brokers = admin.describe_cluster().await?.brokers.into_iter();
    Ok(brokers
        .filter(|broker| !broker.fenced)
        .map(|broker| (broker.id, broker.rack))
        .collect())
}

fn topics_of(replicas: &Replicas) -> BTreeSet<String> {
    replicas.keys().map(|key| key.topic.to_string()).collect()
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
