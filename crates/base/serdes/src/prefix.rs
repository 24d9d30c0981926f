//! How a record names its schema: with bytes before the payload, or with a header.

use std::fmt::Write;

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
