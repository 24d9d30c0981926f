//! `klamm verify`: produces and consumes on any Kafka cluster and checks that no acknowledged record is lost,
//! duplicated or reordered.
//!
//! It causes no failures itself. A person or script that does can note them in a file, which the report includes.

mod display;
mod drill;
mod watch;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use klamm_client::{Client, GroupProtocol};
use klamm_verify::{
    Audiences, Description, Ending, Judge, Limits, Live, Load, Monitor, Outages, QueueRun, Report, Run, TransactionRun,
    WorkloadError, to_html,
};

use super::connect;
use super::settings_args::Settings;
use crate::failure::Failure;
use crate::runtime::{StopSignals, stop_signals};
use crate::why::Places;
use crate::{Common, output, units};
use display::Display;
use watch::{MarksFile, Watch, causes_since};

/// Replicas of each partition, if there are that many brokers.
const REPLICATION_FACTOR: i16 = 3;

#[derive(clap::Args)]
pub struct Args {
    /// How long to produce, such as 90s, 10m or 2h. Ctrl-C stops early and still prints the result.
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = units::parse_run_time)]
    duration: Duration,
    /// The topic to create; it must not exist [default: a new unique name].
    #[arg(long)]
    topic: Option<String>,
    /// Keep the topic and the group afterwards.
    #[arg(long)]
    keep_topic: bool,
    /// The number of partitions.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    partitions: i32,
    /// The topic's replication factor [default: 3, or the number of brokers if there are fewer].
    #[arg(long)]
    replication_factor: Option<i16>,
    #[command(flatten)]
    settings: Settings,
    /// The number of concurrent producers.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1000))]
    producers: u32,
    /// Total records per second across all producers.
    #[arg(long, default_value_t = 2000, value_name = "PER_SECOND", value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// The size of a record's value.
    #[arg(long, default_value = "1KiB", value_name = "SIZE", value_parser = units::parse_buffer_size)]
    record_bytes: usize,
    /// The size of a consumer group that also reads every record; 0 disables the group.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(0..=1000))]
    group_members: u32,
    /// The group's protocol: classic or consumer (KIP-848).
    #[arg(long, default_value = "classic", value_parser = group_protocol)]
    group_protocol: GroupProtocol,
    /// The interval at which members take turns leaving without a commit and rejoining; 0 disables this.
    #[arg(long, default_value = "20s", value_name = "DURATION", value_parser = units::parse_duration)]
    rejoin_seconds: Duration,
    /// Also run this many transactions per second (100 if no number is given): account transfers and exactly-once
    /// workers.
    #[arg(long, value_name = "PER_SECOND", num_args = 0..=1, require_equals = true, default_missing_value = "100",
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    transactions: Option<u32>,
    /// Also consume the topic as a queue, with a share group of this many consumers (16 if no number is given).
    #[arg(long, value_name = "CONSUMERS", num_args = 0..=1, require_equals = true, default_missing_value = "16",
          value_parser = clap::value_parser!(u32).range(1..=200))]
    queue: Option<u32>,
    /// Give the records keys, and check that the queue delivers each key in order. Needs Klamm.
    #[arg(long, requires = "queue")]
    key_order: bool,
    /// Give the queue a backoff that starts at this duration and doubles once, and check that no retry comes early.
    #[arg(long, value_name = "DURATION", requires = "queue", value_parser = units::parse_duration)]
    backoff: Option<Duration>,
    /// Count a partition as unavailable after this long without an acknowledged write. The threshold is raised at low
    /// rates.
    #[arg(long, default_value = "200ms", value_name = "DURATION", value_parser = units::parse_duration_ms)]
    gap_bound_ms: Duration,
    /// Annotate the report with `TIME TEXT` lines that other programs append to this file during the run. TIME is RFC
    /// 3339 or milliseconds since the epoch.
    #[arg(long, value_name = "FILE")]
    mark_file: Option<PathBuf>,
    #[command(flatten)]
    places: Places,
    /// Write the report as an HTML page.
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// Write the report as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Test a backup instead: run transactions and a group, and list the commits in this new file. The topics are kept.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["queue", "report", "json", "mark_file"])]
    before_restore: Option<PathBuf>,
    /// Check a restored cluster against the file from --before-restore.
    #[arg(long, value_name = "FILE", requires = "max_loss",
          conflicts_with_all = ["before_restore", "topic", "queue", "report", "json", "mark_file"])]
    after_restore: Option<PathBuf>,
    /// How much time the restore may have lost.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration, requires = "after_restore")]
    max_loss: Option<Duration>,
}

fn group_protocol(text: &str) -> Result<GroupProtocol, String> {
    match text {
        "classic" => Ok(GroupProtocol::Classic),
        "consumer" => Ok(GroupProtocol::Consumer),
        _ => Err("expected classic or consumer".to_owned()),
    }
}

