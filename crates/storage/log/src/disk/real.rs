//! Implements the disk interface on the machine's own file system. Has no state and no cache.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use klamm_types::Timestamp;
use rustix::fs::{Advice, FallocateFlags, FlockOperation, OFlags, fadvise, fallocate, flock, statvfs};
use rustix::io::{Errno, ReadWriteFlags};

use super::shortage::of_open;
use super::{DirectoryEntry, Disk, DiskFile, EntryKind, OpenMode, Space, direct};

/// How many buffers the system accepts in one call (IOV_MAX).
const BUFFERS_MAX: usize = 1024;

const ZEROS_BYTES: usize = 1 << 20;

/// The machine's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(RealFile::open(path, mode)?))
    }

    fn open_direct(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        let direct = options
            .clone()
            .custom_flags(OFlags::DIRECT.bits().cast_signed())
            .open(path);
        let file = match direct {
            // Some file systems have no direct access.
            Err(error) if error.raw_os_error() == Some(Errno::INVAL.raw_os_error()) => options.open(path),
            opened => opened,
        };
        let file = file.map_err(of_open)?;
        lock(&file, path)?;
        Ok(Arc::new(RealFile {
            trusts_write_flags: !is_on_fuse(&file),
            direct_writer: direct::Writer::default(),
            keeps_reservations: OnceLock::new(),
            file,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn is_sole_name(&self, path: &Path) -> io::Result<bool> {
        let found = fs::symlink_metadata(path)?;
        Ok(found.is_file() && found.nlink() == 1)
    }

    fn link(&self, path: &Path, other: &Path) -> io::Result<()> {
        fs::hard_link(path, other)
    }

    fn modified(&self, path: &Path) -> io::Result<Timestamp> {
        let since = fs::metadata(path)?
            .modified()?
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Ok(Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX)))
    }

    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        let since = Duration::from_millis(u64::try_from(time.0).unwrap_or(0));
        File::open(path).map_err(of_open)?.set_modified(UNIX_EPOCH + since)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path).map_err(of_open)? {
            let entry = entry?;
            let kind = match entry.file_type()? {
                kind if kind.is_dir() => EntryKind::Directory,
                _ => EntryKind::File,
            };
            if let Ok(name) = entry.file_name().into_string() {
                entries.push(DirectoryEntry { name, kind });
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn has_dir(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path).map_err(of_open)?.sync_all()
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let found = statvfs(path)?;
        Ok(Space {
            capacity: found.f_blocks.saturating_mul(found.f_frsize),
            available: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }
}

/// Waits until nobody else has locked the file.
fn lock(file: &File, path: &Path) -> io::Result<()> {
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => return Ok(()),
        Err(Errno::WOULDBLOCK | Errno::INTR) => {}
        // Some file systems have no locks.
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "the file cannot be locked");
            return Ok(());
        }
    }
    tracing::info!(path = %path.display(), "waiting for the writes of an earlier process");
    loop {
        match flock(file, FlockOperation::LockExclusive) {
            Err(Errno::INTR) => {}
            locked => return Ok(locked?),
        }
    }
}

#[derive(Debug)]
pub(super) struct RealFile {
    pub file: File,
    /// Whether a write with `RWF_DSYNC` is durable. Only [`Disk::open_direct`] checks the file system for that.
    trusts_write_flags: bool,
    direct_writer: direct::Writer,
    keeps_reservations: OnceLock<bool>,
}

/// FUSE passes the flags of a direct write to its daemon instead of sending a sync, and virtiofsd ignores these flags.
fn is_on_fuse(file: &File) -> bool {
    const FUSE_SUPER_MAGIC: i128 = 0x6573_5546;
    // A file system that cannot be identified gets the safe treatment.
    !rustix::fs::fstatfs(file).is_ok_and(|system| i128::from(system.f_type) != FUSE_SUPER_MAGIC)
}

