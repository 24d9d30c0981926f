//! The state of one partition, as seen by an observer of all replicas and clients. Feeds the invariants.
//!
//! After a permitted loss, the ledger restarts from the new leader's log: see `restarts`.
//!
//! Only an unclean or forced election, a purge, or unregistering a broker that an election waits for may lose committed
//! records. All checks then continue, with these exceptions:
//! * A replica is excused until it has compared its log with the new leader's.
//! * Transactions, share deliveries and assignments from before the loss are excused, and so is the compaction of
//!   earlier records.
//! * If the loss reaches into a mirror's records, that partition is no longer compared with its source, and its
//!   transactions are not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_invariants::{
    Broken, Deleted, FrontKept, HighWatermarkMonotonic, Invariant, LeaderCompleteness, LogMatching, NoDuplicate,
    OneBatchPerPlace, Order, Placed, Seen, SingleLeaderPerEpoch, Stamp, no_acknowledged_loss, read_consistency,
};
use klamm_record::{AbortedTransaction, Batch};
use klamm_replication::ProducerTable;
use klamm_types::{LeaderEpoch, NodeId, Offset, PartitionEpoch, ProducerEpoch, ProducerId, Timestamp};

use super::compacted::CommittedRecords;
use super::lineage::Lineage;

/// Who writes to a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writer {
    #[default]
    Producers,
    /// Its batches for producers all have sequence 0.
    Coordinator,
    /// Another cluster, until the seal. Compaction there leaves gaps in the sequences.
    Mirror,
}

#[derive(Debug, Default)]
pub struct Ledger {
    writer: Writer,
    /// The batch with which a mirror's records have ended.
    seal: Option<Placed>,
    /// A loss has reached back into a mirror's records, which are no longer compared with the source.
    pub has_lost_mirrored: bool,
    pub lineage: Lineage,
    /// The epoch of the leader from whose log the ledger has restarted; `LeaderEpoch::NONE` before that.
    pub since: LeaderEpoch,
    /// The records below this offset were deleted before the restart, and are unknown.
    pub start: Offset,
    /// Nothing has been committed since the restart, so the leader's log may still have a single, unsynced copy.
    pub is_provisional: bool,
    /// The batches that were committed, including the lost ones.
    pub ever_committed: Vec<Placed>,
    pub leaders: SingleLeaderPerEpoch,
    pub high_watermarks: HighWatermarkMonotonic,
    pub front: FrontKept,
    complete: LeaderCompleteness,
    log: LogMatching,
    places: OneBatchPerPlace,
    once: NoDuplicate,
    /// Lacks the producers that the leader did not know after a loss.
    orders: BTreeMap<ProducerId, Order>,
    /// The batches with which those producers continued. A later restart must accept their sequences again.
    resumptions: Vec<Placed>,
    /// The other producers that have committed nothing since that loss.
    silent: BTreeSet<ProducerId>,
    /// The refused sequences that producers skip after an abort.
    pub skipped_sequences: BTreeSet<(ProducerId, ProducerEpoch, i32)>,
    pub acknowledged: u64,
    /// The number of copies that the committed records must have: the lowest minimum ISR since the last commit.
    pub copies_min: usize,
    /// The partition epoch in which each broker last lost its replica.
    pub removals: BTreeMap<NodeId, PartitionEpoch>,
    /// Only for a compacted partition, whose batches may change.
    pub records: Option<CommittedRecords>,
    /// The committed placeholders of a mirror, by their last offset.
    gaps: BTreeMap<Offset, Placed>,
    /// The size and age of each committed batch, by its last offset.
    batches: BTreeMap<Offset, Deleted>,
}

pub fn placed(batch: &Batch) -> Placed {
    Placed {
        base: batch.base_offset(),
        next: batch.next_offset(),
        epoch: batch.leader_epoch(),
        crc: batch.header().crc,
    }
}

impl Ledger {
    pub fn new(writer: Writer, delete_retention_ms: Option<i64>) -> Ledger {
        Ledger {
            writer,
            since: LeaderEpoch::NONE,
            records: delete_retention_ms.map(CommittedRecords::new),
            ..Ledger::default()
        }
    }

    /// Whether a log that was compared with the leader of this epoch belongs to the ledger's history.
    pub fn knows(&self, log_epoch: LeaderEpoch) -> bool {
        log_epoch >= self.since
    }

    pub fn has_restarted(&self) -> bool {
        self.since != LeaderEpoch::NONE
    }

    /// A reader of lost records may have come this far.
    pub fn lost_end(&self) -> Offset {
        self.lineage.end_before(self.since)
    }

