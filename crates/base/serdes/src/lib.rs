//! Avro, JSON Schema and Protobuf: reads schemas, compares them, and turns payloads into JSON and back.
//!
//! Schemas and payloads may come from strangers, so sizes, depths and counts are limited. This crate does no I/O: whoever
//! calls it brings the schemas that another one refers to.

// The method `from_json` of a schema makes payloads, not schemas.
#![allow(clippy::wrong_self_convention)]

mod avro;
mod comparison;
mod json;
mod json_schema;
pub mod json_text;
mod meter;
#[cfg(test)]
mod mutated;
pub mod prefix;
mod protobuf;
#[cfg(test)]
mod table;
mod trouble;
mod varint;

use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use avro::AvroSchema;
use json_schema::JsonSchema;
pub use json_schema::constraints;
pub use meter::{Meter, Stop};
use protobuf::ProtobufSchema;

/// The longest schema that is read, its references included. A Kafka record, in which registries store them, is
/// usually limited to 1 MiB.
pub const SCHEMA_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaType {
    Avro,
    Json,
    Protobuf,
}

impl fmt::Display for SchemaType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            SchemaType::Avro => "AVRO",
            SchemaType::Json => "JSON",
            SchemaType::Protobuf => "PROTOBUF",
        })
    }
}

impl FromStr for SchemaType {
    type Err = SchemaError;

    fn from_str(name: &str) -> Result<SchemaType, SchemaError> {
        match name {
            "AVRO" => Ok(SchemaType::Avro),
            "JSON" => Ok(SchemaType::Json),
            "PROTOBUF" => Ok(SchemaType::Protobuf),
            _ => Err(SchemaError::new(format!(
                "unknown schema type {name:?}: expected AVRO, JSON or PROTOBUF"
            ))),
        }
    }
}

/// How strictly JSON Schemas are compared. The other formats ignore the policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompatibilityPolicy {
    Strict,
    /// Optional properties may be added, properties may be removed, and objects may be closed.
    Lenient,
}

/// How the text of a Protobuf schema writes its maps. Confluent's Java code numbers nested messages by their place in the
/// text, so the two styles give different message indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MapStyle {
    /// As `map<…>`.
    Short,
    /// As repeated fields with entry messages.
    Entries,
}

/// A schema that another one refers to. Its own references stand before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// Avro: the full name of the type; JSON Schema: the `$ref`; Protobuf: the path in the import.
    pub name: String,
    pub text: String,
}

/// Why a schema can't be used: a sentence for whoever wrote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SchemaError {
    message: String,
}

impl SchemaError {
    pub fn new(message: impl Into<String>) -> SchemaError {
        SchemaError {
            message: message.into(),
        }
    }
}

/// Why a payload can't be read or written with a schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PayloadError {
    message: String,
}

impl PayloadError {
    pub fn new(message: impl Into<String>) -> PayloadError {
        PayloadError {
            message: message.into(),
        }
    }
}

/// A schema that was read and checked. A clone shares it.
#[derive(Debug, Clone)]
pub struct Schema {
    parsed: Parsed,
}

#[derive(Debug, Clone)]
enum Parsed {
    Avro(Arc<AvroSchema>),
    Json(Arc<JsonSchema>),
    Protobuf(Arc<ProtobufSchema>),
}

impl Schema {
    /// Parses and [validates](Schema::validate) a new schema.
    pub fn parse(kind: SchemaType, text: &str, references: &[Reference]) -> Result<Schema, SchemaError> {
        let schema = Schema::parse_stored(kind, text, references)?;
        schema.validate()?;
        Ok(schema)
    }

    /// Parses a schema that a registry may already hold, without applying the rules for new schemas.
    pub fn parse_stored(kind: SchemaType, text: &str, references: &[Reference]) -> Result<Schema, SchemaError> {
        let bytes = text.len() + references.iter().map(|reference| reference.text.len()).sum::<usize>();
        if bytes > SCHEMA_BYTES_MAX {
            return Err(SchemaError::new(format!(
                "the schema has {bytes} bytes with its references; {SCHEMA_BYTES_MAX} are allowed"
            )));
        }
        let parsed = match kind {
            SchemaType::Avro => Parsed::Avro(Arc::new(AvroSchema::parse(text, references)?)),
            SchemaType::Json => Parsed::Json(Arc::new(JsonSchema::parse(text, references)?)),
            SchemaType::Protobuf => Parsed::Protobuf(Arc::new(ProtobufSchema::parse(text, references)?)),
        };
        Ok(Schema { parsed })
    }

