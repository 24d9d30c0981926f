//! The journal files of a data directory: reads them after a crash, and decides whether the new run may write one.
//!
//! A run writes one journal, but that file may have another place than before, and versions up to 0.1.4 had one file per
//! worker. A partition never has batches in two journals, because recovery could not tell which batches are newer. So
//! all other journals are made void, or lose their marks, before the new run writes its own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::disk::remove_if_present;
use klamm_log::{DiskError, Journal, JournalContent};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{TopicPartition, chain};

use crate::data_dir::DataDir;

const FILE: &str = "journal.";

/// Whether the broker closed its logs cleanly when it last stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastStop {
    /// Every log was closed: sizes and indexes can be trusted, and the journals are void.
    Clean,
    Unclean,
}

/// Where the journals are.
#[derive(Debug, Default)]
pub struct JournalLayout {
    /// The new run's journal; `None` if it is switched off.
    pub path: Option<PathBuf>,
    /// The journal that a crash has left outside the data directory.
    pub external: Option<ExternalJournal>,
}

#[derive(Debug)]
pub struct ExternalJournal {
    pub path: PathBuf,
    /// The file in the data directory without which no start reads this journal.
    pub mark: PathBuf,
    pub content: JournalContent,
}

/// A journal that the new run may write.
#[derive(Debug)]
pub struct UsableJournal {
    pub path: PathBuf,
    /// The content to resume. `None` if the file is missing or void.
    pub content: Option<JournalContent>,
}

impl UsableJournal {
    /// A journal whose content is no longer needed.
    pub fn void(path: PathBuf) -> UsableJournal {
        UsableJournal { path, content: None }
    }
}

/// The journals that the last run has left.
#[derive(Clone)]
pub(crate) struct OldJournals {
    /// The new run's journal.
    path: Option<PathBuf>,
    /// `None` for a void file.
    files: BTreeMap<PathBuf, Option<OldJournal>>,
    external_mark: Option<PathBuf>,
}

#[derive(Clone)]
struct OldJournal {
    content: Arc<JournalContent>,
    can_resume: bool,
}

impl OldJournals {
    /// Lists the journals, and reads them unless the last run closed all logs.
    pub fn find(dir: &DataDir, last_stop: LastStop, layout: JournalLayout) -> Result<OldJournals, DiskError> {
        let entries = dir.disk.list(&dir.path).map_err(DiskError::at("listing", &dir.path))?;
        let mut old = OldJournals {
            path: layout.path,
            files: BTreeMap::new(),
            external_mark: None,
        };
        for path in entries
            .iter()
            .map(|entry| dir.path.join(&entry.name))
            .filter(|path| is_numbered(path))
        {
            let content = match last_stop {
                LastStop::Clean => None,
                LastStop::Unclean => JournalContent::read(dir.disk.as_ref(), &path)?,
            };
            old.add(path, content);
        }
        if let Some(ExternalJournal { path, mark, content }) = layout.external {
            old.external_mark = Some(mark);
            old.add(path, Some(content));
        }
        Ok(old)
    }

    fn add(&mut self, path: PathBuf, content: Option<JournalContent>) {
        if content.as_ref().is_some_and(JournalContent::is_damaged) {
            tracing::error!(path = %path.display(), "the journal is damaged: replicas here may lack acknowledged records");
        }
        let journal = content.map(|content| OldJournal {
            can_resume: self.path.as_ref() == Some(&path) && !content.is_damaged(),
            content: Arc::new(content),
        });
        self.files.insert(path, journal);
    }

    pub fn contents(&self) -> Vec<Arc<JournalContent>> {
        self.files
            .values()
            .flatten()
            .filter(|old| old.can_resume || !is_planted(Bug::IgnoreFormerJournals))
            .map(|old| Arc::clone(&old.content))
            .collect()
    }

    pub fn is_damaged(&self) -> bool {
        self.files.values().flatten().any(|old| old.content.is_damaged())
    }

