//! Producer state: which batches of idempotent producers a log already holds.
//!
//! The table depends only on the log. Leaders and followers add every batch in order; recovery and truncation rebuild
//! the table from a snapshot and the batches after it. Only the leader uses it to decide whether a batch or a marker may
//! be appended. The table also knows the open transactions. Their producers are never forgotten, except by the
//! producer reset that ends a mirrored log, or that replaces records which a mirror has missed.

mod budget;
mod snapshot;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use klamm_record::{AbortedTransaction, Batch, BatchHeader, EndTxnMarker, TxnResult};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::event::TransactionVersion;
use crate::transactions::{Ended, Revocable, Transactions};

pub use budget::{Expiring, ProducerBudget, ProducerMemory};
pub use snapshot::SnapshotError;

/// How many batches per producer are remembered. Clients have at most this many in flight.
pub const BATCHES_REMEMBERED: usize = 5;

/// How many producers of deleted records a restarted log inherits: 200 KB at most.
pub(crate) const PRODUCERS_TOLD_MAX: usize = 1000;

const PRODUCER_IDS_MAX: usize = 65_536;

/// The coordinator epoch of a producer without transaction markers.
const NO_COORDINATOR_EPOCH: i32 = -1;

/// What is remembered of a batch to recognise its duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSeen {
    pub base_sequence: Sequence,
    pub last_sequence: Sequence,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: Timestamp,
    pub leader_epoch: LeaderEpoch,
}

/// One producer id in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    pub epoch: ProducerEpoch,
    /// Oldest first, at most [`BATCHES_REMEMBERED`], all of `epoch`.
    pub batches: VecDeque<BatchSeen>,
    /// When the last batch was added, by this replica's wall clock. Batches replayed to rebuild the table count too.
    pub last_seen: Timestamp,
    /// The first offset of the open transaction.
    pub transaction_start: Option<Offset>,
    /// The epoch of the transaction coordinator that wrote the last marker; -1 if there was none.
    pub coordinator_epoch: i32,
}

impl ProducerEntry {
    fn new(epoch: ProducerEpoch, last_seen: Timestamp) -> ProducerEntry {
        ProducerEntry {
            epoch,
            batches: VecDeque::new(),
            last_seen,
            transaction_start: None,
            coordinator_epoch: NO_COORDINATOR_EPOCH,
        }
    }

    /// Each epoch has its own sequences.
    fn begin_epoch(&mut self, epoch: ProducerEpoch) {
        if epoch != self.epoch {
            self.batches.clear();
            self.epoch = epoch;
        }
    }

    /// The sequence of the last record; [`Sequence::NONE`] before the first one of this epoch.
    pub fn last_sequence(&self) -> Sequence {
        self.batches.back().map_or(Sequence::NONE, |batch| batch.last_sequence)
    }
}

/// The result of checking a producer's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A new batch: append it.
    Append,
    /// The log already holds the batch, at these offsets.
    Duplicate(BatchSeen),
    /// Neither new nor a known duplicate: answer with this error.
    Refuse(ErrorCode),
}

/// All producer ids of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerTable {
    /// All batches below this offset have been added.
    end: Offset,
    producers: BTreeMap<ProducerId, ProducerEntry>,
    /// The producers without an open transaction, those silent for longest first. Only these can be forgotten.
    by_last_seen: BTreeSet<(Timestamp, ProducerId)>,
    /// Boxed, because events contain the table.
    transactions: Box<Transactions>,
    producer_ids_max: usize,
}

impl Default for ProducerTable {
    fn default() -> ProducerTable {
        ProducerTable::new(Offset(0))
    }
}

impl ProducerTable {
    /// An empty table for a log that begins at `end`.
    pub fn new(end: Offset) -> ProducerTable {
        ProducerTable {
            end,
            producers: BTreeMap::new(),
            by_last_seen: BTreeSet::new(),
            transactions: Box::default(),
            producer_ids_max: PRODUCER_IDS_MAX,
        }
    }

