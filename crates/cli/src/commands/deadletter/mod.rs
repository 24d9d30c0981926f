//! `klamm deadletter`: lists and shows records that could not be processed, and sends them again.

mod replay;
mod scan;

use std::process::ExitCode;

use klamm_client::{Client, ConsumerRecord, DeadLetter, DeadLetterKind, Offset, PartitionId, Replays};
use serde_json::{Value, json};

use self::scan::Scan;
use super::registry::{Decoder, PayloadFormat, RegistryArgs};
use super::{connect, consume};
use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};

/// Longer texts are cut in a table. JSON has them whole.
const CELL_MAX: usize = 100;

#[derive(clap::Subcommand)]
pub enum Command {
    /// List dead letters with their origin and error, oldest first.
    List(ListArgs),
    /// Show a dead letter with its headers, key and value.
    Show {
        /// The dead-letter topic.
        topic: String,
        /// The partition of the dead-letter topic.
        partition: i32,
        /// The dead letter's offset.
        #[arg(value_parser = clap::value_parser!(i64).range(0..))]
        offset: i64,
        #[command(flatten)]
        registry: RegistryArgs,
    },
    /// Resend dead letters to their original topic, without the dead-letter headers.
    ///
    /// Every group that reads the topic receives the records again. The dead letters are not deleted, but the cluster
    /// remembers replays for a week (as offsets of the group klamm-replays-TOPIC), so repeating the command sends only
    /// new ones. Dead letters older than a week with no recorded replay need --old or --again.
    Replay(replay::Args),
}

