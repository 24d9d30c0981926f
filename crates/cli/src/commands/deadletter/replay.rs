//! Sends dead letters to their original topic again, tells where each one went, and notes it in the cluster.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use klamm_client::{
    Client, Compression, ConsumerRecord, DeadLetter, Delivery, Offset, PartitionId, Producer, ProducerConfig,
    ProducerRecord, Replays,
};
use klamm_types::counted;
use serde_json::json;

use super::super::{ensure_topic, not_found};
use super::mentions;
use super::scan::{self, Scan};
use crate::Common;
use crate::confirm::Preview;
use crate::failure::Failure;
use crate::output::Format;

/// A record was perhaps compressed when it became a dead letter.
const RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The cluster forgets after this time what was replayed, unless `offsets.retention.minutes` is changed.
const NOTED_FOR: Duration = Duration::from_secs(7 * 24 * 60 * 60);

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("which").args(["offset", "all", "error"])))]
pub struct Args {
    /// The dead-letter topic.
    topic: String,
    /// Only dead letters in this partition of the dead-letter topic.
    #[arg(long, short)]
    partition: Option<i32>,
    /// Replay the record at this offset; may be repeated.
    #[arg(long, requires = "partition", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Vec<i64>,
    /// Replay all records currently in the topic. This is the default with --dry-run.
    #[arg(long, required_unless_present_any = ["offset", "error", "dry_run"])]
    all: bool,
    /// Replay records whose error or message contains this text, ignoring case.
    #[arg(long, short, value_name = "TEXT")]
    error: Option<String>,
    /// Send the records to this topic instead of their original one.
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Include records that may already have been replayed.
    #[arg(long)]
    again: bool,
    /// Include records older than a week, whose replay history may have expired.
    #[arg(long, conflicts_with = "again")]
    old: bool,
    #[command(flatten)]
    preview: Preview,
}

/// What becomes of a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Decision {
    Send(ProducerRecord),
    /// The command line does not ask for it.
    Pass,
    ReplayedBefore,
    /// Its headers name no topic.
    NoOrigin,
}

fn decide(args: &Args, replays: &Replayed<'_>, record: &ConsumerRecord) -> Decision {
    let letter = DeadLetter::of(record);
    if args
        .error
        .as_deref()
        .is_some_and(|text| !mentions(letter.as_ref(), text))
    {
        return Decision::Pass;
    }
    if !args.again && replays(record) {
        return Decision::ReplayedBefore;
    }
    let origin = letter.and_then(|letter| letter.topic);
    match args.to.clone().or(origin) {
        Some(topic) => Decision::Send(DeadLetter::replayed(record, topic)),
        None => Decision::NoOrigin,
    }
}

/// Whether a dead letter was replayed before.
type Replayed<'r> = dyn Fn(&ConsumerRecord) -> bool + 'r;