    /// Takes a new leader's log, which still holds the offsets `held`, for the committed records.
    pub fn restart(&mut self, epoch: LeaderEpoch, log: &[Batch], held: Range<Offset>) -> Result<(), Broken> {
        let end = held.end;
        let (old, start) = (std::mem::take(self), log.first().map_or(end, Batch::base_offset));
        *self = Ledger {
            writer: if old.seal.is_some() { Writer::Mirror } else { old.writer },
            lineage: old.lineage,
            since: epoch,
            start,
            is_provisional: true,
            ever_committed: old.ever_committed,
            leaders: old.leaders,
            log: LogMatching::starting_at(start),
            places: old.places,
            resumptions: old.resumptions,
            skipped_sequences: old.skipped_sequences,
            acknowledged: old.acknowledged,
            removals: old.removals,
            records: old.records.map(|records| records.restarted(end)),
            ..Ledger::default()
        };
        self.front.may_delete(old.front.deletable());
        for batch in log {
            if old.seal == Some(placed(batch)) {
                self.sealed(batch);
            }
            if self.resumptions.contains(&placed(batch)) {
                self.orders.remove(&batch.header().producer_id);
            }
            self.log.covered(placed(batch))?;
            self.add(batch, epoch)?;
            // The leader may never have seen the producers of deleted batches.
            if batch.next_offset() <= held.start {
                self.orders.clear();
            }
        }
        self.has_lost_mirrored = self.writer == Writer::Mirror;
        Ok(())
    }

    /// After a loss, a leader may not know a producer whose surviving batches are all compacted or tiered. As in Kafka,
    /// that producer continues with any sequence.
    pub fn forget_producers(&mut self, log: &[Batch], known: &ProducerTable) {
        self.silent = log.iter().map(|batch| batch.header().producer_id).collect();
        self.forget_silent_producers(known);
    }

    /// A later leader has truncated the lost batches, and may have compacted more of the surviving ones.
    pub fn forget_silent_producers(&mut self, known: &ProducerTable) {
        for producer in self.silent.extract_if(.., |&producer| known.get(producer).is_none()) {
            self.orders.remove(&producer);
        }
    }

    /// A mirror's seal is committed.
    pub fn sealed(&mut self, seal: &Batch) {
        self.seal = Some(placed(seal));
        self.writer = Writer::Producers;
    }

    pub fn is_compacted(&self) -> bool {
        self.records.is_some()
    }

    /// Whether a log may have deleted or compacted the committed record at this offset.
    pub fn may_lack(&self, offset: Offset, now: Timestamp) -> bool {
        offset < self.front.deletable()
            || self
                .records
                .as_ref()
                .is_some_and(|records| records.may_lack(offset, now))
    }

    /// The committed batches that overlap these offsets. Those that compaction may have emptied count as empty.
    pub fn batches_in(&self, offsets: Range<Offset>, now: Timestamp) -> impl Iterator<Item = Deleted> {
        let overlapping = self.batches.range(offsets.start..);
        let overlapping = overlapping.take_while(move |(_, batch)| offsets.start.max(batch.base) < offsets.end);
        overlapping.map(move |(last, batch)| {
            let may_be_empty = |records: &CommittedRecords| {
                (batch.base.0..=last.0).all(|offset| records.may_lack(Offset(offset), now))
            };
            Deleted {
                newest: batch
                    .newest
                    .filter(|_| !self.records.as_ref().is_some_and(may_be_empty)),
                ..*batch
            }
        })
    }

    /// A fetch has left out these offsets, because it found no records there.
    pub fn skipped(&self, offsets: Range<Offset>, now: Timestamp) -> Result<(), Broken> {
        match self
            .batches_in(offsets.clone(), now)
            .find(|batch| batch.newest.is_some())
        {
            Some(batch) => Err(Broken {
                invariant: Invariant::ReadConsistency,
                what: format!("a fetch skips {offsets:?}, but the batch at {} has records", batch.base),
            }),
            None => Ok(()),
        }
    }

    pub fn committed_end(&self) -> Offset {
        self.log.end()
    }

    /// The leader epoch of the committed batch that starts at this offset.
    pub fn epoch_at(&self, base: Offset) -> Option<LeaderEpoch> {
        self.log
            .at(base)
            .or_else(|| self.gap_at(base))
            .map(|placed| placed.epoch)
    }

    fn gap_at(&self, offset: Offset) -> Option<&Placed> {
        let (_, gap) = self.gaps.range(offset..).next()?;
        (gap.base <= offset).then_some(gap)
    }