    /// All batches below this offset have been added. A snapshot of the table belongs to this offset.
    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn len(&self) -> usize {
        self.producers.len()
    }

    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.producers.iter().map(|(&id, entry)| (id, entry))
    }

    pub fn get(&self, producer: ProducerId) -> Option<&ProducerEntry> {
        self.producers.get(&producer)
    }

    /// Limits the number of producer ids without an open transaction. Beyond it, the one silent for longest is
    /// forgotten.
    pub fn limit(&mut self, producer_ids_max: usize) {
        self.producer_ids_max = producer_ids_max.max(1);
        self.forget_surplus();
    }

    pub(crate) fn ids_max(&self) -> usize {
        self.producer_ids_max
    }

    /// The first offset of the oldest transaction that is open, or whose marker is not committed.
    pub fn first_unstable(&self) -> Option<Offset> {
        self.transactions.first_unstable()
    }

    /// Everything below the high watermark is committed, so transactions whose markers lie there have ended.
    pub fn committed(&mut self, high_watermark: HighWatermark) {
        self.transactions.committed(high_watermark);
    }

    /// The producers whose open transactions began below `at`.
    pub fn open_below(&self, at: Offset) -> impl Iterator<Item = ProducerId> {
        self.transactions.open_below(at)
    }

    /// Restores what a snapshot omits of the transactions whose markers were not committed. Call this right after
    /// [`ProducerTable::decode`]. `header_at` reads the header of the batch at an offset.
    pub fn recall_markers(&mut self, header_at: impl Fn(Offset) -> Option<BatchHeader>) {
        for offsets in self.transactions.ended().collect::<Vec<_>>() {
            let Some(header) = header_at(offsets.marker).filter(|header| header.attributes.is_control()) else {
                continue;
            };
            // A marker that raises the epoch clears the producer's batches.
            let entry = self.producers.get(&header.producer_id);
            let has_raised = entry.is_some_and(|entry| entry.batches.is_empty());
            self.transactions.add_revocable(Revocable {
                offsets,
                producer: header.producer_id,
                epoch: ProducerEpoch(header.producer_epoch.0.saturating_sub(i16::from(has_raised)).max(0)),
            });
        }
    }

    /// Whether the producer has an open transaction in this epoch.
    pub fn has_open_transaction(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        let entry = self.producers.get(&producer);
        entry.is_some_and(|entry| entry.epoch == epoch && entry.transaction_start.is_some())
    }

    /// Whether a batch that a producer sends may be appended.
    pub fn check(&self, header: &BatchHeader) -> Verdict {
        let verdict = self.check_sequence(header);
        let open = |entry: &ProducerEntry| entry.transaction_start.is_some();
        let mixed = !header.attributes.is_transactional() && self.producers.get(&header.producer_id).is_some_and(open);
        match verdict {
            Verdict::Append if mixed => Verdict::Refuse(ErrorCode::InvalidTxnState),
            verdict => verdict,
        }
    }

    /// Whether a marker may be appended.
    ///
    /// # Errors
    /// INVALID_PRODUCER_EPOCH for a marker of an older transaction, TRANSACTION_COORDINATOR_FENCED for a marker of an
    /// older coordinator.
    pub fn check_marker(
        &self,
        header: &BatchHeader,
        marker: EndTxnMarker,
        transaction_version: TransactionVersion,
    ) -> Result<(), ErrorCode> {
        let Some(entry) = self.producers.get(&header.producer_id) else {
            return Ok(());
        };
        // In transaction version 2, a marker has a higher epoch than the batches of its transaction (KIP-890). With the
        // same epoch it belongs to the transaction before.
        let open = entry.transaction_start.is_some();
        let late = transaction_version == TransactionVersion::V2 && open && header.producer_epoch == entry.epoch;
        if header.producer_epoch < entry.epoch || late {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if marker.coordinator_epoch < entry.coordinator_epoch {
            Err(ErrorCode::TransactionCoordinatorFenced)
        } else {
            Ok(())
        }
    }

    fn check_sequence(&self, header: &BatchHeader) -> Verdict {
        if !header.has_producer_id() {
            return Verdict::Append;
        }
        let Some(entry) = self.producers.get(&header.producer_id) else {
            // The producer was never seen or has been forgotten, so any sequence is accepted.
            return Verdict::Append;
        };
        if header.producer_epoch < entry.epoch {
            if is_planted(Bug::AcceptZombie) {
                return Verdict::Append;
            }
            return Verdict::Refuse(ErrorCode::InvalidProducerEpoch);
        }
        if header.producer_epoch > entry.epoch {
            return match header.base_sequence {
                Sequence(0) => Verdict::Append,
                _ => Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber),
            };
        }
        let (first, last) = (header.base_sequence, header.last_sequence());
        let same = |batch: &&BatchSeen| batch.base_sequence == first && batch.last_sequence == last;
        if let Some(original) = entry.batches.iter().find(same) {
            return Verdict::Duplicate(*original);
        }
        if first == entry.last_sequence().plus(1) {
            return Verdict::Append;
        }
        Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber)
    }

    /// Adds a batch that is in the log or about to be appended. Batches below [`ProducerTable::end`] are skipped, so
    /// replay may start before the offset of a snapshot. Returns the transaction that the batch aborts.
    pub fn replay(&mut self, batch: &Batch, wall: Timestamp) -> Option<AbortedTransaction> {
        let header = batch.header();
        if header.base_offset < self.end {
            return None;
        }
        self.end = header.next_offset();
        if !header.has_producer_id() {
            return None;
        }
        if header.is_producer_reset() && !is_planted(Bug::KeepSourceProducers) {
            self.producers.clear();
            self.by_last_seen.clear();
            self.transactions.forget_open();
            return None;
        }
        let taken = self.take(header.producer_id);
        let mut entry = taken.unwrap_or_else(|| ProducerEntry::new(header.producer_epoch, wall));
        entry.last_seen = entry.last_seen.max(wall);
        let mut aborted = None;
        match EndTxnMarker::from_batch(batch) {
            Some(marker) => aborted = self.end_transaction(&mut entry, header, marker),
            None => add_batch(&mut entry, header),
        }
        self.put(header.producer_id, entry);
        self.forget_surplus();
        aborted
    }

    /// Applies a marker. It never lowers an epoch.
    fn end_transaction(
        &mut self,
        entry: &mut ProducerEntry,
        header: &BatchHeader,
        marker: EndTxnMarker,
    ) -> Option<AbortedTransaction> {
        let epoch = entry.epoch;
        entry.begin_epoch(epoch.max(header.producer_epoch));
        entry.coordinator_epoch = entry.coordinator_epoch.max(marker.coordinator_epoch);
        let first = entry.transaction_start.take()?;
        let marker_offset = header.last_offset();
        let offsets = Ended {
            first,
            marker: marker_offset,
        };
        self.transactions.end(offsets);
        self.transactions.add_revocable(Revocable {
            offsets,
            producer: header.producer_id,
            epoch,
        });
        let next = header.next_offset();
        (marker.result == TxnResult::Abort).then(|| AbortedTransaction {
            producer_id: header.producer_id,
            first_offset: first,
            last_offset: marker_offset,
            last_stable_offset: self.transactions.first_open().unwrap_or(next),
        })
    }

    /// Forgets producers that have sent nothing for `expiration`. Called from time to time; the exact moment does not
    /// matter.
    pub fn expire(&mut self, wall: Timestamp, expiration: Duration) {
        self.forget_idle(wall, expiration, usize::MAX);
    }

    /// Forgets up to `count_max` producers that have sent nothing for `age`, oldest first. Returns their number.
    fn forget_idle(&mut self, wall: Timestamp, age: Duration, count_max: usize) -> usize {
        let silent_since = wall
            .0
            .saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
        let mut count = 0;
        while count < count_max
            && let Some(&(last_seen, producer)) = self.by_last_seen.first()
            && last_seen.0 <= silent_since
        {
            self.by_last_seen.pop_first();
            self.producers.remove(&producer);
            count += 1;
        }
        count
    }

    /// Corrects the times from a clock that was ahead, which would otherwise postpone the expiry.
    fn clamp_last_seen(&mut self, wall: Timestamp) {
        while let Some(&(last_seen, producer)) = self.by_last_seen.last()
            && last_seen > wall
            && let Some(entry) = self.take(producer)
        {
            self.put(
                producer,
                ProducerEntry {
                    last_seen: wall,
                    ..entry
                },
            );
        }
    }

    /// The producer state from records below `at`, for a log that begins there. Keeps all producers with a transaction
    /// that began there, and at most `count` others, the most recently seen ones. A transaction counts until its marker
    /// is committed, because the marker may still be truncated.
    pub fn below(&self, at: Offset, count: usize) -> ProducerTable {
        let mut table = ProducerTable::new(at);
        table.producer_ids_max = self.producer_ids_max;
        let newest_first = self.by_last_seen.iter().rev().map(|&(_, producer)| producer);
        let is_below = |entry: &ProducerEntry| entry.batches.front().is_none_or(|oldest| oldest.last_offset < at);
        let others = self.transactions.open_from(at).chain(newest_first);
        let others = others.filter(|id| self.producers.get(id).is_some_and(is_below));
        for producer in self.transactions.open_below(at).chain(others.take(count)) {
            let Some(mut entry) = self.producers.get(&producer).cloned() else {
                continue;
            };
            entry.batches.retain(|batch| batch.last_offset < at);
            entry.transaction_start = entry.transaction_start.filter(|&first| first < at);
            table.put(producer, entry);
        }
        for open in self.transactions.revocable_across(at) {
            let Some(mut entry) = self.producers.get(&open.producer).cloned() else {
                continue;
            };
            entry.begin_epoch(open.epoch);
            entry.batches.retain(|batch| batch.last_offset < at);
            entry.transaction_start = Some(open.offsets.first);
            table.take(open.producer);
            table.put(open.producer, entry);
        }
        table
    }

    /// Replaces the open transactions with those of `other`. Returns whether they differed.
    pub(crate) fn adopt_transactions(&mut self, other: &ProducerTable) -> bool {
        let open = |table: &ProducerTable| table.transactions.open_below(self.end).collect::<BTreeSet<_>>();
        let (own, others) = (open(self), open(other));
        for &producer in own.difference(&others) {
            if let Some(mut entry) = self.take(producer) {
                entry.transaction_start = None;
                self.put(producer, entry);
            }
        }
        for (&producer, entry) in others.iter().filter_map(|id| other.producers.get_key_value(id)) {
            self.take(producer);
            self.put(producer, entry.clone());
        }
        own != others
    }

    fn put(&mut self, producer: ProducerId, entry: ProducerEntry) {
        match entry.transaction_start {
            Some(first) => self.transactions.begin(first, producer),
            None => {
                self.by_last_seen.insert((entry.last_seen, producer));
            }
        }
        self.producers.insert(producer, entry);
    }

    fn take(&mut self, producer: ProducerId) -> Option<ProducerEntry> {
        let entry = self.producers.remove(&producer)?;
        match entry.transaction_start {
            Some(first) => self.transactions.remove(first, producer),
            None => {
                self.by_last_seen.remove(&(entry.last_seen, producer));
            }
        }
        Some(entry)
    }

    fn forget_surplus(&mut self) {
        while self.by_last_seen.len() > self.producer_ids_max
            && let Some((_, producer)) = self.by_last_seen.pop_first()
        {
            self.producers.remove(&producer);
        }
    }
}

fn add_batch(entry: &mut ProducerEntry, header: &BatchHeader) {
    entry.begin_epoch(header.producer_epoch);
    if header.attributes.is_transactional() && !header.attributes.is_control() {
        entry.transaction_start.get_or_insert(header.base_offset);
    }
    // Control batches have no sequence.
    if header.base_sequence.0 < 0 {
        return;
    }
    // Short-lived producers write one batch, and the default growth would allocate room for four and then for eight.
    match entry.batches.len() {
        0 => entry.batches.reserve_exact(1),
        BATCHES_REMEMBERED.. => drop(entry.batches.pop_front()),
        known => entry.batches.reserve_exact(BATCHES_REMEMBERED - known),
    }
    entry.batches.push_back(BatchSeen {
        base_sequence: header.base_sequence,
        last_sequence: header.last_sequence(),
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        max_timestamp: header.max_timestamp,
        leader_epoch: header.partition_leader_epoch,
    });
}
