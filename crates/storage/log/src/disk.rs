//! The interface to a disk: files, directories, and the calls that make them durable.
//!
//! This crate uses disks only through [`Disk`] and [`DiskFile`], so that the same log runs on a real file system
//! ([`RealDisk`]) and on a simulated one ([`SimDisk`]). Calls block; the caller chooses a thread that may wait.
//!
//! ```text
//!   write_at ──► written (seen by every reader of this machine; a power cut may lose or tear it)
//!                   │ sync_data returned Ok
//!                   ▼
//!                flushed (survives a power cut, if the directory entry does)
//!   open(New) ──► entry ── sync_dir(parent) returned Ok ──► the entry survives a power cut
//! ```

use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use klamm_types::Timestamp;

pub(crate) mod buffer;
mod direct;
mod pool;
mod real;
mod shortage;
pub mod sim;
mod unreadable;

pub use pool::PooledDisk;
pub use real::RealDisk;
pub use shortage::is_shortage;
pub use sim::SimDisk;
pub use unreadable::read_checked_file;
pub(crate) use unreadable::{Source, is_unreadable, read_around_errors};

/// The alignment of direct writes, and the unit in which file systems allocate space.
pub(crate) const BLOCK: usize = 4096;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// It must exist; writes are refused.
    Read,
    /// It must exist.
    Write,
    /// It is created if it does not exist, and keeps its bytes if it does.
    Create,
    /// It is created; an existing file of that name is an error (`AlreadyExists`).
    New,
}

/// What a directory entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    File,
    Directory,
}

/// How large a file system is, and how much of it an ordinary user can still write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub capacity: u64,
    pub available: u64,
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryEntry {
    pub name: String,
    pub kind: EntryKind,
}

/// A file system. Paths are used as given.
///
/// After an error the operation may or may not have happened, except for `NotFound` and `AlreadyExists`.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Opens a file. MUST NOT truncate it. A new file is durable only after [`Disk::sync_dir`] of its parent.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file for [`DiskFile::write_durably`], past the system's cache where the system allows. Waits until
    /// nobody else has it open in this way, and until the writes of a process that was killed have ended.
    fn open_direct(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path, OpenMode::Write)
    }

    /// Renames an entry, atomically replacing a file of that name. MUST NOT be visible half done, not even after a
    /// power cut; durable only after `sync_dir` of the parents.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Open handles keep working. Durable only after `sync_dir` of the parent.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Whether the path is the only name of its file: it is not a symbolic link, and the file has no other hard links
    /// (which some backups create).
    fn is_sole_name(&self, path: &Path) -> io::Result<bool>;

    /// Gives a file a second name, which no file may have yet. Not every file system can.
    fn link(&self, _path: &Path, _other: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// When a file was last changed. A disk without a clock does not know.
    fn modified(&self, _path: &Path) -> io::Result<Timestamp> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_modified(&self, _path: &Path, _time: Timestamp) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Removes an empty directory. MUST fail if something is in it.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory, whose parent must exist. An existing directory is an error (`AlreadyExists`).
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// The entries of a directory, sorted by name. Names that are not UTF-8 are left out: Klamm never creates them.
    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>>;

    /// Whether a directory exists. A disk that can run out of descriptors MUST NOT need one for this.
    fn has_dir(&self, path: &Path) -> bool {
        self.list(path).is_ok()
    }

    /// Makes the entries of a directory durable. MUST NOT return before they are.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// The space of the file system on which `path` lies, in bytes.
    fn space(&self, path: &Path) -> io::Result<Space>;
}

