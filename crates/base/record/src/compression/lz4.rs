//! Reads lz4 frames. Unlike in the library, a frame may end with an empty uncompressed block, or stop after a whole
//! block without an end mark. Released versions have stored such batches, which must stay readable.

use std::hash::Hasher as _;
use std::io::{self, Read, Write as _};

use lz4_flex::block::{DecompressError, decompress_into};
use lz4_flex::frame::{Error, FrameDecoder};
use twox_hash::XxHash32;

use super::window::Window;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// The flags of format version 1 with independent blocks.
const INDEPENDENT: u8 = 0x60;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
/// The bit of a block's length that marks uncompressed data.
const UNCOMPRESSED: u32 = 1 << 31;
/// The buffer starts at this multiple of a block's compressed size, and doubles until the block fits.
const FIRST_RATIO: usize = 4;

/// Reads a frame that declares large blocks, as the Go clients write them.
///
/// The library's decoder zeroes a buffer of the declared size, 4 MiB, for every batch. This reader sizes its buffer by
/// the data. It takes only valid headers of independent blocks, and leaves all other frames to [`OtherFrame`].
pub(super) struct LargeBlocks<'a> {
    rest: &'a [u8],
    flags: u8,
    block_bytes_max: usize,
    content: XxHash32,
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
        })
    }

    fn number(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.rest.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    /// Adds the next block to the window, and returns its size, which is 0 at the end of the frame.
    pub fn next(&mut self, window: &mut Window) -> io::Result<usize> {
        let Ok(length) = self.number() else { return Ok(0) };
        let has_checksum = self.flags & CONTENT_CHECKSUM != 0;
        if length == 0 {
            let is_intact = !has_checksum || self.number()? == self.content.finish_32();
            self.rest = &[];
            return is_intact.then_some(0).ok_or(Error::ContentChecksumError.into());
        }
        let size = (length & !UNCOMPRESSED) as usize;
        if size > self.block_bytes_max {
            return Err(Error::BlockTooBig.into());
        }
        let block = self.rest.split_off(..size).ok_or(io::ErrorKind::UnexpectedEof)?;
        if self.flags & BLOCK_CHECKSUMS != 0 && self.number()? != XxHash32::oneshot(0, block) {
            return Err(Error::BlockChecksumError.into());
        }
        let count = match length & UNCOMPRESSED {
            0 => self.decompress(block, window).map_err(Error::DecompressionError)?,
            _ => window.add(size, |mut into| into.write(block))?,
        };
        if has_checksum {
            self.content.write(&window[window.len() - count..]);
        }
        Ok(count)
    }

    fn decompress(&self, block: &[u8], window: &mut Window) -> Result<usize, DecompressError> {
        let mut size = (FIRST_RATIO * block.len()).max(window.room()).max(1);
        loop {
            match window.add(size.min(self.block_bytes_max), |into| decompress_into(block, into)) {
                Err(DecompressError::OutputTooSmall { .. }) if size < self.block_bytes_max => size *= 2,
                other => return other,
            }
        }
    }
}

/// Reads a frame with the library's decoder.
pub(super) struct OtherFrame<'a> {
    data: &'a [u8],
    decoder: FrameDecoder<&'a [u8]>,
}

impl<'a> OtherFrame<'a> {
    pub fn open(data: &'a [u8]) -> OtherFrame<'a> {
        let decoder = FrameDecoder::new(data);
        OtherFrame { data, decoder }
    }

    #[cold]
    fn is_end(&self, error: &io::Error) -> bool {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        let is_empty_block = matches!(cause, Some(Error::InvalidBlockInfo));
        is_empty_block || (error.kind() == io::ErrorKind::UnexpectedEof && lacks_end_mark(self.data) == Some(true))
    }
}

impl Read for OtherFrame<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.decoder.read(into) {
            Err(error) if self.is_end(&error) => Ok(0),
            other => other,
        }
    }
}

/// `None` if the header or a block is incomplete.
fn lacks_end_mark(data: &[u8]) -> Option<bool> {
    let (&[flags, _, _], rest) = data.strip_prefix(&MAGIC)?.split_first_chunk()?;
    let optional = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    let mut rest = rest.get(optional(CONTENT_SIZE, 8)..)?;
    while let Some((length, block)) = rest.split_first_chunk() {
        match u32::from_le_bytes(*length) {
            0 => return Some(false),
            length => rest = block.get((length & !UNCOMPRESSED) as usize + optional(BLOCK_CHECKSUMS, 4)..)?,
        }
    }
    Some(true)
}

#[cfg(test)]
mod tests {
    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
    use proptest::prelude::*;

    use super::*;

    fn write(info: FrameInfo, content: &[u8]) -> Vec<u8> {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(content).unwrap();
        encoder.flush().unwrap();
        encoder.finish().unwrap()
    }

    fn read(frame: &[u8]) -> Option<Vec<u8>> {
        crate::decompress(crate::Compression::Lz4, frame, usize::MAX).ok()
    }

    fn read_with_library(frame: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        OtherFrame::open(frame).read_to_end(&mut bytes).ok().map(|_| bytes)
    }

    #[test]
    fn a_match_cannot_reach_what_earlier_data_left_in_the_window() {
        let header = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x70, 0x73];
        let mut window = Window::new();
        window.add(100, |mut into| into.write(&[7; 100])).unwrap();
        window.truncate(50);
        // One literal, a match at this distance, and a last literal.
        for (distance, is_valid) in [(0, false), (2, false), (1, true)] {
            let frame = [&header[..], &[6, 0, 0, 0, 0x10, b'a', distance, 0, 0x10, b'b']].concat();
            let mut blocks = LargeBlocks::open(&frame).unwrap();
            assert_eq!(blocks.next(&mut window).is_ok(), is_valid);
        }
        assert_eq!(window[50..], *b"aaaaab");
    }

    #[test]
    fn a_small_frame_is_written_without_a_content_size() {
        assert_eq!(super::super::lz4(b"klamm").unwrap()[MAGIC.len()], INDEPENDENT);
    }

    #[test]
    fn a_frame_needs_no_end_mark_but_whole_blocks() {
        let content = b"klamm".repeat(20_000);
        for size in [BlockSize::Max64KB, BlockSize::Max4MB] {
            let plain = FrameInfo::new().block_size(size);
            let full = plain.clone().block_checksums(true);
            for info in [plain, full.content_size(Some(content.len() as u64))] {
                let frame = write(info, &content);
                let blocks = &frame[..frame.len() - 4];
                for end in [&[][..], &[0, 0], &UNCOMPRESSED.to_le_bytes()[..], &[0; 4]] {
                    assert!(
                        read(&[blocks, end].concat()) == Some(content.clone()),
                        "{size:?} {end:?}"
                    );
                }
                assert_eq!(read(&blocks[..blocks.len() - 1]), None);
            }
        }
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
            let frame = write(info, &content);
            prop_assert!(LargeBlocks::open(&frame).is_some());
            prop_assert!(read(&frame) == Some(content));

            let mut flipped = frame.clone();
            *place.get_mut(&mut flipped) ^= 0x21;
            for damaged in [&flipped[..], &frame[..place.index(frame.len())]] {
                prop_assert!(read(damaged) == read_with_library(damaged));
            }
        }
    }
}
