//! The content of files: every change goes through to the file behind the mount, after the record of unsynced content
//! was updated.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::node::Node;
use super::unsynced::Unsynced;

/// Open files, and the unsynced changes of each file.
#[derive(Debug, Default)]
pub struct Files {
    open: RwLock<HashMap<u64, Arc<OpenFile>>>,
    last: AtomicU64,
    records: Mutex<HashMap<u64, FileRecord>>,
}

/// The record of one file, with an open handle.
#[derive(Debug)]
pub struct FileRecord {
    pub node: Arc<Node>,
    pub unsynced: Unsynced,
}

#[derive(Debug)]
pub struct OpenFile {
    pub node: Arc<Node>,
    file: File,
    /// O_SYNC or O_DSYNC: every write is synced before it returns.
    syncs_writes: bool,
}

impl Files {
    /// Opens a file and returns the handle number that the kernel will use.
    pub fn open(&self, node: Arc<Node>, for_writing: bool, syncs_writes: bool) -> io::Result<u64> {
        let file = node.open(for_writing)?;
        let open = OpenFile {
            node,
            file,
            syncs_writes,
        };
        let handle = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let mut all = self.open.write();
        all.insert(handle, Arc::new(open));
        Ok(handle)
    }

    pub fn close(&self, handle: u64) {
        self.open.write().remove(&handle);
    }

    pub fn get(&self, handle: u64) -> io::Result<Arc<OpenFile>> {
        let all = self.open.read();
        Ok(all.get(&handle).ok_or(Errno::BADF)?.clone())
    }

    pub fn read(&self, handle: u64, offset: u64, size: usize) -> io::Result<Vec<u8>> {
        let open = self.get(handle)?;
        let mut content = vec![0; size];
        let mut filled = 0;
        while filled < size {
            match open.file.read_at(&mut content[filled..], offset + filled as u64)? {
                0 => break,
                bytes => filled += bytes,
            }
        }
        content.truncate(filled);
        Ok(content)
    }

    pub fn write(&self, handle: u64, offset: u64, content: &[u8]) -> io::Result<()> {
        let open = self.get(handle)?;
        self.touch(&open.node, &open.file, offset, content.len() as u64)?;
        open.file.write_all_at(content, offset)?;
        if open.syncs_writes {
            self.sync(handle)?;
        }
        Ok(())
    }

    /// Sets a file's size.
    pub fn resize(&self, node: &Arc<Node>, size: u64) -> io::Result<()> {
        let file = node.open(true)?;
        let cut = file.metadata()?.len().saturating_sub(size);
        self.touch(node, &file, size, cut)?;
        file.set_len(size)
    }

    /// Allocates or frees space.
    pub fn allocate(&self, handle: u64, offset: u64, length: u64, mode: FallocateFlags) -> io::Result<()> {
        let open = self.get(handle)?;
        let known = FallocateFlags::KEEP_SIZE | FallocateFlags::PUNCH_HOLE | FallocateFlags::ZERO_RANGE;
        if !known.contains(mode) {
            return Err(Errno::OPNOTSUPP.into());
        }
        let keeps_content = (mode - FallocateFlags::KEEP_SIZE).is_empty();
        let touched = if keeps_content { 0 } else { length };
        self.touch(&open.node, &open.file, offset, touched)?;
        Ok(fallocate(&open.file, mode, offset, length)?)
    }

    /// Syncs a file: the disk then has all of it.
    pub fn sync(&self, handle: u64) -> io::Result<()> {
        let open = self.get(handle)?;
        {
            // The kernel never runs a write and a sync of the same file in parallel.
            let mut records = self.records.lock();
            let size = open.file.metadata()?.len();
            let record = records.get_mut(&open.node.inode);
            if record.is_some_and(|record| record.unsynced.synced(size)) {
                records.remove(&open.node.inode);
            }
        }
        open.file.sync_data()
    }

    /// A sync failed: what was unsynced by then will not be written by later syncs either.
    pub fn sync_failed(&self, handle: u64) -> io::Result<()> {
        let open = self.get(handle)?;
        if let Some(record) = self.records.lock().get_mut(&open.node.inode) {
            record.unsynced.sync_failed();
        }
        Ok(())
    }

    /// Call when a file no longer exists.
    pub fn drop_record(&self, inode: u64) {
        self.records.lock().remove(&inode);
    }

    pub fn take_records(&self) -> Vec<FileRecord> {
        self.records.lock().drain().map(|(_, record)| record).collect()
    }

    pub fn is_any_open(&self) -> bool {
        !self.open.read().is_empty()
    }

    /// Records the current content of a range before it, or the file's size, changes.
    fn touch(&self, node: &Arc<Node>, file: &File, offset: u64, length: u64) -> io::Result<()> {
        let mut records = self.records.lock();
        if !records.contains_key(&node.inode) {
            let unsynced = Unsynced::new(file.metadata()?.len());
            let node = node.clone();
            records.insert(node.inode, FileRecord { node, unsynced });
        }
        let Some(record) = records.get_mut(&node.inode) else {
            return Ok(());
        };
        record.unsynced.touch(offset, length, |start, bytes| {
            let mut content = vec![0; bytes];
            file.read_exact_at(&mut content, start)?;
            Ok(content)
        })
    }
}
