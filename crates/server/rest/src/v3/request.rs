//! The JSON of a v3 record.

use klamm_body::json::{Array, Object, number, parse, present};
use klamm_client::{Header, Timestamp};
use klamm_metadata::config::SubjectStrategy;
use klamm_registry::Selector;
use serde::Deserialize;
use serde_json::value::RawValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::encoding::{Encoder, Format, inline_schema};
use crate::error::{BAD_REQUEST, Error};
use crate::limits::Limits;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record<'a> {
    /// A batch reads the ids of its entries in advance.
    #[serde(rename = "id")]
    _id: Option<serde::de::IgnoredAny>,
    #[serde(default, deserialize_with = "number")]
    pub partition_id: Option<i32>,
    timestamp: Option<String>,
    #[serde(borrow)]
    headers: Option<Array<'a>>,
    #[serde(borrow)]
    pub key: Option<Object<Data<'a>>>,
    #[serde(borrow)]
    pub value: Option<Object<Data<'a>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordHeader<'a> {
    name: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Data<'a> {
    #[serde(rename = "type")]
    pub format: Option<Format>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
    #[serde(default, deserialize_with = "number")]
    schema_id: Option<u32>,
    #[serde(default, deserialize_with = "number")]
    schema_version: Option<i32>,
    schema: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    pub data: Option<&'a RawValue>,
}

/// The fields that select a schema.
#[derive(PartialEq, Eq)]
pub struct Choice {
    pub format: Option<Format>,
    pub subject: Option<String>,
    pub strategy: Option<SubjectStrategy>,
    pub selector: Selector,
}

impl Choice {
    pub fn is_small(&self) -> bool {
        !matches!(&self.selector, Selector::Text(_, text) if text.len() > 16 << 10)
    }
}

impl Record<'_> {
    pub fn timestamp(&self) -> Result<Option<Timestamp>, Error> {
        let Some(text) = &self.timestamp else { return Ok(None) };
        match OffsetDateTime::parse(text, &Rfc3339).map(OffsetDateTime::unix_timestamp_nanos) {
            Ok(nanos @ 0..) => Ok(Some(Timestamp((nanos / 1_000_000) as i64))),
            _ => Err(Error::new(
                BAD_REQUEST,
                "the timestamp must look like 2030-01-31T12:00:00Z, and not precede 1970",
            )),
        }
    }

    pub fn take_headers(&mut self, limits: &Limits) -> Result<Vec<Header>, Error> {
        let Some(headers) = self.headers.take() else {
            return Ok(Vec::new());
        };
        let decode = |(index, text): (usize, &str)| {
            if index == limits.items {
                return Err(Error::too_large("the request", limits.items, "headers"));
            }
            let header: RecordHeader<'_> = parse(text)?;
            let value = Encoder::plain(Format::Binary).encode(header.value, limits);
            Ok(Header {
                key: header.name.into(),
                value: value.map_err(|error| error.at(format_args!("headers[{index}]")))?,
            })
        };
        headers.enumerate().map(decode).collect()
    }
}

impl Data<'_> {
    /// `None` if no schema is needed.
    pub fn choice(&self) -> Result<Option<Choice>, Error> {
        let refuse = |message| Err(Error::new(BAD_REQUEST, message));
        let kind = self.format.and_then(Format::schema_type);
        let selector = match (self.schema_id, self.schema_version, &self.schema, kind) {
            (None, None, None, _) => Selector::Latest,
            (Some(id), None, None, _) => Selector::Id(id),
            (None, Some(version), None, _) => Selector::Version(version),
            (None, None, Some(text), Some(kind)) => inline_schema(kind, text)?,
            (None, None, Some(_), None) => return refuse("a schema needs the type AVRO, JSONSCHEMA or PROTOBUF"),
            _ => return refuse("only one of schema_id, schema_version and schema is allowed"),
        };
        let strategy = match (self.subject_name_strategy.as_deref(), &self.subject) {
            (None, _) => None,
            (Some(_), Some(_)) => return refuse("only one of subject and subject_name_strategy is allowed"),
            (Some("TOPIC_NAME"), None) => Some(SubjectStrategy::TopicName),
            (Some("RECORD_NAME"), None) => Some(SubjectStrategy::RecordName),
            (Some("TOPIC_RECORD_NAME"), None) => Some(SubjectStrategy::TopicRecordName),
            (Some(_), None) => {
                return refuse("subject_name_strategy must be TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME");
            }
        };
        let names_schema = selector != Selector::Latest || strategy.is_some() || self.subject.is_some();
        match (self.format, kind) {
            (Some(_), None) if names_schema => refuse("the types BINARY, STRING and JSON take no subject or schema"),
            (Some(_), None) => Ok(None),
            (format, _) => Ok(self.data.map(|_| Choice {
                format,
                subject: self.subject.clone(),
                strategy,
                selector,
            })),
        }
    }
}
