//! The fields of a message as they stand in its bytes, read without a schema.

use prost::encoding::{WireType, decode_key, decode_varint};

use crate::PayloadError;

/// So many groups may lie in each other. Groups are an old way to write messages.
const GROUP_DEPTH_MAX: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    Varint(u64),
    Fixed64([u8; 8]),
    Fixed32([u8; 4]),
    Bytes(&'a [u8]),
    /// What stands between the start and the end of a group.
    Group(&'a [u8]),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field<'a> {
    pub number: u32,
    pub value: Value<'a>,
}

/// Takes the next field from the front of `rest`, which must not be empty.
pub fn read<'a>(rest: &mut &'a [u8]) -> Result<Field<'a>, PayloadError> {
    let (number, wire_type) = decode_key(rest).map_err(broken)?;
    let value = match wire_type {
        WireType::StartGroup => Value::Group(group(rest, number)?),
        other => ungrouped(rest, other)?,
    };
    Ok(Field { number, value })
}

/// All fields of a message, in the order of its bytes.
pub fn fields(mut bytes: &[u8]) -> Result<Vec<Field<'_>>, PayloadError> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        fields.push(read(&mut bytes)?);
    }
    Ok(fields)
}

pub fn varint(rest: &mut &[u8]) -> Result<u64, PayloadError> {
    decode_varint(rest).map_err(broken)
}

pub fn signed(rest: &mut &[u8]) -> Result<i64, PayloadError> {
    crate::varint::read(rest).map_err(broken)
}

fn ungrouped<'a>(rest: &mut &'a [u8], wire_type: WireType) -> Result<Value<'a>, PayloadError> {
    Ok(match wire_type {
        WireType::Varint => Value::Varint(varint(rest)?),
        WireType::SixtyFourBit => Value::Fixed64(array(rest)?),
        WireType::ThirtyTwoBit => Value::Fixed32(array(rest)?),
        WireType::LengthDelimited => {
            let length = usize::try_from(varint(rest)?).unwrap_or(usize::MAX);
            let (value, after) = rest.split_at_checked(length).ok_or_else(too_short)?;
            *rest = after;
            Value::Bytes(value)
        }
        WireType::StartGroup | WireType::EndGroup => {
            return Err(PayloadError::new("a group ends without having started"));
        }
    })
}

fn group<'a>(rest: &mut &'a [u8], number: u32) -> Result<&'a [u8], PayloadError> {
    let all = *rest;
    let mut open = vec![number];
    loop {
        let length = all.len() - rest.len();
        let (number, wire_type) = decode_key(rest).map_err(broken)?;
        match wire_type {
            WireType::StartGroup if open.len() < GROUP_DEPTH_MAX => open.push(number),
            WireType::EndGroup if open.last() == Some(&number) => {
                open.pop();
                if open.is_empty() {
                    return Ok(&all[..length]);
                }
            }
            WireType::StartGroup => return Err(PayloadError::new("groups are nested too deeply")),
            other => {
                ungrouped(rest, other)?;
            }
        }
    }
}

fn array<const LENGTH: usize>(rest: &mut &[u8]) -> Result<[u8; LENGTH], PayloadError> {
    let (value, after) = rest.split_first_chunk().ok_or_else(too_short)?;
    *rest = after;
    Ok(*value)
}

fn too_short() -> PayloadError {
    PayloadError::new("the payload ends in the middle of a field")
}

fn broken(error: prost::DecodeError) -> PayloadError {
    PayloadError::new(format!("not a Protobuf message: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_field_is_read() {
        let bytes = b"\x08\x96\x01\x11\x01\0\0\0\0\0\0\0\x1a\x02ab\x23\x08\x05\x2b\x2c\x24\x35\x02\0\0\0";
        let expected = [
            (1, Value::Varint(150)),
            (2, Value::Fixed64([1, 0, 0, 0, 0, 0, 0, 0])),
            (3, Value::Bytes(b"ab")),
            (4, Value::Group(b"\x08\x05\x2b\x2c")),
            (6, Value::Fixed32([2, 0, 0, 0])),
        ];
        let fields = fields(bytes).unwrap();
        assert_eq!(
            fields
                .iter()
                .map(|field| (field.number, field.value))
                .collect::<Vec<_>>(),
            expected
        );
    }

    #[test]
    fn broken_bytes_are_refused() {
        let deep = [vec![0x0b; 101], vec![0x0c; 101]].concat();
        let cases: [&[u8]; 9] = [
            b"\x08",
            b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            b"\x11\x01",
            b"\x1a\x05ab",
            b"\x1a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            b"\x0c",
            b"\x0b\x08\x01",
            b"\x0b\x14",
            &deep,
        ];
        for bytes in cases {
            assert!(fields(bytes).is_err(), "{bytes:x?}");
        }
    }
}
