//! The output format of `kafka-console-consumer`.

use anyhow::Context;
use bytes::Bytes;
use klamm_client::{ConsumerRecord, TimestampType};

use super::flags::class_name;
use super::properties::{Properties, choose};
use crate::kafka::consume::Render;
use crate::kafka::registry::{PayloadFormat, plain};
use crate::output;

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
    pub fn new(class: &str, mut properties: Properties) -> anyhow::Result<Formatter> {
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

    fn field(&self, field: Field, record: &ConsumerRecord) -> Option<Bytes> {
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
            // Only share groups count deliveries.
            Field::Delivery => "Delivery:NOT_PRESENT".into(),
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
}

impl Render for Formatter {
    fn render(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> anyhow::Result<()> {
        let fields: Option<Vec<Bytes>> = self.fields.iter().map(|&field| self.field(field, record)).collect();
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
