//! `klamm bench`: measures any Kafka cluster with the same client, and the resource usage of its broker processes.
//!
//! Latency is the time from passing a record to the producer until its acknowledgement (produce) or until a consumer
//! has it (end-to-end). With a rate, the time counts from when the record was due, so that stalls are measured in full.

mod coordinator;
mod measure;
mod ownership;
mod rebalance;
mod records;
mod transactions;

use std::process::ExitCode;
use std::time::Duration;

use klamm_client::Compression;
use klamm_types::counted;
use klamm_verify::bench::Latency;
use serde::Serialize;

use super::settings_args::Settings;
use crate::failure::Failure;
use crate::{Common, output, units};
use measure::{Usage, Watch};

#[derive(clap::Subcommand)]
pub enum Command {
    /// Measure producer throughput and acknowledgement latency.
    Produce {
        #[command(flatten)]
        load: LoadArgs,
        /// A file whose bytes are the value of every record, for topics that validate schemas.
        #[arg(long, value_name = "FILE", conflicts_with = "record_bytes")]
        value_file: Option<std::path::PathBuf>,
    },
    /// Measure the throughput of reading a topic from its beginning.
    Consume(ConsumeArgs),
    /// Measure the latency from producer to consumer.
    EndToEnd(LoadArgs),
    /// Measure how long a group with many members takes to reach a stable assignment.
    Rebalance(rebalance::Args),
    /// Kill a group coordinator, measure the failover time, and check that no offset is lost.
    Coordinator(coordinator::Args),
    /// Measure the commit rate and commit latency of transactions.
    Transactions(transactions::Args),
}

#[derive(Clone, clap::Args)]
pub struct LoadArgs {
    /// The topic to write to.
    #[arg(long, default_value = "klamm-bench")]
    topic: String,
    /// Create the topic with this many partitions; it must not exist yet. Without this flag, the topic must exist.
    #[arg(long)]
    create_partitions: Option<i32>,
    /// The replication factor of the created topic.
    #[arg(long, default_value_t = 3)]
    replication_factor: i16,
    #[command(flatten)]
    settings: Settings,
    /// The size of a record's value.
    #[arg(long, default_value = "1KiB", value_name = "SIZE", value_parser = units::parse_buffer_size)]
    record_bytes: usize,
    /// The total number of records to send.
    #[arg(long, default_value_t = 100_000)]
    records: u64,
    /// Total records per second across all producers [default: unlimited].
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<u64>,
    /// The number of concurrent producers.
    #[arg(long, default_value_t = 4)]
    producers: u32,
    /// How long a batch may wait for more records.
    #[arg(long, default_value = "0ms", value_name = "DURATION", value_parser = units::parse_duration_ms)]
    linger_ms: Duration,
    /// The size of a batch.
    #[arg(long, default_value = "64KiB", value_name = "SIZE", value_parser = units::parse_buffer_size)]
    batch_bytes: usize,
    /// Compression: none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none", value_parser = super::produce::compression)]
    compression: Compression,
    /// Process ids of brokers whose CPU time and memory are measured.
    #[arg(long)]
    pid: Vec<i32>,
}

#[derive(clap::Args)]
pub struct ConsumeArgs {
    /// The topic to read.
    #[arg(long, default_value = "klamm-bench")]
    topic: String,
    /// Stop after this many records [default: at the end of the topic].
    #[arg(long)]
    records: Option<u64>,
    /// Process ids of brokers whose CPU time and memory are measured.
    #[arg(long)]
    pid: Vec<i32>,
}

/// The results of a run.
#[derive(Debug, Serialize)]
pub struct Report {
    pub what: &'static str,
    pub records: u64,
    pub bytes: u64,
    pub seconds: f64,
    pub records_per_second: f64,
    /// 10^6 bytes of values.
    pub megabytes_per_second: f64,
    pub failed: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_ms: Option<Latency>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub brokers: Option<Usage>,
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    crate::server::warn_if_unoptimised();
    let report = match command {
        Command::Produce { load, value_file } => records::produce(common, &load, value_file.as_deref()).await?,
        Command::Consume(args) => records::consume(common, &args).await?,
        Command::EndToEnd(args) => records::end_to_end(common, &args).await?,
        Command::Rebalance(args) => return rebalance::run(common, &args).await,
        Command::Coordinator(args) => return coordinator::run(common, &args).await,
        Command::Transactions(args) => return transactions::run(common, &args).await,
    };
    output::print(common.output, &report, to_text)?;
    Ok(if report.failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(Failure::CHECK)
    })
}

fn to_text(report: &Report) -> String {
    let mut text = format!(
        "{}: {} in {:.2} s: {:.0} records/s, {:.1} MB/s, {} failed",
        report.what,
        counted(report.records, "record"),
        report.seconds,
        report.records_per_second,
        report.megabytes_per_second,
        report.failed
    );
    if let Some(latency) = &report.latency_ms {
        text += &format!("\nlatency: {latency}");
    }
    if let Some(usage) = &report.brokers {
        text += &format!("\nbrokers: {usage}");
    }
    text
}

/// Builds a report from the counts.
fn report(what: &'static str, counted: Counted, watch: Watch) -> Report {
    let Counted {
        records,
        bytes,
        seconds,
        failed,
        latency,
    } = counted;
    let per_second = |count: u64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
    Report {
        what,
        records,
        bytes,
        seconds,
        records_per_second: per_second(records),
        megabytes_per_second: per_second(bytes) / 1e6,
        failed,
        latency_ms: latency,
        brokers: watch.usage(bytes, seconds),
    }
}

struct Counted {
    records: u64,
    bytes: u64,
    seconds: f64,
    failed: u64,
    latency: Option<Latency>,
}
