//! A model of one partition in the source cluster, with Kafka's behaviour. The source's replication is not modelled:
//! every batch is committed at once.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use klamm_invariants::SameOffsets;
use klamm_record::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Compacted, DECOMPRESSED_SIZE_MAX, EndTxnMarker, MarkerBatch,
    ProducerStamp, TxnResult, Verdict,
};
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::clients::{FIRST_IDEMPOTENT_ID, draw_key};
use crate::plan::DELETE_RETENTION_MS;
use crate::rng::Rng;
use crate::transactions::FIRST_PRODUCER_ID;

/// This epoch would fence every local transaction coordinator.
const COORDINATOR_EPOCH: i32 = 500;

#[derive(Debug)]
pub struct SourceLog {
    pub start: Offset,
    pub end: Offset,
    pub epoch: LeaderEpoch,
    /// Learns of every change to this log.
    pub history: SameOffsets,
    batches: Vec<Batch>,
    /// The start offset of each leader epoch.
    epochs: BTreeMap<LeaderEpoch, Offset>,
    producer_epoch: ProducerEpoch,
    sequences: BTreeMap<ProducerId, i32>,
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// Includes deleted and compacted batches, because a replica that lacks a marker has not compacted its transaction.
    transactional: Vec<BatchHeader>,
}

/// The offset and a digest of each record. Neither compaction nor a new leader epoch changes a digest.
pub fn digests(batch: &Batch) -> Vec<(Offset, u64)> {
    let header = batch.header();
    let producer = (header.producer_id.0, header.producer_epoch.0, header.base_sequence.0);
    let kind = (header.attributes.is_transactional(), header.attributes.is_control());
    let records = batch.records(DECOMPRESSED_SIZE_MAX).into_iter().flatten().flatten();
    records
        .map(|record| {
            let mut hasher = DefaultHasher::new();
            (producer, kind, record.timestamp.0, record.key, record.value).hash(&mut hasher);
            (record.offset, hasher.finish())
        })
        .collect()
}

impl SourceLog {
    /// An empty log, whose earlier records may have been deleted.
    pub fn draw(rng: &mut Rng) -> SourceLog {
        let start = Offset([0, 0, 700, 5_000_000_000][rng.below(4) as usize]);
        let epoch = LeaderEpoch([0, 40, 40][rng.below(3) as usize]);
        let mut history = SameOffsets::default();
        history.deleted(start);
        SourceLog {
            start,
            end: start,
            epoch,
            history,
            batches: Vec::new(),
            epochs: BTreeMap::from([(epoch, start)]),
            producer_epoch: ProducerEpoch([0, 7][rng.below(2) as usize]),
            sequences: BTreeMap::new(),
            open: BTreeMap::new(),
            transactional: Vec::new(),
        }
    }

    pub fn last_stable_offset(&self) -> Offset {
        self.open
            .values()
            .min()
            .map_or(self.end, |first| self.start.max(*first))
    }

    /// The batches from the one that contains or follows this offset.
    pub fn read(&self, from: Offset) -> &[Batch] {
        &self.batches[self.batches.partition_point(|batch| batch.next_offset() <= from)..]
    }

    /// Answers OffsetForLeaderEpoch. `None` for an epoch that is newer than the source's.
    pub fn end_of_epoch(&self, asked: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        if asked == self.epoch {
            return Some((asked, self.end));
        }
        let (_, end) = self.epochs.iter().find(|(epoch, _)| **epoch > asked)?;
        let floor = self.epochs.range(..=asked).next_back();
        Some((floor.map_or(asked, |(epoch, _)| *epoch), *end))
    }

    /// Appends a batch or a marker. The producers have the same ids as the local ones.
    pub fn produce(&mut self, now: Timestamp, rng: &mut Rng) {
        let id = match rng.below(3) {
            0 => ProducerId(FIRST_IDEMPOTENT_ID + rng.below(3) as i64),
            1 => ProducerId(FIRST_PRODUCER_ID + rng.between(1, 2) as i64),
            _ => ProducerStamp::NONE.producer_id,
        };
        if self.open.contains_key(&id) && rng.per_mille(500) {
            return self.end_transaction(id, now, rng);
        }
        let count = rng.between(1, 3) as i32;
        let mut producer = ProducerStamp::NONE;
        if id != producer.producer_id {
            let sequence = self.sequences.entry(id).or_default();
            producer = ProducerStamp {
                producer_id: id,
                producer_epoch: self.producer_epoch,
                base_sequence: Sequence(*sequence),
            };
            *sequence += count;
        }
        self.append_records(producer, count, now, rng);
    }

    /// Appends plain records until the log ends at this offset.
    pub fn refill(&mut self, end: Offset, now: Timestamp, rng: &mut Rng) {
        while self.end < end {
            self.append_records(ProducerStamp::NONE, 1, now, rng);
        }
    }

    pub fn end_transactions(&mut self, now: Timestamp, rng: &mut Rng) {
        // The last stable offset of an empty log hides the open transactions, so a promotion may precede their markers.
        let was_empty = self.start == self.end;
        while let Some((&id, _)) = self.open.first_key_value() {
            let marker = self.end;
            self.end_transaction(id, now, rng);
            if was_empty {
                self.history.orphaned(marker);
            }
        }
    }

