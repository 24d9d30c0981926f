//! Detects the encoding of a stream and converts UTF-16 to UTF-8. Other bytes pass through without validation, and the
//! byte order mark stays in the output.

use crate::Problem;

/// The length of the longest byte order mark.
const DETECTION_BYTES: usize = 4;

#[derive(Clone, Copy)]
pub(crate) enum Encoding {
    /// UTF-8, or any other encoding that extends ASCII.
    Bytes,
    /// The function reads a code unit in the stream's byte order.
    Utf16(fn([u8; 2]) -> u16),
}

impl Encoding {
    pub(crate) fn detect(start: &[u8]) -> Result<Encoding, Problem> {
        match start {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(Problem::Utf32),
            [0xff, 0xfe, ..] => Ok(Encoding::Utf16(u16::from_le_bytes)),
            [0xfe, 0xff, ..] => Ok(Encoding::Utf16(u16::from_be_bytes)),
            // Binary data can start like this too, so decoding would be a guess.
            [b' '..=b'~', 0, b' '..=b'~', 0, ..] | [0, b' '..=b'~', 0, b' '..=b'~', ..] => Err(Problem::UnmarkedUtf16),
            _ => Ok(Encoding::Bytes),
        }
    }
}

/// Converts a stream piece by piece.
#[derive(Default)]
pub struct Transcoder {
    encoding: Option<Encoding>,
    /// The first bytes while the encoding is unknown, or an incomplete UTF-16 character.
    pending: Vec<u8>,
}

impl Transcoder {
    /// Appends the converted bytes to `out`. After an error, `out` has all the text before the invalid character.
    pub fn push(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Problem> {
        self.pending.extend_from_slice(bytes);
        let is_undecided = self.encoding.is_none() && self.pending.len() < DETECTION_BYTES;
        // A short first line, typed at a terminal, must not wait for more input.
        if is_undecided && memchr::memchr2(b'\n', b'\r', &self.pending).is_none() {
            return Ok(());
        }
        self.convert(out)
    }

    pub fn is_utf16(&self) -> bool {
        matches!(self.encoding, Some(Encoding::Utf16(_)))
    }

    pub fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), Problem> {
        self.convert(out)?;
        if self.pending.is_empty() {
            Ok(())
        } else {
            Err(Problem::InvalidUtf16)
        }
    }

    fn convert(&mut self, out: &mut Vec<u8>) -> Result<(), Problem> {
        if self.encoding.is_none() {
            self.encoding = Some(Encoding::detect(&self.pending)?);
        }
        let Some(Encoding::Utf16(unit)) = self.encoding else {
            out.append(&mut self.pending);
            return Ok(());
        };
        let is_high_surrogate = |pair| (0xd800..0xdc00).contains(&unit(pair));
        let complete = match self.pending.as_chunks().0 {
            [complete @ .., last] if is_high_surrogate(*last) => complete,
            complete => complete,
        };
        for character in char::decode_utf16(complete.iter().copied().map(unit)) {
            let character = character.map_err(|_| Problem::InvalidUtf16)?;
            out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        let converted = size_of_val(complete);
        self.pending.drain(..converted);
        Ok(())
    }
}
