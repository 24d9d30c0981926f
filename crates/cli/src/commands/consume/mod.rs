//! `klamm consume`: prints the records of a topic from a given position until it is stopped: with a template for
//! people, as JSON for programs.

pub mod queue;
mod reading;
mod start;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use anyhow::Context;
use klamm_client::admin::OffsetSpec;
use klamm_client::{
    Client, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, GroupProtocol, IsolationLevel,
    OffsetReset, QueueConfig, QueueDelivery, Start, TopicPartition,
};
use klamm_types::{Offset, PartitionId, Timestamp};
use serde_json::json;

use self::queue::{Acknowledge, BATCH_MAX, QueueReading};
pub use self::reading::Reading;
use super::position::{self, Position};
use super::registry::{Decoder, PayloadFormat, RegistryArgs};
use super::topic_args::TopicArg;
use super::{connect, ensure_topic, is_missing, not_found};
use crate::Common;
use crate::failure::Failure;
use crate::output::Format;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArg,
    /// Join this consumer group, resume at its committed offsets, and commit the offsets of printed records. --from
    /// must then be beginning or end, and applies only to partitions without a committed offset.
    #[arg(long, short, conflicts_with = "partition")]
    group: Option<String>,
    /// Consume the topic as a queue in this share group, and accept each record after printing it. The group's settings
    /// decide the start position and the isolation level.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "protocol", "partition", "rack"])]
    share_group: Option<String>,
    /// The group's protocol.
    #[arg(long, requires = "group", value_enum, default_value_t = Protocol::Classic)]
    protocol: Protocol,
    /// Where to start: beginning, end, an offset, a date such as 2026-01-31 or 2026-01-31T09:30 (UTC by default),
    /// @MILLISECONDS since the epoch, or -N for the last N offsets of each partition [default: end].
    #[arg(long, value_parser = origin, allow_negative_numbers = true)]
    from: Option<Origin>,
    /// The same as --from beginning.
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,
    /// Read only this partition; may be repeated [default: all partitions].
    #[arg(long, short)]
    partition: Vec<i32>,
    /// How to print a record: %k key, %v value, %t topic, %p partition, %o offset, %T timestamp, %h headers,
    /// \n newline, \t tab, %% percent.
    #[arg(long, short, default_value = "%v\\n")]
    format: String,
    /// How to show keys.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    key_format: PayloadFormat,
    /// How to show values.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    value_format: PayloadFormat,
    #[command(flatten)]
    registry: RegistryArgs,
    /// Stop at the end offsets that the topic had when the command started. A group member without partitions stops
    /// when the group has committed up to those offsets, or after a minute.
    #[arg(long)]
    stop_at_end: bool,
    /// Stop after this many records.
    #[arg(long, short, visible_alias = "max-messages")]
    max: Option<u64>,
    /// The isolation level for transactional records [default: read-uncommitted].
    #[arg(long, value_enum)]
    isolation: Option<Isolation>,
    /// The same as --isolation read-committed.
    #[arg(long, conflicts_with = "isolation")]
    committed: bool,
    /// Fetch from replicas in this rack, if the brokers set replica.selector.class.
    #[arg(long)]
    rack: Option<String>,
}

/// Which records of transactions to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Isolation {
    /// Include records of open and aborted transactions.
    ReadUncommitted,
    /// Exclude records of open and aborted transactions.
    ReadCommitted,
}

/// The protocol for joining a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Protocol {
    /// The classic rebalance protocol.
    Classic,
    /// The consumer protocol (KIP-848).
    Consumer,
}

impl Args {
    /// Whether the command moves a group's offsets.
    pub fn joins_group(&self) -> bool {
        self.group.is_some() || self.share_group.is_some()
    }

    fn origin(&self) -> Origin {
        if self.from_beginning {
            Origin::At(Start::Earliest)
        } else {
            self.from.unwrap_or(Origin::At(Start::Latest))
        }
    }

