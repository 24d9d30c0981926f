//! `klamm produce`: sends each line of text as a record, in order, and checks that every record is acknowledged.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::OptionFuture;
use klamm_client::schemas::RegisteredSchema;
use klamm_client::{Acks, Compression, Delivery, DeliveryFuture, Guarantee, Producer, ProducerConfig, ProducerRecord};
use klamm_text::{Line, Lines};
use klamm_types::counted;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

use super::registry::{RegistryArgs, refused};
use super::topic_args::TopicArg;
use super::{connect, ensure_topic, key_value};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::runtime::StopSignals;
use crate::{Common, units};

/// A longer line is refused, to limit memory.
const LINE_BYTES_MAX: usize = 64 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// Records that may wait for their delivery to be reported.
const WAITING_MAX: usize = 10_000;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArg,
    /// Read lines from this file instead of standard input.
    #[arg(long, short)]
    file: Option<PathBuf>,
    /// Split lines at \n only and keep all other bytes, including \r and byte order marks; do not convert UTF-16.
    #[arg(long)]
    raw: bool,
    /// The text that separates key and value in a line (\t is a tab); without it, the whole line is the value.
    #[arg(long, short, value_name = "TEXT", value_parser = separator, group = "keyed")]
    key_separator: Option<String>,
    /// Use this key for every record.
    #[arg(long, group = "keyed")]
    key: Option<String>,
    /// Send empty values as tombstones (null values), which delete their keys from a compacted topic.
    #[arg(long, short = 'Z', requires = "keyed")]
    tombstones: bool,
    /// Parse values as JSON and encode them with the latest schema of this subject, usually TOPIC-value.
    #[arg(long, value_name = "SUBJECT")]
    value_schema: Option<String>,
    /// Parse keys as JSON and encode them with the latest schema of this subject, usually TOPIC-key.
    #[arg(long, value_name = "SUBJECT")]
    key_schema: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
    /// A header for every record; may be repeated, even with the same name.
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = key_value)]
    header: Vec<(String, String)>,
    /// Send all records to this partition.
    #[arg(long, short)]
    partition: Option<i32>,
    /// The required acknowledgements: all (every in-sync replica), 1 (the leader) or 0 (none).
    #[arg(long, default_value = "all", value_parser = acks)]
    acks: Acks,
    /// Compression: none, gzip, snappy, lz4 or zstd.
    #[arg(long, short, default_value = "none", value_parser = compression)]
    compression: Compression,
    /// How long a batch may wait for more records.
    #[arg(long, default_value = "5ms", value_name = "DURATION", value_parser = units::parse_duration_ms)]
    linger_ms: Duration,
    /// Create the topic if the cluster allows automatic creation.
    #[arg(long)]
    create: bool,
    /// Show a running count of acknowledged records.
    #[arg(long)]
    progress: bool,
    /// Print the partition and offset of each acknowledged record, in input order.
    #[arg(long)]
    offsets: bool,
}

/// Turns `\t` into a tab and `\\t` into a literal `\t`. Other backslashes need no escaping.
fn separator(text: &str) -> Result<String, Infallible> {
    let parts: Vec<_> = text.split(r"\\t").map(|part| part.replace(r"\t", "\t")).collect();
    Ok(parts.join(r"\t"))
}

pub fn acks(text: &str) -> Result<Acks, String> {
    match text {
        "all" | "-1" => Ok(Acks::All),
        "1" => Ok(Acks::Leader),
        "0" => Ok(Acks::NoneUnsafe),
        _ => Err("expected all, 1 or 0".to_owned()),
    }
}

pub fn compression(text: &str) -> Result<Compression, String> {
    match text {
        "none" => Ok(Compression::None),
        "gzip" => Ok(Compression::Gzip),
        "snappy" => Ok(Compression::Snappy),
        "lz4" => Ok(Compression::Lz4),
        "zstd" => Ok(Compression::Zstd),
        _ => Err("expected none, gzip, snappy, lz4 or zstd".to_owned()),
    }
}

/// The schemas with which keys and values are written.
#[derive(Default)]
struct Schemas {
    key: Option<RegisteredSchema>,
    value: Option<RegisteredSchema>,
}

impl Schemas {
    async fn look_up(common: &Common, args: &Args) -> Result<Schemas, Failure> {
        let mut schemas = Schemas::default();
        let wanted = [
            (&args.key_schema, &mut schemas.key),
            (&args.value_schema, &mut schemas.value),
        ];
        for (subject, schema) in wanted {
            if let Some(subject) = subject {
                let found = args.registry.client(common).await?.latest(subject).await;
                *schema = Some(found.map_err(refused)?.registered);
            }
        }
        Ok(schemas)
    }

