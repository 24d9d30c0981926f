//! `kafka-topics`.

use std::num::ParseIntError;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use klamm_broker::coordinator::HISTORY_TOPIC;
use klamm_client::ErrorCode;
use klamm_client::admin::{Admin, ConfigResource, ConfigSource, PartitionDescription, TopicDescription};
use klamm_types::TopicId;

use super::Outcome;
use super::connection::Connection;
use super::flags::topic_filter;
use super::text::{self, join, outln};
use crate::commands::moves::Moves;
use crate::commands::topic::new_topic;
use crate::commands::{SCHEMAS_TOPIC, all_tried, key_value, nodes};
use crate::failure::Failure;
use crate::output;

/// Create, list, describe, alter and delete topics.
#[derive(clap::Parser)]
#[command(group = clap::ArgGroup::new("action").required(true))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// List topic names.
    #[arg(long, group = "action")]
    list: bool,
    /// Show the partitions and settings of topics.
    #[arg(long, group = "action")]
    describe: bool,
    /// Create a topic.
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Increase the number of partitions. Use kafka-configs to change settings.
    #[arg(long, group = "action", requires_all = ["topic", "partitions"])]
    #[arg(conflicts_with_all = ["config", "replication_factor"])]
    alter: bool,
    /// Delete topics.
    #[arg(long, group = "action", requires = "topic", conflicts_with = "partitions")]
    delete: bool,
    /// The topic's name with --create; otherwise a regular expression.
    #[arg(long)]
    topic: Option<String>,
    /// Describe the topic with this id.
    #[arg(long, conflicts_with_all = ["create", "alter", "delete"], allow_hyphen_values = true)]
    topic_id: Option<String>,
    /// The number of partitions.
    #[arg(long, alias = "partition", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The number of replicas of each partition.
    #[arg(long)]
    replication_factor: Option<i16>,
    /// The brokers of each partition, such as 1:2,2:3. --alter uses only the entries of the new partitions.
    #[arg(long, conflicts_with_all = ["list", "describe", "delete"])]
    replica_assignment: Option<String>,
    /// A setting for the new topic; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    config: Vec<(String, String)>,
    /// Succeed if no topic matches.
    #[arg(long)]
    if_exists: bool,
    /// Succeed if the topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Skip internal topics, including _schemas.
    #[arg(long)]
    exclude_internal: bool,
    /// Describe only topics with non-default settings.
    #[arg(long, conflicts_with_all = ["alter", "delete", "Health"])]
    topics_with_overrides: bool,
    #[command(flatten)]
    health: Health,
    /// Has no effect, as in Kafka 4: use kafka-configs.
    #[arg(long, value_name = "KEY")]
    delete_config: Vec<String>,
    /// Has no effect: the descriptions are always complete.
    #[arg(long = "partition-size-limit-per-response", value_name = "COUNT")]
    _partition_size_limit_per_response: Option<i32>,
    /// Old scripts pass this flag, which had an effect only with ZooKeeper.
    #[arg(long = "disable-rack-aware", hide = true)]
    _disable_rack_aware: bool,
    /// Old scripts use this flag to suppress a prompt that no longer exists.
    #[arg(long = "force", hide = true)]
    _force: bool,
}

fn setting(text: &str) -> Result<(String, String), String> {
    key_value(text).map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))
}

impl Args {
    fn assignments(&self) -> anyhow::Result<Vec<Vec<i32>>> {
        let lists = self
            .replica_assignment
            .as_deref()
            .unwrap_or_default()
            .split_terminator(',');
        let lists = lists.map(|list| list.split(':').map(|id| id.trim().parse::<i32>()).collect());
        let lists: Result<_, ParseIntError> = lists.collect();
        lists.context("--replica-assignment takes broker ids, such as 1:2,2:3")
    }
}

#[derive(clap::Args, Default, PartialEq)]
#[group(conflicts_with_all = ["list", "create", "alter", "delete"])]
struct Health {
    /// Describe only partitions with a replica that is out of sync.
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Describe only partitions without a leader.
    #[arg(long)]
    unavailable_partitions: bool,
    /// Describe only partitions with fewer than min.insync.replicas in sync.
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Describe only partitions with exactly min.insync.replicas in sync.
    #[arg(long)]
    at_min_isr_partitions: bool,
}

impl Health {
    fn selects(&self, partition: &PartitionDescription, (factor, min_isr): (usize, usize)) -> bool {
        let (isr, offline) = (partition.isr.len(), partition.leader.is_none());
        *self == Health::default()
            || (self.under_replicated_partitions && isr < factor)
            || (self.unavailable_partitions && offline)
            || (self.under_min_isr_partitions && (offline || isr < min_isr))
            || (self.at_min_isr_partitions && isr == min_isr)
    }
}

pub async fn run(args: Args) -> Outcome {
    if args.create
        && args.replica_assignment.is_some()
        && (args.partitions.is_some() || args.replication_factor.is_some())
    {
        return Err(Failure::usage(
            "--create takes either --replica-assignment, or --partitions and --replication-factor",
        ));
    }
    if !args.delete_config.is_empty() {
        output::note("warning: --delete-config has no effect; use kafka-configs --alter --delete-config");
    }
    if let Err(failure) = execute(&args).await {
        outln!("Error while executing topic command : {}", text::message(&failure))?;
        return Err(anyhow!(text::exception(&failure)).into());
    }
    Ok(ExitCode::SUCCESS)
}

