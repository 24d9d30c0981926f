//! Buffered batches: which ones of a fetch response are used, their memory, the order in which partitions take turns,
//! and how positions move.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_record::{Batch, BatchError, BatchHeader, CheckRules, EndTxnMarker, TxnResult, split_first};
use klamm_types::{Moment, Offset, ProducerId};

use super::partition::{Buffered, Partition, Phase, Position};
use super::{Charge, Core};
use crate::consumer::config::IsolationLevel;
use crate::consumer::error::ConsumeError;
use crate::consumer::record::TopicPartition;

/// The batch to return next. It stays buffered until the position has passed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct Lease {
    /// Identifies this batch as fetched this time; a new fetch of it gets another id.
    pub id: u64,
    pub partition: TopicPartition,
    /// Records below this offset were already returned, or never requested.
    pub position: Offset,
    pub batch: Batch,
}

impl Core {
    /// Buffers a partition's batches from a fetch response of `bytes` in total.
    pub(super) fn fill(&mut self, key: &TopicPartition, fetch: u64, bytes: usize, batches: Vec<(Batch, Visibility)>) {
        let mut id = self.last_id;
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        if batches.is_empty() {
            return;
        }
        let charge = self.charges.entry(fetch).or_insert_with(|| {
            self.buffered += bytes;
            Charge { bytes, batches: 0 }
        });
        charge.batches += batches.len();
        for (batch, visibility) in batches {
            id += 1;
            partition.buffered_bytes += batch.size();
            partition.buffer.push_back(Buffered {
                id,
                batch,
                visibility,
                fetch,
            });
        }
        partition.served = fetch;
        self.ready.insert(key.clone());
        self.last_id = id;
    }

    /// Drops the buffered batches, and releases the partition from its fetch.
    pub(super) fn drop_buffer(&mut self, key: &TopicPartition) {
        self.changed();
        self.release(key);
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        partition.fault = None;
        while self.pop(key).is_some() {}
    }

    /// Removes the first batch from the buffer.
    fn pop(&mut self, key: &TopicPartition) -> Option<Buffered> {
        let partition = self.partitions.get_mut(key)?;
        let first = partition.buffer.pop_front()?;
        let ahead_max = self.config.ahead_max();
        let was_full = partition.buffered_bytes >= ahead_max;
        partition.buffered_bytes -= first.batch.size();
        self.has_room |= was_full && partition.buffered_bytes < ahead_max;
        if partition.buffer.is_empty() {
            self.ready.remove(key);
            self.has_room |= !matches!(partition.phase, Phase::Fetch);
        }
        if let Some(charge) = self.charges.get_mut(&first.fetch) {
            charge.batches -= 1;
            if charge.batches == 0 {
                self.buffered -= charge.bytes;
                self.charges.remove(&first.fetch);
                self.has_room = true;
            }
        }
        Some(first)
    }

    /// The error to report to the program, if any. Errors that stop a partition remain until the program acts.
    pub fn failure(&mut self, now: Moment) -> Option<ConsumeError> {
        let unavailable_after = self.config.unavailable_after;
        let failing = |partition: &Partition| {
            let waits = partition
                .failing
                .as_ref()
                .is_some_and(|f| now.since(f.since) >= unavailable_after);
            let broken = partition.fault.is_some() || matches!(partition.phase, Phase::Stopped(_));
            !partition.paused && partition.buffer.is_empty() && (waits || broken)
        };
        let troubled = self.troubled.get_or_insert_with(|| {
            let troubled = self.partitions.iter().filter(|(_, partition)| partition.is_troubled());
            troubled.map(|(key, _)| key.clone()).collect()
        });
        let key = troubled
            .iter()
            .find(|key| self.partitions.get(key).is_some_and(failing))?;
        let partition = self.partitions.get_mut(key)?;
        if let Phase::Stopped(failure) = &partition.phase {
            return Some(failure.clone());
        }
        if let Some(cause) = partition.fault.take() {
            partition.retry_at = now + self.config.retry_backoff;
            let position = partition.position.map_or(Offset::NONE, |position| position.offset);
            return Some(ConsumeError::Damaged {
                partition: key.clone(),
                position,
                next_offset: None,
                cause,
            });
        }
        let failing = partition.failing.as_mut()?;
        let waited = now.since(failing.since);
        failing.since = now;
        Some(ConsumeError::Unavailable {
            partition: key.clone(),
            waited,
            cause: failing.obstacle.clone(),
        })
    }

