//! Reads from files with bad sectors. A place counts as unreadable only after the disk has refused it twice.

use std::io;
use std::path::Path;

use rustix::io::Errno;

use super::{BLOCK, Disk, DiskFile, read_small};

/// Where a read may find its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    PageCache,
    Device,
}

/// Whether the device, or the file system's own checksum, has refused stored bytes.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::IO | Errno::BADMSG | Errno::NODATA)
    )
}

/// Fills `buffer`, with zeros for unreadable blocks. Returns the end of the last such block.
pub(crate) fn read_around_errors(
    file: &dyn DiskFile,
    buffer: &mut [u8],
    mut position: u64,
    source: Source,
) -> io::Result<Option<u64>> {
    let is_read = |part: &mut [u8], position| {
        let outcome = match source {
            Source::PageCache => file.read_at(part, position),
            Source::Device => file.read_uncached(part, position),
        };
        match outcome {
            Err(error) if is_unreadable(&error) => Ok(false),
            outcome => outcome.map(|_| true),
        }
    };
    if is_read(buffer, position)? {
        return Ok(None);
    }
    let first = (BLOCK - (position % BLOCK as u64) as usize).min(buffer.len());
    let (head, rest) = buffer.split_at_mut(first);
    let mut unreadable_to = None;
    for block in std::iter::once(head).chain(rest.chunks_mut(BLOCK)) {
        if !is_read(block, position)? {
            block.fill(0);
            unreadable_to = Some(position + block.len() as u64);
        }
        position += block.len() as u64;
    }
    Ok(unreadable_to)
}

/// Like [`read_small`], for a file whose content the caller checks. An unreadable file yields no bytes, which fail that
/// check like any other damage.
pub fn read_checked_file(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    for _ in 0..2 {
        match read_small(disk, path) {
            Err(error) if is_unreadable(&error) => {}
            outcome => return outcome,
        }
    }
    Ok(Some(Vec::new()))
}
