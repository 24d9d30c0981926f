//! A payload as JSON, in Protobuf's own mapping: names in lower camel case, 64-bit integers as text, bytes in base64. Fields
//! that always have a value are shown even if it is 0 or empty.
//!
//! The JSON is written while the payload is read, so that a payload that was made to need much memory doesn't get it.
//! Fields that the schema doesn't know come last, under [`UNKNOWN`], as far as they can be read without it.

mod fields;
mod well_known;

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::similar_fields::declared;
use super::wire::{self, Value};
use crate::PayloadError;
use crate::json::write_string;
use crate::varint::unzigzag;
use fields::Found;

/// The name under which unknown fields are shown. No field can have it.
pub const UNKNOWN: &str = "unknown fields";
/// The name of the message, where it isn't the first of the schema. Protobuf's JSON says it like this for `Any`.
pub const TYPE: &str = "@type";

const DEPTH_MAX: usize = 100;
const JSON_BYTES_MAX: usize = 64 << 20;

pub fn to_json(message: &MessageDescriptor, indexes: &[usize], bytes: &[u8]) -> Result<String, PayloadError> {
    let mut writer = Writer {
        out: String::new(),
        depth: 0,
        // Defaults cost time and space without being in the payload.
        defaults: 100_000 + 20 * bytes.len(),
    };
    if indexes == [0] {
        writer.message(message, bytes)?;
    } else {
        writer.object(message, bytes, Some(message.full_name()))?;
    }
    Ok(writer.out)
}

struct Writer {
    out: String,
    depth: usize,
    /// So many fields may be looked at that are not in the payload.
    defaults: usize,
}

impl Writer {
    fn message(&mut self, message: &MessageDescriptor, bytes: &[u8]) -> Result<(), PayloadError> {
        self.deeper(|writer| {
            if !writer.well_known(message, bytes)? {
                writer.object(message, bytes, None)?;
            }
            Ok(())
        })
    }

    fn deeper<T>(&mut self, write: impl FnOnce(&mut Self) -> Result<T, PayloadError>) -> Result<T, PayloadError> {
        if self.depth == DEPTH_MAX {
            return Err(PayloadError::new("the payload's messages are nested too deeply"));
        }
        self.depth += 1;
        let written = write(self);
        self.depth -= 1;
        written
    }

    fn object(&mut self, message: &MessageDescriptor, bytes: &[u8], name: Option<&str>) -> Result<(), PayloadError> {
        let found = Found::new(message, bytes)?;
        self.out.push('{');
        if let Some(name) = name {
            self.key(TYPE);
            self.text(name);
        }
        for field in message.fields() {
            self.defaults = self
                .defaults
                .checked_sub(1)
                .ok_or_else(|| PayloadError::new("the payload has too many messages"))?;
            let values = found.of(&field);
            if !values.is_empty() || !field.supports_presence() {
                self.key(field.json_name());
                self.field(&field, values)?;
            }
        }
        self.unknown(&found);
        self.out.push('}');
        Ok(())
    }

