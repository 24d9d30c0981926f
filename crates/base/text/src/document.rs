//! Decodes a whole file that is already in memory.

use crate::transcoder::{Encoding, Transcoder};
use crate::{BYTE_ORDER_MARK, Error, Problem};

/// The encodings that a file format allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encodings {
    /// UTF-8 only, as TOML requires.
    Utf8,
    /// UTF-8, or UTF-16 with a byte order mark.
    Unicode,
    /// Like `Unicode`, but a line that is not valid UTF-8 is read as Latin-1, the encoding of Java properties.
    UnicodeOrLatin1,
}

/// Returns the text with `\n` as its line ending and without byte order marks.
///
/// # Errors
/// The bytes are not text in one of the allowed encodings.
pub fn decode(bytes: &[u8], encodings: Encodings) -> Result<String, Error> {
    if encodings == Encodings::Utf8 && matches!(Encoding::detect(bytes), Ok(Encoding::Utf16(_))) {
        return Err(error_after(b"", Problem::Utf16));
    }
    let bytes = transcode(bytes)?;
    // Windows PowerShell's `>>` appends UTF-16 to any file. Those lines would pass as UTF-8 and match no setting.
    if let Some(at) = memchr::memchr(0, &bytes) {
        return Err(error_after(&bytes[..at], Problem::Nul));
    }
    match str::from_utf8(&bytes) {
        Ok(text) => Ok(normalize(text)),
        Err(_) if encodings == Encodings::UnicodeOrLatin1 => Ok(normalize(&utf8_or_latin1(&bytes))),
        Err(error) => Err(error_after(&bytes[..error.valid_up_to()], Problem::InvalidUtf8)),
    }
}

/// Converts UTF-16 to UTF-8 and removes the leading byte order mark. Other bytes are not validated, which suits formats
/// such as PEM that allow anything between their sections.
///
/// # Errors
/// The bytes are UTF-32, invalid UTF-16, or UTF-16 without a byte order mark.
pub fn transcode(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let (mut transcoder, mut out) = (Transcoder::default(), Vec::new());
    let converted = transcoder
        .push(bytes, &mut out)
        .and_then(|()| transcoder.finish(&mut out));
    converted.map_err(|problem| error_after(&out, problem))?;
    Ok(without_mark(&out).to_vec())
}

/// Turns every line ending into `\n`. A byte order mark is removed from the start of every line, because concatenated
/// files keep their marks.
pub(crate) fn normalize(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let lines = text.split_inclusive('\n');
    lines.map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect()
}

pub(crate) fn without_mark(mut bytes: &[u8]) -> &[u8] {
    while let Some(rest) = bytes.strip_prefix(BYTE_ORDER_MARK.as_bytes()) {
        bytes = rest;
    }
    bytes
}

/// Decides for each line, so that a Latin-1 comment does not change a UTF-8 password.
fn utf8_or_latin1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        match str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) => text.extend(without_mark(line).iter().copied().map(char::from)),
        }
    }
    text
}

fn error_after(before: &[u8], problem: Problem) -> Error {
    let line = normalize(&String::from_utf8_lossy(before)).split('\n').count() as u64;
    Error { line, problem }
}
