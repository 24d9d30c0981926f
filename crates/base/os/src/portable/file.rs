//! Makes callers fall back on buffered writes, separate syncs, and reads on a thread that may block.

use std::fs::File;
use std::io::{self, ErrorKind::Unsupported};
use std::ops::Range;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

pub fn open_direct(_: &Path) -> io::Result<File> {
    Err(Unsupported.into())
}

pub fn reopen_direct(_: &File) -> io::Result<File> {
    Err(Unsupported.into())
}

#[cfg(target_vendor = "apple")]
pub fn path_of(file: &File) -> io::Result<PathBuf> {
    use std::os::unix::ffi::OsStringExt as _;
    let path = std::ffi::OsString::from_vec(rustix::fs::getpath(file)?.into_bytes());
    std::fs::canonicalize(path)
}

#[cfg(not(target_vendor = "apple"))]
pub fn path_of(file: &File) -> io::Result<PathBuf> {
    use std::os::fd::AsRawFd as _;
    std::fs::read_link(format!("/dev/fd/{}", file.as_raw_fd()))
}

pub fn honours_write_flags(_: &File) -> bool {
    false
}

pub fn keeps_reservations(_: &File) -> bool {
    false
}

pub fn keeps_write_errors(_: &File) -> bool {
    false
}

pub fn write_durably(_: &File, _: &[u8], _: u64) -> io::Result<usize> {
    Err(Unsupported.into())
}

pub fn read_cached(_: &File, _: &mut [u8], _: u64) -> io::Result<Option<usize>> {
    Ok(None)
}

pub fn read_cached_to_vec(_: &File, _: usize, _: u64) -> io::Result<Option<Vec<u8>>> {
    Ok(None)
}

pub fn drop_cached(_: &File, _: Range<u64>) {}

pub fn write_back(_: &File) -> io::Result<()> {
    Ok(())
}

pub fn reserve(_: &File, _: Range<u64>) -> io::Result<()> {
    Err(Unsupported.into())
}

pub fn allocate(file: &File, size: u64) -> io::Result<()> {
    // On macOS the call would truncate a larger file.
    if file.metadata()?.len() >= size {
        return Ok(());
    }
    // After a real failure, the caller's fallback fails too and reports the cause.
    fallocate(file, FallocateFlags::empty(), 0, size).map_err(|_| Unsupported.into())
}

pub fn finish_writeback(_: &File) {}