pub async fn run(common: &Common, client: Client, args: Args) -> Result<(), Failure> {
    if args.to.as_deref() == Some(args.topic.as_str()) {
        return Err(Failure::usage("--to must not be the dead-letter topic itself"));
    }
    let producer = client.producer(ProducerConfig {
        compression: Compression::Gzip,
        request_size_max: RECORD_BYTES_MAX,
        buffer_memory: RECORD_BYTES_MAX,
        max_block: common.timeout,
        delivery_timeout: common.timeout,
        ..ProducerConfig::default()
    });
    let mut replay = Replay {
        replays: Replays::load(&client, &args.topic).await?,
        producer: producer.context("checking the producer's settings")?,
        format: common.output,
        client,
        next: BTreeMap::new(),
        known: Vec::new(),
        missing: Vec::new(),
        tally: Tally::default(),
        args,
    };
    let outcome = replay.all().await;
    eprintln!("klamm: {}", replay.tally.told(replay.args.preview.is_dry_run()));
    replay.producer.close().await;
    outcome?;
    match replay.tally.no_origin + replay.tally.refused {
        0 => Ok(()),
        _ => Err(Failure::from(anyhow!("some dead letters were not sent"))),
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    sent: u64,
    replayed_before: u64,
    no_origin: u64,
    /// Their topic is gone, or does not take them.
    refused: u64,
    /// Not all that was sent could be noted.
    forgotten: bool,
}

impl Tally {
    fn told(&self, dry_run: bool) -> String {
        let sent = if dry_run {
            format!("would send {}", counted(self.sent, "record"))
        } else {
            format!("sent {}", counted(self.sent, "record"))
        };
        let mut told = vec![sent];
        if self.replayed_before > 0 {
            let before = self.replayed_before;
            told.push(format!("skipped {before} already replayed (use --again to resend)"));
        }
        if self.no_origin > 0 {
            let count = self.no_origin;
            told.push(format!(
                "skipped {count} with no original topic (use --to to choose one)"
            ));
        }
        if self.refused > 0 {
            told.push(format!("{} could not be sent", self.refused));
        }
        if self.forgotten {
            told.push(
                "the replay history has too many gaps to store, so the next replay will resend some records".to_owned(),
            );
        }
        told.join("; ")
    }
}

struct Replay {
    client: Client,
    args: Args,
    format: Format,
    producer: Producer,
    replays: Replays,
    /// For each partition, the offset behind the last dead letter that was looked at.
    next: BTreeMap<PartitionId, Offset>,
    /// Topics that exist.
    known: Vec<String>,
    /// Topics that don't.
    missing: Vec<String>,
    tally: Tally,
}

impl Replay {
    async fn all(&mut self) -> Result<(), Failure> {
        let partition = self.args.partition.map(PartitionId);
        if let (Some(partition), false) = (partition, self.args.offset.is_empty()) {
            let mut offsets = self.args.offset.clone();
            offsets.sort_unstable();
            offsets.dedup();
            for offset in offsets.into_iter().map(Offset) {
                let record = scan::read_one(&self.client, &self.args.topic, partition, offset).await?;
                // Nothing is known of those between them.
                self.next.insert(partition, offset);
                self.some(vec![record]).await?;
            }
            return Ok(());
        }
        self.check_notes(partition).await?;
        let mut stop = crate::runtime::stop_signals()?;
        let mut scan = Scan::start(&self.client, &self.args.topic, partition).await?;
        loop {
            // What was begun is finished and noted.
            let records = tokio::select! {
                records = scan.next() => records?,
                () = stop.recv() => return Err(Failure::from(anyhow!("the replay was interrupted"))),
            };
            match records {
                Some(records) => self.some(records).await?,
                None => return Ok(()),
            }
        }
    }

    /// Refuses to repeat what was perhaps replayed before the cluster forgot it. Notes that exist prove nothing about
    /// other dead letters: they may have been begun anew after the former ones expired.
    async fn check_notes(&self, partition: Option<PartitionId>) -> Result<(), Failure> {
        if self.args.again || self.args.old || self.args.preview.is_dry_run() {
            return Ok(());
        }
        let forgotten = (SystemTime::now() - NOTED_FOR).into();
        let replayed = |record: &ConsumerRecord| self.replays.contains(record.partition, record.offset);
        let is_doubtful = |record: &ConsumerRecord| {
            record.timestamp < forgotten && matches!(decide(&self.args, &replayed, record), Decision::Send(_))
        };
        let mut scan = Scan::start(&self.client, &self.args.topic, partition).await?;
        while let Some(records) = scan.next().await? {
            if records.iter().any(is_doubtful) {
                return Err(Failure::from(anyhow!(
                    "some dead letters are older than a week, so their replay history may have expired; use --old \
                     to send them anyway, or --again to also resend records that are known to have been replayed"
                )));
            }
        }
        Ok(())
    }

    /// Sends those that are wanted, and notes which ones were acknowledged, also if others fail.
    async fn some(&mut self, records: Vec<ConsumerRecord>) -> Result<(), Failure> {
        let (mut sent, mut failure) = (Vec::new(), None);
        for record in records {
            let first = self
                .next
                .insert(record.partition, Offset(record.offset.0 + 1))
                .unwrap_or(Offset(0));
            let replayed = |record: &ConsumerRecord| self.replays.contains(record.partition, record.offset);
            let decision = decide(&self.args, &replayed, &record);
            match decision {
                Decision::Pass => {}
                Decision::ReplayedBefore => self.tally.replayed_before += 1,
                Decision::NoOrigin => self.tally.no_origin += 1,
                Decision::Send(copy) if self.args.preview.is_dry_run() => {
                    self.tally.sent += 1;
                    self.tell(&record, &copy.topic, None);
                }
                Decision::Send(copy) => match self.send(&record, copy).await {
                    Ok(delivery) => sent.push((first, record, delivery)),
                    Err(error) => {
                        failure = self.refused(&record, error).err();
                        if failure.is_some() {
                            break;
                        }
                    }
                },
            }
        }
        let any = !sent.is_empty();
        for (first, record, delivery) in sent {
            match delivery.await {
                Ok(delivery) => {
                    self.tally.sent += 1;
                    self.replays.add(record.partition, first, record.offset);
                    self.tell(&record, &delivery.topic, Some(&delivery));
                }
                Err(error) => {
                    let refused = self.refused(&record, anyhow::Error::new(error).into());
                    failure = failure.or(refused.err());
                }
            }
        }
        if any {
            self.tally.forgotten |= !self.replays.store().await?;
        }
        failure.map_or(Ok(()), Err)
    }

    /// Tells that a dead letter was not sent. An error if the others can't be sent either.
    fn refused(&mut self, record: &ConsumerRecord, Failure { code, error }: Failure) -> Result<(), Failure> {
        let place = format!("{}-{} at {}", record.topic, record.partition, record.offset);
        let failure = Failure::new(code, error.context(format!("sending {place}")));
        if code == Failure::UNREACHABLE {
            return Err(failure);
        }
        eprintln!("klamm: {failure}");
        self.tally.refused += 1;
        Ok(())
    }

    async fn send(
        &mut self,
        record: &ConsumerRecord,
        mut copy: ProducerRecord,
    ) -> Result<klamm_client::DeliveryFuture, Failure> {
        if !self.known.iter().any(|known| **known == *copy.topic) {
            if self.missing.iter().any(|missing| **missing == *copy.topic) {
                return Err(Failure::new(Failure::REFUSED, anyhow!(not_found(&copy.topic))));
            }
            if let Err(failure) = ensure_topic(&self.client, &copy.topic).await {
                if failure.code == Failure::REFUSED {
                    self.missing.push(copy.topic.to_string());
                }
                return Err(failure);
            }
            self.known.push(copy.topic.to_string());
        }
        if let Some(complete) = scan::completed(&self.client, record).await? {
            copy = DeadLetter::replayed(&complete, copy.topic);
        }
        let topic = self.client.topic(&copy.topic).await.context("looking up the topic")?;
        // The topic may have been created anew with fewer partitions.
        copy.partition = copy
            .partition
            .filter(|partition| topic.partitions.iter().any(|one| one.id == *partition));
        Ok(self.producer.send(copy).await.context("sending")?)
    }

    /// Prints where a dead letter went, or would go.
    fn tell(&self, record: &ConsumerRecord, topic: &str, delivery: Option<&Delivery>) {
        let (partition, offset) = (record.partition, record.offset);
        let line = match (self.format, delivery) {
            (Format::Table, None) => format!("{}-{partition} at {offset} -> {topic}", record.topic),
            (Format::Table, Some(to)) => {
                let from = &record.topic;
                format!(
                    "{from}-{partition} at {offset} -> {topic}-{} at {}",
                    to.partition, to.offset
                )
            }
            (Format::Json, to) => json!({
                "partition": partition.0,
                "offset": offset.0,
                "to_topic": topic,
                "to_partition": to.map(|to| to.partition.0),
                "to_offset": to.map(|to| to.offset.0),
            })
            .to_string(),
        };
        // If nobody reads any more, the replay goes on all the same: half of one would be harder to deal with.
        let _ = writeln!(std::io::stdout().lock(), "{line}");
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::tests::record;
    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn args(line: &str) -> Option<Args> {
        let words = ["replay", "orders-dlt"].into_iter().chain(line.split_whitespace());
        Line::try_parse_from(words).ok().map(|line| line.args)
    }

    #[test]
    fn the_command_line_says_which_ones() {
        for good in [
            "--all",
            "--partition 0 --offset 5 --offset 7",
            "--error full",
            "--dry-run",
            "--all --partition 1",
        ] {
            assert!(args(good).is_some(), "{good}");
        }
        for bad in [
            "",
            "--partition 0",
            "--offset 5",
            "--all --error full",
            "--partition 0 --offset -1",
        ] {
            assert!(args(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn what_becomes_of_a_dead_letter() {
        let named = record(5, &[("topic", "orders"), ("exception.message", "disk full")]);
        let unnamed = record(6, &[]);
        let decided = |line: &str, record: &ConsumerRecord| {
            let fifth = |record: &ConsumerRecord| record.offset == Offset(5);
            match decide(&args(line).unwrap(), &fifth, record) {
                Decision::Send(copy) => format!("to {}", copy.topic),
                other => format!("{other:?}"),
            }
        };
        assert_eq!(decided("--all", &named), "ReplayedBefore");
        assert_eq!(decided("--all --again", &named), "to orders");
        assert_eq!(decided("--error FULL --again", &named), "to orders");
        assert_eq!(decided("--error memory", &named), "Pass");
        assert_eq!(decided("--all", &unnamed), "NoOrigin");
        assert_eq!(decided("--all --to other", &unnamed), "to other");
    }
}
