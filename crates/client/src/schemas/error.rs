//! Errors of the client for schema registries, and of reading and writing with schemas.

use std::io;

use klamm_security::tls::TlsError;
use klamm_serdes::{PayloadError, SchemaError};

/// Why a schema registry gave no schema, or took none.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    #[error("{address:?} is no address of a schema registry: it is http://HOST:PORT or https://HOST:PORT")]
    BadAddress { address: String },
    #[error("{variable} is not a proxy URL of the form http[s]://[USER:PASSWORD@]HOST:PORT")]
    BadProxy { variable: String },
    #[error("preparing TLS")]
    Tls(#[from] TlsError),
    #[error("asking the schema registry at {address}")]
    Unreachable {
        address: String,
        #[source]
        cause: io::Error,
    },
    #[error("the schema registry refused ({}): {message}", number(.status, .code))]
    Refused {
        /// The status of the HTTP answer.
        status: u16,
        /// The registry's own code, such as 40403 for an unknown schema.
        code: Option<i64>,
        message: String,
    },
    #[error("reading the answer of the schema registry")]
    BadAnswer(#[source] serde_json::Error),
    #[error("reading schema {schema}")]
    BadSchema {
        schema: String,
        #[source]
        cause: SchemaError,
    },
    #[error("schema {schema} refers to too many others")]
    TooManyReferences { schema: String },
}

fn number(status: &u16, code: &Option<i64>) -> i64 {
    code.unwrap_or(i64::from(*status))
}

impl RegistryError {
    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            RegistryError::Unreachable { .. } => true,
            RegistryError::Refused { status, .. } => matches!(*status, 408 | 429 | 500..),
            RegistryError::BadAddress { .. }
            | RegistryError::BadProxy { .. }
            | RegistryError::Tls(_)
            | RegistryError::BadAnswer(_)
            | RegistryError::BadSchema { .. }
            | RegistryError::TooManyReferences { .. } => false,
        }
    }

    /// Whether a schema may have been registered. Registering it again does no harm: it keeps its id.
    pub fn may_have_had_effect(&self) -> bool {
        !matches!(self, RegistryError::BadAddress { .. } | RegistryError::Tls(_))
    }

    /// Whether the registry has no such schema, subject or version.
    pub fn is_not_found(&self) -> bool {
        matches!(self, RegistryError::Refused { status: 404, .. })
    }
}

/// Why a value could not be written with a schema.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The type has no form in JSON: for example, a map whose keys are no texts.
    #[error("describing the value")]
    Value(#[source] serde_json::Error),
    #[error("the value does not fit schema {id}")]
    Payload {
        id: u32,
        #[source]
        cause: PayloadError,
    },
}

/// Why a key or value could not be read with its schema.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    #[error("the record names no schema: a schema's id does not stand before the payload, nor in a header")]
    NoSchema,
    #[error("looking up the schema")]
    Registry(#[from] RegistryError),
    #[error("the payload does not fit the schema that the record names")]
    Payload(#[from] PayloadError),
    /// The schema is another one than the program expects.
    #[error("the value does not fit the type that it is read into")]
    Value(#[source] serde_json::Error),
}