    fn group_config(&self) -> Option<GroupConfig> {
        let group = self.group.as_ref()?;
        Some(GroupConfig {
            group_protocol: match self.protocol {
                Protocol::Classic => GroupProtocol::Classic,
                Protocol::Consumer => GroupProtocol::Consumer,
            },
            // Offsets are committed after printing, not after fetching.
            auto_commit_interval: None,
            ..GroupConfig::new(group)
        })
    }

    fn decoder(&self, common: &Common) -> Result<Decoder, Failure> {
        Decoder::new(common, &self.registry, (self.key_format, self.value_format))
    }

    /// Refuses the flags that a single member of a share group cannot honour.
    fn check_for_queue(&self, group: &str) -> Result<(), Failure> {
        let alter = format!("klamm config alter --group {group}");
        Err(Failure::usage(if self.from.is_some() || self.from_beginning {
            format!(
                "--from does not apply to a share group: run `{alter} share.auto.offset.reset=earliest` for a new group, \
                 or `klamm group reset-offsets {group}` for an existing one"
            )
        } else if self.isolation.is_some() || self.committed {
            format!("the share group sets the isolation level: run `{alter} share.isolation.level=read_committed`")
        } else if self.stop_at_end {
            "--stop-at-end does not apply to a share group, whose records can be redelivered at any time: use --max"
                .to_owned()
        } else {
            return Ok(());
        }))
    }

    /// Where a group starts in partitions without a committed offset.
    fn reset(&self) -> Result<OffsetReset, Failure> {
        match (&self.group, self.origin()) {
            (None, _) | (Some(_), Origin::At(Start::Earliest)) => Ok(OffsetReset::Earliest),
            (Some(_), Origin::At(Start::Latest)) => Ok(OffsetReset::Latest),
            (Some(group), _) => Err(Failure::usage(format!(
                "a group resumes at its committed offsets: use --from beginning or end, or run \
                 `klamm group reset-offsets {group}`"
            ))),
        }
    }
}

/// The value of `--from`.
#[derive(Clone, Copy)]
enum Origin {
    At(Start),
    /// This many offsets before the end of each partition.
    Last(i64),
}

fn origin(text: &str) -> Result<Origin, &'static str> {
    let expected = "expected beginning, end, an offset, a date such as 2026-01-31T09:30, @MILLISECONDS or -N";
    Ok(match position::parse(text).ok_or(expected)? {
        Position::Beginning => Origin::At(Start::Earliest),
        Position::End => Origin::At(Start::Latest),
        Position::Time(time) => Origin::At(Start::Timestamp(Timestamp(time))),
        Position::Shift(count) if text.starts_with('-') => Origin::Last(-count),
        Position::Offset(offset) | Position::Shift(offset) => Origin::At(Start::Offset(Offset(offset))),
    })
}

async fn assign(consumer: &mut Consumer, args: &Args) -> Result<(), ConsumeError> {
    let topic = args.topic.as_str();
    let start = match args.origin() {
        Origin::At(start) => start,
        Origin::Last(_) => Start::Latest,
    };
    if args.partition.is_empty() {
        consumer.assign_topic(topic, start).await?;
    } else {
        consumer.assign(
            args.partition
                .iter()
                .map(|&number| (TopicPartition::new(topic, number), start)),
        );
    }
    if let Origin::Last(count) = args.origin() {
        let beginnings = consumer.beginning_offsets().await?;
        for (partition, end) in consumer.end_offsets().await? {
            let first = beginnings.get(&partition).map_or(0, |offset| offset.0);
            consumer.seek(
                &partition,
                Start::Offset(Offset(end.0.saturating_sub(count).max(first))),
            )?;
        }
    }
    Ok(())
}

