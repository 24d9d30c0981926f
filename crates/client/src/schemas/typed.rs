//! Values of the program's types as payloads with a schema, and back. JSON is between them, so that everything that
//! [`serde`] can describe has a form in each kind of schema.

use bytes::Bytes;
use klamm_record::Header;
use klamm_serdes::prefix::{self, SchemaId};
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

/// Where a record names the schema of a part, and the payload without it.
pub(super) fn split(part: Option<&Bytes>, headers: &[Header], name: &str) -> Option<(SchemaId, Bytes)> {
    let part = part?;
    let header = headers.iter().rev().find(|header| header.key == name.as_bytes());
    let header = header.and_then(|header| header.value.as_deref());
    if let Some((id, value)) = header.and_then(|value| Some((prefix::from_header(value)?, value))) {
        let payload = match prefix::message_indexes(value) {
            [] => part.clone(),
            indexes => [indexes, &part[..]].concat().into(),
        };
        return Some((id, payload));
    }
    let (number, payload) = prefix::read(part)?;
    Some((SchemaId::Id(number), part.slice_ref(payload)))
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
        if bytes.is_none() {
            return Ok(None);
        }
        let (id, payload) = split(bytes, &record.headers, header).ok_or(DecodeError::NoSchema)?;
        let schema = self.known(id).await?;
        Ok(Some(schema.to_json(&payload)?))
    }
}

fn typed<T: DeserializeOwned>(json: Option<String>) -> Result<Option<T>, DecodeError> {
    let typed = json.map(|json| serde_json::from_str(&json)).transpose();
    typed.map_err(DecodeError::Value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_is_named_before_the_payload_or_in_a_header() {
        let payload = Bytes::from_static(b"\0\0\0\0\x07abc");
        let plain = split(Some(&payload), &[], "__value_schema_id");
        assert_eq!(plain, Some((SchemaId::Id(7), Bytes::from_static(b"abc"))));
        let named = |value: &'static [u8]| vec![Header::new("__value_schema_id", value)];
        let guid = named(b"\x010123456789abcdef");
        let found = split(Some(&payload), &guid, "__value_schema_id");
        assert_eq!(found, Some((SchemaId::Guid(*b"0123456789abcdef"), payload.clone())));
        assert_eq!(split(Some(&payload), &guid, "__key_schema_id"), plain);
        let message = named(b"\x010123456789abcdef\x02");
        let found = split(Some(&payload), &message, "__value_schema_id").unwrap();
        assert_eq!(found.1, Bytes::from_static(b"\x02\0\0\0\0\x07abc"));
        assert_eq!(
            split(Some(&Bytes::from_static(b"text")), &[], "__value_schema_id"),
            None
        );
        assert_eq!(split(None, &guid, "__value_schema_id"), None);
    }
}
