//! The roster of a broker with several data directories: which directory hosts each replica.
//!
//! Recovery may find a partition in two directories, so no log starts before the metadata have named one. A replica
//! whose directory is offline is not hosted at all, and a copy of it in another directory stays untouched.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::image::PartitionState;
use klamm_types::{DirectoryId, LeaderEpoch, NodeId, Offset, TopicPartition};

use super::{Disposal, Entry, NamedPartition, Order, Pass, Roster};
use crate::directories::Directories;
use crate::directory_move::Placement;

/// A log that recovery has found in one of several directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundLog {
    pub partition: NamedPartition,
    pub directory: DirectoryId,
    pub last_epoch: LeaderEpoch,
    pub end: Offset,
    pub is_damaged: bool,
}

/// The outcome of [`Roster::switch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switched {
    /// The original, which the shell MUST delete and then report with [`Roster::released`]. `None` if the replica must
    /// keep standing still until its release.
    pub original: Option<NamedPartition>,
    pub orders: Vec<Order>,
}

#[derive(Debug, Default)]
pub(super) struct Disks {
    /// `None` on a broker with one directory, which ignores the online directories in the metadata.
    working: Option<Vec<DirectoryId>>,
    names: BTreeMap<DirectoryId, Directories>,
    pub found: BTreeMap<TopicPartition, Vec<FoundLog>>,
    /// The replicas that ran in a directory when it failed.
    lost: BTreeSet<TopicPartition>,
}

impl Disks {
    pub fn names(&mut self, directory: DirectoryId) -> &mut Directories {
        let directory = self.working.as_ref().map_or(DirectoryId::ZERO, |_| directory);
        self.names.entry(directory).or_default()
    }

    fn is_working(&self, directory: DirectoryId) -> bool {
        self.working.iter().flatten().any(|&working| working == directory)
    }
}

impl Roster {
    /// The roster of a broker with several data directories, of which these are online.
    pub fn with_directories(node: NodeId, working: &[DirectoryId]) -> Roster {
        let mut roster = Roster::new(node);
        roster.disks.working = Some(working.to_vec());
        roster
    }

    /// Adds a log that recovery has found, whether or not it could be opened.
    pub fn found(&mut self, log: FoundLog) {
        let NamedPartition { id, name } = log.partition.clone();
        self.disks.names(log.directory).insert(id, name);
        self.disks.found.entry(id).or_default().push(log);
    }

    /// The directory of a hosted replica, if the broker has several.
    pub fn directory_of(&self, id: TopicPartition) -> Option<DirectoryId> {
        let entry = self.replicas.get(&id)?;
        self.disks.working.is_some().then_some(entry.directory)
    }

    /// Forgets the logs of a failed directory, and returns the replicas that were hosted there. They get no orders.
    pub fn directory_failed(&mut self, directory: DirectoryId) -> Vec<TopicPartition> {
        let Some(working) = &mut self.disks.working else {
            return Vec::new();
        };
        working.retain(|&other| other != directory);
        self.disks.names.remove(&directory);
        for logs in self.disks.found.values_mut() {
            logs.retain(|log| log.directory != directory);
        }
        let inside = self.replicas.iter().filter(|(_, entry)| entry.directory == directory);
        let lost: Vec<TopicPartition> = inside.map(|(&id, _)| id).collect();
        for id in &lost {
            self.replicas.remove(id);
            self.moving.remove(id);
            // The job of its move may hang forever, and the replica may be rebuilt in the target.
            self.disks.names.values_mut().for_each(|names| names.cancel(*id));
        }
        self.disks.lost.extend(&lost);
        lost
    }

    /// The replicas that were lost with a directory, although the metadata trust them in another one, for example because
    /// a move was committed at that moment. The shell MUST report them as damaged.
    pub fn wrongly_trusted(&self) -> Vec<TopicPartition> {
        let is_trusted = |id: &TopicPartition| {
            let state = self.image.as_ref()?.partition(id.topic, id.partition)?;
            Some(state.is_complete(self.node) && self.disks.is_working(state.directory_of(self.node)?))
        };
        let lost = self.disks.lost.iter().copied();
        lost.filter(|id| is_trusted(id) == Some(true)).collect()
    }

    /// Reserves a folder name for a replica's copy. `None` while the directory has an earlier copy, or is offline. The
    /// reservation ends with [`Roster::switch`] or [`Roster::released`].
    pub fn reserve(&mut self, id: TopicPartition, target: DirectoryId) -> Option<NamedPartition> {
        if !self.disks.is_working(target) {
            return None;
        }
        let name = self.disks.names(target).reserve(id)?;
        Some(NamedPartition { id, name })
    }

    /// Hosts a replica in the directory that its move has committed.
    pub fn switch(&mut self, id: TopicPartition, (from, to): (DirectoryId, DirectoryId)) -> Switched {
        let (mut original, mut orders) = (None, Vec::new());
        let entry = self.replicas.get_mut(&id);
        match entry.filter(|entry| entry.directory == from && !entry.is_deferred) {
            Some(entry) if self.disks.is_working(to) => {
                entry.directory = to;
                let next_move = entry.placement.filter(|placement| placement.target.is_some());
                let name = self.disks.names(from).begin_release(id);
                original = name.map(|name| NamedPartition { id, name });
                self.disks.names(to).occupy(id);
                orders.extend(self.take_name(id));
                orders.extend(next_move.map(|placement| Order::Place(id, placement)));
            }
            // The new directory has just failed, so the original may be the only readable copy.
            Some(_) => orders.extend(self.release(id, Disposal::Stray)),
            None => {}
        }
        Switched { original, orders }
    }