pub async fn run(common: &Common, args: Args) -> Result<ExitCode, Failure> {
    let client = connect(common).await?;
    let load = load(common, &args, &client).await?;
    if let Some(journal) = &args.before_restore {
        let load = Load {
            records_per_second: args.transactions.unwrap_or(100),
            ..load
        };
        return drill::before(common, load, args.duration, journal).await;
    }
    if let Some((journal, max_loss)) = args.after_restore.as_ref().zip(args.max_loss) {
        return drill::after(common, load, max_loss, journal).await;
    }
    let mut stop = stop_signals()?;
    let live = Arc::new(Live::new(monitor(&load, &args)));
    let run = tokio::select! {
        started = Run::start(load.clone(), live.clone()) => started,
        () = stop.recv() => return Err(Failure::from(anyhow::anyhow!("stopped before the load started"))),
    };
    let run = match run {
        Ok(run) => run,
        Err(error) => {
            // If the topic could not be created, it is not ours to delete.
            if !matches!(error, WorkloadError::Prepare(_)) && !args.keep_topic {
                let _ = clean_up(&client, &load).await;
            }
            return Err(Failure::from(anyhow::Error::new(error).context("starting the load")));
        }
    };
    let mut running = Running {
        run,
        transactions: None,
        queue: None,
    };
    if let Err(error) = running.start_others(&args).await {
        if !args.keep_topic {
            running.clean_up(&client, &load).await;
        }
        return Err(Failure::from(error));
    }
    let mut report = watched(common, &args, &client, &mut running, &live, &mut stop).await;
    if !args.keep_topic {
        report.troubles.extend(running.clean_up(&client, &load).await);
    }
    conclude(common, &args, &report)
}

/// The loads of a run.
struct Running {
    run: Run,
    transactions: Option<TransactionRun>,
    queue: Option<QueueRun>,
}

impl Running {
    async fn start_others(&mut self, args: &Args) -> anyhow::Result<()> {
        let load = self.run.load();
        if let Some(consumers) = args.queue {
            self.queue = Some(
                QueueRun::start(load.clone(), consumers)
                    .await
                    .context("starting the queue")?,
            );
        }
        self.transactions = transactions(args, load).await.context("starting transactions")?;
        Ok(())
    }

    /// Deletes the topics and groups of all loads. Returns a warning for each that remains.
    async fn clean_up(self, client: &Client, load: &Load) -> Vec<String> {
        drop(self.run);
        let mut left = Vec::new();
        if let Some(mut queue) = self.queue {
            left.extend(queue.clean_up().await);
        }
        left.extend(clean_up(client, load).await);
        if let Some(mut transactions) = self.transactions {
            left.extend(transactions.clean_up().await);
        }
        left
    }

    /// Ends all loads and reads everything. Returns what could not be read.
    async fn finish(&mut self) -> Vec<WorkloadError> {
        let read = async {
            self.run.stop_producing().await?;
            self.run.read_to_end().await
        };
        let mut unread = read.await.unwrap_or_else(|error| vec![error]);
        if let Some(transactions) = &mut self.transactions {
            unread.extend(transactions.finish().await.err());
        }
        if let Some(queue) = &mut self.queue {
            unread.extend(queue.finish().await.err());
        }
        unread
    }
}

async fn transactions(args: &Args, load: &Load) -> Result<Option<TransactionRun>, WorkloadError> {
    let Some(records_per_second) = args.transactions else {
        return Ok(None);
    };
    let load = Load {
        records_per_second,
        group_members: load.group_members.max(1),
        ..load.clone()
    };
    TransactionRun::start(load).await.map(Some)
}

async fn load(common: &Common, args: &Args, client: &Client) -> Result<Load, Failure> {
    let replication_factor = match args.replication_factor {
        Some(factor) => factor,
        None => {
            let brokers = client.admin().describe_cluster().await?.brokers.len();
            i16::try_from(brokers)
                .unwrap_or(REPLICATION_FACTOR)
                .clamp(1, REPLICATION_FACTOR)
        }
    };
    let made = || format!("klamm-verify-{:08x}", rand::random::<u32>());
    Ok(Load {
        security: super::security(common)?,
        partitions: args.partitions,
        replication_factor,
        configs: args.settings.pairs(),
        producers: args.producers,
        records_per_second: args.rate,
        record_bytes: args.record_bytes,
        group_members: args.group_members,
        group_protocol: args.group_protocol,
        rejoin_interval: Some(args.rejoin_seconds).filter(|interval| !interval.is_zero()),
        api_timeout: common.timeout,
        key_order: args.key_order,
        backoff: args.backoff,
        ..Load::new(common.bootstrap(), args.topic.clone().unwrap_or_else(made))
    })
}

fn monitor(load: &Load, args: &Args) -> Monitor {
    let partitions = usize::try_from(load.partitions).unwrap_or(0);
    let mut judge = Judge::new(Limits::shared_by(partitions));
    for partition in 0..load.partitions {
        let readers = [(0, Some(0))].into();
        let group = (load.group_members > 0).then_some(0);
        judge.expect(partition, Audiences { readers, group });
    }
    // The bound must be longer than the pause between two sends to the same partition.
    let pace = Duration::from_secs_f64(f64::from(load.partitions) / f64::from(load.records_per_second));
    let bound = args.gap_bound_ms.max(pace * 10);
    Monitor::new(judge, Outages::new(partitions, bound))
}

