//! Why a step of a link's task failed. The task repeats every step, and the status shows the last error.

use std::time::Duration;

use klamm_client::admin::AdminError;
use klamm_types::{ErrorCode, counted};

use crate::from_bucket::BucketError;
use crate::source::SourceError;
use klamm_tiering::survey::StoreError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Open(#[from] SourceError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Tier(#[from] klamm_broker::tier::TierError),
    #[error("querying {side}")]
    Admin { side: Side, source: AdminError },
    #[error("querying {side}")]
    Request {
        side: Side,
        source: klamm_client::RequestError,
    },
    #[error("{side} did not respond within {waited:?}")]
    TimedOut { side: Side, waited: Duration },
    #[error("{side} returned {} for {subject}", code.name())]
    Refused {
        side: Side,
        subject: String,
        code: ErrorCode,
    },
    #[error(transparent)]
    Controller(#[from] klamm_broker::backend::RequestError),
    #[error("the bootstrap servers belong to the cluster {found}, but the mirror copies from {expected}")]
    OtherCluster { expected: String, found: String },
    #[error("the topic {0} has a different id or partition count at the source")]
    OtherTopic(String),
    #[error("the controller refused to create or change {}, such as {example}", counted(names.len(), "topic"))]
    TopicsRefused { names: Vec<String>, example: String },
    #[error(transparent)]
    Unreadable(#[from] klamm_record::UnreadableBatch),
    #[error("this broker is not ready")]
    NotReady,
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum Side {
    #[error("the source")]
    Source,
    #[error("this cluster")]
    Local,
}

pub(crate) fn code_of(number: impl Into<i32>) -> ErrorCode {
    let known = i16::try_from(number.into()).ok().and_then(ErrorCode::from_code);
    known.unwrap_or(ErrorCode::UnknownServerError)
}

/// Checks the error fields of a reply from the controller.
pub(crate) fn accepted(code: i32, message: String) -> Result<(), klamm_broker::backend::RequestError> {
    match code_of(code) {
        ErrorCode::None => Ok(()),
        code => Err(klamm_broker::backend::RequestError { code, message }),
    }
}

impl Error {
    /// The error code with which a broker refused an admin request.
    pub fn admin_code(&self) -> Option<ErrorCode> {
        match self {
            Error::Admin { source, .. } => source.code(),
            _ => None,
        }
    }

    /// Whether the broker has no usable version of the request.
    pub fn is_unsupported(&self) -> bool {
        match self {
            Error::Admin {
                source: AdminError::Request { cause, .. },
                ..
            }
            | Error::Request { source: cause, .. } => matches!(cause, klamm_client::RequestError::Unsupported { .. }),
            _ => false,
        }
    }

    /// Whether a retry would fail in the same way.
    pub fn is_lasting(&self) -> bool {
        match self {
            Error::Refused { code, .. } => !code.is_retriable(),
            Error::Unreadable(_) => true,
            _ => self.is_unsupported() || self.admin_code().is_some_and(|code| !code.is_retriable()),
        }
    }
}
