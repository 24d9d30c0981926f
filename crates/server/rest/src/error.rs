//! Errors with REST Proxy's codes. The first three digits of a code are its HTTP status.

use axum::http::StatusCode;
use klamm_client::admin::AdminError;
use klamm_client::{ErrorCode, MetadataError, ProduceError, SendError};
use klamm_registry::RegistryError;
use klamm_types::chain;
use klamm_validation::shortened;
use serde::Serialize;

pub const BAD_REQUEST: u32 = 400;
pub const NOT_AUTHENTICATED: u32 = 40101;
pub const NOT_AUTHORIZED: u32 = 40301;
pub const NOT_FOUND: u32 = 404;
pub const UNKNOWN_TOPIC: u32 = 40401;
pub const UNKNOWN_PARTITION: u32 = 40402;
pub const WRONG_METHOD: u32 = 405;
pub const NOT_ACCEPTABLE: u32 = 406;
pub const TIMEOUT: u32 = 408;
pub const REGISTRATION_REFUSED: u32 = 40801;
pub const TOO_LARGE: u32 = 413;
pub const WRONG_MEDIA_TYPE: u32 = 415;
pub const INVALID: u32 = 422;
pub const NO_KEY_SCHEMA: u32 = 42201;
pub const NO_VALUE_SCHEMA: u32 = 42202;
pub const DATA_MISMATCH: u32 = 42203;
pub const BAD_SCHEMA: u32 = 42205;
pub const OVERLOADED: u32 = 429;
pub const FINAL: u32 = 50002;
pub const RETRIABLE: u32 = 50003;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Error {
    #[serde(rename = "error_code")]
    pub code: u32,
    pub message: String,
    /// The producer has retried the record until its deadline.
    #[serde(skip)]
    pub is_timeout: bool,
}

impl Error {
    pub fn new(code: u32, message: impl Into<String>) -> Error {
        Error {
            code,
            message: shortened(message.into()),
            is_timeout: false,
        }
    }

    pub fn too_large(what: &str, limit: usize, unit: &str) -> Error {
        Error::new(TOO_LARGE, format!("{what} exceeds this node's limit of {limit} {unit}"))
    }

    pub fn unknown_topic(topic: &str) -> Error {
        Error::new(UNKNOWN_TOPIC, format!("Topic {topic} not found"))
    }

    pub fn unknown_partition(partition: i32) -> Error {
        Error::new(UNKNOWN_PARTITION, format!("Partition {partition} not found"))
    }

    /// Prefixes the message with the place in the request.
    pub fn at(self, place: impl std::fmt::Display) -> Error {
        Error::new(self.code, format!("{place}: {}", self.message))
    }

    pub fn status(&self) -> StatusCode {
        let status = match self.code {
            // Clients that read only the status must retry.
            RETRIABLE => 503,
            1000.. => self.code / 100,
            code => code,
        };
        StatusCode::from_u16(status as u16).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn of_kafka(code: Option<ErrorCode>, is_retriable: bool, message: String) -> Error {
        let code = match code {
            Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => NOT_AUTHORIZED,
            _ if is_retriable => RETRIABLE,
            _ => FINAL,
        };
        Error::new(code, message)
    }
}

impl From<klamm_body::Error> for Error {
    fn from(error: klamm_body::Error) -> Error {
        let code = match error {
            klamm_body::Error::UnsupportedEncoding(_) => WRONG_MEDIA_TYPE,
            klamm_body::Error::Fields(_) => INVALID,
            _ => BAD_REQUEST,
        };
        Error::new(code, error.to_string())
    }
}

impl From<ProduceError> for Error {
    fn from(error: ProduceError) -> Error {
        let (code, mut text) = match &error {
            ProduceError::Refused {
                code,
                message: Some(message),
                ..
            } => (Some(*code), format!("{message} ({})", code.name())),
            ProduceError::Refused { code, .. } => (Some(*code), chain(code)),
            ProduceError::TimedOut {
                last: Some(ErrorCode::NotEnoughReplicas),
                ..
            } => (None, format!("{}, or schema validation is unavailable", chain(&error))),
            _ => (None, chain(&error)),
        };
        if error.may_have_had_effect() && !matches!(error, ProduceError::EarlierBatchFailed) {
            text.push_str("; the record may have been written");
        }
        Error {
            is_timeout: matches!(error, ProduceError::TimedOut { .. }),
            ..Error::of_kafka(code, error.is_retriable(), text)
        }
    }
}

impl From<SendError> for Error {
    fn from(error: SendError) -> Error {
        match error {
            SendError::Topic(error) => error.into(),
            error => Error::of_kafka(None, error.is_retriable(), chain(&error)),
        }
    }
}

impl From<MetadataError> for Error {
    fn from(error: MetadataError) -> Error {
        match error {
            MetadataError::Refused { code, .. } => Error::of_kafka(Some(code), false, chain(&error)),
            _ => Error::new(RETRIABLE, chain(&error)),
        }
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Error {
        Error::of_kafka(error.code(), error.is_retriable(), chain(&error))
    }
}

impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Error {
        let code = match error {
            RegistryError::Forbidden { .. } => NOT_AUTHORIZED,
            RegistryError::Unavailable { .. } => RETRIABLE,
            RegistryError::Unusable { .. } => FINAL,
            RegistryError::Incompatible { .. } => {
                return Error::new(REGISTRATION_REFUSED, format!("Error when registering schema: {error}"));
            }
            _ => BAD_SCHEMA,
        };
        Error::new(code, error.to_string())
    }
}
