//! Implements the disk interface on the machine's own file system. Has no state and no cache.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use klamm_os::file as os;
use klamm_types::Timestamp;
use rustix::buffer::spare_capacity;
use rustix::fs::{FlockOperation, flock, statvfs};
use rustix::io::{Errno, pread, retry_on_intr};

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
        let file = match os::open_direct(path) {
            Err(error) if is_unsupported(&error) => OpenOptions::new().read(true).write(true).open(path),
            opened => opened,
        };
        let file = file.map_err(of_open)?;
        lock(&file, path)?;
        Ok(Arc::new(RealFile {
            trusts_write_flags: os::honours_write_flags(&file),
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
        klamm_os::slow_disk::wait();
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

fn is_unsupported(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported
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
            .write(&self.file, buffers, position, os::reopen_direct)?
        {
            return Ok(());
        }
        self.write_at(buffers, position)
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        if !self
            .keeps_reservations
            .get_or_init(|| os::keeps_reservations(&self.file))
        {
            return Err(io::ErrorKind::Unsupported.into());
        }
        os::reserve(&self.file, bytes)
    }

    fn write_durably(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        if !self.trusts_write_flags {
            self.write_at(&[IoSlice::new(bytes)], position)?;
            return self.sync_data();
        }
        klamm_os::slow_disk::wait();
        let mut written = 0;
        while written < bytes.len() {
            let rest = &bytes[written..];
            match os::write_durably(&self.file, rest, position + written as u64) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => written += count,
                Err(error) if is_unsupported(&error) => {
                    self.write_at(&[IoSlice::new(rest)], position + written as u64)?;
                    return self.sync_data();
                }
                Err(error) => return Err(error),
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

    fn read_uncached(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match os::reopen_direct(&self.file).map(|file| direct::read(&file, buffer, position)) {
            Ok(Ok(count)) => return Ok(count),
            // `InvalidInput` means that the device needs a larger alignment.
            Ok(Err(error)) if error.kind() != io::ErrorKind::InvalidInput => return Err(error),
            _ => {}
        }
        self.drop_cached(position..position + buffer.len() as u64);
        self.read_at(buffer, position)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        os::read_cached(&self.file, buffer, position)
    }

    fn read_to_vec(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(size);
        while bytes.len() < size {
            let position = position + bytes.len() as u64;
            if retry_on_intr(|| pread(&self.file, spare_capacity(&mut bytes), position))? == 0 {
                break;
            }
        }
        bytes.truncate(size);
        Ok(bytes)
    }

    fn read_to_vec_nowait(&self, size: usize, position: u64) -> io::Result<Option<Vec<u8>>> {
        os::read_cached_to_vec(&self.file, size, position)
    }

    fn drop_cached(&self, bytes: Range<u64>) {
        os::drop_cached(&self.file, bytes);
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        match os::allocate(&self.file, size) {
            // If the file system cannot reserve space, zeros are written.
            Err(error) if is_unsupported(&error) => {
                let zeros = vec![0; ZEROS_BYTES];
                for position in (self.size()?..size).step_by(ZEROS_BYTES) {
                    let length = (size - position).min(ZEROS_BYTES as u64) as usize;
                    self.file.write_all_at(&zeros[..length], position)?;
                }
                Ok(())
            }
            allocated => allocated,
        }
    }

    fn write_back(&self) -> io::Result<()> {
        os::write_back(&self.file)
    }

    fn sync_data(&self) -> io::Result<()> {
        klamm_os::slow_disk::wait();
        self.file.sync_data()
    }
}