async fn run_queue(common: &Common, args: &Args, group: &str) -> Result<ExitCode, Failure> {
    args.check_for_queue(group)?;
    let (mut decoder, topic) = (args.decoder(common)?, args.topic.as_str());
    let client = connect(common).await?;
    if is_missing(&client, topic).await? {
        eprintln!("klamm: {}; waiting for the topic", not_found(topic));
    }
    start::note_skipped_by_queue(&client.admin(), topic, group).await;
    let mut stop = crate::runtime::stop_signals()?;
    let mut config = QueueConfig::new(group);
    config.prefetch_records_max = BATCH_MAX;
    config.deliveries_max = args.max;
    let mut reading = QueueReading::start(&client, topic, config)?;
    let printer = Printer {
        format: common.output,
        template: &args.format,
    };
    let render = async |delivery: &QueueDelivery, out: &mut Vec<u8>| {
        let mut record = delivery.record().clone();
        decoder.decode(&mut record).await;
        printer.render(&record, out)?;
        Ok(QueueDelivery::accept as Acknowledge)
    };
    let outcome = tokio::select! {
        outcome = reading.pump(render) => outcome,
        () = stop.recv() => Ok(()),
    };
    outcome.and(reading.close().await)?;
    Ok(ExitCode::SUCCESS)
}

pub async fn run(common: &Common, args: Args) -> Result<ExitCode, Failure> {
    if let Some(group) = &args.share_group {
        return run_queue(common, &args, group).await;
    }
    let decoder = args.decoder(common)?;
    let client = connect(common).await?;
    if args.group.is_none() || args.stop_at_end {
        ensure_topic(&client, args.topic.as_str()).await?;
    } else if is_missing(&client, args.topic.as_str()).await? {
        // A group reads a topic as soon as it is there.
        eprintln!("klamm: {}; waiting for the topic", not_found(args.topic.as_str()));
    }
    if args.from.is_none() && !args.from_beginning && std::io::stderr().is_terminal() {
        start::note_skipped(&client.admin(), args.topic.as_str(), args.group.as_deref()).await;
    }
    let config = ConsumerConfig {
        offset_reset: args.reset()?,
        group: args.group_config(),
        isolation: if args.committed || args.isolation == Some(Isolation::ReadCommitted) {
            IsolationLevel::ReadCommitted
        } else {
            IsolationLevel::ReadUncommitted
        },
        ..ConsumerConfig::default()
    };
    let mut consumer = client.consumer_in_rack(config, args.rack.as_deref().unwrap_or_default());
    let doing = || format!("reading {}", args.topic.as_str());
    if args.group.is_some() {
        consumer.subscribe([args.topic.as_str()]).with_context(doing)?;
    } else {
        assign(&mut consumer, &args).await.with_context(doing)?;
    }
    let ends = match (args.stop_at_end, &args.group) {
        (false, _) => None,
        (true, None) => Some(consumer.end_offsets().await.with_context(doing)?),
        // It is not known yet which partitions this member will get.
        (true, Some(_)) => Some(ends_of_topic(&client, args.topic.as_str()).await?),
    };
    let mut reading = if args.group.is_some() {
        Reading::in_group(consumer)
    } else {
        Reading::alone(consumer)
    };
    reading.decode_with(decoder);
    let mut stop = crate::runtime::stop_signals()?;
    let printer = Printer {
        format: common.output,
        template: &args.format,
    };
    let outcome = tokio::select! {
        outcome = reading.pump(ends.as_ref(), args.max, &printer) => outcome,
        () = stop.recv() => Ok(()),
    };
    // Also after a failure: this commits what was printed and releases the partitions to other members at once.
    let closed = reading.close().await;
    if let (Err(failure), Some(group)) = (&outcome, &args.group)
        && failure.code == Failure::REFUSED
        && client.admin().describe_share_group(group).await.is_ok()
    {
        return Err(Failure::refused(format!(
            "{group} is a share group: use --share-group instead of --group"
        )));
    }
    outcome.and(closed)?;
    Ok(ExitCode::SUCCESS)
}

