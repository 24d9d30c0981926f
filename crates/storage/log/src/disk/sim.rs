//! A disk in memory that simulates the faults of real disks, but only on request: it loses, tears and keeps unflushed
//! writes at a power cut, forgets directory changes that were not synced, flips bits, fails and fills up.
//!
//! It is deterministic: it has no clock and draws no random numbers; the caller makes all random choices. Its whole
//! state is a value, [`SimState`], that can be copied and restored. Speed is not simulated.

mod faults;
mod state;

use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use faults::{Effect, Fault, Operation};
pub use state::SimState;

use self::faults::{Verdict, enospc};
use self::state::{FileChange, FileNode, Node, NodeId};
use super::{DirectoryEntry, Disk, DiskFile, EntryKind, OpenMode, Space};

/// A handle to a simulated disk. Copies of the handle are the same disk.
#[derive(Clone, Default)]
pub struct SimDisk {
    state: Arc<Mutex<SimState>>,
}

/// Whether files are in the page cache of the simulated machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PageCache {
    /// Reads never wait.
    #[default]
    Warm,
    /// Reads that must not wait return nothing.
    Cold,
}

impl SimDisk {
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    /// A disk with the content of `state`. Files that were open when the state was taken are closed.
    pub fn from_state(mut state: SimState) -> SimDisk {
        state.close_handles();
        SimDisk {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// A copy of the disk's content and its planned faults.
    pub fn state(&self) -> SimState {
        self.state.lock().clone()
    }

    /// Cuts the power and restarts the machine. `choose` decides which unsynced changes survive: it gets a count `n`
    /// and returns a number below it. All open files are closed, and faults end.
    pub fn crash(&self, choose: &mut dyn FnMut(u64) -> u64) {
        self.state.lock().crash(choose);
    }

    /// Simulates the death of the process while the machine keeps running: open files are closed and nothing else
    /// happens.
    pub fn kill(&self) {
        self.state.lock().close_handles();
    }

    /// Plans a fault.
    pub fn inject(&self, fault: Fault) {
        self.state.lock().faults.push(fault);
    }

    /// Removes and returns all faults that have not happened yet; they can be injected again. A power cut that has
    /// happened lasts until [`SimDisk::crash`].
    pub fn take_faults(&self) -> Vec<Fault> {
        std::mem::take(&mut self.state.lock().faults)
    }

    /// Limits the size of all files together; `None` for no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// Whether the power has failed, so that [`SimDisk::crash`] is due.
    pub fn is_powered_off(&self) -> bool {
        self.state.lock().powered_off
    }

    pub fn set_page_cache(&self, page_cache: PageCache) {
        self.state.lock().page_cache = page_cache;
    }

    /// The number of operations so far, which [`Fault::skip`] counts if a fault names neither operation nor path.
    pub fn operations_count(&self) -> u64 {
        self.state.lock().operations_count
    }

    /// The size of a file, `None` if there is none.
    pub fn file_size(&self, path: &Path) -> Option<u64> {
        let state = self.state.lock();
        let id = state.resolve(path).ok()?;
        state.file(id).ok().map(|file| file.bytes.len() as u64)
    }

    /// The bytes of a file that were last dropped from the page cache, `None` if there is no such file.
    pub fn dropped_from_cache(&self, path: &Path) -> Option<Range<u64>> {
        let state = self.state.lock();
        let id = state.resolve(path).ok()?;
        state.file(id).ok().map(|file| file.dropped.clone())
    }

    /// Flips one bit of a file, in its durable content too. Returns whether that bit exists.
    pub fn flip_bit(&self, path: &Path, position: u64, bit: u8) -> bool {
        self.edit_bytes(path, position, 1, |bytes| bytes[0] ^= 1 << (bit & 7))
    }

    /// Overwrites a part of a file with zeros, in its durable content too. Returns whether the whole part is inside the
    /// file.
    pub fn zero(&self, path: &Path, position: u64, size: usize) -> bool {
        self.edit_bytes(path, position, size, |bytes| bytes.fill(0))
    }

    /// Fails every read of this byte with EIO, until the byte is written again. Returns whether the file exists.
    pub fn make_unreadable(&self, path: &Path, position: u64) -> bool {
        let mut state = self.state.lock();
        let file = state.resolve(path).and_then(|id| state.file_mut(id));
        file.map(|file| file.unreadable = usize::try_from(position).ok())
            .is_ok()
    }

    fn edit_bytes(&self, path: &Path, position: u64, size: usize, edit: impl Fn(&mut [u8])) -> bool {
        let mut state = self.state.lock();
        let Ok(id) = state.resolve(path) else { return false };
        let Ok(file) = state.file_mut(id) else { return false };
        let Ok(start) = usize::try_from(position) else {
            return false;
        };
        let Some(part) = file.bytes.get_mut(start..start.saturating_add(size)) else {
            return false;
        };
        edit(part);
        if let Some(part) = file.durable.get_mut(start..start + size) {
            edit(part);
        }
        true
    }

    /// Counts an operation and changes the tree, unless a fault is due.
    fn change<T>(
        &self,
        operation: Operation,
        path: &Path,
        act: impl FnOnce(&mut SimState) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.state.lock();
        match state.begin(operation, path)? {
            Verdict::Go => act(&mut state),
            Verdict::Fail(error) => Err(error),
            // The power fails during the change: the crash decides whether it happened.
            Verdict::FailAfter { error, .. } => act(&mut state).and(Err(error)),
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let (id, boot) = self.change(Operation::Open, path, |state| {
            let id = match (state.resolve(path), mode) {
                (Ok(_), OpenMode::New) => return Err(io::ErrorKind::AlreadyExists.into()),
                (Ok(id), _) => id,
                (Err(error), OpenMode::Create | OpenMode::New) if error.kind() == io::ErrorKind::NotFound => {
                    state.create(path, Node::file())?
                }
                (Err(error), _) => return Err(error),
            };
            state.file_mut(id)?.handles += 1;
            Ok((id, state.boot))
        })?;
        Ok(Arc::new(SimFile {
            disk: self.clone(),
            path: path.to_owned(),
            id,
            boot,
            mode,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(Operation::Rename, from, |state| state.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.change(Operation::Remove, path, |state| state.remove(path, EntryKind::File))
    }

    fn is_sole_name(&self, _path: &Path) -> io::Result<bool> {
        Ok(true)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.change(Operation::Remove, path, |state| {
            state.remove(path, EntryKind::Directory)
        })
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.change(Operation::CreateDir, path, |state| match state.resolve(path) {
            Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => state.create(path, Node::directory()).map(|_| ()),
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.change(Operation::List, path, |state| state.list(path))
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let state = self.state.lock();
        let capacity = state.capacity.unwrap_or(u64::MAX);
        Ok(Space {
            capacity,
            available: capacity.saturating_sub(state.used),
        })
    }

    fn has_dir(&self, path: &Path) -> bool {
        self.state.lock().list(path).is_ok()
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        match state.begin(Operation::SyncDir, path)? {
            Verdict::Go => state.sync_dir(path),
            Verdict::Fail(error) | Verdict::FailAfter { error, .. } => Err(error),
        }
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimDisk").finish_non_exhaustive()
    }
}

/// An open file of a simulated disk.
#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    path: PathBuf,
    id: NodeId,
    /// How often the machine had restarted when the file was opened.
    boot: u64,
    mode: OpenMode,
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.disk.state.lock();
        if state.boot == self.boot
            && let Ok(file) = state.file_mut(self.id)
        {
            file.handles = file.handles.saturating_sub(1);
        }
    }
}

fn index(position: u64) -> io::Result<usize> {
    usize::try_from(position).map_err(|_| io::ErrorKind::InvalidInput.into())
}

impl SimFile {
    /// A writeback suffers the faults of a sync.
    fn send_writes(&self, is_sync: bool) -> io::Result<()> {
        let id = self.alive()?;
        let mut state = self.disk.state.lock();
        match state.begin(Operation::SyncData, &self.path)? {
            Verdict::Go if is_sync => state.file_mut(id).map(|file| file.sync()),
            Verdict::Go => Ok(()),
            // The power failed: the crash decides which of the writes are kept.
            Verdict::FailAfter { error, .. } if state.powered_off => Err(error),
            Verdict::Fail(error) | Verdict::FailAfter { error, .. } => {
                state.file_mut(id)?.forget_writes();
                Err(error)
            }
        }
    }

    /// Returns the file's id if the machine has not restarted since the file was opened.
    fn alive(&self) -> io::Result<NodeId> {
        if self.disk.state.lock().boot == self.boot {
            Ok(self.id)
        } else {
            Err(io::Error::other(format!(
                "{} was opened before the machine restarted",
                self.path.display()
            )))
        }
    }

    fn may_write(&self) -> io::Result<()> {
        match self.mode {
            OpenMode::Read => Err(io::ErrorKind::PermissionDenied.into()),
            OpenMode::Write | OpenMode::Create | OpenMode::New => Ok(()),
        }
    }
}

/// Changes a file and updates the used space.
fn change(state: &mut SimState, id: NodeId, change: FileChange) -> io::Result<()> {
    let file = state.file_mut(id)?;
    let before = file.space() as u64;
    file.unreadable.take_if(|at| match &change {
        FileChange::Write { position, bytes } => (*position..position + bytes.len()).contains(at),
        FileChange::Size(size) => *size <= *at,
    });
    file.change(change);
    let after = file.space() as u64;
    state.used = (state.used + after).saturating_sub(before);
    Ok(())
}

/// How many of `size` bytes at `position` fit on the disk.
fn room(state: &SimState, file: &FileNode, position: usize, size: usize) -> usize {
    let Some(capacity) = state.capacity else { return size };
    let free = usize::try_from(capacity.saturating_sub(state.used)).unwrap_or(usize::MAX);
    let end_max = file.space().saturating_add(free);
    size.min(end_max.saturating_sub(position))
}

impl DiskFile for SimFile {
    fn write_at(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.may_write()?;
        let id = self.alive()?;
        let mut state = self.disk.state.lock();
        let (mut keep, mut result) = match state.begin(Operation::Write, &self.path)? {
            Verdict::Go => (usize::MAX, Ok(())),
            Verdict::Fail(error) => (0, Err(error)),
            Verdict::FailAfter { error, keep } => (keep, Err(error)),
        };
        let mut bytes: Vec<u8> = buffers.iter().flat_map(|buffer| buffer.iter().copied()).collect();
        let position = index(position)?;
        let file = state.file(id)?;
        let has_its_place = position.saturating_add(bytes.len()) <= file.space();
        let is_full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
        if has_its_place && result.as_ref().is_err_and(is_full) {
            (keep, result) = (usize::MAX, Ok(()));
        }
        let fits = room(&state, file, position, bytes.len());
        if fits < bytes.len().min(keep) {
            (keep, result) = (fits, Err(enospc()));
        }
        bytes.truncate(keep);
        if !bytes.is_empty() {
            change(&mut state, id, FileChange::Write { position, bytes })?;
        }
        result
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        self.may_write()?;
        let (id, end) = (self.alive()?, index(bytes.end)?);
        let mut state = self.disk.state.lock();
        let file = state.file(id)?;
        let more = end.saturating_sub(file.space());
        if state.will_be_full(&self.path) || room(&state, file, 0, end) < end {
            return Err(enospc());
        }
        let file = state.file_mut(id)?;
        file.reserved = file.reserved.max(end);
        state.used += more as u64;
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let id = self.alive()?;
        let mut state = self.disk.state.lock();
        match state.begin(Operation::Read, &self.path)? {
            Verdict::Go => {}
            Verdict::Fail(error) | Verdict::FailAfter { error, .. } => return Err(error),
        }
        let bytes = &state.file(id)?.bytes;
        let start = index(position)?.min(bytes.len());
        let count = buffer.len().min(bytes.len() - start);
        if state
            .file(id)?
            .unreadable
            .is_some_and(|at| (start..start + count).contains(&at))
        {
            return Err(faults::eio());
        }
        buffer[..count].copy_from_slice(&bytes[start..start + count]);
        Ok(count)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        let page_cache = self.disk.state.lock().page_cache;
        match page_cache {
            PageCache::Warm => self.read_at(buffer, position).map(Some),
            PageCache::Cold => Ok(None),
        }
    }

    fn drop_cached(&self, bytes: Range<u64>) {
        if let Ok(id) = self.alive()
            && let Ok(file) = self.disk.state.lock().file_mut(id)
        {
            file.dropped = bytes;
        }
    }

    fn size(&self) -> io::Result<u64> {
        let id = self.alive()?;
        Ok(self.disk.state.lock().file(id)?.bytes.len() as u64)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.may_write()?;
        let id = self.alive()?;
        let mut state = self.disk.state.lock();
        let result = match state.begin(Operation::SetSize, &self.path)? {
            Verdict::Go => Ok(()),
            Verdict::Fail(error) => return Err(error),
            Verdict::FailAfter { error, .. } => Err(error),
        };
        change(&mut state, id, FileChange::Size(index(size)?))?;
        result
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        let start = self.size()?;
        let zeros = vec![0; index(size.saturating_sub(start))?];
        self.write_at(&[IoSlice::new(&zeros)], start)
    }

    fn write_back(&self) -> io::Result<()> {
        self.send_writes(false)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.send_writes(true)
    }
}
