//! Deleted topics that can still be restored.
//!
//! Such a topic stays in the image with its id and its partitions, but under a name that no client can use. Its
//! replicas keep replicating, so elections, moves and repairs protect its records like those of any other topic.
//!
//! Directories, group offsets and transaction markers follow the rename.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata_records::metadata::{FormerName, RenameTopic};
use klamm_types::{Timestamp, TopicId, validate_topic_name};

use super::{Image, Topic};

/// A valid topic name has no tilde.
const DELETED_MARK: &str = "~deleted-";

/// A deleted topic that can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletedTopic<'a> {
    pub topic: &'a Topic,
    /// The name before the deletion.
    pub name: &'a str,
    pub deleted_at: Timestamp,
    /// An election since the deletion may have lost records.
    pub possible_loss: bool,
}

impl DeletedTopic<'_> {
    /// Why the topic could be incomplete if it were restored now.
    pub fn problem(&self) -> Option<String> {
        if self.possible_loss {
            return Some("an election since the deletion may have lost records".to_owned());
        }
        let offline = self.topic.partitions.iter().position(|state| state.leader.is_none())?;
        Some(format!("no complete replica of partition {offline} is online"))
    }
}

impl Topic {
    /// Whether the topic is only kept so that it can be restored. Clients must not see such a topic.
    pub fn is_deleted(&self) -> bool {
        self.name.contains('~')
    }
}

impl Image {
    /// The topic with this id, unless it is deleted.
    pub fn live_topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topic(id).filter(|topic| !topic.is_deleted())
    }

    /// The topics that are not deleted, sorted by id.
    pub fn live_topics(&self) -> impl Iterator<Item = &Arc<Topic>> + Clone {
        self.topics.values().filter(|topic| !topic.is_deleted())
    }

    pub fn deleted_topic(&self, id: TopicId) -> Option<DeletedTopic<'_>> {
        let renamed = self.renamed.get(&id)?;
        let former = renamed.former_names.last()?;
        Some(DeletedTopic {
            topic: self.topic(id).filter(|topic| topic.is_deleted())?,
            name: &former.name,
            deleted_at: Timestamp(former.deleted_at_ms),
            possible_loss: renamed.possible_loss,
        })
    }

    /// The deleted topics, oldest deletion first.
    pub fn deleted_topics(&self) -> impl DoubleEndedIterator<Item = DeletedTopic<'_>> {
        let mut deleted: Vec<_> = self.renamed.keys().filter_map(|&id| self.deleted_topic(id)).collect();
        deleted.sort_by_key(|deleted| deleted.deleted_at);
        deleted.into_iter()
    }

    /// The oldest deleted topics that together free `bytes` on a disk. `sizes` has each topic's bytes on that disk.
    pub fn topics_to_purge(&self, sizes: &BTreeMap<TopicId, u64>, mut bytes: u64) -> Vec<TopicId> {
        let mut topics = Vec::new();
        for deleted in self.deleted_topics() {
            if let Some(&size) = sizes.get(&deleted.topic.id).filter(|&&size| size > 0 && bytes > 0) {
                topics.push(deleted.topic.id);
                bytes = bytes.saturating_sub(size);
            }
        }
        topics
    }

    /// The names that deleted and restored topics had before their deletions.
    pub fn former_names(&self) -> impl Iterator<Item = (TopicId, &FormerName)> {
        let renamed = self.renamed.iter();
        renamed.flat_map(|(&id, renamed)| renamed.former_names.iter().map(move |former| (id, former)))
    }

    pub(crate) fn last_rename(&self, id: TopicId) -> Option<&RenameTopic> {
        self.renamed.get(&id).map(Arc::as_ref)
    }
}

/// The name under which a deleted topic is kept. The result leaves room for the suffixes of directory names.
pub fn deleted_name(name: &str, id: TopicId) -> String {
    format!("{name:.150}{DELETED_MARK}{id}")
}

/// Whether [`deleted_name`] made this name.
pub fn is_deleted_name(name: &str) -> bool {
    name.split_once(DELETED_MARK)
        .is_some_and(|(name, id)| validate_topic_name(name).is_ok() && id.parse::<TopicId>().is_ok())
}
