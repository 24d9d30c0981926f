//! Reads compressed records piece by piece, so that only a small part of them is in memory.
//!
//! A piece has at most 4 MiB. The exception is snappy, whose chunks can only be decompressed as a whole. A chunk is
//! limited by the total size limit and by 32 times its compressed size.

use std::io::Read;

use super::window::Window;
use super::{Compression, corrupt, lz4, snappy, zstd};
use crate::error::{DecompressError, RecordError};
use crate::varint::Source;

/// How many bytes to decompress at once.
const PIECE_SIZE: usize = 32 * 1024;

/// The records of a compressed batch as a [`Source`]. After its end, [`Unpacked::fault`] tells whether decompression
/// failed.
pub(crate) struct Unpacked<'a> {
    codec: Compression,
    pieces: Pieces<'a>,
    piece_size: usize,
    /// The bytes decompressed last. Those before `at` have been consumed.
    window: Window,
    at: usize,
    /// The number of bytes before the window.
    passed: usize,
    size_max: usize,
    has_ended: bool,
    fault: Option<DecompressError>,
}

enum Pieces<'a> {
    Stream(Box<dyn Read + 'a>),
    Blocks(lz4::LargeBlocks<'a>),
    Chunks(snappy::Chunks<'a>),
}

impl<'a> Unpacked<'a> {
    /// Opens compressed `data`. Its decompressed size may be at most `size_max` bytes.
    ///
    /// # Errors
    /// The start of the data is not valid for the codec.
    pub fn open(codec: Compression, data: &'a [u8], size_max: usize) -> Result<Unpacked<'a>, DecompressError> {
        let pieces = match codec {
            Compression::Snappy => Pieces::Chunks(snappy::Chunks::open(data)?),
            Compression::None => Pieces::Stream(Box::new(data)),
            Compression::Gzip => Pieces::Stream(Box::new(flate2::bufread::MultiGzDecoder::new(data))),
            Compression::Lz4 => match lz4::LargeBlocks::open(data) {
                Some(blocks) => Pieces::Blocks(blocks),
                None => Pieces::Stream(Box::new(lz4::OtherFrame::open(data))),
            },
            Compression::Zstd => Pieces::Stream(Box::new(zstd::open(data))),
        };
        let single_pass = (codec == Compression::Zstd).then(|| zstd::single_pass_size(data));
        Ok(Unpacked {
            codec,
            pieces,
            piece_size: single_pass.flatten().unwrap_or(0).max(PIECE_SIZE),
            window: Window::new(),
            at: 0,
            passed: 0,
            size_max,
            has_ended: false,
            fault: None,
        })
    }

    /// The error that ended decompression, if there was one.
    pub fn fault(self) -> Option<DecompressError> {
        self.fault
    }

    /// Decompresses all of the data.
    pub fn into_vec(mut self) -> Result<Vec<u8>, DecompressError> {
        let mut bytes = Vec::new();
        while self.next_piece()? {
            bytes.extend_from_slice(&self.window);
            self.passed = bytes.len();
            self.window.truncate(0);
        }
        Ok(bytes)
    }

    /// Drops consumed bytes and decompresses until `count` bytes are available or the data ends.
    #[cold]
    fn fill(&mut self, count: usize) {
        self.window.remove_first(self.at);
        self.passed += self.at;
        self.at = 0;
        while self.window.len() < count && !self.has_ended {
            match self.next_piece() {
                Ok(came) => self.has_ended = !came,
                Err(fault) => {
                    self.fault = Some(fault);
                    self.has_ended = true;
                }
            }
        }
    }

    /// Adds the next piece to the window. Returns false if there is none.
    fn next_piece(&mut self) -> Result<bool, DecompressError> {
        let (codec, size_max) = (self.codec, self.size_max);
        let room = size_max - self.passed - self.window.len();
        let start = self.window.len();
        let read = match &mut self.pieces {
            Pieces::Chunks(chunks) => return chunks.next(room, size_max, &mut self.window),
            Pieces::Blocks(blocks) => blocks.next(&mut self.window),
            // Asks for one byte more than allowed, to detect data that is too large.
            Pieces::Stream(reader) => self
                .window
                .add(room.saturating_add(1).min(self.piece_size), |into| reader.read(into)),
        };
        match read {
            Ok(count) if count > room => {
                self.window.truncate(start + room);
                Err(DecompressError::TooLarge { codec, size_max })
            }
            Ok(count) => Ok(count > 0),
            Err(error) => Err(corrupt(codec, error)),
        }
    }
}

impl Source for Unpacked<'_> {
    #[inline]
    fn ahead(&mut self, count: usize) -> &[u8] {
        if self.window.len() - self.at < count && !self.has_ended {
            self.fill(count);
        }
        &self.window[self.at..]
    }

    #[inline]
    fn skip(&mut self, mut count: usize) -> Result<(), RecordError> {
        while count > self.window.len() - self.at {
            count -= self.window.len() - self.at;
            self.at = self.window.len();
            self.fill(1);
            if self.window.is_empty() {
                return Err(RecordError::Truncated);
            }
        }
        self.at += count;
        Ok(())
    }

    fn position(&self) -> usize {
        self.passed + self.at
    }

    fn remaining_max(&self) -> usize {
        if self.has_ended {
            self.window.len() - self.at
        } else {
            usize::MAX
        }
    }
}
