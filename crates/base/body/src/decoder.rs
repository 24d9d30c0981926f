//! Turns a body into UTF-8 without a byte order mark, piece by piece.
//!
//! The `charset` of a content type is ignored, as RFC 8259 prescribes for JSON. Some libraries label UTF-8 as Latin-1.

use std::io::{self, Write};

use flate2::write::MultiGzDecoder;
use klamm_text::{BYTE_ORDER_MARK, Transcoder};

use crate::Error;

/// An allowance for a decompressor's window, its buffers and one piece of output.
pub const GZIP_MEMORY_BYTES: usize = 256 << 10;
const INPUT_BYTES_MAX: usize = 16 << 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

#[derive(Default)]
pub struct Decoder {
    is_compressed: bool,
    /// Created for the first byte, so that a waiting request takes no memory.
    gzip: Option<Box<MultiGzDecoder<Vec<u8>>>>,
    transcoder: Transcoder,
    has_begun: bool,
}

impl Decoder {
    pub fn new(content_encoding: &str) -> Result<Decoder, Error> {
        let is_compressed = match content_encoding.trim().to_ascii_lowercase().as_str() {
            // Some clients put their charset into this header.
            "" | "identity" | "none" | "utf-8" | "utf8" => false,
            "gzip" | "x-gzip" => true,
            other => return Err(Error::UnsupportedEncoding(format!("{other:.40}"))),
        };
        Ok(Decoder {
            is_compressed,
            ..Decoder::default()
        })
    }

    pub fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Whether the text may be longer than the body. The answer is final once there is any output.
    pub fn expands(&self) -> bool {
        self.is_compressed || self.transcoder.is_utf16()
    }

    /// Consumes the start of `input`, which must not be empty. Returns a piece of text, which may be empty and is small
    /// at any compression ratio.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Vec<u8>, Error> {
        let mut consumed = input.len().min(INPUT_BYTES_MAX);
        let mut text = Vec::new();
        if self.is_compressed {
            let gzip = self
                .gzip
                .get_or_insert_with(|| Box::new(MultiGzDecoder::new(Vec::new())));
            consumed = gzip.write(&input[..consumed]).map_err(invalid_gzip)?;
            gzip.flush().map_err(invalid_gzip)?;
            self.transcoder.push(&std::mem::take(gzip.get_mut()), &mut text)?;
        } else {
            self.transcoder.push(&input[..consumed], &mut text)?;
        }
        *input = &input[consumed..];
        self.without_mark(text)
    }

    /// Verifies the checksum, and returns the last piece of text.
    pub fn finish(&mut self) -> Result<Vec<u8>, Error> {
        let mut text = Vec::new();
        if let Some(gzip) = self.gzip.take() {
            self.transcoder.push(&gzip.finish().map_err(invalid_gzip)?, &mut text)?;
        }
        self.transcoder.finish(&mut text)?;
        self.without_mark(text)
    }

    fn without_mark(&mut self, mut text: Vec<u8>) -> Result<Vec<u8>, Error> {
        if !text.is_empty() && !std::mem::replace(&mut self.has_begun, true) {
            if text.starts_with(&GZIP_MAGIC) {
                return Err(Error::UndeclaredGzip);
            } else if text.starts_with(BYTE_ORDER_MARK.as_bytes()) {
                text.drain(..BYTE_ORDER_MARK.len());
            }
        }
        Ok(text)
    }
}

fn invalid_gzip(error: io::Error) -> Error {
    Error::InvalidGzip(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn pieces(encoding: &str, body: &[u8], chunk_bytes: usize) -> Result<Vec<Vec<u8>>, Error> {
        let mut decoder = Decoder::new(encoding)?;
        let mut pieces = Vec::new();
        for mut chunk in body.chunks(chunk_bytes) {
            while !chunk.is_empty() {
                pieces.push(decoder.decode(&mut chunk)?);
            }
        }
        pieces.push(decoder.finish()?);
        Ok(pieces)
    }

    #[test]
    fn every_form_gives_the_same_text_wherever_it_is_cut() {
        let text = "[\"ä😀\u{feff}\"]";
        let marked = format!("{BYTE_ORDER_MARK}{text}");
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        for plain in [text.as_bytes(), marked.as_bytes(), &utf16] {
            let two_members = [gzip(&plain[..1]), gzip(&plain[1..])].concat();
            for (encoding, body) in [("", plain), ("GZIP", &gzip(plain)), ("gzip", &two_members)] {
                for chunk_bytes in 1..=body.len() {
                    assert_eq!(pieces(encoding, body, chunk_bytes).unwrap().concat(), text.as_bytes());
                }
            }
        }
    }

    #[test]
    fn a_truncated_or_undeclared_gzip_body_is_refused() {
        let body = gzip(b"{}");
        for end in 1..body.len() {
            assert!(
                matches!(pieces("gzip", &body[..end], 5), Err(Error::InvalidGzip(_))),
                "{end}"
            );
        }
        assert_eq!(pieces("", &body, 1), Err(Error::UndeclaredGzip));
    }

    #[test]
    fn a_small_body_cannot_make_a_large_piece() {
        let pieces = pieces("gzip", &gzip(&vec![b' '; 1 << 20]), usize::MAX).unwrap();
        assert_eq!(pieces.concat().len(), 1 << 20);
        assert!(pieces.iter().all(|piece| piece.len() < GZIP_MEMORY_BYTES / 2));
    }
}
