//! What a compacted partition must hold. Each replica compacts its own log, so their bytes differ; but a log may only
//! lack records that compaction may remove, and everything else is as it was committed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use klamm_invariants::{Broken, Invariant};
use klamm_record::{AbortedTransaction, Batch, DECOMPRESSED_SIZE_MAX, EndTxnMarker, Record, TxnResult};
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

/// The committed records of a compacted partition.
#[derive(Debug, Default)]
pub struct CommittedRecords {
    delete_retention_ms: i64,
    /// Below this offset, lost records may have replaced records, deleted keys and ended transactions.
    restart_end: Offset,
    records: BTreeMap<Offset, Record>,
    markers: BTreeMap<Offset, (ProducerId, ProducerEpoch, EndTxnMarker)>,
    /// Where the newest record of each key is. Those of open and aborted transactions don't count.
    newest: BTreeMap<Bytes, Offset>,
    /// The offsets of the records in each producer's open transaction.
    open: BTreeMap<ProducerId, Vec<Offset>>,
    aborted: BTreeSet<Offset>,
    /// The offsets of each finished transaction's records, by the offset of its marker.
    finished: BTreeMap<Offset, Vec<Offset>>,
    /// Where each leader epoch begins.
    epochs: BTreeMap<Offset, LeaderEpoch>,
}

fn records_of(batch: &Batch) -> BTreeMap<Offset, Record> {
    let records = batch.records(DECOMPRESSED_SIZE_MAX).into_iter().flatten();
    records.flatten().map(|record| (record.offset, record)).collect()
}

fn marker_in(batch: &Batch) -> Option<(ProducerId, ProducerEpoch, EndTxnMarker)> {
    let header = batch.header();
    EndTxnMarker::from_batch(batch).map(|marker| (header.producer_id, header.producer_epoch, marker))
}

impl CommittedRecords {
    pub fn new(delete_retention_ms: i64) -> CommittedRecords {
        CommittedRecords {
            delete_retention_ms,
            ..CommittedRecords::default()
        }
    }

    /// No records, for a ledger that restarts with a log that ends at `restart_end`.
    pub fn restarted(&self, restart_end: Offset) -> CommittedRecords {
        CommittedRecords {
            restart_end,
            ..CommittedRecords::new(self.delete_retention_ms)
        }
    }

    /// This batch is committed, and no log has compacted it yet.
    pub fn add(&mut self, batch: &Batch) {
        let (base, header) = (batch.base_offset(), batch.header());
        if self.epochs.values().next_back() != Some(&batch.leader_epoch()) {
            self.epochs.insert(base, batch.leader_epoch());
        }
        if let Some(marker) = marker_in(batch) {
            self.markers.insert(base, marker);
            let ended = self.open.remove(&header.producer_id).unwrap_or_default();
            self.finished.insert(base, ended.clone());
            match marker.2.result {
                TxnResult::Commit => ended.into_iter().for_each(|offset| self.count(offset)),
                TxnResult::Abort => self.aborted.extend(ended),
            }
            return;
        }
        for (offset, record) in records_of(batch) {
            self.records.insert(offset, record);
            if header.attributes.is_transactional() {
                self.open.entry(header.producer_id).or_default().push(offset);
            } else {
                self.count(offset);
            }
        }
    }

    /// The record at this offset may replace older ones.
    fn count(&mut self, offset: Offset) {
        if let Some(key) = self.records.get(&offset).and_then(|record| record.key.clone()) {
            let newest = self.newest.entry(key).or_insert(offset);
            *newest = offset.max(*newest);
        }
    }

