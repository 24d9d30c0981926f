//! The part of the backend for consumer groups and share groups.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use klamm_coordinator::call::ListGroups;
use klamm_coordinator::reply::ListedGroup;
use klamm_coordinator::{Call, Reply};
use klamm_sharing::{HotKey, Stall};
use klamm_types::{ErrorCode, NodeId, Offset, TopicPartition};

/// Finds and calls group coordinators.
pub trait Groups: Send + Sync {
    /// The broker that coordinates a group; COORDINATOR_NOT_AVAILABLE while there is none.
    fn locate_group(&self, group: &str) -> Result<NodeId, ErrorCode>;

    /// Sends a call to the group's coordinator. Resolves when the coordinator's decision is committed. NOT_COORDINATOR
    /// if another broker coordinates the group, COORDINATOR_LOAD_IN_PROGRESS while the coordinator loads,
    /// COORDINATOR_NOT_AVAILABLE if the outcome is unknown. A call that waits for other members resolves when they have
    /// joined. Dropping the future does not cancel the call.
    fn coordinate(&self, call: Call) -> BoxFuture<'static, Result<Reply, ErrorCode>>;

    /// The groups that this broker coordinates, ordered by name.
    fn list_groups(&self, filter: ListGroups) -> BoxFuture<'static, Result<Vec<ListedGroup>, ErrorCode>>;

    /// Asks the leaders of these partitions about a share group, wherever they are.
    fn share_activity(&self, group: &str, partitions: Vec<TopicPartition>) -> BoxFuture<'static, ShareActivities>;
}

/// A leader's view of a share-partition. The counts are 0 unless the leader has loaded the share-partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareActivity {
    pub log_start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// Records that are locked now.
    pub in_flight: u64,
    /// Repeated deliveries since the leader loaded the share-partition.
    pub redeliveries: u64,
    /// Records that wait for their backoff.
    pub waiting: u64,
    /// Records that wait behind an earlier record with their key.
    pub blocked: u64,
    pub hot_key: Option<HotKey>,
    pub stall: Option<Stall>,
}

pub type ShareActivities = BTreeMap<TopicPartition, Result<ShareActivity, ErrorCode>>;
