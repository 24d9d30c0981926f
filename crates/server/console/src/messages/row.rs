//! Messages as lines of JSON for the pages, and as rows of a file. Pure.

use klamm_client::{ConsumerRecord, DeadLetter, DeadLetterKind, TimestampType};
use serde::Serialize;
use serde_json::json;

use super::csv::cell;
use super::cursor::Cursor;
use super::value::RenderedPayload;
use crate::input::Long;

/// Longer texts are cut in the pages, which can ask for the whole.
pub const TEXT_MAX: usize = 4096;
/// More headers are left out in the pages.
const HEADERS_MAX: usize = 200;
/// The last millisecond that a browser can show.
const TIME_MAX: i64 = 8_640_000_000_000_000;

/// What is written for each message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// A line of JSON for the pages, with shortened texts. With what made it a dead letter, if asked for.
    Page { dead_letters: bool },
    /// A row of a table.
    Csv,
    /// A member of an array, with whole texts.
    Json,
}

/// A message with its texts.
pub struct Message<'r> {
    pub record: &'r ConsumerRecord,
    pub key: Option<RenderedPayload>,
    pub value: Option<RenderedPayload>,
    pub headers: Vec<(String, Option<RenderedPayload>)>,
}

impl Output {
    /// How long the texts need to be.
    pub fn text_max(self) -> usize {
        match self {
            Output::Page { .. } => TEXT_MAX,
            Output::Csv | Output::Json => usize::MAX,
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Output::Page { .. } => "application/x-ndjson",
            Output::Csv => "text/csv; charset=utf-8",
            Output::Json => "application/json",
        }
    }

    /// What comes first.
    pub fn head(self) -> &'static str {
        match self {
            Output::Page { .. } => "",
            Output::Csv => "partition,offset,time,key,value,headers,problem\r\n",
            Output::Json => "[\n",
        }
    }

    /// What stands between two messages.
    pub fn separator(self) -> &'static str {
        match self {
            Output::Page { .. } | Output::Csv => "",
            Output::Json => ",\n",
        }
    }

    /// What comes last.
    pub fn foot(self) -> &'static str {
        match self {
            Output::Page { .. } | Output::Csv => "",
            Output::Json => "\n]\n",
        }
    }

    pub fn message(self, message: &Message<'_>) -> Vec<u8> {
        match self {
            Output::Page { dead_letters } => line(&json!({"record": page_row(message, dead_letters)})),
            Output::Json => file_row(message).to_string().into_bytes(),
            Output::Csv => csv(message),
        }
    }

    /// Something that could not be read.
    pub fn problem(self, problem: &str) -> Vec<u8> {
        match self {
            Output::Page { .. } => line(&json!({"problem": problem})),
            Output::Json => json!({"problem": problem}).to_string().into_bytes(),
            Output::Csv => format!(",,,,,,{}\r\n", cell(problem)).into_bytes(),
        }
    }
}

/// How far a search is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub scanned: u64,
    pub matched: u64,
    pub through: Option<i64>,
}

impl Progress {
    /// `cursor`: where a live view would go on.
    pub fn line(&self, cursor: Option<&Cursor>) -> Vec<u8> {
        let mut progress = json!({
            "scanned": self.scanned,
            "matched": self.matched,
            "through": self.through.and_then(time),
        });
        if let Some(cursor) = cursor {
            progress["cursor"] = cursor.to_string().into();
        }
        line(&json!({"progress": progress}))
    }
}

/// The last line of a page. `reached`: nothing more is there.
pub fn end(cursor: Option<&Cursor>, reached: bool) -> Vec<u8> {
    line(&json!({"end": {"cursor": cursor.map(Cursor::to_string), "reached": reached}}))
}

fn line(value: &serde_json::Value) -> Vec<u8> {
    format!("{value}\n").into_bytes()
}

