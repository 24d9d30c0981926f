//! Why a request failed. Errors name servers by host and port only, so they never contain a password.

use std::io;
use std::time::Duration;

use hyper::StatusCode;

use crate::{BadProxy, RedirectError};

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a request has no complete response. The `String` of each variant is the server's host and port.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    BadProxy(#[from] BadProxy),
    #[error("using the proxy {0}")]
    Proxy(String, #[source] BoxError),
    #[error("connecting to {0}")]
    Connect(String, #[source] io::Error),
    #[error("setting up TLS with {0}")]
    Tls(String, #[source] io::Error),
    #[error("sending a request to {0}")]
    Request(String, #[source] BoxError),
    #[error("following the redirect ({1}) from {0}")]
    Redirect(String, StatusCode, #[source] RedirectError),
    #[error("reading the response from {0}")]
    Body(String, #[source] hyper::Error),
    #[error("the response from {0} exceeds {1} bytes")]
    TooLong(String, usize),
    #[error("the response from {0} stalled for {1:?}")]
    Stalled(String, Duration),
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        match &error {
            Error::Connect(_, cause) | Error::Tls(_, cause) => io::Error::new(cause.kind(), error),
            _ => io::Error::other(error),
        }
    }
}
