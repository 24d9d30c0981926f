//! Saves the end of a log in another directory before a truncation removes it.
//!
//! Bytes are saved unchecked, so intact batches behind a damaged batch survive. Only the first segment is copied, because
//! a truncation shortens that file in place. Later segments get hard links where the file system has them.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_types::Offset;

use crate::disk::{Disk, OpenMode, Source, read_around_errors};
use crate::error::{ChangeError, DiskError};
use crate::log::Log;
use crate::names;

const COPY_BYTES: usize = 1 << 20;

/// The bytes of a log from one batch on. The value is valid until the log changes.
#[derive(Debug)]
pub struct Suffix {
    pub first_offset: Offset,
    disk: Arc<dyn Disk>,
    pieces: Vec<Piece>,
}

#[derive(Debug)]
struct Piece {
    path: PathBuf,
    bytes: Range<u64>,
    first_offset: Offset,
    may_link: bool,
}

impl Log {
    /// The bytes that a truncation to `offset` would remove, including the segments behind any damage.
    ///
    /// # Errors
    /// As [`Log::truncation_end`].
    pub fn suffix(&self, offset: Offset) -> Result<Suffix, ChangeError> {
        let (first, place) = self.locate_truncation(self.hole_at(offset).map_or(offset, |hole| hole.start))?;
        let bases = self.segments[first..].iter().map(|segment| segment.base);
        let mut pieces = Vec::new();
        for (number, base) in bases.chain(self.beyond_damage.iter().copied()).enumerate() {
            let path = names::path(&self.dir, base, names::LOG);
            let size = match self.disk.open(&path, OpenMode::Read).and_then(|file| file.size()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
                size => size.map_err(DiskError::at("measuring", &path))?,
            };
            let (start, first_offset) = if number == 0 {
                (place.position, place.end)
            } else {
                (0, base)
            };
            // Garbage at the end of a segment holds no offsets, and must not take the next segment's name.
            pieces.pop_if(|last: &mut Piece| last.first_offset == first_offset);
            if start < size {
                pieces.push(Piece {
                    path,
                    bytes: start..size,
                    first_offset,
                    may_link: number > 0,
                });
            }
        }
        Ok(Suffix {
            first_offset: place.end,
            disk: Arc::clone(&self.disk),
            pieces,
        })
    }
}

impl Suffix {
    pub fn size_bytes(&self) -> u64 {
        self.pieces.iter().map(Piece::size).sum()
    }

    /// Durably saves the bytes as segment files in an empty directory.
    ///
    /// # Errors
    /// [`DiskError::is_full`] if a copy would leave less than `free_bytes_min` on the disk.
    pub fn save(&self, directory: &Path, free_bytes_min: u64) -> Result<(), DiskError> {
        let disk = &*self.disk;
        for piece in &self.pieces {
            let target = names::path(directory, piece.first_offset, names::LOG);
            let saved = if piece.may_link && disk.link(&piece.path, &target).is_ok() {
                disk.open(&target, OpenMode::Write).and_then(|file| file.sync_data())
            } else {
                let space = disk.space(directory).map_err(DiskError::at("measuring", directory))?;
                if space.available.saturating_sub(free_bytes_min) < piece.size() {
                    Err(io::ErrorKind::StorageFull.into())
                } else {
                    piece.copy(disk, &target)
                }
            };
            saved.map_err(DiskError::at("saving", &target))?;
        }
        disk.sync_dir(directory).map_err(DiskError::at("syncing", directory))
    }
}

impl Piece {
    fn size(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    fn copy(&self, disk: &dyn Disk, target: &Path) -> io::Result<()> {
        let (source, target) = (
            disk.open(&self.path, OpenMode::Read)?,
            disk.open(target, OpenMode::New)?,
        );
        let mut buffer = vec![0; COPY_BYTES];
        for position in self.bytes.clone().step_by(COPY_BYTES) {
            let count = (self.bytes.end - position).min(COPY_BYTES as u64) as usize;
            read_around_errors(&*source, &mut buffer[..count], position, Source::PageCache)?;
            target.write_at(&[IoSlice::new(&buffer[..count])], position - self.bytes.start)?;
        }
        target.sync_data()
    }
}