#[derive(clap::Args)]
pub struct ListArgs {
    /// The dead-letter topic.
    topic: String,
    /// Only records whose error or message contains this text, ignoring case.
    #[arg(long, short, value_name = "TEXT")]
    error: Option<String>,
    /// Only records that originated in this topic.
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Only records in this partition of the dead-letter topic.
    #[arg(long, short)]
    partition: Option<i32>,
    /// Only records that have not been replayed.
    #[arg(long)]
    open: bool,
    /// Show at most this many of the latest records.
    #[arg(long, short, default_value_t = 100)]
    max: usize,
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    let client = connect(common).await?;
    match command {
        Command::List(args) => list(common, &client, &args).await?,
        Command::Show {
            topic,
            partition,
            offset,
            registry,
        } => {
            let mut record = scan::read_one(&client, &topic, PartitionId(partition), Offset(offset)).await?;
            match scan::completed(&client, &record).await {
                Ok(complete) => record = complete.unwrap_or(record),
                Err(failure) => eprintln!("klamm: {}", printable(&failure.to_string())),
            }
            let formats = (PayloadFormat::Auto, PayloadFormat::Auto);
            Decoder::new(common, &registry, formats)?.decode(&mut record).await;
            show(common, &client, &record).await?;
        }
        Command::Replay(args) => replay::run(common, client, args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Whether the error or its message contains this text.
fn mentions(letter: Option<&DeadLetter>, text: &str) -> bool {
    let text = text.to_lowercase();
    let told = letter.map(|letter| [&letter.error, &letter.message]);
    told.into_iter()
        .flatten()
        .flatten()
        .any(|told| told.to_lowercase().contains(&text))
}

struct Row {
    record: ConsumerRecord,
    letter: Option<DeadLetter>,
    replayed: bool,
}

impl Row {
    fn json(&self) -> Value {
        let (record, letter) = (&self.record, self.letter.as_ref());
        json!({
            "partition": record.partition.0,
            "offset": record.offset.0,
            "timestamp": record.timestamp.0,
            "original_topic": letter.and_then(|letter| letter.topic.as_ref()),
            "original_partition": letter.and_then(|letter| Some(letter.partition?.0)),
            "original_offset": letter.and_then(|letter| Some(letter.offset?.0)),
            "reader": letter.and_then(|letter| letter.reader.as_ref()),
            "error": letter.and_then(|letter| letter.error.as_ref()),
            "message": letter.and_then(|letter| letter.message.as_ref()),
            "tries": letter.and_then(|letter| letter.tries),
            "kind": letter.map(|letter| match letter.kind {
                _ if letter.from_share_group => "share",
                DeadLetterKind::Connect => "connect",
                DeadLetterKind::Spring => "spring",
            }),
            "replayed": self.replayed,
        })
    }

    fn cells(&self) -> Vec<String> {
        let none = || "-".to_owned();
        let letter = self.letter.as_ref();
        vec![
            self.record.partition.to_string(),
            self.record.offset.to_string(),
            self.record.timestamp.utc(),
            letter.and_then(origin).unwrap_or_else(none),
            letter
                .and_then(|letter| letter.tries)
                .map_or_else(none, |tries| tries.to_string()),
            if self.replayed { "yes".to_owned() } else { none() },
            letter.and_then(reason).map_or_else(none, |reason| shortened(&reason)),
        ]
    }
}

/// Where a dead letter comes from, as `orders-3 at 42`.
fn origin(letter: &DeadLetter) -> Option<String> {
    let partition = letter.partition.map(|partition| format!("-{partition}"));
    let offset = letter.offset.map(|offset| format!(" at {offset}"));
    let topic = letter.topic.as_deref()?;
    let place = [topic, &partition.unwrap_or_default(), &offset.unwrap_or_default()].concat();
    Some(printable(&place))
}

/// The error without the path of its type, and the message.
fn reason(letter: &DeadLetter) -> Option<String> {
    let error = letter.error.as_deref();
    let error = error.map(|error| error.rsplit(['.', ':']).next().unwrap_or(error));
    match (error, letter.message.as_deref()) {
        (None, None) => None,
        (Some(error), Some(message)) => Some(format!("{error}: {message}")),
        (one, other) => one.or(other).map(str::to_owned),
    }
}

/// Text of a record for a terminal: control characters could move the cursor or worse. Line ends and tabs become
/// spaces.
fn printable(text: &str) -> String {
    let safe = |letter: char| match letter {
        '\n' | '\r' | '\t' => ' ',
        letter if letter.is_control() => char::REPLACEMENT_CHARACTER,
        letter => letter,
    };
    text.chars().map(safe).collect()
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(CELL_MAX) {
        Some((end, _)) => printable(&text[..end]) + "…",
        None => printable(text),
    }
}

async fn list(common: &Common, client: &Client, args: &ListArgs) -> Result<(), Failure> {
    let mut scan = Scan::start(client, &args.topic, args.partition.map(PartitionId)).await?;
    let replays = Replays::load(client, &args.topic).await?;
    let (mut rows, mut count) = (Vec::new(), 0);
    while let Some(records) = scan.next().await? {
        for record in records {
            let letter = DeadLetter::of(&record);
            let from = letter.as_ref().and_then(|letter| letter.topic.as_deref());
            let replayed = replays.contains(record.partition, record.offset);
            let wanted = args.error.as_deref().is_none_or(|text| mentions(letter.as_ref(), text))
                && args.from.as_deref().is_none_or(|topic| from == Some(topic))
                && !(args.open && replayed);
            if wanted {
                count += 1;
                rows.push(Row {
                    record,
                    letter,
                    replayed,
                });
            }
        }
        // Not after each record: sorting takes time.
        if rows.len() / 2 > args.max {
            newest(&mut rows, args.max);
        }
    }
    newest(&mut rows, args.max);
    if rows.len() < count {
        eprintln!(
            "klamm: showing the newest {} of {count}; raise --max to see more",
            rows.len()
        );
    }
    let values: Vec<Value> = rows.iter().map(Row::json).collect();
    output::print(common.output, &values, |_| {
        let mut table = Table::new(&["PARTITION", "OFFSET", "TIME", "FROM", "ATTEMPTS", "REPLAYED", "ERROR"]);
        rows.iter().for_each(|row| table.row(row.cells()));
        table.to_string()
    })
}

/// Keeps the newest, in order.
fn newest(rows: &mut Vec<Row>, max: usize) {
    rows.sort_by_key(|row| (row.record.timestamp, row.record.partition, row.record.offset));
    rows.drain(..rows.len().saturating_sub(max));
}

async fn show(common: &Common, client: &Client, record: &ConsumerRecord) -> Result<(), Failure> {
    let row = Row {
        letter: DeadLetter::of(record),
        replayed: Replays::load(client, &record.topic)
            .await?
            .contains(record.partition, record.offset),
        record: record.clone(),
    };
    let mut value = consume::to_json(record);
    value["dead_letter"] = row.json();
    output::print(common.output, &value, |_| description(&row))
}

fn description(row: &Row) -> String {
    let record = &row.record;
    let time = record.timestamp.utc();
    let mut lines = vec![format!(
        "{}-{} at offset {}, {time}",
        record.topic, record.partition, record.offset
    )];
    let letter = row.letter.as_ref();
    let told = [
        ("from", letter.and_then(origin)),
        ("read by", letter.and_then(|letter| letter.reader.clone())),
        ("error", letter.and_then(|letter| letter.error.clone())),
        ("message", letter.and_then(|letter| letter.message.clone())),
        ("attempts", letter.and_then(|letter| Some(letter.tries?.to_string()))),
        ("replayed", row.replayed.then(|| "yes".to_owned())),
    ];
    let told = told.into_iter().filter_map(|(name, text)| Some((name, text?)));
    lines.extend(told.map(|(name, text)| format!("  {name:<8}  {}", printable(&text))));
    let headers = record.headers.iter();
    let text = |bytes: Option<&[u8]>| bytes.map_or_else(|| "(null)".to_owned(), readable);
    lines.extend(headers.map(|header| {
        let (name, value) = (printable(&header.key_text()), text(header.value.as_deref()));
        format!("header {name}: {value}")
    }));
    lines.push(format!("key: {}", text(record.key.as_deref())));
    lines.push(format!("value: {}", text(record.value.as_deref())));
    lines.join("\n")
}

/// Text with its line ends, such as a stack trace; anything else as hexadecimal digits.
fn readable(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => text.lines().map(printable).collect::<Vec<_>>().join("\n"),
        Err(_) => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}

#[cfg(test)]
mod tests {
    use klamm_client::{Header, LeaderEpoch, Timestamp, TimestampType};

    use super::*;

    pub(super) fn record(offset: i64, headers: &[(&str, &str)]) -> ConsumerRecord {
        let header = |(name, value): &(&str, &str)| Header::new(format!("__connect.errors.{name}"), value.to_string());
        ConsumerRecord {
            topic: "orders-dlt".into(),
            partition: PartitionId(0),
            offset: Offset(offset),
            timestamp: Timestamp(1_700_000_000_000 - offset),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(vec![0xff, 0x01].into()),
            headers: headers.iter().map(header).collect(),
            leader_epoch: LeaderEpoch(0),
        }
    }

    fn row(offset: i64, headers: &[(&str, &str)]) -> Row {
        let record = record(offset, headers);
        Row {
            letter: DeadLetter::of(&record),
            record,
            replayed: offset == 2,
        }
    }

    #[test]
    fn a_row_is_safe_for_a_terminal() {
        let headers = [
            ("topic", "orders"),
            ("partition", "3"),
            ("offset", "42"),
            ("exception.class.name", "org.example.BadOrder"),
            ("exception.message", "no\ncustomer \x1b[2J"),
        ];
        let cells = row(1, &headers).cells();
        let expected = ["orders-3 at 42", "-", "-", "BadOrder: no customer \u{fffd}[2J"];
        assert_eq!(cells[3..], expected);
        assert_eq!(row(2, &[]).cells()[3..], ["-", "-", "yes", "-"]);
        let text = description(&row(1, &headers));
        assert!(
            text.contains("\n  from      orders-3 at 42\n") && text.ends_with("\nkey: (null)\nvalue: ff01"),
            "{text}"
        );
        let long = shortened(&"é".repeat(200));
        assert_eq!(long.chars().count(), CELL_MAX + 1);
    }

    #[test]
    fn the_newest_are_kept() {
        let mut rows: Vec<Row> = (0..5).map(|offset| row(offset, &[])).collect();
        newest(&mut rows, 2);
        let offsets: Vec<i64> = rows.iter().map(|row| row.record.offset.0).collect();
        assert_eq!(offsets, [1, 0]);
    }

    #[test]
    fn text_is_found_in_error_and_message() {
        let headers = [
            ("exception.class.name", "java.io.IOException"),
            ("exception.message", "Disk full"),
        ];
        let letter = row(0, &headers).letter;
        let found = ["ioexc", "disk", "FULL", "network"].map(|text| mentions(letter.as_ref(), text));
        assert_eq!(found, [true, true, true, false]);
        assert!(!mentions(None, ""));
    }
}
