//! Reads text as editors and shells save it: with or without a byte order mark, as UTF-8 or UTF-16, and with any line
//! ending. Input that can't be read is refused with the line number and the cause.
//!
//! [`decode`] takes a whole file and [`Lines`] takes a stream of any length. Both are pure; only [`read`],
//! [`first_line`] and [`providers::System`] do I/O. No function is generic, so the work for each line is optimised even if
//! the caller is not.
//!
//! A value from a config provider may have 1 MiB, and the substitutions in an env file 16 MiB in total. A topic pattern
//! may have 32 KiB, and 32,768 steps once its repetitions are expanded.

mod document;
mod input;
pub mod jaas;
mod lines;
mod pattern;
pub mod properties;
pub mod providers;
mod transcoder;
pub mod variables;

pub use document::{Encodings, decode, transcode};
pub use input::{first_line, read};
pub use lines::{Line, Lines};
pub use pattern::{Pattern, PatternError};
pub use transcoder::Transcoder;

pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Why input can't be read as text. The message never quotes the input, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} {problem}")]
pub struct Error {
    /// The first line is line 1.
    pub line: u64,
    pub problem: Problem,
}

/// What is wrong with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("is not valid UTF-8 (it may be Latin-1 or Windows-1252); save the text as UTF-8")]
    InvalidUtf8,
    #[error("is not valid UTF-16, although the text starts with a UTF-16 byte order mark")]
    InvalidUtf16,
    #[error("is UTF-16; save the text as UTF-8")]
    Utf16,
    #[error("looks like UTF-16 without a byte order mark; save the text as UTF-8")]
    UnmarkedUtf16,
    #[error("is UTF-32; save the text as UTF-8")]
    Utf32,
    #[error("contains a NUL byte (it may be UTF-16 or binary data); save the text as UTF-8")]
    Nul,
    #[error("is longer than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
}

impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests;
