//! This broker's role in each partition, for callers that wait until it leads or follows.

use std::collections::HashMap;

use klamm_replication::Role;
use klamm_types::{LeaderEpoch, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::api::PartitionRole;

#[derive(Debug, Default)]
pub(crate) struct Roles {
    roles: Mutex<HashMap<TopicPartition, Role>>,
    /// Counts the changes.
    changed: watch::Sender<u64>,
}

impl Roles {
    pub fn set(&self, partition: TopicPartition, role: Role) {
        self.roles.lock().insert(partition, role);
        self.changed.send_modify(|count| *count += 1);
    }

    pub fn remove(&self, partition: TopicPartition) {
        self.roles.lock().remove(&partition);
        self.changed.send_modify(|count| *count += 1);
    }

    pub fn role(&self, partition: TopicPartition) -> Option<PartitionRole> {
        self.roles.lock().get(&partition).map(|role| role_of(*role))
    }

    pub fn leads(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        match self.roles.lock().get(&partition) {
            Some(Role::Leader { leader_epoch }) => Some(*leader_epoch),
            _ => None,
        }
    }

    /// Changes whenever a role does.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// How many partitions have taken up a role.
    pub fn count(&self) -> usize {
        self.roles.lock().len()
    }

    /// Waits until `holds` returns true for the partition's role.
    pub async fn wait(&self, partition: TopicPartition, holds: impl Fn(Option<PartitionRole>) -> bool) {
        // Subscribe before the first check, so that no change is missed.
        let mut changed = self.watch();
        loop {
            if holds(self.role(partition)) {
                return;
            }
            // The sender lives as long as `self`.
            let _ = changed.changed().await;
        }
    }
}

fn role_of(role: Role) -> PartitionRole {
    match role {
        Role::None => PartitionRole::None,
        Role::Leader { .. } => PartitionRole::Leader,
        Role::Follower { .. } => PartitionRole::Follower,
        Role::Stopped => PartitionRole::Stopped,
    }
}
