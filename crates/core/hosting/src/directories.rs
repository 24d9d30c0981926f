//! The names of a broker's partition directories.
//!
//! A directory follows its topic's name when the topic is deleted or restored. That rename only serves operators:
//! `partition.metadata` identifies a log, so a replica works under any name, and never waits for a rename. A new
//! replica whose name is still in use starts under a temporary name.
//!
//! Some file systems ignore case, including the default of macOS and its volumes in containers. So a name also counts as
//! in use if another directory's name differs only in case.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::image::is_deleted_name;
use klamm_types::{PartitionId, TopicId, TopicPartition, validate_topic_name};

const TEMPORARY_PREFIX: &str = "new~";

/// Kafka's directory name of a partition.
pub fn directory_name(topic: &str, partition: PartitionId) -> String {
    format!("{topic}-{partition}")
}

fn temporary_name(id: TopicPartition) -> Arc<str> {
    directory_name(&format!("{TEMPORARY_PREFIX}{}", id.topic), id.partition).into()
}

/// Whether this text may precede the partition number in a directory name.
pub fn is_directory_stem(stem: &str) -> bool {
    let is_temporary = stem
        .strip_prefix(TEMPORARY_PREFIX)
        .is_some_and(|id| id.parse::<TopicId>().is_ok());
    is_temporary || is_deleted_name(stem) || validate_topic_name(stem).is_ok()
}

/// How a rename of a directory has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameOutcome {
    Renamed,
    /// The directory still has its old name.
    Failed,
}

#[derive(Debug, Default)]
pub(crate) struct Directories {
    directories: BTreeMap<TopicPartition, Directory>,
    /// A directory holds both of its names during a rename.
    holders: BTreeMap<Key, TopicPartition>,
}

/// A name in lower case, and as it is spelled. Recovery may find several spellings of one name.
type Key = (String, Arc<str>);

fn key(name: &str) -> Key {
    (name.to_ascii_lowercase(), name.into())
}

#[derive(Debug, Default)]
struct Directory {
    name: Arc<str>,
    renaming_to: Option<Arc<str>>,
    is_released: bool,
    /// The directory is the copy of a move.
    is_reserved: bool,
    /// The replicas that try again when this directory gives up a name.
    waiting: BTreeSet<TopicPartition>,
}

impl Directories {
    pub fn insert(&mut self, id: TopicPartition, name: Arc<str>) {
        self.holders.insert(key(&name), id);
        self.directories.insert(
            id,
            Directory {
                name,
                ..Directory::default()
            },
        );
    }

    /// A replica whose directory has this name, in any case.
    fn holder(&self, name: &str) -> Option<TopicPartition> {
        let first = (name.to_ascii_lowercase(), Arc::default());
        let (found, &id) = self.holders.range(&first..).next()?;
        (found.0 == first.0).then_some(id)
    }

    /// Chooses the directory name of a new replica. `None` if the replica must wait for a released directory: its own
    /// predecessor, or the holder of the name.
    pub fn claim(&mut self, id: TopicPartition, wanted: &Arc<str>) -> Option<Arc<str>> {
        let mut name = Arc::clone(wanted);
        for other in [Some(id), self.holder(wanted)].into_iter().flatten() {
            if let Some(directory) = self.directories.get_mut(&other) {
                directory.waiting.insert(id);
                if directory.is_released {
                    return None;
                }
                name = temporary_name(id);
            }
        }
        self.insert(id, Arc::clone(&name));
        Some(name)
    }

    /// Takes a temporary name for a replica's copy from another disk; `None` while an earlier directory of the replica
    /// exists. Until [`Directories::occupy`] the copy counts as released, so that a new replica waits for its removal.
    pub fn reserve(&mut self, id: TopicPartition) -> Option<Arc<str>> {
        if self.directories.contains_key(&id) {
            return None;
        }
        self.insert(id, temporary_name(id));
        self.directories.get_mut(&id)?.is_reserved = true;
        self.begin_release(id)
    }

    /// The reserved copy has become the replica.
    pub fn occupy(&mut self, id: TopicPartition) {
        if let Some(directory) = self.directories.get_mut(&id) {
            (directory.is_released, directory.is_reserved) = (false, false);
        }
    }

