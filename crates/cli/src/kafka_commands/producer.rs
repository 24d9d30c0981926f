//! `kafka-console-producer`.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use klamm_client::{Acks, Guarantee, Header, ProducerConfig, ProducerRecord};
use klamm_text::Line;
use regex::bytes::Regex;

use super::Outcome;
use super::connection::{Connection, Settings};
use super::flags::{class_name, property};
use super::properties::{Properties, choose};
use crate::commands::produce::{self, Input, Reporting};
use crate::failure::Failure;

/// Each class, and whether it assigns the partitions in turn.
const PARTITIONERS: [(&str, bool); 2] = [("DefaultPartitioner", false), ("RoundRobinPartitioner", true)];

/// Send each line of standard input as a record.
#[derive(clap::Parser)]
#[command(mut_arg("command_config", |flag| flag.alias("producer.config")))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// The topic to write to.
    #[arg(long)]
    topic: String,
    /// A producer property; may be repeated.
    #[arg(long, alias = "producer-property", value_name = "KEY=VALUE", value_parser = property)]
    command_property: Vec<(String, String)>,
    /// How to parse lines: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator,
    /// headers.key.separator, null.marker or ignore.error; may be repeated.
    #[arg(long, alias = "property", value_name = "KEY=VALUE", value_parser = property)]
    reader_property: Vec<(String, String)>,
    /// A file of reader properties.
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Only LineMessageReader is available.
    #[arg(long, value_name = "CLASS")]
    line_reader: Option<String>,
    /// Wait for each record's acknowledgement before sending the next.
    #[arg(long)]
    sync: bool,
    /// Set compression.type; gzip if the flag has no value.
    #[arg(long, num_args = 0..=1, default_missing_value = "", value_parser = codec)]
    compression_codec: Option<String>,
    /// Set acks.
    #[arg(long)]
    request_required_acks: Option<String>,
    /// Set batch.size.
    #[arg(long, alias = "max-partition-memory-bytes")]
    batch_size: Option<String>,
    /// Set linger.ms.
    #[arg(long)]
    timeout: Option<String>,
    /// Set max.block.ms.
    #[arg(long)]
    max_block_ms: Option<String>,
    /// Set buffer.memory.
    #[arg(long)]
    max_memory_bytes: Option<String>,
    /// Set retries. Any value above 0 retries until delivery.timeout.ms.
    #[arg(long)]
    message_send_max_retries: Option<String>,
    /// Set metadata.max.age.ms.
    #[arg(long)]
    metadata_expiry_ms: Option<String>,
    /// Set request.timeout.ms.
    #[arg(long)]
    request_timeout_ms: Option<String>,
    /// Set retry.backoff.ms.
    #[arg(long)]
    retry_backoff_ms: Option<String>,
    /// Set send.buffer.bytes, which has no effect: the kernel sizes the buffer.
    #[arg(long)]
    socket_buffer_size: Option<String>,
}

fn codec(text: &str) -> Result<String, Infallible> {
    Ok(if text.is_empty() { "gzip" } else { text }.to_owned())
}

pub async fn run(args: Args) -> Outcome {
    if let Some(class) = args
        .line_reader
        .as_ref()
        .filter(|class| !class_name(class).ends_with("LineMessageReader"))
    {
        return Err(Failure::usage(format!(
            "--line-reader {class} is not supported; for schemas, use `klamm produce`"
        )));
    }
    let reader = LineReader::new(
        &args.topic,
        Properties::load(args.reader_config.as_deref(), &args.reader_property)?,
    )?;
    let mut properties = args.connection.properties(&args.command_property)?;
    for (key, flag) in [
        ("compression.type", &args.compression_codec),
        ("send.buffer.bytes", &args.socket_buffer_size),
        ("acks", &args.request_required_acks),
        ("batch.size", &args.batch_size),
        ("linger.ms", &args.timeout),
        ("max.block.ms", &args.max_block_ms),
        ("buffer.memory", &args.max_memory_bytes),
        ("retries", &args.message_send_max_retries),
        ("metadata.max.age.ms", &args.metadata_expiry_ms),
        ("request.timeout.ms", &args.request_timeout_ms),
        ("retry.backoff.ms", &args.retry_backoff_ms),
    ] {
        properties.set(key, flag.as_deref());
    }
    let mut settings = Settings::take(&mut properties, "console-producer")?;
    let config = producer_config(&mut properties)?;
    let round_robin = properties.parse_with("partitioner.class", |class| choose(class_name(class), &PARTITIONERS))?;
    properties.warn_of_unused();
    settings.config.auto_create_topics = true;
    settings.config.api_timeout = config.max_block;
    let client = settings.connect().await?;
    let rotation = match round_robin {
        Some(true) => client
            .topic(&args.topic)
            .await
            .context("looking up the topic")?
            .partitions
            .clone(),
        _ => Vec::new(),
    };
    let parse = |line: Line<'_>| {
        let partition = (line.number as usize - 1)
            .checked_rem(rotation.len())
            .map(|index| rotation[index].id);
        Ok(Some(ProducerRecord {
            partition,
            ..reader.read(line)?
        }))
    };
    let input = Input {
        prompt: if std::io::stdin().is_terminal() { ">" } else { "" },
        synchronous: args.sync,
        stop: Some(crate::runtime::stop_signals()?),
        ..Input::default()
    };
    let producer = client.producer(config).context("checking the producer properties")?;
    produce::send(producer, input, &parse, Reporting::default()).await?;
    Ok(ExitCode::SUCCESS)
}

