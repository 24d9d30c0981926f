//! A simulated disk that a test can make hang.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use klamm_log::{DirectoryEntry, Disk, DiskFile, OpenMode, SimDisk, Space};
use parking_lot::RwLock;
use tokio::sync::watch;

#[derive(Debug)]
pub struct Gated<T> {
    pub inner: T,
    /// Writes wait while somebody holds this gate.
    pub gate: Arc<RwLock<()>>,
    /// Syncs of segments wait while somebody holds this gate.
    pub sync_gate: Arc<RwLock<()>>,
    /// Changes when a folder has moved or gone, when a sync begins, and when the broker measures the free space.
    pub used: watch::Sender<()>,
}

impl Gated<SimDisk> {
    pub fn new(inner: SimDisk) -> Arc<Gated<SimDisk>> {
        let (gate, sync_gate, used) = Default::default();
        Arc::new(Gated {
            inner,
            gate,
            sync_gate,
            used,
        })
    }
}

impl<T> Gated<T> {
    fn announce<O>(&self, outcome: O) -> O {
        self.used.send_replace(());
        outcome
    }
}

impl Disk for Gated<SimDisk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let (inner, gate) = (self.inner.open(path, mode)?, Arc::clone(&self.gate));
        let used = self.used.clone();
        let is_segment = path.extension().is_some_and(|extension| extension == "log");
        let sync_gate = if is_segment {
            Arc::clone(&self.sync_gate)
        } else {
            Arc::default()
        };
        Ok(Arc::new(Gated {
            inner,
            gate,
            sync_gate,
            used,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.announce(self.inner.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn is_sole_name(&self, path: &Path) -> io::Result<bool> {
        self.inner.is_sole_name(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.announce(self.inner.remove_dir(path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.inner.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.announce(self.inner.space(path))
    }
}

impl DiskFile for Gated<Arc<dyn DiskFile>> {
    fn write_at(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        drop(self.gate.read());
        self.inner.write_at(buffers, position)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, position)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.inner.read_at_nowait(buffer, position)
    }

    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.inner.set_size(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        self.inner.allocate(size)
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        self.inner.reserve(bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.announce(());
        drop(self.sync_gate.read());
        self.inner.sync_data()
    }
}
