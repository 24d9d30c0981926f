//! JSON as a payload, in the same mapping as [`super::to_json`].

use prost::Message;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value};
use serde_json::Value as Json;

use super::indexes;
use super::link::Linked;
use super::to_json::{TYPE, UNKNOWN};
use crate::PayloadError;

/// The JSON may name its message with `"@type"`. Otherwise it is the first one of the schema.
pub fn from_json(linked: &Linked, json: &str) -> Result<Vec<u8>, PayloadError> {
    let names_infinity = json.contains("Infinity");
    let mut json: Json = serde_json::from_str(json).map_err(|error| PayloadError::new(format!("not JSON: {error}")))?;
    let name = json.as_object_mut().and_then(|members| members.remove(TYPE));
    let (indexes, descriptor) = match &name {
        None => (vec![0], indexes::candidates(linked, &[0]).pop()),
        Some(name) => named(&linked.message_file(), name.as_str().unwrap_or_default())?,
    };
    let descriptor = descriptor.ok_or_else(|| PayloadError::new("the schema has no message"))?;
    let has_unknown = has_unknown_fields(&json);
    let probe = has_rounded_number(&json).then(|| with_fractions(&json));
    let message = DynamicMessage::deserialize(descriptor.clone(), json).map_err(|error| {
        let help = if has_unknown {
            ". Remove the unknown fields to write the rest"
        } else {
            ""
        };
        PayloadError::new(format!(
            "the JSON doesn't match {}: {error}{help}",
            descriptor.full_name()
        ))
    })?;
    if probe.is_some_and(|probe| DynamicMessage::deserialize(descriptor, probe).is_err()) {
        return Err(PayloadError::new(
            "an integer above 2^53 must fit its field, and have neither a decimal point nor an exponent",
        ));
    }
    if let Some(problem) = problem(&message, names_infinity) {
        return Err(PayloadError::new(problem));
    }
    let mut payload = indexes::write(&indexes);
    message
        .encode(&mut payload)
        .map_err(|error| PayloadError::new(error.to_string()))?;
    Ok(payload)
}

type Named = (Vec<usize>, Option<MessageDescriptor>);

fn named(file: &FileDescriptor, name: &str) -> Result<Named, PayloadError> {
    let message = file
        .parent_pool()
        .get_message_by_name(name.rsplit('/').next().unwrap_or_default());
    let indexes = message.as_ref().and_then(|message| indexes::of(file, message));
    match indexes {
        Some(indexes) => Ok((indexes, message)),
        None => Err(PayloadError::new(format!("the schema has no message {name:?}"))),
    }
}

fn has_unknown_fields(json: &Json) -> bool {
    match json {
        Json::Object(members) => members.contains_key(UNKNOWN) || members.values().any(has_unknown_fields),
        Json::Array(values) => values.iter().any(has_unknown_fields),
        _ => false,
    }
}

/// Whether the parser may have rounded a whole number, which it does from 2^53 on.
fn has_rounded_number(json: &Json) -> bool {
    match json {
        Json::Object(members) => members.values().any(has_rounded_number),
        Json::Array(values) => values.iter().any(has_rounded_number),
        _ => json.is_f64() && json.as_f64().map(f64::abs) >= Some((1u64 << f64::MANTISSA_DIGITS) as f64),
    }
}

/// Replaces each rounded number with a fraction, which only floating-point fields accept.
fn with_fractions(json: &Json) -> Json {
    match json {
        Json::Object(members) => members
            .iter()
            .map(|(name, member)| (name, with_fractions(member)))
            .collect(),
        Json::Array(values) => values.iter().map(with_fractions).collect(),
        _ if has_rounded_number(json) => 0.5.into(),
        _ => json.clone(),
    }
}

/// Finds a missing required field, without which nobody can read the message, or a number that has overflowed.
fn problem(message: &DynamicMessage, allows_infinity: bool) -> Option<String> {
    let descriptor = message.descriptor();
    let absent = descriptor
        .fields()
        .find(|field| field.is_required() && !message.has_field(field));
    if let Some(field) = absent {
        return Some(format!("the required field {} is missing", field.full_name()));
    }
    message.fields().find_map(|(field, value)| {
        let check = |value: &Value| match value.as_f64().or(value.as_f32().map(f64::from)) {
            Some(number) if number.is_infinite() && !allows_infinity => {
                Some(format!("the number is too large for {}", field.full_name()))
            }
            _ => problem(value.as_message()?, allows_infinity),
        };
        match value {
            Value::List(values) => values.iter().find_map(check),
            Value::Map(values) => values.values().find_map(check),
            _ => check(value),
        }
    })
}
