//! The real disk with a limit on its file descriptors. Callers may hold any number of files.
//!
//! At the limit, opening a file *evicts* one that has not been used lately: its descriptor is closed, and its next use
//! opens it again. An evicted file behaves like an open one:
//! * It survives a rename or a removal, because these operations first reopen the evicted files that they affect.
//! * Its next sync reports a failed writeback. Linux keeps an unreported error in the inode, and a memory mapping keeps
//!   the inode without a descriptor. Where that does not suffice, the file is synced before it is closed.
//!
//! Files that are in a system call or have no name are not evicted, so the limit can be exceeded by that many.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use klamm_types::Timestamp;
use memmap2::{MmapOptions, MmapRaw};
use parking_lot::{Mutex, RwLock};

use super::real::RealFile;
use super::shortage::{is_shortage, of_open};
use super::{DirectoryEntry, Disk, DiskFile, OpenMode, RealDisk, Space};

/// A quarter of Linux's default `vm.max_map_count`.
const MAPPINGS_MAX: u64 = 16_384;
/// How many other files an open evicts if the whole process has run out of descriptors.
const SHORTAGE_EVICTIONS_MAX: usize = 8;

static EVICTIONS: AtomicU64 = AtomicU64::new(0);
static MAPPINGS: AtomicU64 = AtomicU64::new(0);

/// The machine's file system. While its files are held, they MUST be renamed and removed only through this disk.
#[derive(Debug)]
pub struct PooledDisk(Arc<Pool>);

#[derive(Debug, Default)]
struct Pool {
    descriptors_max: usize,
    next_id: AtomicU64,
    /// Renames and removals share this lock. An eviction takes it exclusively, before the file's own lock.
    names: RwLock<()>,
    /// Never held while the disk is used, or while another lock is taken.
    files: Mutex<Files>,
}

#[derive(Debug, Default)]
struct Files {
    open: BTreeMap<u64, Weak<PooledFile>>,
    evicted: BTreeMap<(PathBuf, u64), Weak<PooledFile>>,
    /// The clock algorithm continues at this id.
    hand: u64,
}

#[derive(Debug)]
struct PooledFile {
    pool: Arc<Pool>,
    id: u64,
    /// The mode for reopening.
    mode: OpenMode,
    state: Mutex<State>,
    was_used: AtomicBool,
    is_dirty: AtomicBool,
    /// The error of an eviction's sync, which the owner's next sync returns. Locked during the eviction's sync.
    sync_error: Mutex<Option<io::Error>>,
}

#[derive(Debug)]
enum State {
    Open(Arc<RealFile>),
    Evicted {
        path: PathBuf,
        inode: (u64, u64),
        _pin: Option<InodePin>,
    },
}

/// Keeps a file's inode in the kernel's cache. The mapping is never accessed.
#[derive(Debug)]
struct InodePin {
    _mapping: MmapRaw,
}

impl InodePin {
    fn of(file: &File) -> Option<InodePin> {
        if !klamm_os::file::keeps_write_errors(file) || MAPPINGS.load(Ordering::Relaxed) >= MAPPINGS_MAX {
            return None;
        }
        let mapping = MmapOptions::new().len(1).map_raw_read_only(file).ok()?;
        MAPPINGS.fetch_add(1, Ordering::Relaxed);
        Some(InodePin { _mapping: mapping })
    }
}

impl Drop for InodePin {
    fn drop(&mut self) {
        MAPPINGS.fetch_sub(1, Ordering::Relaxed);
    }
}

impl PooledDisk {
    pub fn new(descriptors_max: usize) -> PooledDisk {
        PooledDisk(Arc::new(Pool {
            descriptors_max,
            ..Pool::default()
        }))
    }

    /// How many files all disks of this process have evicted.
    pub fn evictions() -> u64 {
        EVICTIONS.load(Ordering::Relaxed)
    }
}