    /// Ends the reservation of a copy whose original is lost, without waiting for its removal.
    pub fn cancel(&mut self, id: TopicPartition) {
        if self.is_reserved(id) {
            self.end_release(&temporary_name(id));
        }
    }

    /// The name of a directory that is neither released nor being renamed.
    pub fn settled_name(&self, id: TopicPartition) -> Option<Arc<str>> {
        let directory = self.directories.get(&id)?;
        (!directory.is_released && directory.renaming_to.is_none()).then(|| Arc::clone(&directory.name))
    }

    pub fn is_reserved(&self, id: TopicPartition) -> bool {
        self.directories.get(&id).is_some_and(|directory| directory.is_reserved)
    }

    /// The replica whose copy has this name.
    pub fn reserver(&self, name: &str) -> Option<TopicPartition> {
        self.holders.get(&key(name)).copied().filter(|&id| self.is_reserved(id))
    }

    /// Reserves another name for a directory. `None` if the directory has that name or cannot take it yet.
    pub fn begin_rename(&mut self, id: TopicPartition, wanted: &Arc<str>) -> Option<Arc<str>> {
        let directory = self.directories.get_mut(&id)?;
        if directory.renaming_to.is_some() {
            directory.waiting.insert(id);
            return None;
        }
        if let Some(holder) = self.holder(wanted) {
            if holder != id {
                self.directories.get_mut(&holder)?.waiting.insert(id);
            }
            return None;
        }
        self.directories.get_mut(&id)?.renaming_to = Some(Arc::clone(wanted));
        self.holders.insert(key(wanted), id);
        Some(Arc::clone(wanted))
    }

    /// Frees one of a directory's two names, and returns the replicas that should try again.
    pub fn end_rename(&mut self, id: TopicPartition, outcome: RenameOutcome) -> BTreeSet<TopicPartition> {
        let Some(directory) = self.directories.get_mut(&id).filter(|directory| !directory.is_released) else {
            return BTreeSet::new();
        };
        if let Some(mut unused) = directory.renaming_to.take() {
            if outcome == RenameOutcome::Renamed {
                std::mem::swap(&mut directory.name, &mut unused);
            }
            self.holders.remove(&key(&unused));
        }
        std::mem::take(&mut directory.waiting)
    }

    /// Returns the directory's name, which stays taken until [`Directories::end_release`].
    pub fn begin_release(&mut self, id: TopicPartition) -> Option<Arc<str>> {
        let directory = self.directories.get_mut(&id)?;
        directory.is_released = true;
        Some(Arc::clone(&directory.name))
    }

    /// Frees a released directory's names, and returns the replicas that should try again.
    pub fn end_release(&mut self, name: &str) -> BTreeSet<TopicPartition> {
        let Some(directory) = self
            .holders
            .remove(&key(name))
            .and_then(|id| self.directories.remove(&id))
        else {
            return BTreeSet::new();
        };
        if let Some(reserved) = &directory.renaming_to {
            self.holders.remove(&key(reserved));
        }
        directory.waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_differ_only_in_case_get_different_directories() {
        let [lower, upper] = [1, 2].map(|id| TopicPartition {
            topic: TopicId::from_u128(id),
            partition: PartitionId(0),
        });
        let wanted: Arc<str> = "Orders-0".into();
        let mut names = Directories::default();
        names.insert(lower, "orders-0".into());
        assert_eq!(names.claim(upper, &wanted), Some(temporary_name(upper)));
        assert_eq!(names.begin_rename(upper, &wanted), None);
        assert_eq!(names.end_release("orders-0"), [upper].into());
        assert_eq!(names.begin_rename(upper, &wanted), Some(wanted.clone()));
        names.end_rename(upper, RenameOutcome::Renamed);

        // An earlier version may have created both directories.
        names.insert(lower, "orders-0".into());
        assert_eq!(names.begin_rename(lower, &"orders-0".into()), None);
        names.end_release("orders-0");
        assert_eq!(
            (names.settled_name(lower), names.settled_name(upper)),
            (None, Some(wanted))
        );
    }
}
