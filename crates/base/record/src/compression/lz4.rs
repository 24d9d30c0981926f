//! Reads lz4 frames that declare large blocks, as the Go clients write them.
//!
//! The library's decoder zeroes a buffer of the declared size, 4 MiB, for every batch. This reader sizes its buffer by
//! the data. It takes only valid headers of independent blocks, and leaves all other frames to the library.

use std::hash::Hasher as _;
use std::io::{self, Read};

use lz4_flex::block::{DecompressError, decompress_into};
use lz4_flex::frame::Error;
use twox_hash::XxHash32;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// The flags of format version 1 with independent blocks.
const INDEPENDENT: u8 = 0x60;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_CHECKSUM: u8 = 0x04;
/// The bit of a block's length that marks uncompressed data.
const UNCOMPRESSED: u32 = 1 << 31;
/// The buffer starts at this multiple of a block's compressed size, and grows by this factor.
const GROWTH: usize = 6;

pub(super) struct LargeBlocks<'a> {
    rest: &'a [u8],
    flags: u8,
    block_bytes_max: usize,
    content: XxHash32,
    /// The current block is `buffer[..end]`, and has been read up to `at`.
    buffer: Vec<u8>,
    at: usize,
    end: usize,
}

impl<'a> LargeBlocks<'a> {
    pub fn open(data: &'a [u8]) -> Option<LargeBlocks<'a>> {
        let (&[flags, size, checksum], rest) = data.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let is_known = flags & !(BLOCK_CHECKSUMS | CONTENT_CHECKSUM) == INDEPENDENT
            && matches!(size, 0x50 | 0x60 | 0x70)
            && checksum == XxHash32::oneshot(0, &[flags, size]).to_le_bytes()[1];
        is_known.then(|| LargeBlocks {
            rest,
            flags,
            block_bytes_max: 1 << (8 + 2 * (size >> 4)),
            content: XxHash32::with_seed(0),
            buffer: Vec::new(),
            at: 0,
            end: 0,
        })
    }

    fn number(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.rest.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    /// The block is empty at the end of the frame. Like the library, this accepts a frame without an end mark.
    fn next_block(&mut self) -> io::Result<()> {
        (self.at, self.end) = (0, 0);
        let Ok(length) = self.number() else { return Ok(()) };
        let has_checksum = self.flags & CONTENT_CHECKSUM != 0;
        if length == 0 {
            let is_intact = !has_checksum || self.number()? == self.content.finish_32();
            self.rest = &[];
            return is_intact.then_some(()).ok_or(Error::ContentChecksumError.into());
        }
        let size = (length & !UNCOMPRESSED) as usize;
        if size > self.block_bytes_max {
            return Err(Error::BlockTooBig.into());
        }
        let block = self.rest.split_off(..size).ok_or(io::ErrorKind::UnexpectedEof)?;
        if self.flags & BLOCK_CHECKSUMS != 0 && self.number()? != XxHash32::oneshot(0, block) {
            return Err(Error::BlockChecksumError.into());
        }
        self.end = match length & UNCOMPRESSED {
            0 => self.decompress(block).map_err(Error::DecompressionError)?,
            _ => {
                block.clone_into(&mut self.buffer);
                size
            }
        };
        if has_checksum {
            self.content.write(&self.buffer[..self.end]);
        }
        Ok(())
    }

    fn decompress(&mut self, block: &[u8]) -> Result<usize, DecompressError> {
        let mut size = (GROWTH * block.len()).max(self.buffer.len()).max(1);
        loop {
            self.buffer.resize(size.min(self.block_bytes_max), 0);
            match decompress_into(block, &mut self.buffer) {
                Err(DecompressError::OutputTooSmall { .. }) if size < self.block_bytes_max => size *= GROWTH,
                other => return other,
            }
        }
    }
}

impl Read for LargeBlocks<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.at == self.end {
            self.next_block()?;
        }
        let count = (&self.buffer[self.at..self.end]).read(into)?;
        self.at += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
    use proptest::prelude::*;

    use super::*;

    fn read(mut reader: impl Read) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).ok().map(|_| bytes)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn intact_and_damaged_frames_read_as_in_the_library(
            runs in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..300), prop_oneof![Just(1), 1..900_usize]), 0..5),
            checksums: (bool, bool),
            place: prop::sample::Index,
        ) {
            let content: Vec<u8> = runs.iter().flat_map(|(bytes, times)| bytes.repeat(*times)).collect();
            let info = FrameInfo::new().block_size(BlockSize::Max256KB);
            let info = info.block_checksums(checksums.0).content_checksum(checksums.1);
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&content).unwrap();
            let frame = encoder.finish().unwrap();
            prop_assert!(read(LargeBlocks::open(&frame).unwrap()) == Some(content));

            let mut flipped = frame.clone();
            *place.get_mut(&mut flipped) ^= 0x21;
            for damaged in [&flipped[..], &frame[..place.index(frame.len())]] {
                if let Some(reader) = LargeBlocks::open(damaged) {
                    prop_assert!(read(reader) == read(FrameDecoder::new(damaged)));
                }
            }
        }
    }
}
