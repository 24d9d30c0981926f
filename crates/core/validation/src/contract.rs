//! A schema that is ready to validate payloads.

use klamm_serdes::{Meter, PayloadError, Reference, Schema, SchemaType};

use crate::json::JsonValidator;

/// The stack size of threads that build contracts or validate payloads. JSON Schema recurses through chains of `$ref`.
/// Only the pages that are used take memory.
pub const STACK_BYTES: usize = 64 << 20;
/// An estimate of a parsed schema's memory per byte of its text.
const BYTES_PER_TEXT_BYTE: usize = 16;

/// How much work the calling thread can afford.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// Only ids, and only with schemas that are already parsed.
    Inline,
    /// Nothing that takes much memory, or that cannot be interrupted.
    Brief,
    Full,
}

pub struct Contract {
    schema: Schema,
    json: Option<JsonValidator>,
    size: usize,
}

impl Contract {
    pub fn new(schema: Schema, references: &[Reference]) -> Contract {
        let json = (schema.kind() == SchemaType::Json).then(|| JsonValidator::new(schema.text(), references));
        let text_bytes = schema.text().len() + references.iter().map(|reference| reference.text.len()).sum::<usize>();
        let pattern_bytes = json.as_ref().map_or(0, |json| json.pattern_bytes);
        Contract {
            schema,
            json,
            size: text_bytes * BYTES_PER_TEXT_BYTE + pattern_bytes,
        }
    }

    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Describes the parts of the schema that [`Contract::validate`] does not enforce.
    pub fn omissions(&self) -> &[String] {
        self.json.as_ref().map_or(&[], |json| &json.omissions)
    }

    /// An estimate of its memory, in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Validates a payload that has neither a prefix nor message indexes.
    ///
    /// # Errors
    /// The payload is invalid, unless [`Meter::stopped`] gives another reason.
    pub fn validate(
        &self,
        indexes: &[u8],
        payload: &[u8],
        meter: &Meter<'_>,
        effort: Effort,
    ) -> Result<(), PayloadError> {
        meter.begin(payload.len());
        match &self.json {
            None => self.schema.check_encoding(indexes, payload, meter),
            Some(json) => json.validate(payload, meter, effort),
        }
    }
}
