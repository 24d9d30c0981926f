//! Snappy in both formats: raw, and with the framing of the xerial library, which the Java client uses.
//!
//! The framing starts with a 16-byte header (magic, version, oldest compatible version). Chunks follow, each with a
//! big-endian length and raw snappy data. Klamm reads both formats and writes the framing, because every client can
//! read it.

use super::window::Window;
use super::{Compression, failure};
use crate::error::{CodecFailure, DecompressError};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const HEAD_SIZE: usize = 16;
/// The uncompressed size of a chunk. Same value as in the Java client.
const CHUNK_SIZE: usize = 32 * 1024;
/// Upper bound for the expansion of raw snappy data, in which 3 bytes can copy at most 64.
const EXPANSION_MAX: usize = 32;

pub(super) fn compress(block: &[u8]) -> Result<Vec<u8>, CodecFailure> {
    let mut encoder = snap::raw::Encoder::new();
    let mut out = Vec::with_capacity(HEAD_SIZE + block.len() / 2);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&1i32.to_be_bytes());
    out.extend_from_slice(&1i32.to_be_bytes());
    for chunk in block.chunks(CHUNK_SIZE) {
        let compressed = encoder.compress_vec(chunk).map_err(failure)?;
        // Even an incompressible chunk of 32 KiB stays far below 2 GiB.
        out.extend_from_slice(&(compressed.len() as i32).to_be_bytes());
        out.extend_from_slice(&compressed);
    }
    Ok(out)
}

/// The chunks of snappy data. Raw data is a single chunk.
pub(super) struct Chunks<'a> {
    rest: &'a [u8],
    is_framed: bool,
    has_ended: bool,
}

impl<'a> Chunks<'a> {
    pub fn open(data: &'a [u8]) -> Result<Chunks<'a>, DecompressError> {
        let is_framed = data.starts_with(&MAGIC);
        let rest = if is_framed {
            data.get(HEAD_SIZE..)
                .ok_or_else(|| corrupt("the data ends within the framing header"))?
        } else {
            data
        };
        Ok(Chunks {
            rest,
            is_framed,
            has_ended: false,
        })
    }

    /// Decompresses the next chunk into `out`, at most `room` bytes. Returns false if there is none. `size_max` is the
    /// limit for all chunks together and appears only in the error.
    pub fn next(&mut self, room: usize, size_max: usize, out: &mut Window) -> Result<bool, DecompressError> {
        if self.has_ended || (self.is_framed && self.rest.is_empty()) {
            return Ok(false);
        }
        let chunk = if self.is_framed {
            self.framed()?
        } else {
            self.has_ended = true;
            self.rest
        };
        let announced = snap::raw::decompress_len(chunk).map_err(corrupt)?;
        if announced > room {
            return Err(DecompressError::TooLarge {
                codec: Compression::Snappy,
                size_max,
            });
        }
        // The claimed size decides how much memory is allocated below, so it must be plausible.
        if announced > chunk.len().saturating_mul(EXPANSION_MAX) {
            return Err(corrupt("the claimed size is too large for the data"));
        }
        out.add(announced, |into| snap::raw::Decoder::new().decompress(chunk, into))
            .map_err(corrupt)?;
        Ok(true)
    }

    /// Removes the next chunk from framed data.
    fn framed(&mut self) -> Result<&'a [u8], DecompressError> {
        let (length, tail) = self
            .rest
            .split_first_chunk::<4>()
            .ok_or_else(|| corrupt("the data ends within a chunk length"))?;
        let length = usize::try_from(i32::from_be_bytes(*length)).map_err(|_| corrupt("a chunk length is negative"))?;
        let chunk = tail
            .get(..length)
            .ok_or_else(|| corrupt("a chunk is longer than the data"))?;
        self.rest = &tail[length..];
        Ok(chunk)
    }
}

fn corrupt(reason: impl std::fmt::Display) -> DecompressError {
    super::corrupt(Compression::Snappy, reason)
}
