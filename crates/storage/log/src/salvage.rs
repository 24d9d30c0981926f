//! Reads the intact batches of segment files that belong to no open log. Nothing is repaired or written.

use std::io;
use std::path::{Path, PathBuf};

use klamm_record::{Batch, BatchHeader, HEADER_SIZE};
use klamm_types::Offset;

use crate::config::LogConfig;
use crate::disk::{Disk, OpenMode};
use crate::error::DiskError;
use crate::names::{self, FileKind};
use crate::scan::{BatchScan, Extent, ScanError};

const SEARCH_BYTES: usize = 64 << 10;

/// A file of batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentFile {
    pub path: PathBuf,
    pub base: Offset,
    pub size_bytes: u64,
}

/// The segment files in a directory, by offset.
pub fn segment_files(disk: &dyn Disk, directory: &Path) -> Result<Vec<SegmentFile>, DiskError> {
    let mut files = Vec::new();
    for entry in disk.list(directory).map_err(DiskError::at("listing", directory))? {
        if let FileKind::Log(base) = names::kind(&entry.name) {
            let path = directory.join(entry.name);
            let size = disk.open(&path, OpenMode::Read).and_then(|file| file.size());
            let size_bytes = size.map_err(DiskError::at("measuring", &path))?;
            files.push(SegmentFile { path, base, size_bytes });
        }
    }
    Ok(files)
}

impl SegmentFile {
    /// Visits every batch with a valid checksum, and returns the number of damaged bytes that were skipped.
    pub fn salvage<E: From<DiskError>>(
        &self,
        disk: &dyn Disk,
        mut visit: impl FnMut(Batch) -> Result<(), E>,
    ) -> Result<u64, E> {
        let failed = |source| DiskError::at("reading", &self.path)(source);
        let mut extent = Extent {
            file: disk.open(&self.path, OpenMode::Read).map_err(failed)?,
            start: 0,
            end: self.size_bytes,
            intact_end: self.size_bytes,
            batch_bytes_max: LogConfig::default().batch_bytes_max,
        };
        let (mut scan, mut skipped) = (BatchScan::new(extent.clone(), None), 0);
        loop {
            match scan.next() {
                Ok(Some((_, batch))) => visit(batch)?,
                Ok(None) => return Ok(skipped),
                Err(ScanError::Invalid { position, .. }) => {
                    // The batch at `position` gets a second try, because only its offset may have been unexpected.
                    extent.start = self
                        .next_header(&extent, position.max(extent.start + 1))
                        .map_err(failed)?;
                    skipped += extent.start - position;
                    scan = BatchScan::new(extent.clone(), None);
                }
                Err(ScanError::Io(source)) => return Err(failed(source).into()),
                Err(ScanError::WouldBlock) => return Err(failed(io::ErrorKind::WouldBlock.into()).into()),
            }
        }
    }

    /// The position of the next plausible batch header, or the end of the file.
    fn next_header(&self, extent: &Extent, from: u64) -> io::Result<u64> {
        let offsets = self.base.0..=self.base.0.saturating_add(i32::MAX.into());
        let is_header =
            |bytes: &[u8]| BatchHeader::parse(bytes).is_ok_and(|header| offsets.contains(&header.base_offset.0));
        let mut buffer = vec![0; SEARCH_BYTES + HEADER_SIZE];
        for position in (from..extent.end).step_by(SEARCH_BYTES) {
            let count = extent.file.read_at(&mut buffer, position)?;
            if let Some(found) = buffer[..count].windows(HEADER_SIZE).position(is_header) {
                return Ok(position + found as u64);
            }
        }
        Ok(extent.end)
    }
}
