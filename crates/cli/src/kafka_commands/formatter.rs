//! The output format of `kafka-console-consumer` and `kafka-console-share-consumer`.

use std::path::PathBuf;

use anyhow::Context;
use bytes::Bytes;
use klamm_client::{ConsumerRecord, TimestampType};

use super::flags::class_name;
use super::properties::{Properties, choose};
use crate::commands::consume::Render;
use crate::commands::key_value;
use crate::commands::registry::{PayloadFormat, plain};
use crate::output;

#[derive(clap::Args)]
pub struct FormatArgs {
    /// DefaultMessageFormatter or NoOpMessageFormatter.
    #[arg(long, value_name = "CLASS", default_value = "DefaultMessageFormatter")]
    formatter: String,
    /// How to print records: print.key, print.value, print.timestamp, print.partition, print.offset, print.epoch,
    /// print.delivery, print.headers, key.separator, line.separator, headers.separator or null.literal; may be repeated.
    #[arg(long, alias = "property", value_name = "KEY=VALUE", value_parser = key_value)]
    formatter_property: Vec<(String, String)>,
    /// A file of formatter properties.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// The deserializer for keys: one of Kafka's for strings or numbers.
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// The deserializer for values: one of Kafka's for strings or numbers.
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
}

impl FormatArgs {
    pub fn formatter(&self) -> anyhow::Result<Formatter> {
        let mut properties = Properties::load(self.formatter_config.as_deref(), &self.formatter_property)?;
        properties.set("key.deserializer", self.key_deserializer.as_deref());
        properties.set("value.deserializer", self.value_deserializer.as_deref());
        Formatter::new(&self.formatter, properties)
    }
}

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

/// Returns `None` if the payload has the wrong size.
type Deserializer = fn(&Bytes) -> Option<Bytes>;

const UNCHANGED: Deserializer = |bytes| Some(bytes.clone());
const DESERIALIZERS: [(&str, Deserializer); 8] = [
    ("StringDeserializer", UNCHANGED),
    ("ByteArrayDeserializer", UNCHANGED),
    ("UUIDDeserializer", UNCHANGED),
    ("IntegerDeserializer", |bytes| plain(PayloadFormat::Int, bytes)),
    ("LongDeserializer", |bytes| plain(PayloadFormat::Long, bytes)),
    ("ShortDeserializer", |bytes| {
        Some(i16::from_be_bytes(bytes[..].try_into().ok()?).to_string().into())
    }),
    ("FloatDeserializer", |bytes| {
        Some(format!("{:?}", f32::from_be_bytes(bytes[..].try_into().ok()?)).into())
    }),
    ("DoubleDeserializer", |bytes| {
        Some(format!("{:?}", f64::from_be_bytes(bytes[..].try_into().ok()?)).into())
    }),
];

pub struct Formatter {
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
        let prints = choose(
            class_name(class),
            &[("DefaultMessageFormatter", true), ("NoOpMessageFormatter", false)],
        );
        let prints = prints
            .map_err(anyhow::Error::msg)
            .with_context(|| format!("--formatter {class} is not supported"))?;
        let mut fields = Vec::new();
        for (key, field) in FIELDS {
            if properties.boolean(key)?.unwrap_or(field == Field::Value) && prints {
                fields.push(field);
            }
        }
        let mut deserializer = |key| properties.parse_with(key, |class| choose(class_name(class), &DESERIALIZERS));
        let formatter = Formatter {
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

    /// Only records from a share group have a delivery count.
    pub fn format(
        &self,
        record: &ConsumerRecord,
        delivery_count: Option<u16>,
        out: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let fields: Option<Vec<Bytes>> = self
            .fields
            .iter()
            .map(|&field| self.field(field, record, delivery_count))
            .collect();
        let ConsumerRecord {
            topic,
            partition,
            offset,
            ..
        } = record;
        match fields
            .with_context(|| format!("offset {offset} of {topic}-{partition} has the wrong size for the deserializer"))
        {
            Ok(fields) if fields.is_empty() => {}
            Ok(fields) => {
                out.append(&mut fields.join(self.field_separator.as_bytes()));
                out.extend_from_slice(self.line_separator.as_bytes());
            }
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