    /// Whether a log has batches in a journal that cannot be resumed. A damaged journal may have batches of any log.
    pub fn needs_sync(&self, partition: TopicPartition) -> bool {
        let mut journals = self.files.values().flatten();
        self.is_damaged() || journals.any(|old| old.content.has(partition) && !old.can_resume)
    }

    /// Voids the journals that are no longer needed, and returns the one to write. Two kinds stay untouched:
    /// a journal with batches of an `unopened` log, because it may have their only copy, and a damaged journal, because
    /// the next run must find the damage if this run dies before reporting it.
    pub fn into_usable(self, dir: &DataDir, unopened: &[TopicPartition]) -> Option<UsableJournal> {
        let (mut content, mut may_write) = (None, true);
        for (path, old) in self.files {
            match old {
                Some(old) if old.content.is_damaged() || unopened.iter().any(|one| old.content.has(*one)) => {
                    may_write = false;
                }
                Some(old) if old.can_resume => {
                    content = Some(Arc::into_inner(old.content).expect("recovery has ended"))
                }
                _ if is_numbered(&path) => may_write &= void(dir, &path, self.path.as_deref()),
                _ => may_write &= self.external_mark.as_ref().is_none_or(|mark| unmark(dir, mark)),
            }
        }
        let path = self.path?;
        if !may_write {
            tracing::warn!(
                "an old journal is still needed; syncing segments instead of a journal until the next restart"
            );
        }
        may_write.then_some(UsableJournal { path, content })
    }
}

/// Whether the file is named like a journal inside a data directory.
fn is_numbered(path: &Path) -> bool {
    let number = path.file_name().and_then(|name| name.to_str()?.strip_prefix(FILE));
    number.is_some_and(|number| number.parse::<usize>().is_ok())
}

/// Gives up an external journal, and returns whether that succeeded. The file stays as it is, because this directory may
/// be a copy whose original still needs the batches.
fn unmark(dir: &DataDir, mark: &Path) -> bool {
    let removed = remove_if_present(&*dir.disk, mark).and_then(|()| dir.disk.sync_dir(&dir.path));
    removed
        .inspect_err(|error| tracing::warn!(%error, "removing the mark of an old journal failed"))
        .is_ok()
}

/// Makes a journal in the data directory void, and returns whether that succeeded. An unused file is also removed.
fn void(dir: &DataDir, path: &Path, used: Option<&Path>) -> bool {
    let disk = dir.disk.as_ref();
    if let Err(error) = Journal::void(disk, path) {
        tracing::warn!(error = chain(&error), "emptying an old journal failed");
        return false;
    }
    if used != Some(path)
        && let Err(error) = remove_if_present(disk, path)
    {
        tracing::warn!(path = %path.display(), %error, "removing an old journal failed");
    }
    true
}

#[cfg(test)]
mod tests {
    use klamm_log::{Disk as _, OpenMode, SimDisk};

    use super::*;

    #[test]
    fn an_external_journal_that_is_given_up_only_loses_its_mark() {
        let disk = SimDisk::new();
        let dir = DataDir::open(Arc::new(disk.clone()), Path::new("/")).unwrap();
        let (path, mark) = (PathBuf::from("/journal-external"), PathBuf::from("/mark"));
        let stamp = Journal::create(&disk, &path, (64 << 10, 5), &mut || ())
            .unwrap()
            .stamp();
        disk.open(&mark, OpenMode::Create).unwrap();
        disk.sync_dir(&dir.path).unwrap();
        let read = || JournalContent::read(&disk, &path).unwrap().unwrap();
        let layout = JournalLayout {
            path: Some("/journal.0".into()),
            external: Some(ExternalJournal {
                path: path.clone(),
                mark: mark.clone(),
                content: read(),
            }),
        };
        let old = OldJournals::find(&dir, LastStop::Unclean, layout).unwrap();
        assert!(
            old.into_usable(&dir, &[])
                .is_some_and(|usable| usable.content.is_none())
        );
        disk.crash(&mut |_| 0);
        assert_eq!((disk.file_size(&mark), read().stamp()), (None, Some(stamp)));
    }
}
