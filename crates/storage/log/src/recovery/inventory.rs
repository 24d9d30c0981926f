//! Lists the files of a log's directory before recovery reads them.

use klamm_types::Offset;

use super::Opening;
use crate::compaction::recopy::{self, RecopyOffset};
use crate::compaction::{finish_joining, progress};
use crate::disk::EntryKind;
use crate::error::DiskError;
use crate::names::{self, FileKind};
use crate::resume::{self, ByKind, Newest, ResumeKind};
use crate::snapshots::adopt_staged;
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
    has_resume_point: ByKind<bool>,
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
        let has_resume_point = ResumeKind::ALL.map(|kind| entries.iter().any(|entry| entry.name == kind.file()));
        let (mut bases, mut snapshots, mut indexes) = (Vec::new(), Vec::new(), Vec::new());
        let mut staged = Vec::new();
        for entry in entries.into_iter().filter(|entry| entry.kind == EntryKind::File) {
            match names::kind(&entry.name) {
                FileKind::Log(base) => bases.push(base),
                FileKind::Snapshot(offset) => snapshots.push(offset),
                FileKind::StagedSnapshot(offset) => staged.push(offset),
                FileKind::Index(base) => indexes.push((base, entry.name)),
                FileKind::Leftover => self.remove(dir.join(entry.name))?,
                FileKind::Foreign => {}
            }
        }
        for offset in staged {
            if bases.first() == Some(&offset) {
                self.shared.directory_changed();
                adopt_staged(&*self.disk, dir, offset, &mut snapshots)?;
            } else {
                self.remove(names::path(dir, offset, names::STAGED_SNAPSHOT))?;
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

    /// Removes the resume points that do not fit the log, and adopts the newest of the others.
    pub(super) fn find_resume_point(&mut self, found: &Inventory) -> Result<(), DiskError> {
        for kind in ResumeKind::ALL
            .into_iter()
            .filter(|&kind| found.has_resume_point[kind as usize])
        {
            match resume::load(&*self.disk, &self.dir, kind)? {
                Some(point)
                    if found.bases.contains(&point.base) && point.fits(&self.files(point.base), &self.config)? =>
                {
                    self.point = self.point.max(point.end);
                    self.shared.resume_points.lock()[kind as usize] = Some(point.summary());
                    self.resume[kind as usize] = Newest::of(&point);
                    self.resumed = self
                        .resumed
                        .take()
                        .filter(|other| other.end >= point.end)
                        .or(Some(point));
                }
                _ => resume::remove(&*self.disk, &self.dir, kind)?,
            }
        }
        Ok(())
    }

    pub(super) fn recopy_offset(&self, found: &Inventory, compacted_to: Offset) -> Result<RecopyOffset, DiskError> {
        if found.has_recopy_offset {
            RecopyOffset::load(&*self.disk, &self.dir, compacted_to)
        } else {
            Ok(RecopyOffset::without_file(compacted_to))
        }
    }

    pub(super) fn tiered_epochs(&self, found: &Inventory) -> Result<Option<TieredEpochs>, DiskError> {
        if found.has_tiered_epochs {
            TieredEpochs::load(&*self.disk, &self.dir).map(Some)
        } else {
            Ok(None)
        }
    }

    pub(super) fn compacted_offset(&self, found: &Inventory) -> Result<Offset, DiskError> {
        if found.has_compacted_offset {
            Ok(progress::load(&*self.disk, &self.dir, &self.segments)?.unwrap_or(Offset(0)))
        } else {
            Ok(Offset(0))
        }
    }
}
