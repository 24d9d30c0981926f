//! `kafka-console-consumer`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::{
    Assignor, ConsumerConfig, GroupConfig, GroupProtocol, IsolationLevel, Offset, OffsetReset, Start, TopicPartition,
};

use super::Outcome;
use super::connection::{Connection, Settings};
use super::flags::{class_name, property};
use super::formatter::FormatArgs;
use super::properties::{Properties, choose};
use crate::commands::consume::Reading;
use crate::commands::position::{self, Position};
use crate::output;

/// Print the records of one or more topics.
#[derive(clap::Parser)]
#[command(mut_arg("command_config", |flag| flag.alias("consumer.config")))]
#[command(group = clap::ArgGroup::new("topics").required(true))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// The topic to read.
    #[arg(long, group = "topics")]
    topic: Option<String>,
    /// Read all topics that match this regular expression.
    #[arg(long, alias = "whitelist", group = "topics", value_name = "REGEX")]
    include: Option<String>,
    /// Join this consumer group and commit offsets.
    #[arg(long)]
    group: Option<String>,
    /// Read only this partition, without joining a group.
    #[arg(long, conflicts_with_all = ["group", "include"])]
    partition: Option<i32>,
    /// Where to start in --partition: earliest, latest or an offset.
    #[arg(long, requires = "partition", conflicts_with_all = ["from_beginning", "group", "include"], value_parser = start)]
    offset: Option<Start>,
    /// Start at the earliest record unless the group has a committed offset.
    #[arg(long)]
    from_beginning: bool,
    /// Stop after this many records.
    #[arg(long)]
    max_messages: Option<i64>,
    /// Stop when no record arrives for this long.
    #[arg(long)]
    timeout_ms: Option<i64>,
    /// Set isolation.level: read_uncommitted or read_committed.
    #[arg(long)]
    isolation_level: Option<String>,
    /// A consumer property; may be repeated.
    #[arg(long, alias = "consumer-property", value_name = "KEY=VALUE", value_parser = property)]
    command_property: Vec<(String, String)>,
    #[command(flatten)]
    format: FormatArgs,
    /// Skip records that cannot be deserialized.
    #[arg(long)]
    skip_message_on_error: bool,
    /// Old scripts select the only consumer that exists today.
    #[arg(long = "new-consumer", hide = true)]
    _new_consumer: bool,
}

fn start(text: &str) -> Result<Start, &'static str> {
    match position::parse(&text.to_lowercase()) {
        Some(Position::Beginning) => Ok(Start::Earliest),
        Some(Position::End) => Ok(Start::Latest),
        Some(Position::Offset(offset)) => Ok(Start::Offset(Offset(offset))),
        _ => Err("expected earliest, latest or an offset"),
    }
}

pub async fn run(args: Args) -> Outcome {
    let mut formatter = args.format.formatter()?;
    formatter.skips_errors = args.skip_message_on_error;
    let mut properties = args.connection.properties(&args.command_property)?;
    properties.set("group.id", args.group.as_deref());
    properties.set("isolation.level", args.isolation_level.as_deref());
    let mut settings = Settings::take(&mut properties, "console-consumer")?;
    settings.config.auto_create_topics = properties.boolean("allow.auto.create.topics")?.unwrap_or(true);
    let commits = properties
        .boolean("enable.auto.commit")?
        .unwrap_or(properties.0.contains_key("group.id"));
    let config = consumer_config(&args, &mut properties)?;
    let rack = properties.text("client.rack", "");
    properties.warn_of_unused();

    let mut consumer = settings.connect().await?.consumer_in_rack(config, &rack);
    let topic = args.topic.as_deref().unwrap_or_default();
    match (args.partition, &args.include) {
        (Some(number), _) => {
            let default = if args.from_beginning {
                Start::Earliest
            } else {
                Start::Latest
            };
            consumer.assign([(TopicPartition::new(topic, number), args.offset.unwrap_or(default))]);
        }
        (None, Some(pattern)) => consumer.subscribe_pattern(pattern).context("subscribing")?,
        (None, None) => consumer.subscribe([topic]).context("subscribing")?,
    }
    let mut reading = if commits && args.partition.is_none() {
        Reading::in_group(consumer).committing_start_positions()
    } else {
        Reading::alone(consumer)
    };
    // A negative value means no limit.
    let limit = |flag: Option<i64>| u64::try_from(flag?).ok();
    reading.idle_max = limit(args.timeout_ms).map_or(Duration::MAX, Duration::from_millis);
    let mut stop = crate::runtime::stop_signals()?;
    let outcome = tokio::select! {
        outcome = reading.pump(None, limit(args.max_messages), &formatter) => outcome,
        () = stop.recv() => Ok(()),
    };
    output::note(format_args!("Processed a total of {} messages", reading.printed));
    outcome.and(reading.close().await)?;
    args.format.announce_shutdown()?;
    Ok(ExitCode::SUCCESS)
}

