//! Appends to an ordinary file, and reads it for a scrub, with direct I/O.
//!
//! Direct I/O needs whole blocks from aligned memory. So the whole blocks are copied into a buffer and written directly,
//! and the partial blocks at both ends go through the page cache. The two kinds of write never share a block.
//!
//! Allocating pages is the largest cost of a large batch, so a follower without consumers appends this way. Leaders
//! keep the page cache for their lagging consumers. Direct I/O saves CPU time only from huge pages, so each flush
//! thread copies into one; huge pages for the whole heap would inflate the broker's memory.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};

use super::BLOCK;
use super::buffer::{Buffer, HUGE_PAGE_BYTES};
use super::shortage::{is_shortage, of_open};

/// For fewer bytes, the additional request to the device costs more than the page cache.
const BYTES_MIN: u64 = 128 << 10;

thread_local! {
    static BUFFER: RefCell<Buffer> = RefCell::default();
}

/// Remembers whether the file system has refused direct I/O for one file.
#[derive(Debug, Default)]
pub(super) struct Writer {
    is_refused: AtomicBool,
}

impl Writer {
    /// Returns false if the caller must write all of the buffers through the page cache instead.
    pub fn write(
        &self,
        file: &File,
        buffers: &[IoSlice<'_>],
        position: u64,
        reopen: impl FnOnce(&File) -> io::Result<File>,
    ) -> io::Result<bool> {
        let size: u64 = buffers.iter().map(|buffer| buffer.len() as u64).sum();
        let blocks = blocks_in(position..position + size);
        let Some(blocks) = blocks.filter(|_| !self.is_refused.load(Ordering::Relaxed)) else {
            return Ok(false);
        };
        let refusal = match reopen(file)
            .map_err(of_open)
            .map(|direct| write((file, &direct), buffers, position, blocks))
        {
            // The device needs a larger alignment.
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => error,
            Ok(written) => return written.map(|()| true),
            Err(error) if is_shortage(&error) => return Ok(false),
            Err(error) => error,
        };
        tracing::debug!(%refusal, "direct I/O is unavailable: writing a segment through the page cache");
        self.is_refused.store(true, Ordering::Relaxed);
        Ok(false)
    }
}

/// The whole blocks within `bytes`, if they are worth a direct write.
fn blocks_in(bytes: Range<u64>) -> Option<Range<u64>> {
    let blocks = bytes.start.next_multiple_of(BLOCK as u64)..bytes.end - bytes.end % BLOCK as u64;
    (blocks.end.saturating_sub(blocks.start) >= BYTES_MIN).then_some(blocks)
}

/// Writes the buffers at `position`: the bytes in `blocks` to `direct`, and the others to `cached`.
fn write(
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

/// Reads the blocks around the wanted bytes. Returns fewer bytes than wanted only at the end of the file.
pub(super) fn read(direct: &File, wanted: &mut [u8], position: u64) -> io::Result<usize> {
    BUFFER.with_borrow_mut(|buffer| {
        let mut filled = 0;
        while filled < wanted.len() {
            let at = position + filled as u64;
            let skipped = (at % BLOCK as u64) as usize;
            let size = (skipped + wanted.len() - filled).next_multiple_of(BLOCK);
            let blocks = buffer.take(size.min(HUGE_PAGE_BYTES));
            let read = direct.read_at(blocks, at - skipped as u64)?;
            let count = read.saturating_sub(skipped).min(wanted.len() - filled);
            if count == 0 {
                break;
            }
            wanted[filled..][..count].copy_from_slice(&blocks[skipped..][..count]);
            filled += count;
        }
        Ok(filled)
    })
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_refusal_ends_direct_writes_but_a_shortage_or_a_failed_write_does_not() {
        let (file, writer) = (tempfile::tempfile().unwrap(), Writer::default());
        let bytes = vec![7; 2 * BYTES_MIN as usize];
        let write = |reopened: io::Result<File>| writer.write(&file, &[IoSlice::new(&bytes)], 100, |_| reopened);
        assert!(!write(Err(Errno::MFILE.into())).unwrap());
        let full = write(File::options().write(true).open("/dev/full"));
        assert_eq!(full.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(write(file.try_clone()).unwrap());
        assert_eq!(file.metadata().unwrap().len(), 100 + bytes.len() as u64);
        assert!(!write(Err(Errno::INVAL.into())).unwrap());
        assert!(!write(file.try_clone()).unwrap());
    }
}