    /// Applies the rules for new schemas: Avro names must be identifiers, and Avro defaults must fit their types.
    pub fn validate(&self) -> Result<(), SchemaError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.validate(),
            Parsed::Json(_) | Parsed::Protobuf(_) => Ok(()),
        }
    }

    /// Whether both texts describe the same schema. In Avro, the order of attributes is irrelevant, and a referenced
    /// type equals its inlined definition. In Protobuf, the [`MapStyle`] is irrelevant.
    pub fn is_equivalent(&self, other: &Schema) -> bool {
        match (&self.parsed, &other.parsed) {
            (Parsed::Avro(schema), Parsed::Avro(other)) => schema.inlined() == other.inlined(),
            (Parsed::Protobuf(schema), Parsed::Protobuf(other)) => schema.with_short_maps() == other.with_short_maps(),
            _ => self.kind() == other.kind() && self.text() == other.text(),
        }
    }

    /// A hash that is equal for schemas that are equivalent after normalization. It may change between releases.
    pub fn equivalence_hash(&self) -> u64 {
        let text = match &self.parsed {
            Parsed::Avro(schema) => schema.inlined(),
            Parsed::Json(_) | Parsed::Protobuf(_) => self.normalized(),
        };
        let mut hasher = DefaultHasher::new();
        hasher.write(text.as_bytes());
        hasher.finish()
    }

    pub fn kind(&self) -> SchemaType {
        match &self.parsed {
            Parsed::Avro(_) => SchemaType::Avro,
            Parsed::Json(_) => SchemaType::Json,
            Parsed::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    /// The text that a registry stores and returns, the same for each way to write this schema that Confluent's
    /// registry takes for the same.
    pub fn text(&self) -> &str {
        match &self.parsed {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
        }
    }

    /// The text for `normalize=true`: also without differences in the order of what has no order.
    pub fn normalized(&self) -> String {
        match &self.parsed {
            Parsed::Avro(schema) => schema.normalized(),
            Parsed::Json(schema) => schema.normalized(),
            Parsed::Protobuf(schema) => schema.normalized(),
        }
    }

    /// The text for `format=serialized`: a `FileDescriptorProto` in base64. Only Protobuf has one.
    pub fn serialized(&self) -> Option<String> {
        match &self.parsed {
            Parsed::Avro(_) | Parsed::Json(_) => None,
            Parsed::Protobuf(schema) => Some(schema.serialized()),
        }
    }

    /// Why this schema can't read what was written with the older one, a sentence for each reason; none if it can.
    pub fn incompatibilities(&self, older: &Schema) -> Vec<String> {
        self.incompatibilities_with(older, CompatibilityPolicy::Strict)
    }

    /// Like [`Schema::incompatibilities`], under the given policy.
    pub fn incompatibilities_with(&self, older: &Schema, policy: CompatibilityPolicy) -> Vec<String> {
        match (&self.parsed, &older.parsed) {
            (Parsed::Avro(schema), Parsed::Avro(older)) => schema.incompatibilities(older),
            (Parsed::Json(schema), Parsed::Json(older)) => schema.incompatibilities(older, policy),
            (Parsed::Protobuf(schema), Parsed::Protobuf(older)) => schema.incompatibilities(older),
            _ => vec![format!(
                "The type of the schema changed from {} to {}.",
                older.kind(),
                self.kind()
            )],
        }
    }

    /// A payload as JSON, without the registry's [`prefix`]. All numbers keep all their digits, so read the text with a
    /// parser that does so, too.
    pub fn to_json(&self, payload: &[u8]) -> Result<String, PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.to_json(payload),
            Parsed::Json(schema) => schema.to_json(payload),
            Parsed::Protobuf(schema) => schema.to_json(payload),
        }
    }

    /// The payload for such JSON, without the registry's [`prefix`]. With JSON Schema it is the same text: whether that
    /// fits the schema isn't checked.
    pub fn from_json(&self, json: &str) -> Result<Vec<u8>, PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.from_json(json),
            Parsed::Json(schema) => schema.from_json(json),
            Parsed::Protobuf(schema) => schema.from_json(json),
        }
    }

    /// Splits a payload into Protobuf's encoded message indexes and the rest. The other formats have no indexes.
    pub fn split_indexes<'a>(&self, payload: &'a [u8]) -> Result<(&'a [u8], &'a [u8]), PayloadError> {
        match &self.parsed {
            Parsed::Avro(_) | Parsed::Json(_) => Ok((&[], payload)),
            Parsed::Protobuf(_) => protobuf::split_indexes(payload),
        }
    }

    /// The name that subject name strategies use: Avro's full name or type, JSON Schema's title, or the full name of the
    /// Protobuf message that the indexes select.
    pub fn record_name(&self, indexes: &[u8]) -> Option<String> {
        self.record_names(indexes).into_iter().next()
    }

    /// Like [`Schema::record_name`], with both names where [`MapStyle::Short`] makes the indexes ambiguous.
    pub fn record_names(&self, indexes: &[u8]) -> Vec<String> {
        match &self.parsed {
            Parsed::Avro(schema) => Vec::from_iter(schema.record_name()),
            Parsed::Json(schema) => Vec::from_iter(schema.title.clone()),
            Parsed::Protobuf(schema) => schema.record_names(indexes),
        }
    }

    /// `None` unless a Protobuf map precedes a nested message.
    pub fn map_style(&self) -> Option<MapStyle> {
        match &self.parsed {
            Parsed::Avro(_) | Parsed::Json(_) => None,
            Parsed::Protobuf(schema) => schema.map_style(),
        }
    }

    /// Checks that a payload can be decoded. With JSON Schema, any JSON passes.
    pub fn check_encoding(&self, indexes: &[u8], payload: &[u8], meter: &Meter<'_>) -> Result<(), PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.validate_payload(payload, meter),
            Parsed::Json(schema) => schema.to_json(payload).map(drop),
            Parsed::Protobuf(schema) => schema.validate_payload(indexes, payload, meter),
        }
    }

    /// Like [`Schema::from_json`], for the JSON encoding that each format specifies. Avro's defaults can make a payload much
    /// larger than its JSON, so that encoder stops at `bytes_max`.
    pub fn from_standard_json(&self, json: &str, bytes_max: usize) -> Result<Vec<u8>, PayloadError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.from_standard_json(json, bytes_max),
            Parsed::Json(schema) => schema.from_json(json).map(|_| json_text::compact(json)),
            Parsed::Protobuf(schema) => schema.from_json(json),
        }
    }
}