    fn field(&mut self, field: &FieldDescriptor, values: &[Value<'_>]) -> Result<(), PayloadError> {
        if field.is_map() {
            return self.map(field, values);
        }
        let kind = field.kind();
        if !field.is_list() {
            return match (&kind, values) {
                // A message that comes in several pieces is the one that their bytes make together.
                (Kind::Message(message), [_, _, ..]) => {
                    let pieces: Vec<&[u8]> = values.iter().filter_map(bytes_of).collect();
                    self.message(message, &pieces.concat())
                }
                (_, values) => self.value(field, &kind, values.last().copied()),
            };
        }
        self.out.push('[');
        let start = self.out.len();
        for value in values {
            match value {
                Value::Bytes(packed) if is_packable(&kind) => {
                    let mut rest = *packed;
                    while !rest.is_empty() {
                        let value = unpack(&kind, &mut rest)?;
                        self.comma(start);
                        self.value(field, &kind, Some(value))?;
                    }
                }
                value => {
                    self.comma(start);
                    self.value(field, &kind, Some(*value))?;
                }
            }
        }
        self.out.push(']');
        Ok(())
    }

    /// One value. None stands for the default.
    fn value(&mut self, field: &FieldDescriptor, kind: &Kind, value: Option<Value<'_>>) -> Result<(), PayloadError> {
        if self.out.len() > JSON_BYTES_MAX {
            return Err(PayloadError::new("the payload is too long as JSON"));
        }
        let number = match value {
            Some(Value::Varint(number)) => number,
            Some(Value::Fixed64(bytes)) => u64::from_le_bytes(bytes),
            Some(Value::Fixed32(bytes)) => u64::from(u32::from_le_bytes(bytes)),
            _ => 0,
        };
        let bytes = value.as_ref().and_then(bytes_of).unwrap_or_default();
        match kind {
            Kind::Message(message) => return self.message(message, bytes),
            Kind::String => match std::str::from_utf8(bytes) {
                Ok(text) => self.text(text),
                Err(_) => {
                    return Err(PayloadError::new(format!(
                        "the text in {} is not UTF-8",
                        declared(field.full_name())
                    )));
                }
            },
            Kind::Bytes => {
                self.out.push('"');
                STANDARD.encode_string(bytes, &mut self.out);
                self.out.push('"');
            }
            Kind::Double => self.float(f64::from_bits(number), None),
            Kind::Float => {
                let number = f32::from_bits(number as u32);
                self.float(f64::from(number), Some(number));
            }
            Kind::Bool => self.out.push_str(if number == 0 { "false" } else { "true" }),
            Kind::Int32 | Kind::Sfixed32 => self.out.push_str(&(number as i32).to_string()),
            Kind::Uint32 | Kind::Fixed32 => self.out.push_str(&(number as u32).to_string()),
            Kind::Sint32 => self.out.push_str(&(unzigzag(number) as i32).to_string()),
            Kind::Int64 | Kind::Sfixed64 => self.text(&(number as i64).to_string()),
            Kind::Uint64 | Kind::Fixed64 => self.text(&number.to_string()),
            Kind::Sint64 => self.text(&unzigzag(number).to_string()),
            Kind::Enum(definition) if definition.full_name() == "google.protobuf.NullValue" => {
                self.out.push_str("null")
            }
            Kind::Enum(definition) => {
                // Without a value it is the first one, which is 0 except in proto2.
                let number = value.map_or(definition.default_value().number(), |_| number as i32);
                match definition.get_value(number) {
                    Some(known) => self.text(known.name()),
                    None => self.out.push_str(&number.to_string()),
                }
            }
        }
        Ok(())
    }

    fn float(&mut self, number: f64, short: Option<f32>) {
        if number.is_nan() {
            self.text("NaN");
        } else if number.is_infinite() {
            self.text(if number > 0.0 { "Infinity" } else { "-Infinity" });
        } else {
            // Each type has its own shortest form: 0.1, not 0.10000000149011612.
            let text = short.map_or_else(|| format!("{number:?}"), |short| format!("{short:?}"));
            self.out.push_str(text.strip_suffix(".0").unwrap_or(&text));
        }
    }

    fn map(&mut self, field: &FieldDescriptor, entries: &[Value<'_>]) -> Result<(), PayloadError> {
        let Kind::Message(entry) = field.kind() else {
            return Err(PayloadError::new("a map has no entries"));
        };
        let (key, value) = (entry.map_entry_key_field(), entry.map_entry_value_field());
        let mut members: Vec<(String, &[u8])> = Vec::new();
        for bytes in entries.iter().filter_map(bytes_of) {
            let found = Found::new(&entry, bytes)?;
            let start = self.out.len();
            self.value(&key, &key.kind(), found.of(&key).last().copied())?;
            let name = self.out.split_off(start);
            members.push((
                if name.starts_with('"') {
                    name
                } else {
                    format!("\"{name}\"")
                },
                bytes,
            ));
        }
        // If a key comes several times, the last one counts.
        let numbered = members.iter().enumerate();
        let last: HashMap<&str, usize> = numbered.map(|(index, (name, _))| (name.as_str(), index)).collect();
        self.out.push('{');
        let start = self.out.len();
        for (index, (name, bytes)) in members.iter().enumerate() {
            if last.get(name.as_str()) == Some(&index) {
                self.comma(start);
                self.out.push_str(name);
                self.out.push(':');
                self.field(&value, Found::new(&entry, bytes)?.of(&value))?;
            }
        }
        self.out.push('}');
        Ok(())
    }

    fn unknown(&mut self, found: &Found<'_>) {
        let unknown = found.unknown();
        if unknown.is_empty() {
            return;
        }
        self.key(UNKNOWN);
        self.out.push('{');
        for values in unknown.chunk_by(|left, right| left.number == right.number) {
            self.key(&values[0].number.to_string());
            if let [field] = values {
                self.raw(field.value);
                continue;
            }
            self.out.push('[');
            let start = self.out.len();
            for field in values {
                self.comma(start);
                self.raw(field.value);
            }
            self.out.push(']');
        }
        self.out.push('}');
    }

    /// A value whose type nobody knows: numbers as text, and bytes as text if they look like it.
    fn raw(&mut self, value: Value<'_>) {
        match value {
            Value::Varint(number) => self.text(&number.to_string()),
            Value::Fixed64(bytes) => self.text(&u64::from_le_bytes(bytes).to_string()),
            Value::Fixed32(bytes) => self.text(&u32::from_le_bytes(bytes).to_string()),
            Value::Bytes(bytes) | Value::Group(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) if !text.contains(|character: char| character.is_control() && character != '\n') => {
                    self.text(text)
                }
                _ => {
                    self.out.push_str("\"0x");
                    self.out.extend(bytes.iter().map(|byte| format!("{byte:02x}")));
                    self.out.push('"');
                }
            },
        }
    }

    fn key(&mut self, name: &str) {
        if !self.out.ends_with('{') {
            self.out.push(',');
        }
        self.text(name);
        self.out.push(':');
    }

    fn comma(&mut self, start: usize) {
        if self.out.len() > start {
            self.out.push(',');
        }
    }

    fn text(&mut self, text: &str) {
        write_string(text, &mut self.out);
    }
}

fn bytes_of<'a>(value: &Value<'a>) -> Option<&'a [u8]> {
    match value {
        Value::Bytes(bytes) | Value::Group(bytes) => Some(bytes),
        _ => None,
    }
}

fn is_packable(kind: &Kind) -> bool {
    !matches!(kind, Kind::Message(_) | Kind::String | Kind::Bytes)
}

fn unpack<'a>(kind: &Kind, rest: &mut &'a [u8]) -> Result<Value<'a>, PayloadError> {
    let too_short = || PayloadError::new("a packed list ends in the middle of a number");
    match kind {
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => {
            let (value, after) = rest.split_first_chunk().ok_or_else(too_short)?;
            *rest = after;
            Ok(Value::Fixed64(*value))
        }
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => {
            let (value, after) = rest.split_first_chunk().ok_or_else(too_short)?;
            *rest = after;
            Ok(Value::Fixed32(*value))
        }
        _ => wire::varint(rest).map(Value::Varint),
    }
}