async fn execute(args: &Args) -> Result<(), Failure> {
    let admin = args.connection.admin().await?;
    if let (true, Some(name)) = (args.create, &args.topic) {
        return create(&admin, name, args).await;
    }
    let filter = topic_filter(args.topic.as_deref().unwrap_or(".*")).context("--topic")?;
    let mut topics = admin.describe_all_topics().await?;
    // Kafka's clients get this topic only if they name it.
    topics.retain(|topic| topic.name != HISTORY_TOPIC || args.topic.as_deref() == Some(HISTORY_TOPIC));
    topics.retain(|topic| !(args.exclude_internal && is_internal(topic)));
    let id = args.topic_id.as_ref().filter(|id| **id != TopicId::ZERO.to_string());
    topics.retain(|topic| match id {
        Some(id) => topic.id.to_string() == *id,
        None => filter.matches(&topic.name),
    });
    if args.list {
        return Ok(outln!("{}", join(topics.iter().map(|topic| &topic.name), "\n"))?);
    }
    if let Some(wanted) = id.or(args.topic.as_ref())
        && topics.is_empty()
        && !args.if_exists
    {
        let kind = if id.is_some() { "TopicId" } else { "Topic" };
        return Err(anyhow!("{kind} '{wanted}' does not exist as expected").into());
    }
    let moves = if args.describe {
        Moves::fetch(&admin).await?
    } else {
        Moves::default()
    };
    let (assignments, mut outcomes) = (args.assignments()?, Vec::new());
    for topic in &topics {
        match args.partitions {
            Some(count) if args.alter => {
                let added = assignments.get(topic.partitions.len()..).unwrap_or_default();
                if added.is_empty() && !assignments.is_empty() {
                    return Err(anyhow!("--replica-assignment must list the existing and the new partitions").into());
                }
                outcomes.push(admin.create_partitions_on(&topic.name, count, added).await);
            }
            _ if args.delete => outcomes.push(admin.delete_topic(&topic.name).await),
            _ => describe(&admin, topic, &moves, args).await?,
        }
    }
    all_tried(outcomes)
}

pub fn is_internal(topic: &TopicDescription) -> bool {
    topic.internal || topic.name == SCHEMAS_TOPIC
}

async fn create(admin: &Admin, name: &str, args: &Args) -> Result<(), Failure> {
    let topic = new_topic(name, args.partitions, args.replication_factor, args.config.clone());
    let topic = topic.assignments(args.assignments()?);
    if name.contains(['.', '_']) {
        outln!(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could \
             collide. To avoid issues it is best to use either, but not both."
        )?;
    }
    match admin.create_topic(topic).await {
        Ok(_) => Ok(outln!("Created topic {name}.")?),
        Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn describe(admin: &Admin, topic: &TopicDescription, moves: &Moves, args: &Args) -> Result<(), Failure> {
    let TopicDescription {
        name, id, partitions, ..
    } = topic;
    let factor = |partition: &PartitionDescription| moves.replication_factor(name, partition);
    let entries = admin.describe_configs(&ConfigResource::Topic(name.clone())).await?;
    let changed = entries.iter().filter(|entry| entry.source != ConfigSource::BuiltIn);
    let configs = join(
        changed.map(|entry| format!("{}={}", entry.name, entry.value.as_deref().unwrap_or("null"))),
        ",",
    );
    if args.health == Health::default() && !(args.topics_with_overrides && configs.is_empty()) {
        let (count, replicas) = (partitions.len(), partitions.first().map_or(0, factor));
        outln!(
            "Topic: {name}\tTopicId: {id}\tPartitionCount: {count}\tReplicationFactor: {replicas}\tConfigs: {configs}"
        )?;
    }
    if args.topics_with_overrides {
        return Ok(());
    }
    let min_isr = entries.iter().find(|entry| entry.name == "min.insync.replicas");
    let min_isr = min_isr
        .and_then(|entry| entry.value.as_ref()?.parse().ok())
        .unwrap_or(1);
    // Older brokers do not report eligible leaders.
    let eligible = admin.describe_eligible_leaders(name).await.unwrap_or_default();
    for partition in partitions
        .iter()
        .filter(|partition| args.health.selects(partition, (factor(partition), min_isr)))
    {
        let (elr, last_known) = match eligible.get(&partition.partition) {
            Some(found) => (nodes(&found.eligible), nodes(&found.last_known)),
            None => ("N/A".to_owned(), "N/A".to_owned()),
        };
        let moving = moves.of(name, partition).map_or_else(String::new, |moving| {
            format!(
                "\tAdding Replicas: {}\tRemoving Replicas: {}",
                nodes(&moving.adding),
                nodes(&moving.removing)
            )
        });
        outln!(
            "\tTopic: {name}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}{moving}\tElr: {elr}\t\
             LastKnownElr: {last_known}",
            partition.partition,
            partition
                .leader
                .map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            nodes(&partition.replicas),
            nodes(&partition.isr),
        )?;
    }
    Ok(())
}
