//! The broker's data directories and the moves between them, as the node sees them.

use std::collections::BTreeMap;

use klamm_metadata::image::DirectoryTarget;
use klamm_types::{DirectoryId, TopicPartition};
use tokio::sync::watch;

use super::Partitions;
use super::state::directory::DirectoryStatus;
use super::state::health::HangTolerance;
use crate::api::PartitionStatus;
use crate::space::{Level, Room};

/// A replica that is moving to another data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryMoveStatus {
    pub partition: TopicPartition,
    pub target: DirectoryId,
    pub copied_bytes: u64,
    /// How many offsets the copy lacks; `None` until it is the replica's turn.
    pub lag: Option<u64>,
}

impl Partitions {
    /// Every configured directory, the quorum's first. Never waits for a disk.
    pub fn directories(&self) -> Vec<DirectoryStatus> {
        let opened = self.shared.directories.iter().map(|directory| directory.status());
        opened.chain(self.shared.unopened.iter().cloned()).collect()
    }

    /// Takes one of several directories offline, because the node could not write its own files there.
    pub fn fail_directory(&self, id: DirectoryId, reason: &str) {
        if let Some(directory) = self.shared.directory(id) {
            directory.health.fail(reason.to_owned());
        }
    }

    /// The directory of a hosted replica.
    pub fn directory_of(&self, partition: TopicPartition) -> Option<DirectoryId> {
        let number = self.shared.workers.directory_of(partition)?;
        Some(self.shared.directories[number].id)
    }

    /// The space of all working directories together, at the level of the emptiest.
    pub fn room(&self) -> Room {
        self.shared.room()
    }

    /// The level of the emptiest directory. The receiver is notified whenever any directory changes its level or fails.
    pub fn disk_level(&self) -> watch::Receiver<Level> {
        if self.shared.has_several_directories() {
            self.shared.level.subscribe()
        } else {
            self.shared.directories[0].space.watch()
        }
    }

    /// The status of every hosted partition, except those whose disk is stalling.
    pub async fn statuses(&self) -> Vec<PartitionStatus> {
        self.shared.workers.statuses(HangTolerance::Read).await
    }

    /// The statuses of one directory's partitions; `None` if the directory is offline, or its leaders are held up.
    pub async fn statuses_in(&self, directory: DirectoryId) -> Option<Vec<PartitionStatus>> {
        let number = self.shared.directory(directory)?.number;
        self.shared.workers.statuses_in(number, HangTolerance::Write).await
    }

    /// The logs that recovery has found and no replica uses yet.
    pub fn unused_logs(&self) -> Vec<(TopicPartition, DirectoryId)> {
        self.shared.hosting.assigned.lock().found.keys().copied().collect()
    }

    /// The status of every hosted partition. Waits for a stalling disk until it responds or fails.
    pub async fn complete_statuses(&self) -> Vec<PartitionStatus> {
        self.shared.workers.statuses(HangTolerance::Endless).await
    }

    /// The unfinished moves of hosted replicas.
    pub fn directory_moves(&self) -> Vec<DirectoryMoveStatus> {
        let (image, mut moves) = (self.image(), Vec::new());
        for (partition, broker, target) in image.directory_targets() {
            if broker == self.node() && self.directory_of(partition).is_some_and(|id| id != target.directory) {
                let progress = self.shared.moves.progress.lock().get(&partition).copied();
                moves.push(DirectoryMoveStatus {
                    partition,
                    target: target.directory,
                    copied_bytes: progress.map_or(0, |progress| progress.copied_bytes),
                    lag: progress.map(|progress| progress.missing_offsets),
                });
            }
        }
        moves
    }

    /// Waits until moves have complete copies, which the controller must commit. The moves repeat their requests.
    pub async fn directory_commits(&self) -> BTreeMap<TopicPartition, DirectoryTarget> {
        self.shared.moves.commits.next().await.into_iter().collect()
    }
}
