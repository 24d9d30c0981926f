//! Values of the program's types as payloads with a schema, and back. JSON is between them, so that everything that
//! [`serde`] can describe has a form in each kind of schema.

use bytes::Bytes;
use klamm_serdes::prefix::{self, Unframed};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{DecodeError, EncodeError};
use super::registry::{RegisteredSchema, SchemaRegistry};
use crate::consumer::ConsumerRecord;

impl RegisteredSchema {
    /// A key or value for a record: the id of the schema and the payload, as Confluent's serialisers write them.
    ///
    /// # Errors
    /// The value does not fit the schema.
    pub fn encode<T: Serialize + ?Sized>(&self, value: &T) -> Result<Bytes, EncodeError> {
        let json = serde_json::to_string(value).map_err(EncodeError::Value)?;
        self.encode_json(&json)
    }

    /// Like [`encode`](RegisteredSchema::encode), for a value that is JSON already.
    ///
    /// # Errors
    /// It is not JSON, or does not fit the schema.
    pub fn encode_json(&self, json: &str) -> Result<Bytes, EncodeError> {
        let payload = self.schema.from_json(json);
        let payload = payload.map_err(|cause| EncodeError::Payload { id: self.id, cause })?;
        Ok(prefix::write(self.id, &payload).into())
    }
}

/// Which part of a record to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    Key,
    Value,
}

impl SchemaRegistry {
    /// The key of a record, read with the schema that the record names. `None` if it has no key. Fields that the type
    /// does not have are ignored; for those that older schemas lack, `#[serde(default)]` helps.
    ///
    /// # Errors
    /// The record names no schema, the registry has none, or key, schema and type don't fit together.
    pub async fn decode_key<T: DeserializeOwned>(&self, record: &ConsumerRecord) -> Result<Option<T>, DecodeError> {
        typed(self.decode_json(record, RecordPart::Key).await?)
    }

    /// The value of a record, as [`decode_key`](SchemaRegistry::decode_key) reads the key. `None` is a tombstone.
    ///
    /// # Errors
    /// See [`decode_key`](SchemaRegistry::decode_key).
    pub async fn decode_value<T: DeserializeOwned>(&self, record: &ConsumerRecord) -> Result<Option<T>, DecodeError> {
        typed(self.decode_json(record, RecordPart::Value).await?)
    }

    /// Key or value as JSON, in which all numbers have all their digits.
    ///
    /// # Errors
    /// See [`decode_key`](SchemaRegistry::decode_key).
    pub async fn decode_json(&self, record: &ConsumerRecord, part: RecordPart) -> Result<Option<String>, DecodeError> {
        let (bytes, header) = match part {
            RecordPart::Key => (record.key.as_ref(), prefix::KEY_HEADER),
            RecordPart::Value => (record.value.as_ref(), prefix::VALUE_HEADER),
        };
        let Some(bytes) = bytes else { return Ok(None) };
        let last = record.headers.iter().rfind(|found| found.key == header.as_bytes());
        let unframed =
            Unframed::of(bytes, last.and_then(|found| found.value.as_deref())).ok_or(DecodeError::NoSchema)?;
        Ok(Some(unframed.to_json(&self.known(unframed.id).await?)?))
    }
}

fn typed<T: DeserializeOwned>(json: Option<String>) -> Result<Option<T>, DecodeError> {
    let typed = json.map(|json| serde_json::from_str(&json)).transpose();
    typed.map_err(DecodeError::Value)
}
