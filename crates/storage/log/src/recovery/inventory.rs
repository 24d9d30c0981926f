//! Lists the files of a log's directory before recovery reads them.

use klamm_types::Offset;

use super::Opening;
use crate::compaction::recopy::{self, RecopyOffset};
use crate::compaction::{finish_joining, progress};
use crate::disk::EntryKind;
use crate::error::DiskError;
use crate::names::{self, FileKind};
use crate::resume;
use crate::tiered::{self, TieredEpochs};

/// The files in the directory.
pub(super) struct Inventory {
    pub bases: Vec<Offset>,
    /// The segments with a transaction index.
    pub aborted: Vec<Offset>,
    pub snapshots: Vec<Offset>,
    has_compacted_offset: bool,
    has_recopy_offset: bool,
    has_tiered_epochs: bool,
    has_resume_point: bool,
}

impl Opening {
    /// Lists the directory and removes files that are no longer needed.
    pub(super) fn inventory(&self) -> Result<Inventory, DiskError> {
        let dir = &*self.dir;
        match self.disk.create_dir(dir) {
            Ok(()) => {
                let parent = dir.parent().unwrap_or(dir);
                self.disk
                    .sync_dir(parent)
                    .map_err(DiskError::at("syncing the directory", parent))?;
            }
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(DiskError::at("creating the directory", dir)(error)),
        }
        finish_joining(&*self.disk, dir)?;
        let entries = self.disk.list(dir).map_err(DiskError::at("listing", dir))?;
        let has_compacted_offset = entries.iter().any(|entry| entry.name == progress::FILE);
        let has_recopy_offset = entries.iter().any(|entry| entry.name == recopy::FILE);
        let has_tiered_epochs = entries.iter().any(|entry| entry.name == tiered::FILE);
        let has_resume_point = entries.iter().any(|entry| entry.name == resume::FILE);
        let (mut bases, mut snapshots, mut indexes) = (Vec::new(), Vec::new(), Vec::new());
        for entry in entries.into_iter().filter(|entry| entry.kind == EntryKind::File) {
            match names::kind(&entry.name) {
                FileKind::Log(base) => bases.push(base),
                FileKind::Snapshot(offset) => snapshots.push(offset),
                FileKind::Index(base) => indexes.push((base, entry.name)),
                FileKind::Leftover => self.remove(dir.join(entry.name))?,
                FileKind::Foreign => {}
            }
        }
        let mut aborted = Vec::new();
        for (base, name) in indexes {
            if bases.binary_search(&base).is_err() {
                self.remove(dir.join(name))?;
            } else if name.ends_with(names::TXN_INDEX) {
                aborted.push(base);
            }
        }
        Ok(Inventory {
            bases,
            aborted,
            snapshots,
            has_compacted_offset,
            has_recopy_offset,
            has_tiered_epochs,
            has_resume_point,
        })
    }

    /// Adopts the stored resume point, or removes it if it does not fit the log.
    pub(super) fn find_resume_point(&mut self, found: &Inventory) -> Result<(), DiskError> {
        if !found.has_resume_point {
            return Ok(());
        }
        match resume::load(&*self.disk, &self.dir)? {
            Some(point)
                if found.bases.contains(&point.base) && point.fits(&self.files(point.base), &self.config)? =>
            {
                self.point = self.point.max(point.end);
                *self.shared.resume_point.lock() = Some(point.summary());
                self.resumed = Some(point);
                Ok(())
            }
            _ => resume::remove(&*self.disk, &self.dir),
        }
    }

    pub(super) fn recopy_offset(&self, found: &Inventory, compacted_to: Offset) -> Result<RecopyOffset, DiskError> {
        match found.has_recopy_offset {
            true => RecopyOffset::load(&*self.disk, &self.dir, compacted_to),
            false => Ok(RecopyOffset::without_file(compacted_to)),
        }
    }

    pub(super) fn tiered_epochs(&self, found: &Inventory) -> Result<Option<TieredEpochs>, DiskError> {
        match found.has_tiered_epochs {
            true => TieredEpochs::load(&*self.disk, &self.dir).map(Some),
            false => Ok(None),
        }
    }

    pub(super) fn compacted_offset(&self, found: &Inventory) -> Result<Offset, DiskError> {
        match found.has_compacted_offset {
            true => Ok(progress::load(&*self.disk, &self.dir, &self.segments)?.unwrap_or(Offset(0))),
            false => Ok(Offset(0)),
        }
    }
}
