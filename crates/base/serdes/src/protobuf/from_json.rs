//! JSON as a payload, in the same mapping as [`super::to_json`].

use prost::Message;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value};
use serde_json::Value as Json;

use super::indexes;
use super::to_json::{TYPE, UNKNOWN};
use crate::PayloadError;

/// The JSON may name its message with `"@type"`. Otherwise it is the first one of the schema.
pub fn from_json(file: &FileDescriptor, json: &str) -> Result<Vec<u8>, PayloadError> {
    let mut json: Json = serde_json::from_str(json).map_err(|error| PayloadError::new(format!("not JSON: {error}")))?;
    let name = json.as_object_mut().and_then(|members| members.remove(TYPE));
    let (indexes, descriptor) = match &name {
        None => (vec![0], indexes::find(file, &[0])),
        Some(name) => named(file, name.as_str().unwrap_or_default())?,
    };
    let descriptor = descriptor.ok_or_else(|| PayloadError::new("the schema has no message"))?;
    let has_unknown = has_unknown_fields(&json);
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
    if let Some(name) = missing(&message) {
        return Err(PayloadError::new(format!("the required field {name} is missing")));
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

/// A field that must be there, or nobody can read the message.
fn missing(message: &DynamicMessage) -> Option<String> {
    let descriptor = message.descriptor();
    let absent = descriptor
        .fields()
        .find(|field| field.is_required() && !message.has_field(field));
    if let Some(field) = absent {
        return Some(field.full_name().to_owned());
    }
    message.fields().find_map(|(_, value)| match value {
        Value::Message(inner) => missing(inner),
        Value::List(values) => values.iter().filter_map(Value::as_message).find_map(missing),
        Value::Map(values) => values.values().filter_map(Value::as_message).find_map(missing),
        _ => None,
    })
}