    /// A log has this batch for its offsets. The log may have deleted the records below `deletable`.
    ///
    /// # Errors
    /// A record or marker is another than the committed one, or was removed too early.
    pub fn check(&self, batch: &Batch, deletable: Offset, now: Timestamp) -> Result<(), Broken> {
        let offsets = batch.base_offset()..batch.next_offset();
        let epoch = self.epochs.range(..offsets.end).next_back();
        if epoch.is_none_or(|(begin, epoch)| *begin > offsets.start || *epoch != batch.leader_epoch()) {
            let what = format!(
                "the leader epoch of {offsets:?} is {}, not {epoch:?}",
                batch.leader_epoch()
            );
            return Err(log_matching(what));
        }
        let may_be_gone = |offset: Offset| batch.is_filler() && self.may_lack_marker(offset, deletable, now);
        let mut markers = self.markers.range(offsets.clone());
        let marker = markers
            .find(|(offset, _)| !may_be_gone(**offset))
            .map(|(_, marker)| *marker);
        if marker != marker_in(batch) {
            let what = format!(
                "{offsets:?} was committed with {marker:?}, here it has {:?}",
                marker_in(batch)
            );
            return Err(log_matching(what));
        }
        if marker.is_some() {
            return Ok(());
        }
        let mut left = records_of(batch);
        for (offset, committed) in self.records.range(offsets) {
            let found = left.remove(offset);
            let is_right = match &found {
                Some(found) => found == committed,
                None => self.may_be_gone(committed, now),
            };
            if !is_right {
                let what = format!("offset {offset} was committed as {committed:?}, here it is {found:?}");
                return Err(log_matching(what));
            }
        }
        match left.first_key_value() {
            Some((offset, _)) => Err(log_matching(format!("nothing was committed at offset {offset}"))),
            None => Ok(()),
        }
    }

    /// A log has these batches for `offsets`.
    ///
    /// # Errors
    /// The log has a record, but lacks the tombstone that deleted its key or the marker that ended its transaction.
    pub fn check_deletions(&self, batches: &[Batch], offsets: Range<Offset>) -> Result<(), Broken> {
        let mut held: BTreeMap<Offset, Record> = batches.iter().flat_map(records_of).collect();
        held.retain(|offset, _| offsets.contains(offset));
        let is_missing =
            |offset: &Offset| *offset >= self.restart_end && offsets.contains(offset) && !held.contains_key(offset);
        for (offset, record) in held.iter().filter(|(_, record)| record.value.is_some()) {
            let newest = record.key.as_ref().and_then(|key| self.newest.get(key));
            if let Some(tombstone) = newest.filter(|newest| *newest > offset && is_missing(newest)) {
                return Err(Broken {
                    invariant: Invariant::FrontKept,
                    what: format!("the record at {offset} is back: the log lacks its tombstone at {tombstone}"),
                });
            }
        }
        for (marker, records) in self.finished.iter().filter(|(marker, _)| is_missing(marker)) {
            if let Some(offset) = records.iter().find(|offset| held.contains_key(offset)) {
                return Err(log_matching(format!(
                    "the log has the record at {offset}, but not its marker at {marker}"
                )));
            }
        }
        Ok(())
    }

    fn may_lack_marker(&self, marker: Offset, deletable: Offset, now: Timestamp) -> bool {
        self.finished[&marker]
            .iter()
            .all(|offset| *offset < deletable || self.may_lack(*offset, now))
    }

    pub fn may_lack(&self, offset: Offset, now: Timestamp) -> bool {
        self.records
            .get(&offset)
            .is_none_or(|record| self.may_be_gone(record, now))
    }

    /// Whether a newer record has the key, its transaction was aborted, or it is a tombstone after its time.
    fn may_be_gone(&self, record: &Record, now: Timestamp) -> bool {
        let newest = record.key.as_ref().and_then(|key| self.newest.get(key));
        newest.is_some_and(|newest| *newest > record.offset)
            || record.offset < self.restart_end
            || self.aborted.contains(&record.offset)
            || (record.value.is_none() && now.0 >= record.timestamp.0 + self.delete_retention_ms)
    }

    /// A reader of committed records gets this batch, along with these aborted transactions.
    ///
    /// # Errors
    /// It takes aborted records for committed ones, or the other way round.
    pub fn check_aborted(&self, batch: &Batch, told: &[AbortedTransaction]) -> Result<(), Broken> {
        let (base, header) = (batch.base_offset(), batch.header());
        if !header.attributes.is_transactional() || header.attributes.is_control() {
            return Ok(());
        }
        let is_told = told.iter().any(|transaction| {
            let offsets = transaction.first_offset..transaction.last_offset;
            transaction.producer_id == header.producer_id && offsets.contains(&base)
        });
        match records_of(batch)
            .keys()
            .find(|offset| self.aborted.contains(offset) != is_told)
        {
            Some(offset) => Err(Broken {
                invariant: Invariant::ReadConsistency,
                what: format!("the transaction index is wrong about offset {offset} (listed as aborted: {is_told})"),
            }),
            None => Ok(()),
        }
    }
}

fn log_matching(what: String) -> Broken {
    Broken {
        invariant: Invariant::LogMatching,
        what,
    }
}
