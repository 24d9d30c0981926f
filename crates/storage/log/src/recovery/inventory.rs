//! Lists the files of a log's directory before recovery reads them.

use std::sync::Arc;

use klamm_types::Offset;

use super::Opening;
use crate::compaction::recopy::{self, RecopyOffset};
use crate::compaction::{join, progress};
use crate::disk::EntryKind;
use crate::error::DiskError;
use crate::names::{self, FileKind};
use crate::restart;
use crate::resume::{self, ByKind, Newest, ResumeKind};
use crate::segment_list::{self, SegmentList};
use crate::snapshots::adopt_staged;
use crate::tiered::{self, TieredEpochs};

/// The files in the directory.
pub(super) struct Inventory {
    pub bases: Vec<Offset>,
    /// The segments with a transaction index.
    pub aborted: Vec<Offset>,
    /// The segment list exists, but cannot vouch for those indexes.
    pub has_damaged_list: bool,
    pub has_restart_intent: bool,
    pub snapshots: Vec<Offset>,
    has_compacted_offset: bool,
    has_recopy_offset: bool,
    pub tiered_epochs: Option<TieredEpochs>,
    has_resume_point: ByKind<bool>,
}

impl Opening {
    /// Lists the directory and removes files that are no longer needed.
    pub(super) fn inventory(&mut self, log_start: Offset) -> Result<Inventory, DiskError> {
        let dir = &*Arc::clone(&self.dir);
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
        join::finish(&*self.disk, dir)?;
        let entries = self.disk.list(dir).map_err(DiskError::at("listing", dir))?;
        let has = |name: &str| entries.iter().any(|entry| entry.name == name);
        if has(segment_list::FILE) {
            self.list = SegmentList::load(&*self.disk, dir)?;
        }
        let tiered_epochs = has(tiered::FILE)
            .then(|| TieredEpochs::load(&*self.disk, dir))
            .transpose()?;
        let (mut bases, mut snapshots, mut indexes) = (Vec::new(), Vec::new(), Vec::new());
        let mut staged = Vec::new();
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::File) {
            match names::kind(&entry.name) {
                FileKind::Log(base) => bases.push(base),
                FileKind::Snapshot(offset) => snapshots.push(offset),
                FileKind::StagedSnapshot(offset) => staged.push(offset),
                FileKind::Index(base) => indexes.push((base, &entry.name)),
                FileKind::Leftover => self.remove(dir.join(&entry.name))?,
                FileKind::Foreign => {}
            }
        }
        // These two offsets also record deletions, in case the list is an older version.
        let uploaded_to = tiered_epochs.as_ref().map_or(Offset(0), |epochs| epochs.end);
        self.reconcile(&mut bases, log_start.max(uploaded_to))?;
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
            has_damaged_list: has(segment_list::FILE) && self.list.is_none(),
            has_restart_intent: has(restart::FILE),
            snapshots,
            has_compacted_offset: has(progress::FILE),
            has_recopy_offset: has(recopy::FILE),
            tiered_epochs,
            has_resume_point: ResumeKind::ALL.map(|kind| has(kind.file())),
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
        let stored = if found.has_recopy_offset {
            RecopyOffset::load(&*self.disk, &self.dir, compacted_to)?
        } else {
            RecopyOffset::without_file(compacted_to)
        };
        Ok(stored.at_least(self.list.as_ref().map_or(Offset(0), |list| list.recopy_offset)))
    }

    pub(super) fn compacted_offset(&self, found: &Inventory) -> Result<Offset, DiskError> {
        if found.has_compacted_offset {
            Ok(progress::load(&*self.disk, &self.dir, &self.segments)?.unwrap_or(Offset(0)))
        } else {
            Ok(Offset(0))
        }
    }
}
