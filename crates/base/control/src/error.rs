//! Why an operation failed.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The body of a failure's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Problem {
    #[serde(rename = "error")]
    pub code: Code,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Code {
    Invalid,
    Unauthorized,
    NotFound,
    Refused,
    Timeout,
}

impl Code {
    pub fn because(self, message: impl Into<String>) -> Problem {
        Problem {
            code: self,
            message: message.into(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Failed(#[from] Problem),
    #[error("`klamm dev` is not running in {0}: start it with `klamm dev --in {0}`")]
    NotRunning(String),
    #[error("`klamm dev` is no longer running")]
    Gone(#[source] klamm_http_client::Error),
    #[error("`klamm dev` does not respond")]
    Silent,
    #[error("{0} is not the URL of a control interface, or its token is malformed")]
    BadAccess(String),
    #[error("reading the response of `klamm dev`")]
    Malformed(#[from] serde_json::Error),
    #[error("running {}", program.display())]
    Program {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the cluster did not start: {0}")]
    NotStarted(String),
}

impl Error {
    /// Set if `klamm dev` has reported the failure.
    pub fn code(&self) -> Option<Code> {
        match self {
            Error::Failed(problem) => Some(problem.code),
            _ => None,
        }
    }
}
