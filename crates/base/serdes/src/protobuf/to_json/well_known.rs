//! The types of `google/protobuf/` for which Protobuf's JSON has a form of their own.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::MessageDescriptor;
use prost_types::{Duration, Timestamp};

use super::fields::Found;
use super::{TYPE, Writer, bytes_of};
use crate::PayloadError;
use crate::protobuf::print::lower_camel;
use crate::protobuf::wire::Value;

/// The years 1 to 9999: others have no form in JSON.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// About 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const NANOS_MAX: u32 = 999_999_999;

impl Writer {
    /// Returns false, and writes nothing, if the message has no form of its own.
    pub(super) fn well_known(&mut self, message: &MessageDescriptor, bytes: &[u8]) -> Result<bool, PayloadError> {
        let Some(name) = message.full_name().strip_prefix("google.protobuf.") else {
            return Ok(false);
        };
        match name {
            "Timestamp" | "Duration" => self.time(name, &Found::new(message, bytes)?, message),
            "FieldMask" => self.field_mask(message, bytes),
            "Any" => self.any(message, bytes),
            "Value" => {
                let found = Found::new(message, bytes)?;
                match message.fields().find(|field| !found.of(field).is_empty()) {
                    Some(field) => self.field(&field, found.of(&field))?,
                    None => self.out.push_str("null"),
                }
                Ok(true)
            }
            "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
            | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue" => {
                // The value of their only field stands for them.
                let Some(field) = message.get_field(1) else {
                    return Ok(false);
                };
                self.field(&field, Found::new(message, bytes)?.of(&field))?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn time(&mut self, name: &str, found: &Found<'_>, message: &MessageDescriptor) -> Result<bool, PayloadError> {
        let number = |number: u32| {
            let field = message.get_field(number);
            match field.and_then(|field| found.of(&field).last().copied()) {
                Some(Value::Varint(value)) => value as i64,
                _ => 0,
            }
        };
        let (seconds, nanos) = (number(1), number(2) as i32);
        let is_timestamp = name == "Timestamp";
        let is_valid = if is_timestamp {
            TIMESTAMP_SECONDS.contains(&seconds) && nanos >= 0
        } else {
            seconds.unsigned_abs() <= DURATION_SECONDS_MAX
        };
        if !is_valid || nanos.unsigned_abs() > NANOS_MAX || !found.unknown().is_empty() {
            return Ok(false);
        }
        if is_timestamp {
            self.text(&Timestamp { seconds, nanos }.to_string());
        } else {
            self.text(&Duration { seconds, nanos }.to_string());
        }
        Ok(true)
    }

    fn field_mask(&mut self, message: &MessageDescriptor, bytes: &[u8]) -> Result<bool, PayloadError> {
        let found = Found::new(message, bytes)?;
        let Some(field) = message.get_field(1) else {
            return Ok(false);
        };
        let paths = found.of(&field).iter().filter_map(bytes_of);
        let paths: Vec<String> = paths.map(|path| lower_camel(&String::from_utf8_lossy(path))).collect();
        self.text(&paths.join(","));
        Ok(true)
    }

    /// A message of any type, with the name of its type.
    fn any(&mut self, message: &MessageDescriptor, bytes: &[u8]) -> Result<bool, PayloadError> {
        let found = Found::new(message, bytes)?;
        let part = |number: u32| {
            let field = message.get_field(number)?;
            found.of(&field).last().and_then(bytes_of)
        };
        let url = String::from_utf8_lossy(part(1).unwrap_or_default());
        let value = part(2).unwrap_or_default();
        let name = url.rsplit('/').next().unwrap_or_default();
        let inner = message.parent_pool().get_message_by_name(name);
        let start = self.out.len();
        self.out.push('{');
        self.key(TYPE);
        self.text(&url);
        self.key("value");
        let Some(inner) = inner else {
            self.text(&STANDARD.encode(value));
            self.out.push('}');
            return Ok(true);
        };
        if self.deeper(|writer| writer.well_known(&inner, value))? {
            self.out.push('}');
        } else {
            self.out.truncate(start);
            self.deeper(|writer| writer.object(&inner, value, Some(&url)))?;
        }
        Ok(true)
    }
}
