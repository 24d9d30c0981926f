//! Errors of encoding and decoding.

/// The bytes are not a valid message. The connection that sent them is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the message is truncated (bytes needed: {needed}, remaining: {left})")]
    Truncated { needed: usize, left: usize },
    #[error("a length of {0} is negative or too large")]
    BadLength(i64),
    #[error("an array has {0} elements, more than a message may have")]
    TooManyElements(usize),
    #[error("a field is null, but this version does not allow null")]
    UnexpectedNull,
    #[error("a string is not UTF-8")]
    NotUtf8,
    #[error("a variable-length number is longer than 5 bytes")]
    BadVarint,
    #[error("tagged field {tag} does not match its size of {size} bytes")]
    TaggedFieldSize { tag: u32, size: usize },
    #[error("version {version} of {message} is not supported")]
    UnknownVersion { message: &'static str, version: i16 },
    #[error("API key {0} is not supported")]
    UnknownApiKey(i16),
    #[error("the record type is {found}, but {expected} was expected")]
    WrongRecordType { expected: i16, found: i16 },
}

/// The message can't be expressed in this version. The mistake is in the code that built it, not in the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    #[error("version {version} of {message} is not supported")]
    UnknownVersion { message: &'static str, version: i16 },
    #[error("{message} has no field {field} in version {version}, but it is set")]
    FieldNotInVersion {
        message: &'static str,
        field: &'static str,
        version: i16,
    },
    #[error("field {field} of {message} must not be null in version {version}")]
    Null {
        message: &'static str,
        field: &'static str,
        version: i16,
    },
    #[error("a string of {0} bytes is longer than the protocol's limit of 32767")]
    StringTooLong(usize),
    #[error("{0} bytes or elements exceed the limit of the protocol")]
    TooLarge(usize),
}