    /// The next batch with records to return. Hidden batches before it are skipped. Partitions take turns, one batch
    /// each.
    pub fn lease(&mut self) -> Option<Lease> {
        if !self.resets.is_empty() || self.unfinished.is_full() {
            return None;
        }
        loop {
            let (key, partition) = self.next_ready()?;
            let key = key.clone();
            let (first, position) = (partition.buffer.front()?, partition.position?);
            if first.visibility == Visibility::Shown && first.batch.next_offset() > position.offset {
                let lease = Lease {
                    id: first.id,
                    partition: key,
                    position: position.offset,
                    batch: first.batch.clone(),
                };
                if self.turn.as_ref() != Some(&lease.partition) {
                    self.turn = Some(lease.partition.clone());
                }
                return Some(lease);
            }
            self.pass(&key);
            self.moved = true;
        }
    }

    /// The partition whose turn it is, or else the next one with buffered batches.
    fn next_ready(&self) -> Option<(&TopicPartition, &Partition)> {
        let current = self.turn.as_ref().and_then(|turn| self.partitions.get_key_value(turn));
        current.filter(|(_, partition)| partition.has_ready()).or_else(|| {
            let from_turn = self.turn.as_ref().and_then(|turn| self.ready.range(turn..).next());
            self.partitions.get_key_value(from_turn.or_else(|| self.ready.first())?)
        })
    }

    /// Moves the position to `to`, so that the leased records below it may be returned. False if the batch was
    /// withdrawn since it was leased, for example because of a new leader: then none of its records may be returned.
    #[must_use]
    pub fn hand_out(&mut self, lease: &Lease, to: Offset) -> bool {
        let key = &lease.partition;
        let Some(partition) = self.leased(lease) else {
            return false;
        };
        let first = lease.position.max(lease.batch.base_offset());
        partition.unsettled = Some(partition.unsettled.map_or(first, |lowest| lowest.min(first)));
        partition.first_returned.get_or_insert(first);
        if to < lease.batch.next_offset() {
            partition.position = Some(Position {
                offset: to,
                epoch: lease.batch.leader_epoch(),
            });
            self.note_position(key);
            return true;
        }
        self.pass(key);
        // The next turn goes to the partition after this one.
        let after = (std::ops::Bound::Excluded(key.clone()), std::ops::Bound::Unbounded);
        self.turn = self.partitions.range(after).next().map(|(key, _)| key.clone());
        true
    }

    /// The lease's partition, if the leased batch is still the first in the buffer.
    fn leased(&mut self, lease: &Lease) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&lease.partition)?;
        let is_next = partition.buffer.front().is_some_and(|first| first.id == lease.id);
        is_next.then_some(partition)
    }

    /// Moves the position past the first batch of the buffer.
    fn pass(&mut self, key: &TopicPartition) {
        let Some(first) = self.pop(key) else { return };
        self.note_position(key);
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        let offset = partition
            .position
            .map_or(Offset(0), |position| position.offset)
            .max(first.batch.next_offset());
        partition.position = Some(Position {
            offset,
            epoch: first.batch.leader_epoch(),
        });
    }

    fn note_position(&mut self, key: &TopicPartition) {
        let count = self.partitions.len();
        // A consumer without a group never marks records as processed.
        self.unprocessed.take_if(|moved| moved.len() > count);
        if let Some(moved) = self.unprocessed.as_mut().filter(|moved| moved.last() != Some(key)) {
            moved.push(key.clone());
        }
    }

    /// Whether `poll` may have a request to send because of the records returned since the last call.
    pub fn take_room(&mut self) -> bool {
        std::mem::take(&mut self.has_room)
    }

    /// Reports that the leased batch is damaged at the position. It is dropped with everything after it, and fetched
    /// again. `None` if it was withdrawn in the meantime.
    pub fn damaged(&mut self, now: Moment, lease: &Lease, cause: BatchError) -> Option<ConsumeError> {
        self.leased(lease)?.retry_at = now + self.config.retry_backoff;
        self.drop_buffer(&lease.partition);
        Some(ConsumeError::Damaged {
            partition: lease.partition.clone(),
            position: lease.position,
            next_offset: Some(lease.batch.next_offset()),
            cause,
        })
    }

    /// Whether a position became known, or moved without a record, since the last call.
    pub fn take_moved(&mut self) -> bool {
        std::mem::take(&mut self.moved)
    }

    /// Whether there is anything to report to the program: records, an error or a changed position.
    pub fn has_news(&self, now: Moment) -> bool {
        let waits = |partition: &Partition| {
            let failing = partition.failing.as_ref();
            failing.is_some_and(|failing| now.since(failing.since) >= self.config.unavailable_after)
        };
        let news = |partition: &Partition| {
            let broken = partition.fault.is_some() || matches!(partition.phase, Phase::Stopped(_)) || waits(partition);
            partition.has_ready() || (!partition.paused && broken)
        };
        self.moved || self.partitions.values().any(news)
    }
}