    /// Whether a replica must start again in the directory that the metadata name. One image may show that a replica has
    /// left this broker and has come back to another directory.
    pub(super) fn is_misplaced(&mut self, id: TopicPartition, state: &PartitionState) -> bool {
        let Some((actual, assigned)) = self.directory_of(id).zip(state.directory_of(self.node)) else {
            return false;
        };
        actual != assigned && can_copy_again(state, self.node) && !self.disks.names(assigned).is_reserved(id)
    }

    /// Starts a replica that has no entry, unless its directory is offline.
    pub(super) fn begin(&mut self, pass: &mut Pass<'_>, id: TopicPartition, state: &PartitionState, mut entry: Entry) {
        if self.disks.working.is_some() {
            entry.directory = state.directory_of(self.node).unwrap_or(DirectoryId::ZERO);
            let would_lose_records = self.disks.lost.contains(&id) && !can_copy_again(state, self.node);
            if !self.disks.is_working(entry.directory) || would_lose_records {
                return;
            }
            self.disks.lost.remove(&id);
        } else if pass.image.is_replica_offline(state, self.node) {
            // The replica waits for a disk that is left out of the settings. An empty log would pass for a copy.
            return;
        }
        let mut logs = self.disks.found.remove(&id).unwrap_or_default();
        let assigned = logs.iter().position(|log| log.directory == entry.directory);
        // Controllers of earlier versions do not notice that an operator has moved a folder. A replica that can be
        // copied again would be misplaced there, and the shell cannot adopt and release a log in one pass.
        let moved_by_hand = (0..logs.len()).max_by_key(|&index| (logs[index].last_epoch, logs[index].end));
        let chosen = assigned.or(moved_by_hand.filter(|_| pass.is_first && !can_copy_again(state, self.node)));
        let chosen = chosen.map(|index| logs.remove(index));
        for log in logs {
            let is_contained = |chosen: &FoundLog| {
                let is_behind = (log.last_epoch, log.end) <= (chosen.last_epoch, chosen.end);
                let is_same_history =
                    log.last_epoch == chosen.last_epoch || log.last_epoch >= pass.image.clean_since(id);
                is_behind && is_same_history && !chosen.is_damaged && !log.is_damaged
            };
            let disposal = if chosen.as_ref().is_some_and(is_contained) {
                Disposal::Delete
            } else {
                Disposal::Stray
            };
            pass.changes.orders.push(self.discard(log, disposal));
        }
        if let Some((log, view)) = chosen.and_then(|log| Some((log, entry.view.clone()?))) {
            (entry.directory, entry.is_deferred) = (log.directory, false);
            pass.changes.orders.push(Order::Adopt(log.partition, view));
        }
        self.replicas.insert(id, entry);
        pass.changes.orders.extend(self.take_name(id));
        if self.is_deferred(id) {
            pass.changes.deferred.push(id);
        }
    }

    /// Passes on a change of the replica's directory or target.
    pub(super) fn place(&mut self, pass: &mut Pass<'_>, id: TopicPartition, state: &PartitionState) {
        let (Some(_), Some(entry)) = (&self.disks.working, self.replicas.get_mut(&id)) else {
            return;
        };
        let placement = Placement {
            directory: state.directory_of(self.node).unwrap_or(entry.directory),
            target: pass.image.directory_target(id, self.node),
        };
        let before = entry.placement.replace(placement);
        let is_about_a_move = placement.target.or(before.and_then(|before| before.target)).is_some();
        if before != Some(placement) && is_about_a_move && !entry.is_deferred {
            pass.changes.orders.push(Order::Place(id, placement));
        }
    }

    /// The order that starts the move of a replica whose creation had to wait.
    pub(super) fn waiting_move(&self, id: TopicPartition) -> Option<Order> {
        let placement = self.replicas.get(&id)?.placement?;
        placement.target.map(|_| Order::Place(id, placement))
    }

    /// Gives up the logs that recovery has found of a partition that this broker no longer has.
    pub(super) fn discard_found(&mut self, pass: &mut Pass<'_>, id: TopicPartition, disposal: Disposal) {
        self.disks.lost.remove(&id);
        for log in self.disks.found.remove(&id).unwrap_or_default() {
            pass.changes.orders.push(self.discard(log, disposal));
        }
    }

    fn discard(&mut self, log: FoundLog, disposal: Disposal) -> Order {
        self.disks.names(log.directory).begin_release(log.partition.id);
        Order::Discard(log.directory, log.partition, disposal)
    }
}

/// Whether the broker's replica may start empty: nobody relies on its records, and a leader has them.
fn can_copy_again(state: &PartitionState, node: NodeId) -> bool {
    state.leader.is_some() && !state.is_complete(node)
}
