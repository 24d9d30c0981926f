//! Direct I/O, the page cache and reserved space. A function fails with `Unsupported` if its caller has to fall back.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, FallocateFlags, OFlags, fadvise, fallocate, fstatfs};
use rustix::io::{Errno, ReadWriteFlags, preadv2, pwritev2, retry_on_intr};

use crate::segment_barrier::{WRITE_AND_WAIT, kernel_sync_file_range};

const BTRFS: u32 = 0x9123_683e;
const EXT4: u32 = 0xef53;
const FUSE: u32 = 0x6573_5546;
const OVERLAYFS: u32 = 0x794c_7630;
const TMPFS: u32 = 0x0102_1994;
const XFS: u32 = 0x5846_5342;
const ZFS: u32 = 0x2fc1_2fc1;

/// Opens a file for reads and writes that bypass the page cache.
pub fn open_direct(path: &Path) -> io::Result<File> {
    let flags = OFlags::DIRECT.bits().cast_signed();
    match OpenOptions::new().read(true).write(true).custom_flags(flags).open(path) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => Err(io::ErrorKind::Unsupported.into()),
        opened => opened,
    }
}

/// Like [`open_direct`], for an open file whose directory may have been renamed.
pub fn reopen_direct(file: &File) -> io::Result<File> {
    open_direct(&link_to(file))
}

/// The file's current, canonical path.
pub fn path_of(file: &File) -> io::Result<PathBuf> {
    std::fs::read_link(link_to(file))
}

/// Whether a direct [`write_durably`] is durable. FUSE passes the flags of a direct write to its daemon instead of
/// sending a sync, and virtiofsd ignores these flags.
pub fn honours_write_flags(file: &File) -> bool {
    file_system(file).is_some_and(|system| system != FUSE)
}

/// ZFS accepts a reservation without keeping the space, and Btrfs may need more space than it has reserved.
pub fn keeps_reservations(file: &File) -> bool {
    file_system(file).is_some_and(|system| !matches!(system, ZFS | BTRFS))
}

/// Whether the inode keeps a failed writeback for the next sync. Network and FUSE file systems may report the failure
/// only to `close`.
pub fn keeps_write_errors(file: &File) -> bool {
    matches!(file_system(file), Some(EXT4 | XFS | BTRFS | TMPFS | OVERLAYFS))
}

/// Writes and syncs in one system call. Returns the number of bytes written.
#[inline]
pub fn write_durably(file: &File, bytes: &[u8], position: u64) -> io::Result<usize> {
    retry_on_intr(|| pwritev2(file, &[IoSlice::new(bytes)], position, ReadWriteFlags::DSYNC)).map_err(convert)
}

/// Writes the file's dirty pages and waits for them, without a commit of the file system. A later sync does not report
/// the errors of this call again.
pub fn write_back(file: &File) -> io::Result<()> {
    // On a network or FUSE file system, the errors that are ignored below could be failed writes.
    if !keeps_write_errors(file) {
        return Ok(());
    }
    if kernel_sync_file_range(file.as_raw_fd(), 0, 0, WRITE_AND_WAIT) == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match Errno::from_io_error(&error) {
        // Some sandboxes lack or forbid the call. The sync then writes the pages.
        Some(Errno::NOSYS | Errno::PERM | Errno::OPNOTSUPP) => Ok(()),
        _ => Err(error),
    }
}

/// Reads from the page cache. `None` if the read might have to wait for the disk.
#[inline]
pub fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
    unless_blocking(|| preadv2(file, &mut [IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT))
}

/// Like [`read_cached`], into new memory that is not zeroed first.
pub fn read_cached_to_vec(file: &File, size: usize, position: u64) -> io::Result<Option<Vec<u8>>> {
    let mut bytes: Vec<u8> = Vec::with_capacity(size);
    let target = libc::iovec {
        iov_base: bytes.as_mut_ptr().cast(),
        iov_len: size,
    };
    let position = position.try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
    #[allow(unsafe_code, reason = "rustix's `preadv2` takes only initialised memory")]
    let read = || {
        // SAFETY: `target` describes memory that `bytes` owns.
        let count = unsafe { libc::preadv2(file.as_raw_fd(), &raw const target, 1, position, libc::RWF_NOWAIT) };
        let failure = |_| Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO);
        let count = usize::try_from(count).map_err(failure)?;
        // SAFETY: the kernel has written `count` bytes, which is at most `size`.
        unsafe { bytes.set_len(count) };
        Ok(count)
    };
    Ok(unless_blocking(read)?.map(|_| bytes))
}

fn unless_blocking(read: impl FnMut() -> Result<usize, Errno>) -> io::Result<Option<usize>> {
    match retry_on_intr(read) {
        Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(None),
        read => Ok(Some(read?)),
    }
}

/// Advises the kernel to drop these bytes from the page cache.
pub fn drop_cached(file: &File, bytes: Range<u64>) {
    // A missing length would mean the rest of the file.
    if let Some(length) = NonZeroU64::new(bytes.end.saturating_sub(bytes.start)) {
        let _ = fadvise(file, bytes.start, Some(length), Advice::DontNeed);
    }
}

/// Reserves disk space without changing the file's size.
pub fn reserve(file: &File, bytes: Range<u64>) -> io::Result<()> {
    fallocate(file, FallocateFlags::KEEP_SIZE, bytes.start, bytes.end - bytes.start).map_err(convert)
}

/// Grows the file to at least `size` bytes, all of which have disk space.
pub fn allocate(file: &File, size: u64) -> io::Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, size).map_err(convert)
}

/// Writes back all dirty pages of the file's file system, if possible.
pub fn finish_writeback(file: &File) {
    let _ = rustix::fs::syncfs(file);
}

fn link_to(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn file_system(file: &File) -> Option<u32> {
    Some(fstatfs(file).ok()?.f_type as u32)
}

fn convert(error: Errno) -> io::Error {
    match error {
        Errno::OPNOTSUPP | Errno::NOSYS => io::ErrorKind::Unsupported.into(),
        other => other.into(),
    }
}
