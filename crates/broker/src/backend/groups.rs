//! The part of the backend for consumer groups.

use futures_util::future::BoxFuture;
use klamm_coordinator::call::ListGroups;
use klamm_coordinator::reply::ListedGroup;
use klamm_coordinator::{Call, Reply};
use klamm_types::{ErrorCode, NodeId};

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
}
