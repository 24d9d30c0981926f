//! Reads a segment from start to end without filling the page cache.
//!
//! Compaction reads gigabytes that nobody else needs. In the cache they would push out what consumers read, and a
//! system that takes back so much memory at once holds up every process. A segment that is in the cache stays there.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::CHUNK_BYTES;
use crate::disk::DiskFile;
use crate::scan::{Extent, Wait};
use crate::segment::{ReadFault, SegmentView};

/// A segment's file. From the first read that has to wait for the disk, it drops what lies behind the reader.
#[derive(Debug)]
pub(super) struct OnePass {
    file: Arc<dyn DiskFile>,
    end: u64,
    /// What has been dropped. `None` while everything was in the cache.
    dropped: Mutex<Option<Range<u64>>>,
}

impl OnePass {
    /// All batches of the segment, and the file through which they are read.
    pub fn over(view: &SegmentView) -> Result<(Extent, Arc<OnePass>), ReadFault> {
        let mut extent = view.extent(0, Wait::Allowed)?;
        let pass = Arc::new(OnePass {
            file: extent.file,
            end: extent.end,
            dropped: Mutex::new(None),
        });
        extent.file = pass.clone();
        Ok((extent, pass))
    }

    /// Whether a read has had to wait for the disk.
    pub fn is_cold(&self) -> bool {
        self.dropped.lock().is_some()
    }
}

impl Drop for OnePass {
    fn drop(&mut self) {
        if let Some(dropped) = self.dropped.get_mut() {
            self.file.drop_cached(dropped.start..self.end);
        }
    }
}

impl DiskFile for OnePass {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if !self.is_cold() && self.file.read_at_nowait(buffer, position)? == Some(buffer.len()) {
            return Ok(buffer.len());
        }
        let mut dropped = self.dropped.lock();
        let dropped = dropped.get_or_insert(position..position);
        if position >= dropped.end + CHUNK_BYTES as u64 / 2 {
            dropped.end = position;
            self.file.drop_cached(dropped.clone());
        }
        self.file.read_at(buffer, position)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.file.read_at_nowait(buffer, position)
    }

    fn write_at(&self, buffers: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_at(buffers, position)
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.file.set_size(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        self.file.allocate(size)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