/// Runs the load to its end and checks the result. Any problem on the way becomes part of the report.
async fn watched(
    common: &Common,
    args: &Args,
    client: &Client,
    running: &mut Running,
    live: &Live,
    stop: &mut StopSignals,
) -> Report {
    let run = &running.run;
    let started_ms = klamm_types::Timestamp::from(SystemTime::now())
        .0
        .saturating_sub(i64::try_from(run.elapsed().as_millis()).unwrap_or(0));
    let watch = Watch::start(client.admin(), &run.load().topic, run.started());
    let mut marks = MarksFile::new(args.mark_file.clone(), started_ms);
    let mut display = Display::new(common.output);
    let end = run.started() + args.duration;
    loop {
        tokio::select! {
            () = tokio::time::sleep_until(end) => break,
            () = stop.recv() => break,
            () = display.due() => {
                let mut snapshot = live.monitor().snapshot(run.elapsed());
                let transactions = running.transactions.as_ref();
                snapshot.anomalies += transactions.map_or(0, |one| one.monitor().anomalies());
                snapshot.anomalies += running.queue.as_ref().map_or(0, |one| one.monitor().judge.findings().total());
                display.show(run.elapsed(), &snapshot);
                marks.look();
            }
        }
    }
    let produced = run.elapsed();
    display.end();
    display.say("stopping the producers and reading to the end");
    let (ending, troubles) = finished(running, stop).await;
    let run = &running.run;
    let changes = watch.end().await;
    let (marks, bad_marks) = marks.end();
    let (causes, untold) = causes_since(common, &args.places, &run.load().topic, started_ms).await;
    let mut monitor = live.monitor().clone();
    monitor.outages.finish(produced);
    monitor.judge.finish(ending);
    let description = description(run.load(), started_ms, produced);
    let mut report = Report {
        marks,
        causes,
        troubles: [troubles, bad_marks, untold].concat(),
        ..Report::new(description, &monitor, &changes)
    };
    if let Some(transactions) = &running.transactions {
        let mut transactions = transactions.monitor();
        if ending == Ending::CutShort {
            transactions.judge.finish(ending);
        }
        report.add_transactions(&transactions);
    }
    if let Some(queue) = &running.queue {
        report.add_queue(&queue.monitor(), run.load());
    }
    report
}

/// Waits for outstanding sends and until all readers are at the end. A second signal cancels the wait.
async fn finished(running: &mut Running, stop: &mut StopSignals) -> (Ending, Vec<String>) {
    let unread = tokio::select! {
        ended = running.finish() => Some(ended),
        () = stop.recv() => None,
    };
    let Some(unread) = unread else {
        return (
            Ending::CutShort,
            vec!["stopped before all records were read".to_owned()],
        );
    };
    let tell = |error: WorkloadError| format!("{:#}", anyhow::Error::new(error));
    (Ending::Read, unread.into_iter().map(tell).collect())
}

fn description(load: &Load, started_ms: i64, produced: Duration) -> Description {
    Description {
        bootstrap: load.bootstrap.clone(),
        topic: load.topic.clone(),
        started_ms,
        seconds: produced.as_secs_f64(),
        partitions: load.partitions,
        replication_factor: load.replication_factor,
        configs: load.configs.iter().cloned().collect(),
        producers: load.producers,
        records_per_second: load.records_per_second,
        record_bytes: load.record_bytes,
        group_members: load.group_members,
    }
}

/// Deletes the topic and the group of the run. Returns what could not be deleted.
async fn clean_up(client: &Client, load: &Load) -> Vec<String> {
    let admin = client.admin();
    let mut left = Vec::new();
    if let Err(error) = admin.delete_and_purge_topic(&load.topic).await {
        left.push(format!(
            "could not delete topic {}: {:#}",
            load.topic,
            anyhow::Error::new(error)
        ));
    }
    if load.group_members > 0
        && let Err(error) = admin.delete_group(&load.topic).await
    {
        left.push(format!(
            "could not delete group {}: {:#}",
            load.topic,
            anyhow::Error::new(error)
        ));
    }
    left
}

fn conclude(common: &Common, args: &Args, report: &Report) -> Result<ExitCode, Failure> {
    if let Some(path) = &args.report {
        write(path, &to_html(report))?;
    }
    if let Some(path) = &args.json {
        write(
            path,
            &serde_json::to_string(report).context("writing the report as JSON")?,
        )?;
    }
    output::print(common.output, report, display::to_text)?;
    match report.verdict {
        "good" => Ok(ExitCode::SUCCESS),
        "anomalies" => Err(Failure::check(report.sentence())),
        _ => Err(Failure::new(Failure::UNREACHABLE, anyhow::anyhow!(report.sentence()))),
    }
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}
