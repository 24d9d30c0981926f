//! Checks that a payload is a well-formed message of its type. Unknown fields are valid in Protobuf, so a message of
//! another type passes unless the two types use a field number differently.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, Syntax};

use super::indexes;
use super::link::Linked;
use super::wire::{self, Value};
use crate::trouble::Trouble;
use crate::{Meter, PayloadError, Stop};

/// The default recursion limit of Protobuf's own parsers.
const DEPTH_MAX: usize = 100;

/// Splits a payload into its encoded message indexes and its message.
pub fn split_indexes(payload: &[u8]) -> Result<(&[u8], &[u8]), PayloadError> {
    let (_, message) = indexes::read(payload)?;
    Ok(payload.split_at(payload.len() - message.len()))
}

/// The message types that encoded indexes can select; at least one. No indexes select the file's first message.
pub fn message_types(linked: &Linked, encoded: &[u8]) -> Result<Vec<MessageDescriptor>, PayloadError> {
    let path = if encoded.is_empty() {
        vec![0]
    } else {
        indexes::read(encoded)?.0
    };
    Some(indexes::candidates(linked, &path))
        .filter(|candidates| !candidates.is_empty())
        .ok_or_else(|| PayloadError::new(format!("the schema has no message at the indexes {path:?}")))
}

/// How badly a type fits a payload: the number of unknown fields, or the maximum for an invalid payload.
pub fn misfit(of: &MessageDescriptor, mut bytes: &[u8]) -> usize {
    let meter = Meter::new(&|| false);
    meter.begin(bytes.len());
    if message(of, bytes, &meter, 0).is_err() {
        return usize::MAX;
    }
    let fields = std::iter::from_fn(|| wire::read(&mut bytes).ok());
    fields.filter(|field| of.get_field(field.number).is_none()).count()
}

pub fn message(of: &MessageDescriptor, mut bytes: &[u8], meter: &Meter<'_>, depth: usize) -> Result<(), Trouble> {
    meter.spend(1)?;
    if depth > DEPTH_MAX {
        return Err(meter.stop(Stop::Limit).into());
    }
    let mut missing = Vec::new();
    if of.parent_file().syntax() == Syntax::Proto2 {
        meter.spend(of.fields().len() / 8)?;
        missing.extend(of.fields().filter(FieldDescriptor::is_required));
    }
    while !bytes.is_empty() {
        meter.spend(1 + missing.len() / 8)?;
        let key = wire::varint(&mut &*bytes)?;
        let Some(field) = u32::try_from(key >> 3).ok().and_then(|number| of.get_field(number)) else {
            wire::read(&mut bytes)?;
            continue;
        };
        missing.retain(|required| required.number() != field.number());
        value(&field, &mut bytes, meter, depth).map_err(|trouble| trouble.in_field(field.name()))?;
    }
    match missing.first() {
        Some(field) => Err(Trouble::new("the required field is missing").in_field(field.name())),
        None => Ok(()),
    }
}

fn value(field: &FieldDescriptor, rest: &mut &[u8], meter: &Meter<'_>, depth: usize) -> Result<(), Trouble> {
    let kind = field.kind();
    let mismatch = || Trouble::new("the wire type does not match the field's type");
    match (&kind, wire::read(rest)?.value) {
        (Kind::Message(inner), Value::Bytes(bytes)) if !field.is_group() => message(inner, bytes, meter, depth + 1),
        (Kind::Message(inner), Value::Group(bytes)) if field.is_group() => {
            // Finding the group's end took a pass over its bytes.
            meter.spend(bytes.len())?;
            message(inner, bytes, meter, depth + 1)
        }
        (Kind::String, Value::Bytes(bytes))
            if std::str::from_utf8(bytes).is_err() && field.parent_file().syntax() == Syntax::Proto3 =>
        {
            Err(Trouble::new("the string is not valid UTF-8"))
        }
        (Kind::String | Kind::Bytes, Value::Bytes(_)) => Ok(()),
        (Kind::Message(_) | Kind::String | Kind::Bytes, _) => Err(mismatch()),
        (_, Value::Bytes(bytes)) if field.is_list() => packed(width(&kind), bytes),
        (_, value) => match (width(&kind), value) {
            (None, Value::Varint(_)) | (Some(4), Value::Fixed32(_)) | (Some(8), Value::Fixed64(_)) => Ok(()),
            _ => Err(mismatch()),
        },
    }
}

/// The size of a numeric type; `None` for varints.
fn width(kind: &Kind) -> Option<usize> {
    match kind {
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => Some(4),
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => Some(8),
        _ => None,
    }
}

fn packed(width: Option<usize>, mut bytes: &[u8]) -> Result<(), Trouble> {
    match width {
        Some(width) if bytes.len().is_multiple_of(width) => {}
        Some(_) => return Err(Trouble::new("the packed list ends in the middle of a number")),
        None => {
            while !bytes.is_empty() {
                wire::varint(&mut bytes)?;
            }
        }
    }
    Ok(())
}
