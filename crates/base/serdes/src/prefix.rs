//! How a record names its schema: with bytes before the payload, or with a header.

use std::fmt::Write;

use crate::{PayloadError, Schema, SchemaType};

/// The header of a record that names the schema of its key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header of a record that names the schema of its value.
pub const VALUE_HEADER: &str = "__value_schema_id";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Id(u32),
    Guid([u8; 16]),
}

/// A GUID or UUID as people write it: 32 hexadecimal digits in five groups.
pub fn uuid_text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (index, byte) in bytes.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// The id of the schema, and the payload. With Protobuf, this still begins with the indexes of the message, which
/// [`crate::Schema::to_json`] expects there. None if the payload doesn't begin with 0 and an id.
#[inline]
pub fn read(payload: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = payload.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), rest))
}

pub fn write(id: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(5 + payload.len());
    bytes.push(0);
    bytes.extend_from_slice(&id.to_be_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

/// A key or value without its schema id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unframed<'a> {
    pub id: SchemaId,
    /// The bytes after the id in the header, if a header names the schema.
    pub header_indexes: Option<&'a [u8]>,
    pub payload: &'a [u8],
}

impl<'a> Unframed<'a> {
    /// `header` is the value of the part's last schema header. It takes precedence over a prefix.
    pub fn of(part: &'a [u8], header: Option<&'a [u8]>) -> Option<Unframed<'a>> {
        let (id, header_indexes, payload) = match header.and_then(split) {
            Some((id, indexes)) => (id, Some(indexes), part),
            None => read(part).map(|(id, payload)| (SchemaId::Id(id), None, payload))?,
        };
        Some(Unframed {
            id,
            header_indexes,
            payload,
        })
    }

    pub fn to_json(&self, schema: &Schema) -> Result<String, PayloadError> {
        match self.header_indexes.filter(|_| schema.kind() == SchemaType::Protobuf) {
            None => schema.to_json(self.payload),
            // A header without indexes means the first message.
            Some([]) => schema.to_json(&[&[0], self.payload].concat()),
            Some(indexes) => schema.to_json(&[indexes, self.payload].concat()),
        }
    }
}

/// The schema that the value of a header names.
pub fn from_header(value: &[u8]) -> Option<SchemaId> {
    Some(split(value)?.0)
}

/// With Protobuf, the indexes of the message stand in the header, too: put them before the payload for
/// [`crate::Schema::to_json`]. Empty with other schemas.
pub fn message_indexes(value: &[u8]) -> &[u8] {
    split(value).map_or(&[], |(_, rest)| rest)
}

/// The id or GUID at the start of a header or a payload, and the bytes after it.
#[inline]
pub fn split(value: &[u8]) -> Option<(SchemaId, &[u8])> {
    if let Some((id, rest)) = read(value) {
        return Some((SchemaId::Id(id), rest));
    }
    let (guid, rest) = value.strip_prefix(&[1])?.split_first_chunk()?;
    Some((SchemaId::Guid(*guid), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_names_its_schema() {
        assert_eq!(read(&write(258, b"abc")), Some((258, &b"abc"[..])));
        assert_eq!(write(258, b"abc"), b"\0\0\0\x01\x02abc");
        assert_eq!(read(b"\0\0\0\0\x07"), Some((7, &b""[..])));
        for other in [&b""[..], b"\0", b"\0\0\0\0", b"\x01\0\0\0\x07abc", b"{\"a\": 1}"] {
            assert_eq!(read(other), None, "{other:?}");
        }
    }

    #[test]
    fn every_framing_gives_the_same_json() {
        let schema = Schema::parse(SchemaType::Protobuf, "message A { optional int32 a = 1; }", &[]).unwrap();
        for (part, header) in [
            (write(7, b"\0\x08\x05"), None),
            (vec![8, 5], Some(write(7, b"\0"))),
            (vec![8, 5], Some(write(7, b""))),
        ] {
            let unframed = Unframed::of(&part, header.as_deref()).unwrap();
            assert_eq!(
                (unframed.id, &*unframed.to_json(&schema).unwrap()),
                (SchemaId::Id(7), r#"{"a":5}"#)
            );
        }
        assert_eq!(Unframed::of(b"text", Some(b"text")), None);
    }

    #[test]
    fn a_header_names_a_schema() {
        let guid = *b"0123456789abcdef";
        let header = [&[1], &guid[..], &[2, 4][..]].concat();
        assert_eq!(from_header(&header), Some(SchemaId::Guid(guid)));
        assert_eq!(message_indexes(&header), [2, 4]);
        assert_eq!(from_header(&header[..17]), Some(SchemaId::Guid(guid)));
        assert_eq!(from_header(&write(7, b"")), Some(SchemaId::Id(7)));
        for other in [&b""[..], &header[..16], b"\x02abcdefghijklmnopqrs"] {
            assert_eq!(from_header(other), None, "{other:?}");
            assert_eq!(message_indexes(other), b"");
        }
    }
}