impl Pool {
    /// Makes room for one descriptor, and calls `open`.
    fn with_room<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        while self.open_count() >= self.descriptors_max && self.evict_one() {}
        for _ in 0..SHORTAGE_EVICTIONS_MAX {
            match open() {
                Err(error) if is_shortage(&error) && self.evict_one() => {}
                outcome => return outcome,
            }
        }
        open()
    }

    fn open_count(&self) -> usize {
        self.files.lock().open.len()
    }

    /// Returns false if no file can be evicted.
    fn evict_one(&self) -> bool {
        let mut candidates = (0..2 * self.open_count()).filter_map(|_| self.next_candidate());
        candidates.any(|file| !file.was_used.swap(false, Ordering::Relaxed) && file.evict().is_some())
    }

    fn next_candidate(&self) -> Option<Arc<PooledFile>> {
        let Files { open, hand, .. } = &mut *self.files.lock();
        let (id, file) = open.range(*hand..).next().or(open.first_key_value())?;
        *hand = id + 1;
        file.upgrade()
    }

    /// Runs an operation that takes these paths away from the files at or below them.
    fn change_names(&self, paths: &[&Path], change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _names = self.with_room(|| {
            let names = self.names.read();
            for file in paths.iter().flat_map(|path| self.evicted_below(path)) {
                file.reopen()?;
            }
            Ok(names)
        })?;
        change()
    }

    fn evicted_below(&self, path: &Path) -> Vec<Arc<PooledFile>> {
        if self.files.lock().evicted.is_empty() {
            return Vec::new();
        }
        let Ok(path) = fs::canonicalize(path) else {
            return Vec::new();
        };
        let files = self.files.lock();
        let later = files.evicted.range((path.clone(), 0)..);
        let below = later.take_while(|((other, _), _)| other.starts_with(&path));
        below.filter_map(|(_, file)| file.upgrade()).collect()
    }
}

impl PooledFile {
    /// The open file, which is not evicted while the caller holds it.
    fn get(&self) -> io::Result<Arc<RealFile>> {
        self.was_used.store(true, Ordering::Relaxed);
        self.if_open().map_or_else(|| self.pool.with_room(|| self.reopen()), Ok)
    }

    fn if_open(&self) -> Option<Arc<RealFile>> {
        match &*self.state.lock() {
            State::Open(real) => Some(Arc::clone(real)),
            State::Evicted { .. } => None,
        }
    }

    fn reopen(&self) -> io::Result<Arc<RealFile>> {
        let mut state = self.state.lock();
        let (path, inode) = match &*state {
            State::Open(real) => return Ok(Arc::clone(real)),
            State::Evicted { path, inode, .. } => (path.clone(), *inode),
        };
        let real = Arc::new(RealFile::open(&path, self.mode)?);
        if inode_of(&real.file.metadata()?) != inode {
            return Err(io::Error::other("another program has replaced the file"));
        }
        *state = State::Open(Arc::clone(&real));
        let mut files = self.pool.files.lock();
        let entry = files.evicted.remove(&(path, self.id));
        files.open.extend(entry.map(|file| (self.id, file)));
        Ok(real)
    }

    /// Returns `None` if the file has to stay open.
    fn evict(&self) -> Option<()> {
        let real = self.if_open().filter(|real| Arc::strong_count(real) == 2)?;
        let pin = self.protect_writes(&real);
        let _names = self.pool.names.write();
        let mut state = self.state.lock();
        drop(real);
        let State::Open(real) = &mut *state else { return None };
        let file = &Arc::get_mut(real)?.file;
        if pin.is_none() && self.is_dirty.load(Ordering::SeqCst) {
            return None;
        }
        let path = klamm_os::file::path_of(file).ok()?;
        let inode = inode_of(&file.metadata().ok()?);
        if inode_of(&fs::metadata(&path).ok()?) != inode {
            return None;
        }
        *state = State::Evicted {
            path: path.clone(),
            inode,
            _pin: pin,
        };
        let mut files = self.pool.files.lock();
        let entry = files.open.remove(&self.id);
        files.evicted.extend(entry.map(|file| ((path, self.id), file)));
        drop(files);
        if EVICTIONS.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::warn!(
                "the logs need more files than may be open, which slows them down; raise the limit (ulimit -Hn)"
            );
        }
        Some(())
    }

    /// Makes sure that closing the descriptor cannot hide a failed write.
    fn protect_writes(&self, real: &RealFile) -> Option<InodePin> {
        if !self.is_dirty.load(Ordering::SeqCst) {
            return None;
        }
        let pin = InodePin::of(&real.file);
        if pin.is_none() {
            let mut sync_error = self.sync_error.lock();
            self.is_dirty.store(false, Ordering::SeqCst);
            if let Err(error) = real.sync_data() {
                *sync_error = Some(error);
            }
        }
        pin
    }

    fn modify(&self, change: impl FnOnce(&RealFile) -> io::Result<()>) -> io::Result<()> {
        let real = self.get()?;
        let outcome = change(&real);
        self.is_dirty.store(true, Ordering::SeqCst);
        outcome
    }
}

