//! Fields whose names differ only in case or underscores, such as `id` and `_id`.
//!
//! `protoc` accepts them if their JSON names differ, but the descriptor pool rejects them in proto3. Inside the pool they
//! therefore carry a suffix, `id#2`. Descriptors are edited as bytes, since decoding them would drop custom options.

use std::collections::HashSet;

use prost::Message;
use prost::encoding::{bytes, string};
use prost_types::{DescriptorProto, FieldDescriptorProto};

use super::print::lower_camel;
use super::wire::{self, Value};
use crate::SchemaError;

// Field numbers in `descriptor.proto`.
const FILE_MESSAGE: u32 = 4;
const MESSAGE_FIELD: u32 = 2;
const MESSAGE_NESTED: u32 = 3;
const FIELD_NAME: u32 = 1;
const FIELD_JSON_NAME: u32 = 10;

/// Bounds the work for a file that repeats one field. The pool rejects a name that is still taken afterwards.
const RENAMES_MAX: usize = 8;

type Edited = Result<Vec<u8>, SchemaError>;

/// A field's name or full name as the schema declares it.
pub fn declared(name: &str) -> &str {
    name.split_once('#').map_or(name, |(name, _)| name)
}

/// Adds the suffixes to an encoded file descriptor.
pub fn add_suffixes(file: &[u8]) -> Edited {
    edit(file, FILE_MESSAGE, &add_in_message)
}

/// Removes the suffixes from an encoded file descriptor.
pub fn remove_suffixes(file: &[u8]) -> Edited {
    edit(file, FILE_MESSAGE, &remove_in_message)
}

/// The parser wraps `optional int64 id` in a oneof `_id`, even if a field has that name. Like `protoc`, this function
/// prepends `X` until the name is free.
pub fn rename_synthetic_oneofs(message: &mut DescriptorProto) {
    let mut taken: HashSet<String> = message.field.iter().map(|field| field.name().to_owned()).collect();
    let optional = message.field.iter().filter(|field| field.proto3_optional());
    for index in optional.filter_map(|field| usize::try_from(field.oneof_index?).ok()) {
        if let Some(name) = message.oneof_decl.get_mut(index).and_then(|oneof| oneof.name.as_mut()) {
            for _ in 0..RENAMES_MAX {
                if taken.insert(name.clone()) {
                    break;
                }
                name.insert(0, 'X');
            }
        }
    }
    message.nested_type.iter_mut().for_each(rename_synthetic_oneofs);
}

fn add_in_message(message: &[u8]) -> Edited {
    let mut fields = DescriptorProto::decode(message).map_err(invalid)?.field;
    // JSON input can address a suffixed field only by its JSON name, so prefer fields for which both names are equal.
    fields.sort_by_cached_key(|field| field.name() == json_name(field));
    let (mut names, mut folded, mut similar) = (HashSet::new(), HashSet::new(), HashSet::new());
    for name in fields.iter().map(FieldDescriptorProto::name) {
        if !names.insert(name) {
            return Err(SchemaError::new(format!("the field '{name}' is defined twice")));
        }
        if !folded.insert(name.replace('_', "").to_ascii_lowercase()) {
            similar.insert(name);
        }
    }
    let message = edit(message, MESSAGE_FIELD, &|encoded| {
        let field = FieldDescriptorProto::decode(encoded).map_err(invalid)?;
        let mut encoded = encoded.to_vec();
        if similar.contains(field.name()) {
            // The last occurrence of a value wins.
            string::encode(
                FIELD_NAME,
                &format!("{}#{}", field.name(), field.number()),
                &mut encoded,
            );
            string::encode(FIELD_JSON_NAME, &json_name(&field), &mut encoded);
        }
        Ok(encoded)
    })?;
    edit(&message, MESSAGE_NESTED, &add_in_message)
}

fn remove_in_message(message: &[u8]) -> Edited {
    let message = edit(message, MESSAGE_FIELD, &|field| {
        edit(field, FIELD_NAME, &|name| {
            Ok(declared(&String::from_utf8_lossy(name)).into())
        })
    })?;
    edit(&message, MESSAGE_NESTED, &remove_in_message)
}

fn json_name(field: &FieldDescriptorProto) -> String {
    field.json_name.clone().unwrap_or_else(|| lower_camel(field.name()))
}

/// Copies an encoded message, passing each value of the field `number` through `change`.
fn edit(mut rest: &[u8], number: u32, change: &dyn Fn(&[u8]) -> Edited) -> Edited {
    let mut edited = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let before = rest;
        let field = wire::read(&mut rest).map_err(invalid)?;
        match field.value {
            Value::Bytes(value) if field.number == number => bytes::encode(number, &change(value)?, &mut edited),
            _ => edited.extend_from_slice(&before[..before.len() - rest.len()]),
        }
    }
    Ok(edited)
}

fn invalid(error: impl std::fmt::Display) -> SchemaError {
    SchemaError::new(error.to_string())
}
