//! Parses the bodies of HTTP requests: their compression, their character encoding, and the JSON around their records.
//! This crate does no I/O.

mod decoder;
pub mod json;
mod splitter;
pub mod v2;

pub use decoder::{Decoder, GZIP_MEMORY_BYTES};
pub use splitter::Splitter;

/// Why a body cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the Content-Encoding {0:?} is not supported; use gzip, or no compression")]
    UnsupportedEncoding(String),
    #[error("the Content-Encoding is gzip, but the body cannot be decompressed: {0}")]
    InvalidGzip(String),
    #[error("the body is compressed with gzip, but the header Content-Encoding does not say so")]
    UndeclaredGzip,
    #[error("the body {0}")]
    Text(#[from] klamm_text::Problem),
    #[error(
        "the body is not valid UTF-8 at byte {0}; JSON must be sent as UTF-8, whatever charset the Content-Type names"
    )]
    InvalidUtf8(usize),
    #[error("the body must consist of JSON objects, with only whitespace between them")]
    NotAnObject,
    #[error("invalid request: {0}")]
    Syntax(String),
    /// A field is unknown or missing.
    #[error("invalid request: {0}")]
    Fields(String),
    #[error("the request ended before its body was complete")]
    Incomplete,
}

pub fn text(decoded: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(decoded).map_err(|error| Error::InvalidUtf8(error.valid_up_to()))
}