    /// A clean election.
    pub fn elect(&mut self) {
        self.epoch = LeaderEpoch(self.epoch.0 + 1);
        self.epochs.retain(|_, start| *start < self.end);
        self.epochs.insert(self.epoch, self.end);
    }

    /// Elects a replica that lacks the last batches.
    pub fn elect_unclean(&mut self, lost: usize) {
        let kept = self.batches.len().saturating_sub(lost).max(1);
        if let Some(first_lost) = self.batches.get(kept) {
            self.truncate(first_lost.base_offset());
        }
        self.elect();
    }

    /// The topic is deleted and created again.
    pub fn recreate(&mut self) {
        self.truncate(Offset(0));
        (self.start, self.epoch) = (Offset(0), LeaderEpoch(0));
        self.epochs = BTreeMap::from([(self.epoch, self.start)]);
    }

    /// Advances the log start offset, perhaps into a batch. Like Kafka, the log forgets the epochs below its start.
    pub fn delete_records(&mut self, below: Offset) {
        self.start = below.clamp(self.start, self.end);
        self.history.deleted(self.start);
        let deleted = self.batches.len() - self.read(self.start).len();
        self.batches.drain(..deleted);
        if let Some((&first, _)) = self.epochs.iter().rfind(|(_, start)| **start <= self.start) {
            self.epochs.retain(|epoch, _| *epoch > first);
            self.epochs.insert(first, self.start);
        }
    }

    /// Removes random records from the newest stable batches. Emptied batches leave gaps, except for a few that stay
    /// without records. Markers always stay.
    pub fn compact(&mut self, now: Timestamp, rng: &mut Rng) {
        let (stable, horizon) = (self.last_stable_offset(), Timestamp(now.0 + DELETE_RETENTION_MS));
        for batch in self.batches.split_off(self.batches.len().saturating_sub(12)) {
            if batch.next_offset() > stable || batch.header().attributes.is_control() {
                self.batches.push(batch);
                continue;
            }
            let offsets = (batch.base_offset().0..batch.next_offset().0).map(Offset);
            let removed: BTreeSet<Offset> = offsets.filter(|_| rng.per_mille(400)).collect();
            removed.iter().for_each(|offset| self.history.compacted(*offset));
            let compacted = batch.compacted(horizon, DECOMPRESSED_SIZE_MAX, |record| {
                if removed.contains(&record.offset) {
                    Verdict::Remove
                } else {
                    Verdict::Keep
                }
            });
            self.batches
                .extend(match compacted.expect("the source's batches are well-formed") {
                    Compacted::Whole => Some(batch),
                    Compacted::Changed(changed) => Some(changed),
                    Compacted::Nothing if rng.per_mille(200) => batch.hollow().ok(),
                    Compacted::Nothing => None,
                });
        }
    }

    fn truncate(&mut self, to: Offset) {
        self.end = to;
        self.history.truncated(to);
        self.batches.retain(|batch| batch.next_offset() <= to);
        self.transactional.retain(|header| header.next_offset() <= to);
        self.open.clear();
        for header in &self.transactional {
            track_transaction(&mut self.open, header);
        }
    }

    fn append_records(&mut self, producer: ProducerStamp, count: i32, now: Timestamp, rng: &mut Rng) {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer,
            transactional: producer.producer_id.0 > FIRST_PRODUCER_ID,
            base_offset: self.end,
            leader_epoch: self.epoch,
            ..BatchOptions::default()
        });
        for _ in 0..count {
            let mut value = rng.number().to_be_bytes().to_vec();
            value.resize(8 + rng.below(100) as usize, b's');
            let value = rng.per_mille(850).then_some(&value[..]);
            builder
                .append(now, Some(&draw_key(rng)), value, &[])
                .expect("the record is small");
        }
        self.append(builder.build().expect("the batch has records"));
    }

    fn end_transaction(&mut self, producer_id: ProducerId, now: Timestamp, rng: &mut Rng) {
        let marker = MarkerBatch {
            marker: EndTxnMarker {
                result: [TxnResult::Commit, TxnResult::Abort][rng.below(2) as usize],
                coordinator_epoch: COORDINATOR_EPOCH,
            },
            producer_id,
            producer_epoch: self.producer_epoch,
            timestamp: now,
            base_offset: self.end,
            leader_epoch: self.epoch,
        };
        self.append(marker.build().expect("a marker is small and uncompressed"));
    }

    fn append(&mut self, batch: Batch) {
        for (offset, digest) in digests(&batch) {
            self.history.written(offset, digest);
        }
        if batch.header().attributes.is_transactional() {
            track_transaction(&mut self.open, batch.header());
            self.transactional.push(*batch.header());
        }
        self.end = batch.next_offset();
        self.batches.push(batch);
    }
}

fn track_transaction(open: &mut BTreeMap<ProducerId, Offset>, header: &BatchHeader) {
    if header.attributes.is_control() {
        open.remove(&header.producer_id);
    } else {
        open.entry(header.producer_id).or_insert(header.base_offset);
    }
}
