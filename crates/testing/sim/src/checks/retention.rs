//! Checks that retention deletes only expired segments, and that no deleted record returns.

use klamm_invariants::{Broken, Invariant};
use klamm_log::{Disk, Log};
use klamm_record::Batch;
use klamm_replication::Access;
use klamm_types::Offset;

use super::Checks;
use crate::broker::{Here, read_batches, retention_of};

impl Checks<'_> {
    /// Checks that retention was allowed to move the log start from `before` to `after`.
    pub fn check_expired(&self, here: &Here<'_>, before: Offset, after: Offset) -> Result<(), Broken> {
        let ledger = &self.ledgers[here.partition];
        let is_known = self.is_current(here);
        let committed = if is_known {
            ledger.committed_end()
        } else {
            here.own.replica.high_watermark().into()
        };
        if after > committed {
            return Err(front_kept(format!(
                "retention deleted the records below {after}, but only those below {committed} are committed"
            )));
        }
        if here
            .own
            .view
            .as_ref()
            .is_none_or(|view| view.access != Access::Writable)
        {
            return Err(front_kept(
                "retention deleted records of a partition that is not writable".to_owned(),
            ));
        }
        if !is_known {
            return Ok(());
        }
        let deleted: Vec<_> = ledger.batches_in(before..after, self.true_wall()).collect();
        let policy = retention_of(&self.plan.setup, self.controller, here.partition);
        policy.permits(
            &deleted,
            self.bytes_on_disk(here),
            self.brokers[here.broker].wall(self.now),
        )
    }

    /// The size of a replica's segment files. The log's own count is what retention has used.
    fn bytes_on_disk(&self, here: &Here<'_>) -> u64 {
        // A log cannot know that a fault has shortened one of its files.
        if self.was_damaged(self.brokers[here.broker].node, here.partition) {
            return here.own.log.size_bytes();
        }
        let (disk, directory) = (
            &self.brokers[here.broker].drives[here.own.drive].disk,
            &here.own.data.path.join(&*here.own.named.name),
        );
        let (Ok(()), Ok(entries)) = (here.own.log.write_deferred(), disk.list(directory)) else {
            return here.own.log.size_bytes();
        };
        let segments = entries.iter().filter(|entry| entry.name.ends_with(".log"));
        segments
            .filter_map(|entry| disk.file_size(&directory.join(&entry.name)))
            .sum()
    }

    /// Neither a restart nor a power cut may bring back the records that retention has deleted from a log.
    pub(super) fn check_expired_stay_deleted(&mut self, here: &Here<'_>) {
        let (start, expired_below) = (
            here.own.log.log_start_offset(),
            self.brokers[here.broker]
                .files
                .get(&here.partition)
                .map_or(Offset(0), |files| files.expired_below),
        );
        if start < expired_below {
            let what =
                format!("the log begins at {start}, but retention had deleted the records below {expired_below}");
            self.hold(Err(front_kept(what).at(here.replica_id())));
        }
    }

    /// Checks that a log has no record whose tombstone or marker it lacks. Other checks report an unreadable log.
    pub fn check_deletions(&self, partition: usize, log: &Log) -> Result<(), Broken> {
        let ledger = &self.ledgers[partition];
        let Some(records) = &ledger.records else {
            return Ok(());
        };
        let (start, end) = (log.log_start_offset(), log.log_end_offset().min(ledger.committed_end()));
        let batches = readable_batches(log, end);
        records.check_deletions(&batches, start..batches.last().map_or(start, Batch::next_offset))
    }
}

/// A log's batches from its start to `end`, or to the first failed read.
pub(super) fn readable_batches(log: &Log, end: Offset) -> Vec<Batch> {
    let (mut batches, mut next) = (Vec::new(), log.log_start_offset());
    while let Ok(more) = read_batches(log, next, 1 << 16, end)
        && let Some(last) = more.last()
    {
        next = last.next_offset();
        batches.extend(more);
    }
    batches
}

fn front_kept(what: String) -> Broken {
    Broken {
        invariant: Invariant::FrontKept,
        what,
    }
}