/// Limit for a decompressed end marker, whatever size it claims.
const MARKER_BYTES_MAX: usize = 1024;

/// An aborted transaction, as listed by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::consumer) struct Aborted {
    pub first_offset: Offset,
    pub producer_id: ProducerId,
}

/// Whether the records of a batch are returned. The position moves past hidden batches, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum Visibility {
    Shown,
    Hidden,
}

/// The usable batches of one partition in a fetch response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::consumer) struct Admitted {
    pub batches: Vec<(Batch, Visibility)>,
    /// The data after the batches is damaged.
    pub fault: Option<BatchError>,
}

/// Splits the records of one partition into batches: the complete ones from the requested offset on. They are not
/// decompressed here, except the end markers of transactions.
pub(in crate::consumer) fn admit(
    mut records: Bytes,
    from: Offset,
    isolation: IsolationLevel,
    aborted: &[Aborted],
) -> Admitted {
    let mut admitted = Admitted::default();
    let mut transactions = Transactions::new(isolation, aborted);
    let mut next = Offset(0);
    loop {
        let batch = match split_first(&mut records) {
            Ok(Some(batch)) => batch,
            // Brokers may send the last batch incomplete.
            Ok(None) | Err(BatchError::Truncated { .. }) => return admitted,
            Err(fault) => {
                admitted.fault = Some(fault);
                return admitted;
            }
        };
        let header = *batch.header();
        if header.base_offset < next {
            let BatchHeader {
                base_offset,
                last_offset_delta,
                ..
            } = header;
            admitted.fault = Some(BatchError::BadOffsets {
                base_offset,
                last_offset_delta,
            });
            return admitted;
        }
        next = header.next_offset();
        match transactions.judge(&batch) {
            // A first batch below the requested offset is valid, but contains nothing new.
            Ok(_) if next <= from => {}
            Ok(visibility) => admitted.batches.push((batch, visibility)),
            Err(fault) => {
                admitted.fault = Some(fault);
                return admitted;
            }
        }
    }
}

/// Tracks which producers have an aborted transaction open, batch by batch.
struct Transactions {
    isolation: IsolationLevel,
    /// Aborted transactions that start further on, in descending order of offset.
    ahead: Vec<Aborted>,
    open: BTreeSet<ProducerId>,
}

impl Transactions {
    fn new(isolation: IsolationLevel, aborted: &[Aborted]) -> Transactions {
        let mut ahead = aborted.to_vec();
        ahead.sort_by(|one, other| other.cmp(one));
        Transactions {
            isolation,
            ahead,
            open: BTreeSet::new(),
        }
    }

    fn judge(&mut self, batch: &Batch) -> Result<Visibility, BatchError> {
        let header = batch.header();
        let control = header.attributes.is_control();
        if self.isolation == IsolationLevel::ReadUncommitted {
            return Ok(if control { Visibility::Hidden } else { Visibility::Shown });
        }
        while let Some(aborted) = self
            .ahead
            .pop_if(|aborted| aborted.first_offset <= header.last_offset())
        {
            self.open.insert(aborted.producer_id);
        }
        if control {
            if is_abort(batch)? {
                self.open.remove(&header.producer_id);
            }
            return Ok(Visibility::Hidden);
        }
        let hidden = header.attributes.is_transactional() && self.open.contains(&header.producer_id);
        Ok(if hidden { Visibility::Hidden } else { Visibility::Shown })
    }
}

/// Whether a control batch aborts a transaction. Compaction may have removed its record.
fn is_abort(batch: &Batch) -> Result<bool, BatchError> {
    batch.check(&CheckRules::stored())?;
    let Some(record) = batch.records(MARKER_BYTES_MAX)?.next().transpose()? else {
        return Ok(false);
    };
    Ok(EndTxnMarker::from_record(&record).is_some_and(|marker| marker.result == TxnResult::Abort))
}