impl Drop for PooledFile {
    fn drop(&mut self) {
        let mut files = self.pool.files.lock();
        match self.state.get_mut() {
            State::Open(_) => files.open.remove(&self.id),
            State::Evicted { path, .. } => files.evicted.remove(&(std::mem::take(path), self.id)),
        };
    }
}

fn inode_of(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl Disk for PooledDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let real = self.0.with_room(|| RealFile::open(path, mode))?;
        let file = Arc::new(PooledFile {
            pool: Arc::clone(&self.0),
            id: self.0.next_id.fetch_add(1, Ordering::Relaxed),
            mode: if mode == OpenMode::Read { mode } else { OpenMode::Write },
            state: Mutex::new(State::Open(Arc::new(real))),
            was_used: AtomicBool::new(true),
            is_dirty: AtomicBool::new(false),
            sync_error: Mutex::default(),
        });
        self.0.files.lock().open.insert(file.id, Arc::downgrade(&file));
        Ok(file)
    }

    /// The file holds a lock, so it is never evicted.
    fn open_direct(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.0.with_room(|| RealDisk.open_direct(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.change_names(&[from, to], || RealDisk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.change_names(&[path], || RealDisk.remove_file(path))
    }

    fn is_sole_name(&self, path: &Path) -> io::Result<bool> {
        RealDisk.is_sole_name(path)
    }

    fn link(&self, path: &Path, other: &Path) -> io::Result<()> {
        RealDisk.link(path, other)
    }

    fn modified(&self, path: &Path) -> io::Result<Timestamp> {
        RealDisk.modified(path)
    }

    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        self.0.with_room(|| RealDisk.set_modified(path, time))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.0.with_room(|| RealDisk.list(path))
    }

    fn has_dir(&self, path: &Path) -> bool {
        RealDisk.has_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        klamm_os::slow_disk::wait();
        self.0.with_room(|| File::open(path).map_err(of_open))?.sync_all()
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }
}

impl DiskFile for PooledFile {
    fn ensure_open(&self) -> io::Result<()> {
        self.get().map(drop)
    }

    fn write_at(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.modify(|real| real.write_at(buffers, position))
    }

    fn write_uncached(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.modify(|real| real.write_uncached(buffers, position))
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        self.get()?.reserve(bytes)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.get()?.read_at(buffer, position)
    }

    fn read_uncached(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.get()?.read_uncached(buffer, position)
    }

    /// Reopening a file may wait for the disk.
    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.was_used.store(true, Ordering::Relaxed);
        self.if_open()
            .map_or(Ok(None), |real| real.read_at_nowait(buffer, position))
    }

    fn read_to_vec(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        self.get()?.read_to_vec(size, position)
    }

    fn read_to_vec_nowait(&self, size: usize, position: u64) -> io::Result<Option<Vec<u8>>> {
        self.was_used.store(true, Ordering::Relaxed);
        self.if_open()
            .map_or(Ok(None), |real| real.read_to_vec_nowait(size, position))
    }

    fn drop_cached(&self, bytes: Range<u64>) {
        if let Some(real) = self.if_open() {
            real.drop_cached(bytes);
        }
    }

    fn size(&self) -> io::Result<u64> {
        self.get()?.size()
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.modify(|real| real.set_size(size))
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        self.modify(|real| real.allocate(size))
    }

    fn write_back(&self) -> io::Result<()> {
        self.get()?.write_back()
    }

    fn sync_data(&self) -> io::Result<()> {
        let real = self.get()?;
        self.is_dirty.store(false, Ordering::SeqCst);
        real.sync_data()?;
        self.sync_error.lock().take().map_or(Ok(()), Err)
    }
}
