//! Why a request failed, or why a bucket cannot be opened. No message holds a secret or the body of a response.

use std::path::PathBuf;
use std::time::Duration;

/// The kinds of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Put,
    Get,
    List,
    Delete,
}

impl Operation {
    pub const ALL: [Operation; 4] = [Operation::Put, Operation::Get, Operation::List, Operation::Delete];

    /// The label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Put => "put",
            Operation::Get => "get",
            Operation::List => "list",
            Operation::Delete => "delete",
        }
    }

    fn verb(self) -> &'static str {
        match self {
            Operation::Put => "write",
            Operation::Get => "read",
            Operation::List => "list",
            Operation::Delete => "delete",
        }
    }
}

/// A failed request. A failed write or deletion may still take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {} {location}: {cause}", .operation.verb())]
pub struct Error {
    pub operation: Operation,
    /// The URL of the object or folder.
    pub location: String,
    pub cause: Cause,
}

impl Error {
    /// Whether the store has answered that the object does not exist.
    pub fn is_not_found(&self) -> bool {
        self.cause == Cause::NotFound
    }
}

/// The reason for an [`Error`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("the object does not exist")]
    NotFound,
    #[error("the object ends before the requested range does")]
    Short,
    /// An object has more bytes, or a folder more objects, than the caller accepts.
    #[error("its size exceeds the limit of {limit}")]
    TooLarge { limit: u64 },
    #[error("the key is malformed")]
    BadKey,
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// The credentials are missing or wrong, or lack a permission.
    #[error("access is denied: {0}")]
    Denied(String),
    /// The store rejects the request for another reason, and would do so again.
    #[error("the request is refused: {0}")]
    Refused(String),
    /// The store is unreachable, overloaded or broken.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    #[error("the store has not answered within {0:.1?}")]
    TimedOut(Duration),
}

impl Cause {
    /// Whether the cause lies with the store or its settings, and not with one object.
    pub fn is_outage(&self) -> bool {
        !matches!(
            self,
            Cause::NotFound | Cause::Short | Cause::TooLarge { .. } | Cause::BadKey
        )
    }
}

/// The settings do not describe a usable store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("cannot read {path}: {reason}")]
    Unreadable { path: PathBuf, reason: String },
    #[error("line {line} of {path} {problem}")]
    BadLine { path: PathBuf, line: u64, problem: String },
    #[error("{setting} {problem}")]
    BadSetting { setting: &'static str, problem: String },
    #[error("the bucket's credentials come from {origin}, which needs {needed}")]
    NoCredentials { origin: &'static str, needed: &'static str },
}

impl OpenError {
    pub(crate) fn bad(setting: &'static str, problem: impl Into<String>) -> OpenError {
        let problem = problem.into();
        OpenError::BadSetting { setting, problem }
    }
}