fn consumer_config(args: &Args, properties: &mut Properties) -> anyhow::Result<ConsumerConfig> {
    properties.refuse(&["interceptor.classes"])?;
    let resets = [
        ("earliest", OffsetReset::Earliest),
        ("latest", OffsetReset::Latest),
        ("none", OffsetReset::Error),
    ];
    let implied = if args.from_beginning {
        OffsetReset::Earliest
    } else {
        OffsetReset::Latest
    };
    let offset_reset = properties.one_of("auto.offset.reset", &resets)?.unwrap_or(implied);
    ensure!(
        !args.from_beginning || offset_reset == implied,
        "--from-beginning conflicts with auto.offset.reset"
    );
    let levels = [
        ("read_uncommitted", IsolationLevel::ReadUncommitted),
        ("read_committed", IsolationLevel::ReadCommitted),
    ];
    let default = ConsumerConfig::default();
    Ok(ConsumerConfig {
        offset_reset,
        isolation: properties.one_of("isolation.level", &levels)?.unwrap_or_default(),
        group: args.partition.is_none().then(|| group_config(properties)).transpose()?,
        fetch_bytes_min: properties.parse("fetch.min.bytes")?.unwrap_or(default.fetch_bytes_min),
        fetch_wait_max: properties
            .millis("fetch.max.wait.ms")?
            .unwrap_or(default.fetch_wait_max),
        ..default
    })
}

fn group_config(properties: &mut Properties) -> anyhow::Result<GroupConfig> {
    // ACLs and cleanup scripts match this prefix.
    let generated = format!("console-consumer-{}", rand::random_range(0..100_000));
    let default = GroupConfig::new(properties.text("group.id", &generated));
    let protocols = [
        ("classic", GroupProtocol::Classic),
        ("consumer", GroupProtocol::Consumer),
    ];
    let known = [
        ("RangeAssignor", Assignor::Range),
        ("RoundRobinAssignor", Assignor::RoundRobin),
        ("CooperativeStickyAssignor", Assignor::CooperativeSticky),
    ];
    let assignors = properties.parse_with("partition.assignment.strategy", |list| {
        list.split(',')
            .map(|class| choose(class_name(class.trim()), &known))
            .collect::<Result<Vec<_>, _>>()
    })?;
    Ok(GroupConfig {
        group_protocol: properties.one_of("group.protocol", &protocols)?.unwrap_or_default(),
        group_instance_id: properties.parse("group.instance.id")?,
        group_remote_assignor: properties.parse("group.remote.assignor")?,
        assignors: assignors.unwrap_or(default.assignors),
        session_timeout: properties
            .millis("session.timeout.ms")?
            .unwrap_or(default.session_timeout),
        heartbeat_interval: properties
            .millis("heartbeat.interval.ms")?
            .unwrap_or(default.heartbeat_interval),
        max_poll_interval: properties
            .millis("max.poll.interval.ms")?
            .unwrap_or(default.max_poll_interval),
        // `Reading` commits records after it has printed them.
        auto_commit_interval: None,
        ..default
    })
}
