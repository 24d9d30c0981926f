//! The output format of `kafka-console-consumer` and `kafka-console-share-consumer`.

use std::path::PathBuf;

use anyhow::Context;
use bytes::Bytes;
use klamm_client::{ConsumerRecord, TimestampType};

use super::commits;
use super::flags::{class_name, property};
use super::properties::{Properties, choose};
use super::text::java_number;
use crate::commands::consume::Render;
use crate::commands::registry::{PayloadFormat, plain};
use crate::output;

#[derive(clap::Args)]
pub struct FormatArgs {
    /// DefaultMessageFormatter, NoOpMessageFormatter, or OffsetsMessageFormatter for __consumer_offsets.
    #[arg(long, value_name = "CLASS", default_value = "DefaultMessageFormatter")]
    formatter: String,
    /// How to print records: print.key, print.value, print.timestamp, print.partition, print.offset, print.epoch,
    /// print.delivery, print.headers, key.separator, line.separator, headers.separator or null.literal; may be repeated.
    #[arg(long, alias = "property", value_name = "KEY=VALUE", value_parser = property)]
    formatter_property: Vec<(String, String)>,
    /// A file of formatter properties.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// The deserializer for keys: one of Kafka's for strings, bytes, booleans or numbers.
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// The deserializer for values: one of Kafka's for strings, bytes, booleans or numbers.
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Print shutdown_complete at the end.
    #[arg(long)]
    enable_systest_events: bool,
}

impl FormatArgs {
    pub fn formatter(&self) -> anyhow::Result<Formatter> {
        let mut properties = Properties::load(self.formatter_config.as_deref(), &[])?;
        for (key, class) in [
            ("key.deserializer", &self.key_deserializer),
            ("value.deserializer", &self.value_deserializer),
        ] {
            properties.set(key, class.as_deref().filter(|class| !class.is_empty()));
        }
        properties.0.extend(self.formatter_property.iter().cloned());
        Formatter::new(&self.formatter, properties)
    }