/// Milliseconds for a browser, which rounds larger numbers.
pub fn time(timestamp: i64) -> Option<i64> {
    (0..=TIME_MAX).contains(&timestamp).then_some(timestamp)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PageRow {
    partition: i32,
    offset: Long,
    timestamp: Option<i64>,
    timestamp_type: &'static str,
    key: Option<Cell>,
    value: Option<Cell>,
    headers: Vec<HeaderCell>,
    size: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter: Option<serde_json::Value>,
}

#[derive(Serialize)]
struct HeaderCell {
    name: String,
    value: Option<Cell>,
}

#[derive(Serialize)]
struct Cell {
    text: String,
    format: &'static str,
    truncated: bool,
    bytes: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

fn page_row(message: &Message<'_>, dead_letters: bool) -> PageRow {
    let record = message.record;
    let rendered =
        |rendered: &Option<RenderedPayload>, bytes: Option<&[u8]>| Some(short(rendered.as_ref()?, bytes?.len()));
    let headers = message.headers.iter().zip(&record.headers).take(HEADERS_MAX);
    let headers = headers.map(|((name, value), header)| HeaderCell {
        name: start_of(name, TEXT_MAX).to_owned(),
        value: rendered(value, header.value.as_deref()),
    });
    PageRow {
        partition: record.partition.0,
        offset: Long(record.offset.0),
        timestamp: time(record.timestamp.0),
        timestamp_type: match record.timestamp_type {
            TimestampType::CreateTime => "CreateTime",
            TimestampType::LogAppendTime => "LogAppendTime",
        },
        key: rendered(&message.key, record.key.as_deref()),
        value: rendered(&message.value, record.value.as_deref()),
        headers: headers.collect(),
        size: size(record).to_string(),
        dead_letter: dead_letters.then(|| dead_letter(record)),
    }
}

/// The bytes of key, value and headers.
pub fn size(record: &ConsumerRecord) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.iter();
    let headers = headers.map(|header| header.key.len() + length(header.value.as_deref()));
    length(record.key.as_deref()) + length(record.value.as_deref()) + headers.sum::<usize>()
}

fn short(rendered: &RenderedPayload, bytes: usize) -> Cell {
    // Ids of schemas have 32 bits, so they may be numbers.
    let schema = rendered.schema.as_ref().map(|name| match name.parse::<u32>() {
        Ok(id) => json!({"id": id}),
        Err(_) => json!({"id": name}),
    });
    Cell {
        text: start_of(&rendered.text, TEXT_MAX).to_owned(),
        format: rendered.format,
        truncated: rendered.text.len() > TEXT_MAX,
        bytes: bytes.to_string(),
        schema,
        error: preview(&rendered.error).map(str::to_owned),
    }
}

fn preview(text: &Option<String>) -> Option<&str> {
    text.as_deref().map(|text| start_of(text, TEXT_MAX))
}

fn start_of(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

/// Null if it is none.
fn dead_letter(record: &ConsumerRecord) -> serde_json::Value {
    let Some(letter) = DeadLetter::of(record) else {
        return serde_json::Value::Null;
    };
    json!({
        "topic": preview(&letter.topic),
        "partition": letter.partition.map(|partition| partition.0),
        "offset": letter.offset.map(|offset| Long(offset.0)),
        "error": preview(&letter.error),
        "message": preview(&letter.message),
        "tries": letter.tries,
        "copied": DeadLetter::uncopied_origin(record).is_none(),
        "reader": preview(&letter.reader),
        "kind": match letter.kind {
            _ if letter.from_share_group => "share",
            DeadLetterKind::Connect => "connect",
            DeadLetterKind::Spring => "spring",
        },
    })
}

pub fn text(rendered: &Option<RenderedPayload>) -> Option<&str> {
    rendered.as_ref().map(|rendered| rendered.text.as_str())
}

fn file_row(message: &Message<'_>) -> serde_json::Value {
    let record = message.record;
    let headers = message.headers.iter();
    let headers = headers.map(|(name, value)| json!({"name": name, "value": text(value)}));
    json!({
        "partition": record.partition.0,
        "offset": Long(record.offset.0),
        "time": record.timestamp.utc(),
        "key": text(&message.key),
        "value": text(&message.value),
        "headers": headers.collect::<Vec<_>>(),
    })
}

fn csv(message: &Message<'_>) -> Vec<u8> {
    let record = message.record;
    let headers = message.headers.iter();
    let headers = headers.map(|(name, value)| format!("{name}: {}", text(value).unwrap_or_default()));
    let cells = [
        record.partition.to_string(),
        record.offset.to_string(),
        record.timestamp.utc(),
        cell(text(&message.key).unwrap_or_default()),
        cell(text(&message.value).unwrap_or_default()),
        cell(&headers.collect::<Vec<_>>().join("\n")),
    ];
    format!("{},\r\n", cells.join(",")).into_bytes()
}

#[cfg(test)]
mod tests {
    use klamm_client::{Header, LeaderEpoch, Offset, PartitionId, Timestamp};

    use super::super::value::plain;
    use super::*;

    fn record(value: &str) -> ConsumerRecord {
        ConsumerRecord {
            topic: "orders".into(),
            partition: PartitionId(3),
            offset: Offset(9_007_199_254_740_993),
            timestamp: Timestamp(1_700_000_000_000),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(value.to_owned().into()),
            headers: vec![Header::new("trace", "=1+1"), Header::null("empty")],
            leader_epoch: LeaderEpoch(0),
        }
    }

    fn write(output: Output, record: &ConsumerRecord) -> String {
        let rendered = |bytes: Option<&[u8]>| bytes.map(|bytes| plain(bytes, output.text_max()));
        let headers = record.headers.iter();
        let headers = headers.map(|header| (header.key_text().into_owned(), rendered(header.value.as_deref())));
        let message = Message {
            record,
            key: rendered(record.key.as_deref()),
            value: rendered(record.value.as_deref()),
            headers: headers.collect(),
        };
        String::from_utf8(output.message(&message)).unwrap()
    }

    #[test]
    fn a_line_for_the_pages() {
        let output = Output::Page { dead_letters: false };
        let line = write(output, &record("{\"id\": 9007199254740993}"));
        let expected = json!({"record": {
            "partition": 3,
            "offset": "9007199254740993",
            "timestamp": 1_700_000_000_000i64,
            "timestampType": "CreateTime",
            "key": null,
            "value": {"text": "{\"id\": 9007199254740993}", "format": "json", "truncated": false, "bytes": "24"},
            "headers": [
                {"name": "trace", "value": {"text": "=1+1", "format": "text", "truncated": false, "bytes": "4"}},
                {"name": "empty", "value": null},
            ],
            "size": "38",
        }});
        assert_eq!(line, format!("{expected}\n"));
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let long = format!("a{}", "é".repeat(TEXT_MAX));
        let line = write(Output::Page { dead_letters: true }, &record(&long));
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        let value = &line["record"]["value"];
        assert_eq!(value["text"].as_str().map(str::len), Some(TEXT_MAX - 1));
        assert_eq!((&value["truncated"], &value["bytes"]), (&json!(true), &json!("8193")));
        assert_eq!(line["record"]["deadLetter"], json!(null));
        assert!(write(Output::Csv, &record(&long)).contains(&long));
    }

    #[test]
    fn what_made_it_a_dead_letter() {
        let mut dead = record("x");
        let header = |name: &str, value: &str| Header::new(format!("__connect.errors.{name}"), value.to_owned());
        dead.headers = vec![header("topic", "payments"), header("offset", "9007199254740993")];
        let line = write(Output::Page { dead_letters: true }, &dead);
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        let letter = &line["record"]["deadLetter"];
        assert_eq!(
            (&letter["topic"], &letter["kind"]),
            (&json!("payments"), &json!("connect"))
        );
        assert_eq!(
            (&letter["offset"], &letter["partition"]),
            (&json!("9007199254740993"), &json!(null))
        );
    }

    #[test]
    fn rows_of_a_table() {
        let row = write(Output::Csv, &record("say \"hi\", twice"));
        let expected =
            "3,9007199254740993,2023-11-14 22:13:20.000Z,,\"say \"\"hi\"\", twice\",\"trace: =1+1\nempty: \",\r\n";
        assert_eq!(row, expected);
        let cases = [
            ("=1+1", "'=1+1"),
            ("-5.5", "-5.5"),
            ("-cmd", "'-cmd"),
            ("@a,b", "\"'@a,b\""),
            ("", ""),
        ];
        for (text, expected) in cases {
            assert_eq!(cell(text), expected);
        }
        assert_eq!(Output::Csv.problem("bad, batch"), b",,,,,,\"bad, batch\"\r\n");
    }

    #[test]
    fn an_array_of_messages() {
        let output = Output::Json;
        let [one, other] = ["a", "b"].map(|value| write(output, &record(value)));
        let text = [output.head(), &one, output.separator(), &other, output.foot()].concat();
        let array: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            (&array[1]["value"], &array[0]["offset"]),
            (&json!("b"), &json!("9007199254740993"))
        );
    }

    #[test]
    fn times_that_a_browser_can_show() {
        assert_eq!((time(0), time(-1), time(i64::MAX)), (Some(0), None, None));
    }
}
