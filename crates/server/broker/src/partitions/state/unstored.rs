//! The log starts and endorsements whose cores wait for a write of the checkpoints.

use klamm_replication::Endorsements;
use klamm_types::{LogStartOffset, TopicPartition};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Unstored {
    /// A core has at most one log start here.
    pub log_starts: Mutex<Vec<(TopicPartition, LogStartOffset)>>,
    pub endorsements: Mutex<Vec<(TopicPartition, Endorsements)>>,
    /// A job takes the endorsements only once it holds this lock, so that jobs do not pile up behind a slow write.
    pub endorsement_writer: Mutex<()>,
}

impl Unstored {
    pub fn contains(&self, partition: TopicPartition) -> bool {
        self.log_starts.lock().iter().any(|(id, _)| *id == partition)
            || self.endorsements.lock().iter().any(|(id, _)| *id == partition)
    }

    pub fn forget(&self, partition: TopicPartition) {
        self.log_starts.lock().retain(|(id, _)| *id != partition);
        self.endorsements.lock().retain(|(id, _)| *id != partition);
    }
}