    /// A read that starts inside a placeholder returns only the rest of the placeholder.
    fn is_rest_of_gap(&self, batch: &Batch) -> bool {
        let ends_alike = |gap: &Placed| (gap.next, gap.epoch) == (batch.next_offset(), batch.leader_epoch());
        batch.is_filler() && self.gap_at(batch.base_offset()).is_some_and(ends_alike)
    }

    pub fn batches_committed(&self) -> u64 {
        self.log.batches_count() as u64
    }

    /// The offset at which the batch that starts with this sequence number was committed.
    pub fn place_of(&self, producer: ProducerId, sequence: i32) -> Option<Offset> {
        self.once.place_of(producer, ProducerEpoch(0), sequence)
    }

    /// A batch is appended to a log.
    pub fn given(&mut self, batch: &Batch) -> Result<(), Broken> {
        if self.records.is_some() && batch.next_offset() <= self.log.end() {
            // A follower may get it as its leader has compacted it.
            return Ok(());
        }
        self.places.given(placed(batch))
    }

    /// The high watermark of a replica in this leader epoch has passed this batch of its log.
    pub fn covered(&mut self, batch: &Batch, leader_epoch: LeaderEpoch, now: Timestamp) -> Result<(), Broken> {
        if batch.base_offset() < self.start || (self.records.is_some() && batch.next_offset() <= self.log.end()) {
            return self.read(batch, now);
        }
        if self.is_rest_of_gap(batch) || self.log.covered(placed(batch))? == Seen::Before {
            return Ok(());
        }
        self.is_provisional = false;
        self.ever_committed.push(placed(batch));
        self.add(batch, leader_epoch)
    }

    fn add(&mut self, batch: &Batch, leader_epoch: LeaderEpoch) -> Result<(), Broken> {
        if batch.is_filler() {
            self.gaps.insert(batch.last_offset(), placed(batch));
        }
        let committed = Deleted {
            base: batch.base_offset(),
            bytes: batch.size() as u64,
            newest: (batch.header().records_count > 0).then(|| batch.header().max_timestamp),
        };
        self.batches.insert(batch.last_offset(), committed);
        if let Some(records) = &mut self.records {
            records.add(batch);
        }
        self.complete.committed(leader_epoch, batch.next_offset());
        let header = batch.header();
        // Markers have no sequence.
        if self.writer != Writer::Producers || !header.has_producer_id() || header.attributes.is_control() {
            return Ok(());
        }
        let stamp = Stamp {
            producer: header.producer_id,
            epoch: header.producer_epoch,
            first: header.base_sequence.0,
            last: header.last_sequence().0,
        };
        self.once.committed(stamp, batch.base_offset())?;
        self.silent.remove(&stamp.producer);
        if self.has_restarted() && !self.orders.contains_key(&stamp.producer) {
            self.orders.insert(stamp.producer, Order::after_loss());
            self.resumptions.push(placed(batch));
        }
        let order = self.orders.entry(stamp.producer).or_default();
        if self
            .skipped_sequences
            .contains(&(stamp.producer, stamp.epoch, stamp.first - 1))
        {
            order.skip_refused(stamp.producer, stamp.epoch, stamp.first - 1);
        }
        order.committed(stamp, batch.base_offset())
    }

    /// A producer's batch was acknowledged.
    pub fn acknowledged(&mut self, base: Offset, batch: &Batch) -> Result<(), Broken> {
        self.acknowledged += 1;
        if base < self.start {
            return Ok(());
        }
        no_acknowledged_loss(&self.log, base, batch.header().crc)
    }

    /// A reader has received this batch.
    pub fn read(&self, batch: &Batch, now: Timestamp) -> Result<(), Broken> {
        match &self.records {
            _ if batch.base_offset() < self.start => Ok(()),
            Some(records) => records.check(batch, self.front.deletable(), now),
            None if self.is_rest_of_gap(batch) => Ok(()),
            None => read_consistency(&self.log, batch.base_offset(), batch.header().crc),
        }
    }

    /// A reader of committed records has received this batch of a compacted partition, with these aborted transactions.
    pub fn read_committed(&self, batch: &Batch, told: &[AbortedTransaction]) -> Result<(), Broken> {
        let records = self.records.as_ref();
        records.map_or(Ok(()), |records| records.check_aborted(batch, told))
    }

    /// A leader starts its epoch with this log.
    pub fn leads(&self, epoch: LeaderEpoch, log_end: Offset) -> Result<(), Broken> {
        self.complete.leads(epoch, log_end)
    }
}
