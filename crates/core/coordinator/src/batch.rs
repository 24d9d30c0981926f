//! What a batch of an internal topic says about its records: who wrote them, and whether a transaction decides about
//! them.

use klamm_types::{ProducerEpoch, ProducerId};

/// A producer with its epoch, as transactions name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Producer {
    pub const NONE: Producer = Producer {
        id: ProducerId::NONE,
        epoch: ProducerEpoch::NONE,
    };
}

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Commit,
    Abort,
}

/// Ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer: Producer,
    /// The leader epoch of the transaction's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    pub outcome: Outcome,
}

/// The kind of a batch, as its header tells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BatchKind {
    /// The records count as soon as they are committed.
    #[default]
    Plain,
    /// The records count if the producer's transaction is committed.
    Transactional(Producer),
    /// A control batch without records of its own.
    Marker(Marker),
}
