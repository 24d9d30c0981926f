//! Protobuf.
//!
//! `source` reads one file, `check` limits it, `link` finds what its names mean. `print` writes a schema as text, `compare`
//! judges a newer one, `to_json` and `from_json` turn payloads around.

mod check;
mod compare;
mod descriptor_file;
mod from_json;
mod hyphens;
mod indexes;
mod known;
mod link;
mod names;
mod options;
mod print;
mod similar_fields;
mod source;
#[cfg(test)]
mod tests;
mod to_json;
mod validate;
mod wire;

use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_types::FileDescriptorProto;

use crate::{MapStyle, Meter, PayloadError, Reference, SchemaError};
use link::{Linked, link};
use print::{Form, print};
pub use validate::split_indexes;

#[derive(Debug)]
pub struct ProtobufSchema {
    linked: Linked,
    text: String,
}

impl ProtobufSchema {
    pub fn parse(text: &str, references: &[Reference]) -> Result<ProtobufSchema, SchemaError> {
        if text.trim().is_empty() {
            return Err(SchemaError::new("the schema is empty"));
        }
        let linked = link(text, references)?;
        let printed = print(&linked, Form::AsWritten);
        if printed == text {
            return Ok(ProtobufSchema { linked, text: printed });
        }
        // The printed text is what a registry stores, so it must be readable, and the same when it is printed again.
        let linked = link(&printed, references)
            .map_err(|error| SchemaError::new(format!("the schema can't be written as text: {error}")))?;
        let text = print(&linked, Form::AsWritten);
        Ok(ProtobufSchema { linked, text })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn normalized(&self) -> String {
        print(&self.linked, Form::Sorted)
    }

    /// Its `FileDescriptorProto` in base64, with the imports that there are references for.
    pub fn serialized(&self) -> String {
        let file = &self.linked.file;
        let imports = self.linked.imports.iter().filter(|import| import.is_found);
        let public = (0..).zip(imports.clone()).filter(|(_, import)| import.is_public);
        let header = FileDescriptorProto {
            // Whoever reads it gives it the name of the import.
            name: Some("default".to_owned()),
            dependency: imports.clone().map(|import| import.path.clone()).collect(),
            public_dependency: public.map(|(index, _)| index).collect(),
            syntax: file.file_descriptor_proto().syntax.clone(),
            ..Default::default()
        };
        // The descriptor was just read, so its fields can be read again.
        similar_fields::remove_suffixes(&file.encode_to_vec())
            .and_then(|bytes| source::with_header(&bytes, &header))
            .map_or(String::new(), |bytes| STANDARD.encode(bytes))
    }

    /// Why this schema can't read what the older one wrote.
    pub fn incompatibilities(&self, older: &ProtobufSchema) -> Vec<String> {
        compare::incompatibilities(&older.linked, &self.linked)
    }

    pub fn with_short_maps(&self) -> String {
        print(&self.linked, Form::WithShortMaps)
    }

    pub fn map_style(&self) -> Option<MapStyle> {
        if !self.linked.spelled_entries.is_empty() {
            return Some(MapStyle::Entries);
        }
        let mut shifting = HashSet::new();
        indexes::shifting_entries(
            "",
            &self.linked.file.file_descriptor_proto().message_type,
            &|_| true,
            &mut shifting,
        );
        (!shifting.is_empty()).then_some(MapStyle::Short)
    }

    pub fn to_json(&self, payload: &[u8]) -> Result<String, PayloadError> {
        let (path, bytes) = indexes::read(payload)?;
        let mut candidates = indexes::candidates(&self.linked, &path);
        if candidates.len() > 1 {
            candidates.sort_by_cached_key(|message| validate::misfit(message, bytes));
        }
        let missing = || PayloadError::new(format!("the schema has no message with the index {path:?}"));
        to_json::to_json(candidates.first().ok_or_else(missing)?, &path, bytes)
    }

    pub fn record_names(&self, indexes: &[u8]) -> Vec<String> {
        let candidates = validate::message_types(&self.linked, indexes).unwrap_or_default();
        candidates
            .iter()
            .map(|message| message.full_name().to_owned())
            .collect()
    }

    /// A payload is valid if it matches any message that its indexes can select.
    pub fn validate_payload(&self, indexes: &[u8], payload: &[u8], meter: &Meter<'_>) -> Result<(), PayloadError> {
        let mut verdict = Ok(());
        for message_type in validate::message_types(&self.linked, indexes)? {
            verdict = validate::message(&message_type, payload, meter, 0);
            if verdict.is_ok() || meter.stopped().is_some() {
                break;
            }
        }
        Ok(verdict?)
    }

    pub fn from_json(&self, json: &str) -> Result<Vec<u8>, PayloadError> {
        from_json::from_json(&self.linked, json)
    }
}
