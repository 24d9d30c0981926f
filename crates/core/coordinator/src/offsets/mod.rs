//! Committed offsets: how they are stored, and the answers of the offset and group APIs.
//!
//! * `commit`: OffsetCommit;
//! * `staged`: offsets of open transactions;
//! * `removal`: OffsetDelete and DeleteGroups, and offsets that have expired;
//! * `renames`: offsets whose topic was deleted, restored or purged;
//! * `queries`: OffsetFetch, ListGroups, and DescribeGroups of classic groups.
//!
//! The group decides who may commit (`validate_commit` of each kind). A group that only has offsets has no members and
//! accepts every commit without one: it counts as an empty classic group without a protocol type. The front end checks
//! whether the client is authorized to use a topic.

mod commit;
#[cfg(test)]
mod commit_test;
#[cfg(test)]
mod consumer_test;
mod queries;
#[cfg(test)]
mod queries_test;
mod removal;
#[cfg(test)]
mod removal_test;
mod renames;
mod staged;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod transactional_test;

use std::collections::BTreeMap;

use klamm_types::{Moment, TopicId};

use crate::group::Change;
use crate::memory::sizes;
use crate::record::{Committed, Record};

pub use commit::{MIRRORED_EPOCH, commit, commit_in_transaction, end_transaction};
pub use queries::{describe_group, fetch, list_groups};
pub(crate) use removal::is_empty;
pub use removal::{delete, delete_group, expire};
pub(crate) use staged::Bookmark;
pub use staged::Staged;

/// By topic and partition.
pub type ByTopic = BTreeMap<String, BTreeMap<i32, Committed>>;

/// The offsets of a shard. They are also indexed by topic, so that the offsets of a deleted topic are found without a
/// full scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    groups: BTreeMap<String, ByTopic>,
    /// How many offsets of a topic each group has. The key includes the topic id, because a topic that was deleted and
    /// created again is a different one.
    users: BTreeMap<(String, TopicId), BTreeMap<String, usize>>,
    count: usize,
    /// The size of `groups` and `users`.
    bytes: usize,
    staged: Staged,
}

impl Offsets {
    /// Applies a change; everything but offsets and the ends of transactions is ignored.
    pub fn apply(&mut self, change: &Change) {
        let (writer, record) = match change {
            Change::Record(record) => (None, record),
            Change::InTransaction { producer, record } => (Some(*producer), record),
            Change::EndTransaction(marker) => {
                for (group, topic, partition, committed) in self.staged.end(marker) {
                    self.put(&group, &topic, partition, committed);
                }
                return;
            }
            Change::Transient { .. } => return,
        };
        let Record::Offset {
            group,
            topic,
            partition,
            value,
        } = record
        else {
            return;
        };
        match (writer, value) {
            (Some(writer), Some(committed)) => {
                let key = (group.as_str(), topic.as_str(), *partition);
                self.staged.write(writer, key, committed.clone());
            }
            (None, Some(committed)) => {
                self.staged.forget(group, topic, *partition);
                self.put(group, topic, *partition, committed.clone());
            }
            (_, None) => {
                self.staged.forget(group, topic, *partition);
                self.remove(group, topic, *partition);
            }
        }
    }

    /// The offsets of open transactions.
    pub fn staged(&self) -> &Staged {
        &self.staged
    }

    pub fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&Committed> {
        self.groups.get(group)?.get(topic)?.get(&partition)
    }