/// ZFS accepts a reservation without keeping the space, and Btrfs may need more space than it has reserved.
fn keeps_reservations(file: &File) -> bool {
    const COPY_ON_WRITE_MAGICS: [u32; 2] = [0x2fc1_2fc1, 0x9123_683e];
    rustix::fs::fstatfs(file).is_ok_and(|system| !COPY_ON_WRITE_MAGICS.contains(&(system.f_type as u32)))
}

impl RealFile {
    pub fn open(path: &Path, mode: OpenMode) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => &mut options,
            OpenMode::Write => options.write(true),
            OpenMode::Create => options.write(true).create(true).truncate(false),
            OpenMode::New => options.write(true).create_new(true),
        };
        Ok(RealFile {
            file: options.open(path).map_err(of_open)?,
            trusts_write_flags: true,
            direct_writer: direct::Writer::default(),
            keeps_reservations: OnceLock::new(),
        })
    }

    /// Writes the rest after the kernel took only `written` bytes of the buffers, which is rare.
    fn write_rest(&self, buffers: &[IoSlice<'_>], mut skip: usize, mut position: u64) -> io::Result<()> {
        for buffer in buffers {
            let rest = &buffer[skip.min(buffer.len())..];
            skip -= buffer.len() - rest.len();
            self.file.write_all_at(rest, position)?;
            position += rest.len() as u64;
        }
        Ok(())
    }
}

impl DiskFile for RealFile {
    fn write_at(&self, buffers: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
        for group in buffers.chunks(BUFFERS_MAX) {
            let size: usize = group.iter().map(|buffer| buffer.len()).sum();
            let written = loop {
                match rustix::io::pwritev(&self.file, group, position) {
                    Err(Errno::INTR) => {}
                    other => break other?,
                }
            };
            if written < size {
                self.write_rest(group, written, position + written as u64)?;
            }
            position += size as u64;
        }
        Ok(())
    }

    fn write_uncached(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        if self
            .direct_writer
            .write(&self.file, buffers, position, direct::reopen)?
        {
            return Ok(());
        }
        self.write_at(buffers, position)
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        if !self.keeps_reservations.get_or_init(|| keeps_reservations(&self.file)) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let length = bytes.end - bytes.start;
        match fallocate(&self.file, FallocateFlags::KEEP_SIZE, bytes.start, length) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
            reserved => Ok(reserved?),
        }
    }

    fn write_durably(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        if !self.trusts_write_flags {
            self.write_at(&[IoSlice::new(bytes)], position)?;
            return self.sync_data();
        }
        let mut written = 0;
        while written < bytes.len() {
            let rest = [IoSlice::new(&bytes[written..])];
            match rustix::io::pwritev2(&self.file, &rest, position + written as u64, ReadWriteFlags::DSYNC) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => written += count,
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                    self.write_at(&rest, position + written as u64)?;
                    return self.sync_data();
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn direct(&self) -> Option<BorrowedFd<'_>> {
        self.trusts_write_flags.then(|| self.file.as_fd())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        loop {
            let mut buffers = [IoSliceMut::new(buffer)];
            match rustix::io::preadv2(&self.file, &mut buffers, position, ReadWriteFlags::NOWAIT) {
                Ok(count) => return Ok(Some(count)),
                // Some file systems do not support this; the caller then reads on a thread that may wait.
                Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => return Ok(None),
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn drop_cached(&self, bytes: Range<u64>) {
        // Without a length it would mean the whole rest.
        if let Some(length) = NonZeroU64::new(bytes.end.saturating_sub(bytes.start)) {
            let _ = fadvise(&self.file, bytes.start, Some(length), Advice::DontNeed);
        }
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        match fallocate(&self.file, FallocateFlags::empty(), 0, size) {
            Ok(()) => Ok(()),
            // If the file system cannot reserve space, zeros are written.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                let zeros = vec![0; ZEROS_BYTES];
                for position in (self.size()?..size).step_by(ZEROS_BYTES) {
                    let length = (size - position).min(ZEROS_BYTES as u64) as usize;
                    self.file.write_all_at(&zeros[..length], position)?;
                }
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