fn producer_config(properties: &mut Properties) -> anyhow::Result<ProducerConfig> {
    properties.refuse(&["transactional.id", "interceptor.classes"])?;
    let default = ProducerConfig::default();
    let acks = properties.parse_with("acks", produce::acks)?.unwrap_or(Acks::All);
    let retries = properties.parse::<u32>("retries")? != Some(0) && acks != Acks::NoneUnsafe;
    let is_idempotent = properties.boolean("enable.idempotence")?;
    let guarantee = if is_idempotent.unwrap_or(retries && acks == Acks::All) {
        Guarantee::Idempotent
    } else if retries {
        Guarantee::AtLeastOnce
    } else {
        Guarantee::AtMostOnce
    };
    let request_size_max = properties
        .parse("max.request.size")?
        .unwrap_or(default.request_size_max);
    Ok(ProducerConfig {
        acks,
        guarantee,
        request_size_max,
        compression: properties
            .parse_with("compression.type", produce::compression)?
            .unwrap_or(default.compression),
        batch_size: properties
            .parse("batch.size")?
            .unwrap_or(default.batch_size)
            .min(request_size_max)
            .max(1),
        linger: properties.millis("linger.ms")?.unwrap_or(Duration::from_millis(5)),
        buffer_memory: properties
            .parse("buffer.memory")?
            .unwrap_or(default.buffer_memory.max(request_size_max)),
        max_block: properties.millis("max.block.ms")?.unwrap_or(default.max_block),
        delivery_timeout: properties
            .millis("delivery.timeout.ms")?
            .unwrap_or(default.delivery_timeout),
        in_flight_max: properties
            .parse("max.in.flight.requests.per.connection")?
            .unwrap_or(default.in_flight_max),
        ..default
    })
}

/// Splits a line into headers, key and value.
struct LineReader {
    topic: Arc<str>,
    /// `None` if lines have no headers.
    headers_delimiter: Option<String>,
    headers_separator: Regex,
    headers_key_separator: String,
    /// `None` if lines have no key.
    key_separator: Option<String>,
    null_marker: Option<String>,
    ignore_error: bool,
}

impl LineReader {
    fn new(topic: &str, mut properties: Properties) -> anyhow::Result<LineReader> {
        let has_headers = properties.switch("parse.headers").unwrap_or(false);
        let has_key = properties.switch("parse.key").unwrap_or(false);
        let mut separator = |key, default| {
            let text = properties.text(key, default);
            ensure!(!text.is_empty(), "{key} must not be empty");
            Ok(text)
        };
        let reader = LineReader {
            topic: topic.into(),
            headers_delimiter: has_headers.then_some(separator("headers.delimiter", "\t")?),
            headers_separator: Regex::new(&separator("headers.separator", ",")?).context("headers.separator")?,
            headers_key_separator: separator("headers.key.separator", ":")?,
            key_separator: has_key.then_some(separator("key.separator", "\t")?),
            null_marker: properties.0.remove("null.marker"),
            ignore_error: properties.switch("ignore.error").unwrap_or(false),
        };
        properties.warn_of_unused();
        Ok(reader)
    }

    fn read(&self, mut line: Line<'_>) -> anyhow::Result<ProducerRecord> {
        let mut record = ProducerRecord::to(self.topic.clone());
        let headers = self.take_field(&mut line, self.headers_delimiter.as_deref(), "headers delimiter")?;
        if let Some(headers) = headers.and_then(|bytes| self.unless_null(bytes)) {
            for bytes in self.headers_separator.split(&headers) {
                let mut pair = Line { bytes, ..line };
                let key = self.take_field(&mut pair, Some(&self.headers_key_separator), "header key separator")?;
                record.headers.push(Header {
                    key: self
                        .unless_null(key.unwrap_or(bytes))
                        .context("a header key cannot be null")?,
                    value: key.and_then(|_| self.unless_null(pair.bytes)),
                });
            }
        }
        let key = self.take_field(&mut line, self.key_separator.as_deref(), "key separator")?;
        record.key = key.and_then(|key| self.unless_null(key));
        record.value = self.unless_null(line.bytes);
        Ok(record)
    }

    /// Removes the text up to the separator from the front of the line, and returns that text.
    fn take_field<'a>(
        &self,
        line: &mut Line<'a>,
        separator: Option<&str>,
        name: &str,
    ) -> anyhow::Result<Option<&'a [u8]>> {
        match separator.map(|separator| line.split_once(separator)) {
            Some(Some((field, rest))) => {
                line.bytes = rest;
                Ok(Some(field))
            }
            Some(None) if !self.ignore_error => bail!("No {name} found in '{}'", String::from_utf8_lossy(line.bytes)),
            _ => Ok(None),
        }
    }

    fn unless_null(&self, bytes: &[u8]) -> Option<Bytes> {
        (self.null_marker.as_ref().map(String::as_bytes) != Some(bytes)).then(|| Bytes::copy_from_slice(bytes))
    }
}