/// An open file, which threads may share: no method uses a shared file position.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Opens the file again if its descriptor was closed to make room for others.
    fn ensure_open(&self) -> io::Result<()> {
        Ok(())
    }

    /// Writes all buffers, one after another, from `position` on, in one system call where the system allows.
    /// After an error any part may have been written. MUST NOT report `Interrupted`.
    fn write_at(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Like [`DiskFile::write_at`], for bytes that nobody is expected to read soon. Bypasses the page cache where the
    /// system allows, and then waits for the device.
    fn write_uncached(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.write_at(buffers, position)
    }

    /// Reserves disk space, so that writing these bytes cannot fail on a full disk. The length stays as it is, and
    /// [`DiskFile::set_size`] frees the space beyond it. `Unsupported` if the file system cannot promise this.
    fn reserve(&self, _bytes: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Overwrites existing bytes; they are durable when this returns. In a file that was opened directly, the address,
    /// the length and the position MUST be multiples of 4096.
    fn write_durably(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_at(&[IoSlice::new(bytes)], position)?;
        self.sync_data()
    }

    /// The file's descriptor, if the system can write to it while the caller goes on.
    fn direct(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Fills `buffer` from `position` on and returns the bytes read; fewer than asked for only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Like [`DiskFile::read_at`], but MUST NOT wait for the device: `None` if it would have to. May read less than
    /// requested if only the first part is in memory.
    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>>;

    /// Like [`DiskFile::read_at`], but asks the device even for cached bytes, where the system allows.
    fn read_uncached(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buffer, position)
    }

    /// Like [`DiskFile::read_at`], into new memory. A real file does not zero that memory first.
    fn read_to_vec(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; size];
        let count = self.read_at(&mut bytes, position)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// The same for [`DiskFile::read_at_nowait`].
    fn read_to_vec_nowait(&self, size: usize, position: u64) -> io::Result<Option<Vec<u8>>> {
        let mut bytes = vec![0; size];
        let count = self.read_at_nowait(&mut bytes, position)?;
        bytes.truncate(count.unwrap_or(0));
        Ok(count.map(|_| bytes))
    }

    /// Lets the system take these bytes out of its page cache. It is a hint: bytes that are not synced stay there.
    fn drop_cached(&self, _bytes: Range<u64>) {}

    /// The length in bytes.
    fn size(&self) -> io::Result<u64>;

    /// Truncates the file or extends it with zeros. Durable only after [`DiskFile::sync_data`].
    fn set_size(&self, size: u64) -> io::Result<()>;

    /// Extends the file to `size` with zeros and reserves their disk space, so that overwriting them never fails on a
    /// full disk.
    fn allocate(&self, size: u64) -> io::Result<()>;

    /// Sends the changed pages to the device and waits for them, without making anything durable. An error counts as a
    /// failed [`DiskFile::sync_data`], because the system does not report it again.
    fn write_back(&self) -> io::Result<()> {
        Ok(())
    }

    /// Makes the bytes and the length durable. MUST NOT return before they are. After an error the caller MUST NOT
    /// retry and trust a later success: the operating system may have dropped the unwritten pages.
    fn sync_data(&self) -> io::Result<()>;
}

/// Replaces the file at `path` with `bytes`. After a power cut it holds either the old or the new bytes, never a
/// mixture. Durable when it returns.
pub fn write_atomically(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(disk, path, bytes, Durability::Flushed)?;
    match path.parent() {
        Some(parent) => disk.sync_dir(parent),
        None => Ok(()),
    }
}

/// Like [`write_atomically`], for caches with a checksum: nothing is flushed, so a power cut may leave the old bytes,
/// the new ones or garbage.
pub fn write_cache(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(disk, path, bytes, Durability::Written)
}

/// Like [`write_cache`], but a power cut leaves the old bytes or the new ones.
pub(crate) fn write_synced_cache(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(disk, path, bytes, Durability::Flushed)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    Written,
    Flushed,
}

fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(TEMPORARY_SUFFIX);
    let temporary = Path::new(&name);
    let file = disk.open(temporary, OpenMode::Create)?;
    file.set_size(0)?;
    file.write_at(&[IoSlice::new(bytes)], 0)?;
    if durability == Durability::Flushed {
        file.sync_data()?;
    }
    disk.rename(temporary, path)
}

/// The suffix that [`write_atomically`] gives a file until it is complete. Such files can be removed at start-up.
pub const TEMPORARY_SUFFIX: &str = ".tmp";

/// The largest file that [`read_small`] reads. Klamm's own small files are never larger.
const SMALL_FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads a whole small file; `None` if it does not exist.
pub fn read_small(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let size = file.size()?;
    if size > SMALL_FILE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the file is too large"));
    }
    file.read_to_vec(size as usize, 0).map(Some)
}

/// Removes a file if it exists.
pub fn remove_if_present(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    or_absent(disk.remove_file(path))
}

