//! Errors of the client for schema registries, and of reading and writing with schemas.

use std::io;

use klamm_security::tls::TlsError;
use klamm_serdes::{PayloadError, SchemaError};

/// Why a schema registry gave no schema, or took none.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    #[error("{address:?} is not a schema registry address: expected http://HOST:PORT or https://HOST:PORT")]
    BadAddress { address: String },
    #[error("{variable} is not a proxy URL of the form http[s]://[USER:PASSWORD@]HOST:PORT")]
    BadProxy { variable: String },
    #[error("preparing TLS")]
    Tls(#[from] TlsError),
    #[error("querying the schema registry at {address}")]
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
    #[error("reading the schema registry's response")]
    BadAnswer(#[source] serde_json::Error),
    #[error("reading schema {schema}")]
    BadSchema {
        schema: String,
        #[source]
        cause: SchemaError,
    },
    #[error("schema {schema} has too many references")]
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
    #[error("the value does not match schema {id}")]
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
    #[error("the record has no schema id, either before the payload or in a header")]
    NoSchema,
    #[error("looking up the schema")]
    Registry(#[from] RegistryError),
    #[error("the payload does not match the record's schema")]
    Payload(#[from] PayloadError),
    /// The schema is another one than the program expects.
    #[error("the value does not match the target type")]
    Value(#[source] serde_json::Error),
}