    /// All offsets of a group, sorted by topic and partition.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, i32, &Committed)> {
        self.groups
            .get(group)
            .into_iter()
            .flatten()
            .flat_map(|(topic, offsets)| {
                offsets
                    .iter()
                    .map(move |(partition, committed)| (topic.as_str(), *partition, committed))
            })
    }

    /// The offsets of a group by topic; `None` if it has none.
    pub fn by_topic(&self, group: &str) -> Option<&ByTopic> {
        self.groups.get(group)
    }

    /// Whether the group has committed an offset, if only in an open transaction.
    pub fn has_group(&self, group: &str) -> bool {
        self.groups.contains_key(group) || self.staged.has_group(group)
    }

    /// The groups with visible offsets, sorted.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The estimated memory, including the offsets of open transactions.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.staged.bytes()
    }

    pub(crate) fn forget_idle_writers(&mut self, now: Moment, bookmark: &mut Bookmark) {
        self.staged.forget_idle_writers(now, bookmark);
    }

    /// Checks what must hold after every change.
    pub fn validate(&self) -> Result<(), String> {
        self.staged.validate()?;
        let mut again = Offsets::default();
        for (group, topics) in &self.groups {
            if topics.is_empty() || topics.values().any(BTreeMap::is_empty) {
                return Err(format!("{group}: an empty map of offsets is kept"));
            }
            for (topic, offsets) in topics {
                for (&partition, committed) in offsets {
                    again.put(group, topic, partition, committed.clone());
                }
            }
        }
        if (&again.users, again.count, again.bytes) != (&self.users, self.count, self.bytes) {
            return Err("the index by topic or the size does not match the offsets".to_owned());
        }
        Ok(())
    }

    fn put(&mut self, group: &str, topic: &str, partition: i32, committed: Committed) {
        let id = committed.topic_id;
        let topics = entry(&mut self.groups, group);
        self.bytes -= tree_bytes(group, topics, topic);
        self.bytes += sizes::text(&committed.metadata);
        let former = entry(topics, topic).insert(partition, committed);
        self.bytes += tree_bytes(group, topics, topic);
        self.bytes -= former.as_ref().map_or(0, |former| sizes::text(&former.metadata));
        if former.as_ref().is_some_and(|former| former.topic_id == id) {
            return;
        }
        match former {
            Some(former) => self.forget_user(group, topic, former.topic_id),
            None => self.count += 1,
        }
        let users = self.users.entry((topic.to_owned(), id)).or_default();
        *entry(users, group) += 1;
    }

    fn remove(&mut self, group: &str, topic: &str, partition: i32) {
        let Some(topics) = self.groups.get_mut(group) else {
            return;
        };
        let before = tree_bytes(group, topics, topic);
        let Some(former) = topics.get_mut(topic).and_then(|offsets| offsets.remove(&partition)) else {
            return;
        };
        if topics.get(topic).is_some_and(BTreeMap::is_empty) {
            topics.remove(topic);
        }
        self.bytes -= before - tree_bytes(group, topics, topic) + sizes::text(&former.metadata);
        if topics.is_empty() {
            self.groups.remove(group);
        }
        self.count -= 1;
        self.forget_user(group, topic, former.topic_id);
    }

    fn forget_user(&mut self, group: &str, topic: &str, id: TopicId) {
        let key = (topic.to_owned(), id);
        let Some(groups) = self.users.get_mut(&key) else {
            return;
        };
        if let Some(count) = groups.get_mut(group) {
            *count -= 1;
            if *count == 0 {
                groups.remove(group);
            }
        }
        if groups.is_empty() {
            self.users.remove(&key);
        }
    }
}

/// The memory of a group's own entry and of one of its topics, without the offsets' metadata.
fn tree_bytes(group: &str, topics: &ByTopic, topic: &str) -> usize {
    if topics.is_empty() {
        return 0;
    }
    let user = sizes::entry::<(String, usize)>() + sizes::text(group);
    let of_topic = topics
        .get(topic)
        .map_or(0, |offsets| sizes::text(topic) + sizes::map(offsets) + user);
    sizes::entry::<(String, ByTopic)>() + sizes::text(group) + sizes::map(topics) + of_topic
}

/// The entry for a name. The name is copied only if it is new.
fn entry<'a, V: Default>(map: &'a mut BTreeMap<String, V>, name: &str) -> &'a mut V {
    if !map.contains_key(name) {
        map.insert(name.to_owned(), V::default());
    }
    map.get_mut(name).expect("it was inserted above")
}
