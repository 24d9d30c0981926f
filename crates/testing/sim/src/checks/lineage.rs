//! Every batch that a leader of one partition has appended. A leader epoch and an offset identify a whole log, so any
//! replica's log can be rebuilt from here, with the records that the replica has deleted or compacted.

use std::collections::BTreeMap;

use klamm_record::Batch;
use klamm_types::{LeaderEpoch, Offset};

#[derive(Debug, Default)]
pub struct Lineage {
    /// By leader epoch and next offset, each with the epoch of the batch before it.
    batches: BTreeMap<(LeaderEpoch, Offset), (Batch, Option<LeaderEpoch>)>,
    /// No log has ever reached beyond this offset.
    pub end: Offset,
}

impl Lineage {
    pub fn add(&mut self, mut previous: Option<LeaderEpoch>, batches: &[Batch]) {
        for batch in batches {
            let key = (batch.leader_epoch(), batch.next_offset());
            self.batches.insert(key, (batch.clone(), previous.replace(key.0)));
            self.end = self.end.max(key.1);
        }
    }

    /// The furthest log end of the leaders before this epoch.
    pub fn end_before(&self, epoch: LeaderEpoch) -> Offset {
        let ends = self.batches.range(..(epoch, Offset(0))).map(|(&(_, end), _)| end);
        ends.max().unwrap_or(Offset::NONE)
    }

    /// An epoch after this one whose leader has appended a batch below `end`.
    pub fn rival(&self, epoch: LeaderEpoch, end: Offset) -> Option<LeaderEpoch> {
        let mut later = self.batches.range((epoch.next(), Offset(0))..);
        later
            .find(|(_, (batch, _))| batch.base_offset() < end)
            .map(|(&(epoch, _), _)| epoch)
    }

    /// The batches of the log that ends here. They begin later than offset 0 if a leader once had an empty log.
    pub fn log(&self, last_epoch: Option<LeaderEpoch>, end: Offset) -> Vec<Batch> {
        let ending_at = |epoch: Option<LeaderEpoch>, end| self.batches.get(&(epoch?, end));
        let backwards = std::iter::successors(ending_at(last_epoch, end), |(batch, previous)| {
            ending_at(*previous, batch.base_offset())
        });
        let mut log: Vec<Batch> = backwards.map(|(batch, _)| batch.clone()).collect();
        log.reverse();
        log
    }
}
