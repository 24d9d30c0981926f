//! The data directories of brokers, and the moves of replicas between them.
//!
//! The metadata describe a broker's directories only if it has several. A broker with one directory is full, cordoned
//! or down as a whole.

use std::collections::BTreeMap;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::{BadField, Bytes, id_bytes, metadata as schema, uuid};
use klamm_types::{BrokerEpoch, DirectoryId, NodeId, TopicPartition};

use super::{BrokerState, Image, PartitionState, Resource};
use crate::config::{CORDONED_LOG_DIRS, DIRECTORY_MOVE_RATE};

/// One of a broker's data directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    pub id: DirectoryId,
    pub path: String,
    /// The directory has failed or is missing. Its replicas neither lead nor join an ISR.
    pub offline: bool,
    /// The broker no longer lists the directory, but some replicas had no other copy to start from. Implies `offline`.
    pub removed: bool,
    pub full: bool,
    /// The last broker epoch in which the broker was unfenced with this directory.
    pub last_unfenced_epoch: BrokerEpoch,
}

/// The directory to which a replica is moving, or in which it will be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryTarget {
    pub directory: DirectoryId,
    /// Identifies this move, so that a late commit of an earlier move cannot finish it.
    pub id: u64,
}

pub(super) type Targets = BTreeMap<(TopicPartition, NodeId), DirectoryTarget>;

/// The record that sets or removes a replica's target.
pub(crate) fn target_record(key: TopicPartition, broker: NodeId, target: Option<DirectoryTarget>) -> Record {
    Record::DirectoryTarget(schema::DirectoryTarget {
        topic_id: id_bytes(key.topic.as_bytes()),
        partition: key.partition.0,
        broker: broker.0,
        directory: target.map_or_else(Bytes::new, |target| id_bytes(target.directory.as_bytes())),
        id: target.map_or(0, |target| target.id),
    })
}

/// Whether two paths are equal apart from `.`, `..` and extra slashes. Symbolic links are not followed.
pub fn is_same_path(one: &str, other: &str) -> bool {
    one.starts_with('/') == other.starts_with('/') && components(one) == components(other)
}

fn components(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
        match name {
            ".." if names.last().is_some_and(|last| *last != "..") => names.truncate(names.len() - 1),
            _ => names.push(name),
        }
    }
    names
}

impl Directory {
    pub(crate) fn working(id: DirectoryId, path: &str, last_unfenced_epoch: BrokerEpoch) -> Directory {
        Directory {
            id,
            path: path.to_owned(),
            offline: false,
            removed: false,
            full: false,
            last_unfenced_epoch,
        }
    }

    pub(crate) fn to_message(&self) -> schema::Directory {
        schema::Directory {
            id: id_bytes(self.id.as_bytes()),
            path: self.path.clone(),
            offline: self.offline,
            removed: self.removed,
            full: self.full,
            last_unfenced_epoch: self.last_unfenced_epoch.0,
        }
    }

    pub(super) fn from_message(message: &schema::Directory) -> Result<Directory, BadField> {
        Ok(Directory {
            id: DirectoryId(uuid("directory_states", &message.id)?),
            path: message.path.clone(),
            offline: message.offline,
            removed: message.removed,
            full: message.full,
            last_unfenced_epoch: BrokerEpoch(message.last_unfenced_epoch),
        })
    }
}

impl BrokerState {
    /// `None` also for a broker's only directory.
    pub fn directory(&self, id: DirectoryId) -> Option<&Directory> {
        self.directory_states.iter().find(|directory| directory.id == id)
    }

    /// `None` also for a broker's only directory.
    pub fn directory_at(&self, path: &str) -> Option<&Directory> {
        let mut directories = self.directory_states.iter();
        directories.find(|directory| is_same_path(&directory.path, path))
    }
}

impl Image {
    /// The directory of the broker's replica, if the broker has several.
    pub fn replica_directory(&self, state: &PartitionState, broker: NodeId) -> Option<&Directory> {
        self.broker(broker)?.directory(state.directory_of(broker)?)
    }

    /// Whether the replica's directory has failed or is missing. The broker itself may be alive.
    pub fn is_replica_offline(&self, state: &PartitionState, broker: NodeId) -> bool {
        self.replica_directory(state, broker)
            .is_some_and(|directory| directory.offline)
    }

    /// Whether the replica refuses writes for lack of space.
    pub fn is_replica_full(&self, state: &PartitionState, broker: NodeId) -> bool {
        let directory = self.replica_directory(state, broker);
        self.is_disk_full(broker) || directory.is_some_and(|directory| directory.full)
    }

    /// Whether the replica may become the leader and join the ISR.
    pub fn may_replica_lead(&self, state: &PartitionState, broker: NodeId) -> bool {
        self.may_lead(broker) && !self.is_replica_offline(state, broker)
    }

    /// Whether the directory takes no new replicas. Any entry of the setting cordons a broker's only directory.
    pub fn is_directory_cordoned(&self, broker: NodeId, directory: DirectoryId) -> bool {
        let path = self.broker(broker).and_then(|state| state.directory(directory));
        let is_named = |entry: &str| entry == "*" || path.is_none_or(|known| is_same_path(&known.path, entry));
        let list = self.config(&Resource::Broker(broker), CORDONED_LOG_DIRS).unwrap_or("");
        list.split_terminator(',').any(is_named)
            || self.is_being_removed(broker)
            || self.drained_directory() == Some((broker, directory))
    }

    /// Whether the broker takes no new replicas, because all of its working directories are cordoned.
    pub fn is_cordoned(&self, broker: NodeId) -> bool {
        let working = self.broker(broker).map(|state| &state.directories[..]);
        let working = working.filter(|ids| !ids.is_empty()).unwrap_or(&[DirectoryId::ZERO]);
        working.iter().all(|&id| self.is_directory_cordoned(broker, id))
    }

    /// The replica's target, which differs from its directory. The broker may not have the replica yet.
    pub fn directory_target(&self, key: TopicPartition, broker: NodeId) -> Option<DirectoryTarget> {
        self.directory_targets.get(&(key, broker)).copied()
    }

    /// All targets, sorted by partition.
    pub fn directory_targets(&self) -> impl Iterator<Item = (TopicPartition, NodeId, DirectoryTarget)> {
        let targets = self.directory_targets.iter();
        targets.map(|(&(key, broker), &target)| (key, broker, target))
    }

    /// The limit for copying this replica to another directory, in bytes per second. `None` means no limit, and 0 pauses
    /// the copy. All copies of a broker share the limit.
    pub fn directory_move_rate(&self, key: TopicPartition, broker: NodeId) -> Option<u64> {
        let throttle = self.broker_value(broker, DIRECTORY_MOVE_RATE);
        throttle.into_iter().chain(self.plan_limit(key)).min()
    }
}
