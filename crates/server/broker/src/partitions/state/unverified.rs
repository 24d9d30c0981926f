//! Batches whose transaction must be confirmed by its coordinator before they are appended.

use std::sync::Arc;

use klamm_replication::{TransactionVersion, VerificationAttempt};
use klamm_types::{ProducerEpoch, ProducerId, TopicPartition};

/// A partition that waits for the coordinator's answer. The core limits how many batches wait, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unverified {
    pub partition: TopicPartition,
    pub attempt: VerificationAttempt,
    pub transactional_id: Arc<str>,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub transaction_version: TransactionVersion,
}