    pub fn announce_shutdown(&self) -> anyhow::Result<()> {
        if self.enable_systest_events {
            output::print_out("shutdown_complete")
        } else {
            Ok(())
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    Fields,
    Nothing,
    Commits(commits::Style),
}

const FORMATTERS: [(&str, Layout); 5] = [
    ("DefaultMessageFormatter", Layout::Fields),
    ("LoggingMessageFormatter", Layout::Fields),
    ("NoOpMessageFormatter", Layout::Nothing),
    ("OffsetsMessageFormatter", Layout::Commits(commits::Style::Json)),
    (
        "GroupMetadataManager$OffsetsMessageFormatter",
        Layout::Commits(commits::Style::Text),
    ),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

/// In the order of printing.
const FIELDS: [(&str, Field); 8] = [
    ("print.timestamp", Field::Timestamp),
    ("print.partition", Field::Partition),
    ("print.offset", Field::Offset),
    ("print.delivery", Field::Delivery),
    ("print.epoch", Field::Epoch),
    ("print.headers", Field::Headers),
    ("print.key", Field::Key),
    ("print.value", Field::Value),
];

/// Returns `None` if the payload is not a value of the type.
type Deserializer = fn(&Bytes) -> Option<Bytes>;

const UNCHANGED: Deserializer = |bytes| Some(bytes.clone());
const DESERIALIZERS: [(&str, Deserializer); 10] = [
    ("StringDeserializer", |bytes| {
        Some(String::from_utf8_lossy(bytes).into_owned().into())
    }),
    ("BytesDeserializer", |bytes| {
        Some(bytes.iter().copied().map(printable).collect::<String>().into())
    }),
    ("BooleanDeserializer", |bytes| match bytes[..] {
        [0] => Some("false".into()),
        [1] => Some("true".into()),
        _ => None,
    }),
    ("ByteArrayDeserializer", UNCHANGED),
    ("UUIDDeserializer", UNCHANGED),
    ("IntegerDeserializer", |bytes| plain(PayloadFormat::Int, bytes)),
    ("LongDeserializer", |bytes| plain(PayloadFormat::Long, bytes)),
    ("ShortDeserializer", |bytes| {
        Some(i16::from_be_bytes(bytes[..].try_into().ok()?).to_string().into())
    }),
    ("FloatDeserializer", |bytes| {
        Some(java_number(f32::from_be_bytes(bytes[..].try_into().ok()?)).into())
    }),
    ("DoubleDeserializer", |bytes| {
        Some(java_number(f64::from_be_bytes(bytes[..].try_into().ok()?)).into())
    }),
];

fn printable(byte: u8) -> String {
    match byte {
        b' '..=b'~' if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02X}"),
    }
}

pub struct Formatter {
    layout: Layout,
    fields: Vec<Field>,
    key: Deserializer,
    value: Deserializer,
    headers: Deserializer,
    field_separator: String,
    line_separator: String,
    headers_separator: String,
    null: Bytes,
    /// Skip a record that cannot be deserialized, instead of failing.
    pub skips_errors: bool,
}

impl Formatter {
    fn new(class: &str, mut properties: Properties) -> anyhow::Result<Formatter> {
        let layout = choose(class_name(class), &FORMATTERS)
            .map_err(anyhow::Error::msg)
            .with_context(|| format!("--formatter {class} is not supported"))?;
        let mut fields = Vec::new();
        for (key, field) in FIELDS {
            if properties.switch(key).unwrap_or(field == Field::Value) {
                fields.push(field);
            }
        }
        let mut deserializer = |key| properties.parse_with(key, |class| choose(class_name(class), &DESERIALIZERS));
        let formatter = Formatter {
            layout,
            fields,
            key: deserializer("key.deserializer")?.unwrap_or(UNCHANGED),
            value: deserializer("value.deserializer")?.unwrap_or(UNCHANGED),
            headers: deserializer("headers.deserializer")?.unwrap_or(UNCHANGED),
            field_separator: properties.text("key.separator", "\t"),
            line_separator: properties.text("line.separator", "\n"),
            headers_separator: properties.text("headers.separator", ","),
            null: properties.text("null.literal", "null").into(),
            skips_errors: false,
        };
        properties.warn_of_unused();
        Ok(formatter)
    }

    fn field(&self, field: Field, record: &ConsumerRecord, delivery_count: Option<u16>) -> Option<Bytes> {
        let payload = |deserialize: Deserializer, bytes: &Option<Bytes>| {
            bytes.as_ref().map_or_else(|| Some(self.null.clone()), deserialize)
        };
        Some(match field {
            Field::Timestamp if record.timestamp_type == TimestampType::CreateTime => {
                format!("CreateTime:{}", record.timestamp.0).into()
            }
            Field::Timestamp => format!("LogAppendTime:{}", record.timestamp.0).into(),
            Field::Partition => format!("Partition:{}", record.partition).into(),
            Field::Offset => format!("Offset:{}", record.offset).into(),
            Field::Delivery => match delivery_count {
                Some(count) => format!("Delivery:{count}").into(),
                None => "Delivery:NOT_PRESENT".into(),
            },
            Field::Epoch => format!("Epoch:{}", record.leader_epoch.0).into(),
            Field::Headers if record.headers.is_empty() => "NO_HEADERS".into(),
            Field::Headers => {
                let mut pairs = Vec::new();
                for header in &record.headers {
                    pairs.push([header.key.clone(), payload(self.headers, &header.value)?].join(&b':'));
                }
                pairs.join(self.headers_separator.as_bytes()).into()
            }
            Field::Key => payload(self.key, &record.key)?,
            Field::Value => payload(self.value, &record.value)?,
        })
    }

    /// Returns `None` if the record does not have the expected format.
    fn text(&self, record: &ConsumerRecord, delivery_count: Option<u16>) -> Option<Vec<u8>> {
        match self.layout {
            Layout::Commits(style) => commits::format(record, style).ok().map(String::into_bytes),
            Layout::Fields if !self.fields.is_empty() => {
                let fields = self
                    .fields
                    .iter()
                    .map(|&field| self.field(field, record, delivery_count));
                let mut text = fields
                    .collect::<Option<Vec<_>>>()?
                    .join(self.field_separator.as_bytes());
                text.extend_from_slice(self.line_separator.as_bytes());
                Some(text)
            }
            Layout::Fields | Layout::Nothing => Some(Vec::new()),
        }
    }

    /// Only records from a share group have a delivery count.
    pub fn format(
        &self,
        record: &ConsumerRecord,
        delivery_count: Option<u16>,
        out: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let ConsumerRecord {
            topic,
            partition,
            offset,
            ..
        } = record;
        let text = self.text(record, delivery_count);
        match text.with_context(|| format!("offset {offset} of {topic}-{partition} cannot be deserialized")) {
            Ok(mut text) => out.append(&mut text),
            Err(error) if self.skips_errors => output::note(format_args!("warning: {error}; skipping it")),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Render for Formatter {
    fn render(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> anyhow::Result<()> {
        self.format(record, None, out)
    }
}
