//! The part of the backend for transactions.

use futures_util::future::BoxFuture;
use klamm_coordinator::call::CommitOffsets;
use klamm_coordinator::reply::CommittedTopic;
use klamm_coordinator::transactions::{Call, Listed, Reply, TransactionFilter, TransactionVersion};
use klamm_coordinator::{Marker, Producer};
use klamm_types::{ErrorCode, NodeId, TopicPartition};

/// Finds and calls transaction coordinators, and writes transaction markers.
pub trait Transactions: Send + Sync {
    /// The broker that coordinates a transactional id; COORDINATOR_NOT_AVAILABLE while there is none.
    fn locate_transaction(&self, transactional_id: &str) -> Result<NodeId, ErrorCode>;

    /// Sends a call to the coordinator of its transactional id. Resolves when the decision is committed, with the errors
    /// of `Groups::coordinate`.
    fn coordinate_transaction(&self, call: Call) -> BoxFuture<'static, Result<Reply, ErrorCode>>;

    /// The transactions that this broker coordinates, ordered by transactional id.
    fn list_transactions(&self, filter: TransactionFilter) -> BoxFuture<'static, Result<Listed, ErrorCode>>;

    /// Commits offsets in a transaction, if this broker coordinates the group. The errors are those of
    /// `Groups::coordinate` and of the transaction's coordinator.
    fn commit_in_transaction(
        &self,
        offsets: TransactionalOffsets,
    ) -> BoxFuture<'static, Result<Vec<CommittedTopic>, ErrorCode>>;

    /// Writes a marker to partitions that this broker leads. MUST return a code for every partition, in their order.
    fn write_markers(
        &self,
        marker: Marker,
        transaction_version: TransactionVersion,
        partitions: Vec<TopicPartition>,
    ) -> BoxFuture<'static, Vec<ErrorCode>>;
}

/// TxnOffsetCommit: offsets that a group has consumed, committed in a producer's transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionalOffsets {
    pub transactional_id: String,
    pub producer: Producer,
    /// In transaction version 2, the offsets are added to the transaction.
    pub transaction_version: TransactionVersion,
    /// As in an OffsetCommit of version 9.
    pub offsets: CommitOffsets,
}
