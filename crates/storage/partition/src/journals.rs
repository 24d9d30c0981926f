//! The journal files of a data directory, one for each worker: reads them after a crash, and decides which of them the
//! new run may write.
//!
//! A partition never has batches in two journals, because recovery could not tell which batches are newer. So when a
//! partition gets another worker, its old journal is made void before any journal is written.

use std::collections::BTreeMap;
use std::path::PathBuf;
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

/// How the new run spreads partitions over journals.
pub struct JournalLayout<'a> {
    /// The number of journals; 0 if they are switched off.
    pub count: usize,
    /// The worker that owns a partition.
    pub owner: &'a dyn Fn(TopicPartition) -> usize,
}

/// A journal that the new run may write.
#[derive(Debug)]
pub struct UsableJournal {
    pub worker: usize,
    pub path: PathBuf,
    /// The content to resume. `None` if the file is missing or void.
    pub content: Option<JournalContent>,
}

impl UsableJournal {
    /// A worker's journal whose content is no longer needed.
    pub fn void(dir: &DataDir, worker: usize) -> UsableJournal {
        UsableJournal {
            worker,
            path: path(dir, worker),
            content: None,
        }
    }
}

/// The journals that the last run has left.
#[derive(Clone)]
pub(crate) struct OldJournals {
    /// The number of journals in the new run.
    count: usize,
    /// By worker. `None` for a void file.
    files: BTreeMap<usize, Option<OldJournal>>,
}

#[derive(Clone)]
struct OldJournal {
    content: Arc<JournalContent>,
    /// The journal has batches of partitions that another worker owns now.
    has_moved_partitions: bool,
    can_resume: bool,
}

impl OldJournals {
    /// Lists the journals, and reads them unless the last run closed all logs.
    pub fn find(dir: &DataDir, last_stop: LastStop, layout: &JournalLayout<'_>) -> Result<OldJournals, DiskError> {
        let entries = dir.disk.list(&dir.path).map_err(|source| DiskError {
            act: "listing",
            path: dir.path.clone(),
            source,
        })?;
        let mut files = BTreeMap::new();
        for worker in entries
            .iter()
            .filter_map(|entry| entry.name.strip_prefix(FILE)?.parse().ok())
        {
            let content = match last_stop {
                LastStop::Clean => None,
                LastStop::Unclean => JournalContent::read(dir.disk.as_ref(), &path(dir, worker))?,
            };
            files.insert(worker, content.map(|content| OldJournal::new(content, worker, layout)));
        }
        let count = layout.count;
        Ok(OldJournals { count, files })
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

    /// Voids the journals that are no longer needed, and returns those that may be written. Two kinds stay untouched:
    /// a journal with batches of an `unopened` log, because it may have their only copy, and a damaged journal, because
    /// the next run must find the damage if this run dies before reporting it.
    pub fn into_usable(self, dir: &DataDir, unopened: &[TopicPartition]) -> Vec<UsableJournal> {
        let mut usable: BTreeMap<usize, Option<JournalContent>> =
            (0..self.count).map(|worker| (worker, None)).collect();
        let mut may_write = true;
        for (worker, old) in self.files {
            match old {
                Some(old) if old.content.is_damaged() || unopened.iter().any(|one| old.content.has(*one)) => {
                    may_write &= !old.has_moved_partitions;
                    usable.remove(&worker);
                }
                Some(old) if old.can_resume => {
                    let content = Arc::into_inner(old.content).expect("recovery has ended");
                    usable.insert(worker, Some(content));
                }
                _ => may_write &= void(dir, worker, self.count),
            }
        }
        if !may_write {
            tracing::warn!(
                "an old journal is still needed; syncing segments instead of a journal until the next restart"
            );
            return Vec::new();
        }
        let journal = |(worker, content)| UsableJournal {
            worker,
            path: path(dir, worker),
            content,
        };
        usable.into_iter().map(journal).collect()
    }
}

impl OldJournal {
    fn new(content: JournalContent, worker: usize, layout: &JournalLayout<'_>) -> OldJournal {
        if content.is_damaged() {
            tracing::error!(
                worker,
                "the journal is damaged: replicas here may lack acknowledged records"
            );
        }
        let has_moved_partitions = content.partitions().any(|one| (layout.owner)(one) != worker);
        OldJournal {
            can_resume: worker < layout.count && !has_moved_partitions && !content.is_damaged(),
            has_moved_partitions,
            content: Arc::new(content),
        }
    }
}

fn path(dir: &DataDir, worker: usize) -> PathBuf {
    dir.path.join(format!("{FILE}{worker}"))
}

/// Makes a journal void, and removes it if no worker has its number. Returns whether the journal is void.
fn void(dir: &DataDir, worker: usize, count: usize) -> bool {
    let (path, disk) = (path(dir, worker), dir.disk.as_ref());
    if let Err(error) = Journal::void(disk, &path) {
        tracing::warn!(worker, error = chain(&error), "emptying an old journal failed");
        return false;
    }
    if worker >= count
        && let Err(error) = remove_if_present(disk, &path)
    {
        tracing::warn!(worker, %error, "removing an old journal failed");
    }
    true
}
