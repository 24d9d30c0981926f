//! What this broker knows of the partitions it hosts, from the newest metadata image.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use klamm_hosting::Roster;
use klamm_metadata::Image;
use klamm_partition::Opened;
use klamm_types::{DirectoryId, ErrorCode, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::api::{LeaderHint, PartitionError};
use crate::partitions::state::command::Applying;
use crate::partitions::state::roles::Roles;
use crate::partitions::topic::settings::TopicSettings;

pub(crate) struct Hosting {
    pub image: ArcSwap<Image>,
    /// Changes only under the lock of `assigned`.
    pub settings: ArcSwap<foldhash::HashMap<TopicId, Arc<TopicSettings>>>,
    pub roles: Roles,
    pub assigned: Mutex<Assigned>,
}

/// The replicas that the metadata assigns to this broker.
pub(crate) struct Assigned {
    pub roster: Roster,
    /// For each replica that waits for its directory name, the guard of the image that assigned it.
    pub deferred: HashMap<TopicPartition, Applying>,
    /// With several data directories: the recovered logs that wait for an order.
    pub found: HashMap<(TopicPartition, DirectoryId), Opened>,
}

impl Hosting {
    pub fn new(roster: Roster) -> Hosting {
        Hosting {
            image: ArcSwap::default(),
            settings: ArcSwap::default(),
            roles: Roles::default(),
            assigned: Mutex::new(Assigned {
                roster,
                deferred: HashMap::new(),
                found: HashMap::new(),
            }),
        }
    }

    pub fn topic_settings(&self, topic: TopicId) -> Option<Arc<TopicSettings>> {
        self.settings.load().get(&topic).cloned()
    }

    pub fn replica_lag_time_max(&self) -> Duration {
        let ms = self.image.load().cluster_config().replica_lag_time_max_ms;
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    }

    /// The error for a client whose partition is not hosted here, or is not available at the moment.
    pub fn not_hosted(&self, partition: TopicPartition) -> PartitionError {
        let image = self.image.load();
        match image.partition(partition.topic, partition.partition) {
            Some(state) => PartitionError {
                leader: Some(LeaderHint {
                    leader: state.leader,
                    leader_epoch: state.leader_epoch,
                }),
                ..PartitionError::from(ErrorCode::NotLeaderOrFollower)
            },
            None => PartitionError::from(ErrorCode::UnknownTopicOrPartition),
        }
    }
}