    fn encode(&self, mut record: ProducerRecord) -> anyhow::Result<ProducerRecord> {
        for (schema, part) in [(&self.key, &mut record.key), (&self.value, &mut record.value)] {
            if let (Some(schema), Some(bytes)) = (schema, part.as_mut()) {
                let line = &bytes[..];
                let doing = || format!("encoding with a schema: {}", String::from_utf8_lossy(line));
                let json = str::from_utf8(line).context("JSON must be saved as UTF-8 or UTF-16")?;
                *bytes = schema.encode_json(json).with_context(doing)?;
            }
        }
        Ok(record)
    }
}

pub async fn run(common: &Common, args: Args) -> Result<ExitCode, Failure> {
    let schemas = Schemas::look_up(common, &args).await?;
    let client = if args.create {
        super::connect_creating(common).await?
    } else {
        let client = connect(common).await?;
        ensure_topic(&client, args.topic.as_str()).await?;
        client
    };
    let config = ProducerConfig {
        acks: args.acks,
        guarantee: if args.acks == Acks::All {
            Guarantee::Idempotent
        } else {
            Guarantee::AtMostOnce
        },
        compression: args.compression,
        linger: args.linger_ms,
        max_block: common.timeout,
        delivery_timeout: common.timeout,
        ..ProducerConfig::default()
    };
    let producer = client.producer(config).context("checking the producer's settings")?;
    let reporting = Reporting {
        progress: args.progress && std::io::stderr().is_terminal(),
        offsets: args.offsets.then_some(common.output),
    };
    let topic: Arc<str> = args.topic.as_str().into();
    let parse = |line: Line<'_>| {
        if line.is_blank() && !can_send_blank(&args, line) {
            return Ok(None);
        }
        schemas.encode(record(&args, topic.clone(), line)?).map(Some)
    };
    let input = Input {
        file: args.file.clone(),
        raw: args.raw,
        ..Input::default()
    };
    let tally = send(producer, input, &parse, reporting).await?;
    let value = json!({"records": tally.records, "bytes": tally.bytes, "seconds": tally.seconds});
    output::print(common.output, &value, |_| {
        format!(
            "{}, {}, {:.2} s: all acknowledged",
            counted(tally.records, "record"),
            counted(tally.bytes, "byte"),
            tally.seconds
        )
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Where lines come from, and how they are read.
#[derive(Default)]
pub struct Input {
    /// Standard input if `None`.
    pub file: Option<PathBuf>,
    pub raw: bool,
    /// Printed to standard error before each read.
    pub prompt: &'static str,
    /// Wait for each record's delivery before sending the next.
    pub synchronous: bool,
    /// Signals that end the input. Records that were already accepted are still delivered.
    pub stop: Option<StopSignals>,
}

/// Turns a line into a record, or into `None` to skip the line.
pub type Parse<'a> = dyn Fn(Line<'_>) -> anyhow::Result<Option<ProducerRecord>> + 'a;

/// Sends every line of the input, waits for the deliveries, and closes the producer.
pub async fn send(
    producer: Producer,
    mut input: Input,
    parse: &Parse<'_>,
    reporting: Reporting,
) -> Result<Tally, Failure> {
    let (deliveries, waiting) = mpsc::channel(WAITING_MAX);
    let mut stop = input.stop.take();
    let report = tokio::spawn(report(waiting, reporting));
    let sent = tokio::select! {
        sent = send_lines(&input, parse, &producer, deliveries) => sent,
        Some(()) = OptionFuture::from(stop.as_mut().map(StopSignals::recv)) => Ok(()),
    };
    producer.flush().await;
    let delivered = report.await.context("reporting deliveries")?;
    producer.close().await;
    let tally = delivered?;
    if let Err(failure) = sent {
        let message = anyhow::anyhow!("{failure} ({} written)", counted(tally.records, "record"));
        return Err(Failure::new(failure.code, message));
    }
    Ok(tally)
}

/// A record that is waiting for its acknowledgement.
struct Sent {
    line: u64,
    bytes: u64,
    delivery: DeliveryFuture,
}

async fn send_lines(
    input: &Input,
    parse: &Parse<'_>,
    producer: &Producer,
    deliveries: mpsc::Sender<Sent>,
) -> Result<(), Failure> {
    let mut reader: Box<dyn AsyncRead + Unpin + Send> = match &input.file {
        Some(path) => {
            let file = tokio::fs::File::open(path)
                .await
                .with_context(|| format!("opening {}", path.display()))?;
            Box::new(file)
        }
        None => Box::new(tokio::io::stdin()),
    };
    let mut lines = if input.raw {
        Lines::raw(LINE_BYTES_MAX)
    } else {
        Lines::text(LINE_BYTES_MAX)
    };
    let mut chunk = vec![0; CHUNK_BYTES];
    while !lines.is_finished() {
        eprint!("{}", input.prompt);
        let read = tokio::select! {
            read = reader.read(&mut chunk) => read,
            // Report a failed delivery without waiting for more input.
            () = deliveries.closed() => return Ok(()),
        };
        match read.context("reading the input")? {
            0 => lines.finish(),
            read => lines.push(&chunk[..read]),
        }
        while let Some(line) = lines.next_line().context("reading the input")? {
            let place = || format!("line {}", line.number);
            let Some(record) = parse(line).with_context(place)? else {
                continue;
            };
            let sent = Sent {
                line: line.number,
                bytes: line.bytes.len() as u64,
                delivery: producer.send(record).await.with_context(place)?,
            };
            if deliveries.send(sent).await.is_err() {
                // A delivery has failed; the reporting task returns the error.
                return Ok(());
            }
            if input.synchronous {
                producer.flush().await;
            }
        }
    }
    Ok(())
}

/// A blank line is a valid record in plain text, but not where a key separator or JSON is required.
fn can_send_blank(args: &Args, line: Line<'_>) -> bool {
    let has_key = |separator| args.key_schema.is_none() && line.split_once(separator).is_some();
    let is_tombstone = args.tombstones && line.bytes.is_empty();
    (args.value_schema.is_none() || is_tombstone) && args.key_separator.as_deref().is_none_or(has_key)
}

fn record(args: &Args, topic: Arc<str>, line: Line<'_>) -> anyhow::Result<ProducerRecord> {
    let mut record = ProducerRecord::to(topic);
    if let Some(partition) = args.partition {
        record = record.partition(partition);
    }
    for (name, value) in &args.header {
        record = record.header(name.clone(), value.clone().into_bytes());
    }
    let value = match &args.key_separator {
        Some(separator) => {
            let missing = || {
                format!(
                    "no key separator {separator:?} in {:?}",
                    String::from_utf8_lossy(line.bytes)
                )
            };
            let (key, value) = line.split_once(separator).with_context(missing)?;
            record = record.key(Bytes::copy_from_slice(key));
            value
        }
        None => line.bytes,
    };
    if let Some(key) = &args.key {
        record = record.key(key.clone().into_bytes());
    }
    if args.tombstones && value.is_empty() {
        return Ok(record);
    }
    Ok(record.value(Bytes::copy_from_slice(value)))
}

fn print_offset(format: Format, delivery: &Delivery) -> anyhow::Result<()> {
    let (partition, offset) = (delivery.partition.0, delivery.offset.0);
    match format {
        Format::Table => output::print_out(&format!("{partition} {offset}")),
        Format::Json => output::print_out(&json!({"partition": partition, "offset": offset}).to_string()),
    }
}

pub struct Tally {
    pub records: u64,
    bytes: u64,
    seconds: f64,
}

/// What is printed while records are delivered.
#[derive(Default)]
pub struct Reporting {
    progress: bool,
    /// Print each record's partition and offset in this format.
    offsets: Option<Format>,
}

/// Waits for every delivery, in order. Stops at the first failure.
async fn report(mut waiting: mpsc::Receiver<Sent>, reporting: Reporting) -> anyhow::Result<Tally> {
    let (begin, mut told) = (Instant::now(), Instant::now());
    let mut tally = Tally {
        records: 0,
        bytes: 0,
        seconds: 0.0,
    };
    while let Some(Sent { line, bytes, delivery }) = waiting.recv().await {
        let delivery = delivery.await.with_context(|| {
            let written = counted(tally.records, "record");
            format!("delivering line {line} ({written} written before it; later lines may have been written too)")
        })?;
        tally.records += 1;
        tally.bytes += bytes;
        if let Some(format) = reporting.offsets {
            print_offset(format, &delivery)?;
        }
        if reporting.progress && told.elapsed() >= PROGRESS_INTERVAL {
            told = Instant::now();
            eprint!("\r{} acknowledged", counted(tally.records, "record"));
        }
    }
    if reporting.progress {
        eprintln!("\r{} acknowledged", counted(tally.records, "record"));
    }
    tally.seconds = begin.elapsed().as_secs_f64();
    Ok(tally)
}
