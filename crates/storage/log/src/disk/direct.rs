//! Appends to an ordinary file with direct I/O.
//!
//! Direct I/O needs whole blocks from aligned memory. So the whole blocks are copied into a buffer and written directly,
//! and the partial blocks at both ends go through the page cache. The two kinds of write never share a block.

use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

use rustix::fs::OFlags;

use super::BLOCK;
use super::buffer::{Buffer, HUGE_PAGE_BYTES};

/// For fewer bytes, the additional request to the device costs more than the page cache.
const BYTES_MIN: u64 = 128 << 10;

thread_local! {
    static BUFFER: RefCell<Buffer> = RefCell::default();
}

/// The whole blocks within `bytes`, if they are worth a direct write.
pub(super) fn blocks_in(bytes: Range<u64>) -> Option<Range<u64>> {
    let blocks = bytes.start.next_multiple_of(BLOCK as u64)..bytes.end - bytes.end % BLOCK as u64;
    (blocks.end.saturating_sub(blocks.start) >= BYTES_MIN).then_some(blocks)
}

/// Opens the file again for direct I/O. A path would not do, because the file's directory may have been renamed.
pub(super) fn reopen(file: &File) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .custom_flags(OFlags::DIRECT.bits().cast_signed())
        .open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Writes the buffers at `position`: the bytes in `blocks` to `direct`, and the others to `cached`.
pub(super) fn write(
    (cached, direct): (&File, &File),
    buffers: &[IoSlice<'_>],
    mut position: u64,
    blocks: Range<u64>,
) -> io::Result<()> {
    let end = position + buffers.iter().map(|buffer| buffer.len() as u64).sum::<u64>();
    let mut buffers = buffers.to_vec();
    let mut rest = &mut buffers[..];
    BUFFER.with_borrow_mut(|buffer| {
        let buffer = buffer.take(HUGE_PAGE_BYTES);
        for (file, up_to) in [(cached, blocks.start), (direct, blocks.end), (cached, end)] {
            while position < up_to {
                let piece = &mut buffer[..(up_to - position).min(HUGE_PAGE_BYTES as u64) as usize];
                fill(piece, rest);
                IoSlice::advance_slices(&mut rest, piece.len());
                file.write_all_at(piece, position)?;
                position += piece.len() as u64;
            }
        }
        Ok(())
    })
}

fn fill(mut piece: &mut [u8], buffers: &[IoSlice<'_>]) {
    for buffer in buffers {
        let Some(part) = piece.split_off_mut(..buffer.len()) else {
            return piece.copy_from_slice(&buffer[..piece.len()]);
        };
        part.copy_from_slice(buffer);
    }
}