async fn ends_of_topic(client: &Client, topic: &str) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let admin = client.admin();
    let described = admin.describe_topic(topic).await?;
    let mut ends = BTreeMap::new();
    for partition in described.partitions {
        let number = PartitionId(partition.partition);
        let end = admin.list_offset(topic, number, OffsetSpec::Latest).await;
        if let Some(end) = end? {
            ends.insert(TopicPartition::new(topic, partition.partition), end.offset);
        }
    }
    Ok(ends)
}

pub(super) struct Printer<'a> {
    pub format: Format,
    pub template: &'a str,
}

/// Whether standard output is still open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Printed {
    All,
    /// The reader has closed the pipe, so some of the records may be lost.
    NobodyReads,
}

/// Turns a record into the bytes to print.
pub trait Render {
    fn render(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> anyhow::Result<()>;
}

impl Render for Printer<'_> {
    fn render(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> anyhow::Result<()> {
        match self.format {
            Format::Table => render(self.template, record, out),
            Format::Json => writeln!(out, "{}", to_json(record))?,
        }
        Ok(())
    }
}

/// Prints the records up to the first one that cannot be rendered.
fn print(renderer: &dyn Render, records: &[&ConsumerRecord]) -> anyhow::Result<Printed> {
    let mut text = Vec::new();
    let rendered = records.iter().try_for_each(|record| renderer.render(record, &mut text));
    match write_out(&text)? {
        Printed::All => rendered.map(|()| Printed::All),
        Printed::NobodyReads => Ok(Printed::NobodyReads),
    }
}

fn write_out(text: &[u8]) -> anyhow::Result<Printed> {
    let mut out = std::io::stdout().lock();
    match out.write_all(text).and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(Printed::NobodyReads),
        other => other.context("printing").map(|()| Printed::All),
    }
}

/// Bytes that are not UTF-8 are printed unchanged, so that records produced from a file come out identical.
fn render(template: &str, record: &ConsumerRecord, out: &mut Vec<u8>) {
    let mut letters = template.chars();
    while let Some(letter) = letters.next() {
        match (letter, letters.clone().next()) {
            ('%', Some(kind)) if "kvtpoTh%".contains(kind) => {
                letters.next();
                field(kind, record, out);
            }
            ('\\', Some(kind)) if "nt\\".contains(kind) => {
                letters.next();
                out.push(match kind {
                    'n' => b'\n',
                    't' => b'\t',
                    _ => b'\\',
                });
            }
            (other, _) => out.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

fn field(kind: char, record: &ConsumerRecord, out: &mut Vec<u8>) {
    match kind {
        'k' => out.extend_from_slice(record.key.as_deref().unwrap_or_default()),
        'v' => out.extend_from_slice(record.value.as_deref().unwrap_or_default()),
        't' => out.extend_from_slice(record.topic.as_bytes()),
        'p' => out.extend_from_slice(record.partition.to_string().as_bytes()),
        'o' => out.extend_from_slice(record.offset.to_string().as_bytes()),
        'T' => out.extend_from_slice(record.timestamp.to_string().as_bytes()),
        'h' => {
            for (index, header) in record.headers.iter().enumerate() {
                let comma = if index == 0 { "" } else { "," };
                let value = header.value.as_deref().map(String::from_utf8_lossy).unwrap_or_default();
                let name = String::from_utf8_lossy(&header.key);
                out.extend_from_slice(format!("{comma}{name}={value}").as_bytes());
            }
        }
        _ => out.push(b'%'),
    }
}

pub(super) fn to_json(record: &ConsumerRecord) -> serde_json::Value {
    let text = |bytes: &Option<bytes::Bytes>| {
        bytes
            .as_deref()
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    };
    let headers = record
        .headers
        .iter()
        .map(|header| json!({"name": String::from_utf8_lossy(&header.key), "value": text(&header.value)}));
    json!({
        "topic": &*record.topic,
        "partition": record.partition.0,
        "offset": record.offset.0,
        "timestamp": record.timestamp.0,
        "key": text(&record.key),
        "value": text(&record.value),
        "headers": headers.collect::<Vec<_>>(),
        "leader_epoch": record.leader_epoch.0,
    })
}
