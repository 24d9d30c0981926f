//! The reasons why a share group cannot make progress in a partition, whatever its consumers fetch.

use klamm_types::Offset;

/// The cause of a stalled share-partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stall {
    #[error("the partition has no leader")]
    NoLeader,
    /// Deliveries stop once the waiting records fill the window.
    #[error("{0}")]
    DeadLetters(String),
    #[error("the leader cannot store the group's state in __consumer_offsets")]
    Coordinator,
    #[error(
        "a consumer keeps its lock on offset {0}, and share.partition.max.record.locks allows no further deliveries"
    )]
    InFlightLimit(Offset),
    #[error(
        "offset {0} is unfinished, and the records that wait for a backoff or behind their key have reached \
         klamm.share.partition.max.waiting.records"
    )]
    WaitingLimit(Offset),
    #[error("a transaction that began at offset {0} is still open")]
    OpenTransaction(Offset),
}

impl Stall {
    /// The value of the metric label `cause`.
    pub fn label(&self) -> &'static str {
        match self {
            Stall::NoLeader => "no_leader",
            Stall::DeadLetters(_) => "dead_letters",
            Stall::Coordinator => "coordinator",
            Stall::InFlightLimit(_) => "in_flight_limit",
            Stall::WaitingLimit(_) => "waiting_limit",
            Stall::OpenTransaction(_) => "open_transaction",
        }
    }
}