/// Like [`remove_if_present`], but piece by piece if the file is large. No reader may use it any more. `rest` is called
/// after each piece.
pub(crate) fn remove_if_present_in_pieces(
    disk: &dyn Disk,
    path: &Path,
    piece: u64,
    rest: &mut dyn FnMut(),
) -> io::Result<()> {
    or_absent(remove_in_pieces(disk, path, piece, rest))
}

fn or_absent(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Files are removed in pieces of this many bytes. A file system that tells the device to discard them holds up
/// others for about half a millisecond a MiB.
pub(crate) const PIECE_BYTES: u64 = 4 << 20;
/// A smaller file, or the rest of a file, counts as a piece if it exceeds the piece's size divided by this. Hundreds of
/// such files hold up the disk as long as one large file.
const PIECE_DIVISOR: u64 = 16;

/// Removes a file piece by piece, from its end, and calls `rest` after each piece. A file system that frees gigabytes
/// at once delays every sync meanwhile, above all if it tells the device to discard them. Open handles see the file
/// shrink.
fn remove_in_pieces(disk: &dyn Disk, path: &Path, piece: u64, rest: &mut dyn FnMut()) -> io::Result<()> {
    // A file that cannot be truncated can still be removed. One that has another name must not be truncated.
    if disk.is_sole_name(path).unwrap_or(false)
        && let Ok(file) = disk.open(path, OpenMode::Write)
    {
        let mut size = file.size().unwrap_or(0);
        while size > piece / PIECE_DIVISOR {
            size = size.saturating_sub(piece);
            if file.set_size(size).and_then(|()| file.sync_data()).is_err() {
                break;
            }
            rest();
        }
    }
    disk.remove_file(path)
}

/// Removes a directory with everything in it. Durable after `sync_dir` of the parent. `rest` is called after each piece
/// of a large file, so that the caller can pause and leave the disk to others.
pub fn remove_dir_all(disk: &dyn Disk, path: &Path, rest: &mut dyn FnMut()) -> io::Result<()> {
    // A worklist instead of recursion, because the depth of the tree is not known.
    let mut pending = vec![(path.to_owned(), false)];
    while let Some((directory, emptied)) = pending.pop() {
        if emptied {
            disk.remove_dir(&directory)?;
            continue;
        }
        pending.push((directory.clone(), true));
        for entry in disk.list(&directory)? {
            let inner = directory.join(&entry.name);
            match entry.kind {
                EntryKind::File => remove_in_pieces(disk, &inner, PIECE_BYTES, rest)?,
                EntryKind::Directory => pending.push((inner, false)),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_removed_in_pieces() {
        let disk = SimDisk::new();
        let path = Path::new("/large");
        for (size, expected) in [(350, &[250, 150, 50, 0][..]), (105, &[5]), (7, &[0]), (6, &[])] {
            let file = disk.open(path, OpenMode::New).unwrap();
            file.set_size(size).unwrap();
            let mut sizes = Vec::new();
            remove_in_pieces(&disk, path, 100, &mut || sizes.push(file.size().unwrap())).unwrap();
            assert_eq!(sizes, expected);
            let gone = disk.open(path, OpenMode::Read).unwrap_err();
            assert_eq!(gone.kind(), io::ErrorKind::NotFound);
        }
    }

    #[test]
    fn what_has_another_name_keeps_its_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let [file, backup, link] = ["file", "backup", "link"].map(|name| dir.path().join(name));
        let keeps = |removed: &Path| {
            remove_in_pieces(&RealDisk, removed, 10, &mut || panic!("nothing is cut")).unwrap();
            assert_eq!(std::fs::read(&backup).unwrap(), [7; 35]);
        };
        std::fs::write(&file, [7; 35]).unwrap();
        std::fs::hard_link(&file, &backup).unwrap();
        keeps(&file);
        std::os::unix::fs::symlink(&backup, &link).unwrap();
        keeps(&link);
        let mut cuts = 0;
        remove_in_pieces(&RealDisk, &backup, 10, &mut || cuts += 1).unwrap();
        assert_eq!((cuts, std::fs::read_dir(dir.path()).unwrap().count()), (4, 0));
    }
}
