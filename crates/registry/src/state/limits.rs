//! Limits on the registry's memory. They refuse growth only: records in the topic are always applied.

use serde_json::Value;

use super::State;
use crate::content::Content;
use crate::error::RegistryError;
use crate::record::Settings;
use crate::subject::DEFAULT_CONTEXT;

/// The total size of schemas, settings and modes. Every node keeps them in memory.
pub const SIZE_MAX: usize = 256 << 20;
/// Deleted contexts count, since their highest ids are kept.
pub const CONTEXTS_MAX: usize = 10_000;
/// An allowance for the bookkeeping of one version, mode or JSON object.
const ENTRY_BYTES: usize = 512;

impl State {
    pub(super) fn check_room(&self, added_bytes: usize) -> Result<(), RegistryError> {
        if added_bytes == 0 || self.size + added_bytes <= SIZE_MAX {
            return Ok(());
        }
        Err(RegistryError::NotPermitted {
            reason: format!(
                "schemas and settings are limited to {} MiB in total: delete unused subjects permanently",
                SIZE_MAX >> 20
            ),
        })
    }

    pub(super) fn check_room_for_context(&self, context: &str) -> Result<(), RegistryError> {
        if context == DEFAULT_CONTEXT || self.ids.contains_key(context) || self.ids.len() < CONTEXTS_MAX {
            return Ok(());
        }
        Err(RegistryError::NotPermitted {
            reason: format!("the registry is limited to {CONTEXTS_MAX} contexts, deleted ones included: reuse one"),
        })
    }
}

pub fn version_size(subject: &str, content: &Content) -> usize {
    ENTRY_BYTES + subject.len() + content.size()
}

/// The global mode is free, so that it can be set in a full registry.
pub fn mode_size(subject: Option<&str>) -> usize {
    subject.map_or(0, |subject| ENTRY_BYTES + subject.len())
}

/// The global settings are free, like the global mode. One record bounds their size.
pub fn settings_size(subject: Option<&str>, settings: &Settings) -> usize {
    subject.map_or(0, |subject| subject.len() + object_size(settings))
}

fn object_size(object: &Settings) -> usize {
    let members = object
        .iter()
        .map(|(name, value)| size_of::<String>() + name.len() + value_size(value));
    ENTRY_BYTES + members.sum::<usize>()
}

fn value_size(value: &Value) -> usize {
    let on_heap = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(value_size).sum(),
        Value::Object(object) => object_size(object),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    size_of::<Value>() + on_heap
}
