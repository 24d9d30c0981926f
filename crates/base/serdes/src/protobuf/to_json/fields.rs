//! The fields of one message, sorted by what its descriptor says of them.

use std::collections::HashMap;

use prost_reflect::prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, MessageDescriptor};

use crate::PayloadError;
use crate::protobuf::to_json::is_packable;
use crate::protobuf::wire::{self, Field, Value};

pub struct Found<'a> {
    /// Sorted by number; the values of each are in the order of the payload.
    numbers: Vec<u32>,
    values: Vec<Value<'a>>,
    unknown: Vec<Field<'a>>,
}

impl<'a> Found<'a> {
    pub fn new(message: &MessageDescriptor, bytes: &'a [u8]) -> Result<Found<'a>, PayloadError> {
        let mut known = Vec::new();
        let mut unknown = Vec::new();
        // The last field that was set in each oneof, by the oneof's place in the message.
        let mut set: HashMap<i32, u32> = HashMap::new();
        for field in wire::fields(bytes)? {
            let descriptor = message
                .get_field(field.number)
                .filter(|descriptor| fits(descriptor, &field.value));
            let Some(descriptor) = descriptor else {
                unknown.push(field);
                continue;
            };
            let oneof = descriptor
                .containing_oneof()
                .and_then(|oneof| oneof.path().last().copied());
            if let Some(oneof) = oneof {
                set.insert(oneof, field.number);
            }
            known.push((field, oneof));
        }
        known.retain(|(field, oneof)| oneof.is_none_or(|oneof| set.get(&oneof) == Some(&field.number)));
        known.sort_by_key(|(field, _)| field.number);
        unknown.sort_by_key(|field| field.number);
        Ok(Found {
            numbers: known.iter().map(|(field, _)| field.number).collect(),
            values: known.iter().map(|(field, _)| field.value).collect(),
            unknown,
        })
    }

    pub fn of(&self, field: &FieldDescriptor) -> &[Value<'a>] {
        let start = self.numbers.partition_point(|number| *number < field.number());
        let end = self.numbers.partition_point(|number| *number <= field.number());
        &self.values[start..end]
    }

    /// Sorted by number.
    pub fn unknown(&self) -> &[Field<'a>] {
        &self.unknown
    }
}

fn fits(field: &FieldDescriptor, value: &Value<'_>) -> bool {
    let kind = field.kind();
    match value {
        Value::Varint(_) => kind.wire_type() == WireType::Varint,
        Value::Fixed64(_) => kind.wire_type() == WireType::SixtyFourBit,
        Value::Fixed32(_) => kind.wire_type() == WireType::ThirtyTwoBit,
        Value::Group(_) => field.is_group(),
        // Lists of numbers may be packed into bytes, whatever the schema says.
        Value::Bytes(_) => !field.is_group() && (!is_packable(&kind) || field.is_list()),
    }
}
