//! Typed records: keys and values in Avro, JSON Schema or Protobuf, with schemas from a registry. Programs with
//! Confluent's serialisers read and write the same bytes.
//!
//! Needs the feature `schemas`. See [`SchemaRegistry`].

mod error;
mod http;
mod registry;
mod typed;

pub use klamm_serdes::{CompatibilityPolicy, PayloadError, Schema, SchemaError, SchemaType};

pub use self::error::{DecodeError, EncodeError, RegistryError};
pub use self::registry::{NewSchema, RegisteredSchema, SchemaRegistry, SchemaVersion};
pub use self::typed::RecordPart;
