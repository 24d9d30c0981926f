//! Limits on the registry's memory. They refuse growth only: records in the topic are always applied.

use serde_json::Value;

use super::State;
use crate::content::Content;
use crate::error::RegistryError;
use crate::record::{Record, Settings};
use crate::subject::DEFAULT_CONTEXT;

/// Deleted contexts count, since their highest ids are kept.
pub const CONTEXTS_MAX: usize = 10_000;
/// An allowance for the bookkeeping of one version, mode or JSON object.
const ENTRY_BYTES: usize = 512;

impl State {
    /// Refuses records that would grow the total size of schemas, settings and modes beyond `size_max`.
    pub fn check_room(&self, records: &[Record], size_max: usize) -> Result<(), RegistryError> {
        let (mut removed, mut added) = (0, 0);
        for record in records {
            let (before, after) = self.sizes(record);
            removed += before.unwrap_or(0);
            added += after.unwrap_or(0);
        }
        if added <= removed || self.size + (added - removed) <= size_max {
            return Ok(());
        }
        Err(RegistryError::NotPermitted {
            reason: format!(
                "the cluster setting klamm.schemas.max.bytes limits schemas and settings to {size_max} bytes: \
                 raise the limit, or delete unused subjects permanently"
            ),
        })
    }

    /// The size of the entry that a record replaces, and the size of the new entry.
    fn sizes(&self, record: &Record) -> (Option<usize>, Option<usize>) {
        match record {
            Record::Schema {
                subject,
                version,
                value,
            } => (
                self.version(subject, *version)
                    .map(|old| version_size(subject, &old.version.content)),
                value.as_ref().map(|new| version_size(subject, &new.content)),
            ),
            Record::Settings { subject, value } => (
                self.settings
                    .get(subject)
                    .map(|old| settings_size(subject.as_deref(), old)),
                value.as_ref().map(|new| settings_size(subject.as_deref(), new)),
            ),
            Record::Mode { subject, value } => {
                let size = mode_size(subject.as_deref());
                (self.modes.get(subject).map(|_| size), value.map(|_| size))
            }
            Record::DeleteSubject { .. } | Record::Context { .. } | Record::Fence { .. } => (None, None),
        }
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
