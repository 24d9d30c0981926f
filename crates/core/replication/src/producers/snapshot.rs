//! Snapshots of the producer table.
//!
//! The log keeps the snapshot beside its segments and does not interpret it. It is only a cache: if it is unreadable,
//! the log is replayed from the start instead.
//!
//! Layout, big-endian: version u16, end offset i64, producers u32, then per producer: id i64, epoch i16, last seen i64,
//! batches u8, then per batch: first and last sequence i32, first and last offset i64, maximum timestamp i64, leader
//! epoch i32; at the end a CRC-32C over everything before it.
//!
//! Version 2 adds, after the batches of each producer, the first offset of its open transaction i64 (-1 without one) and
//! its coordinator epoch i32. After the producers follow the transactions whose markers were not committed: count u32,
//! then the first offset and the marker's offset i64 each. It is written only if the table holds any of this, so that
//! programs that know only version 1 can read the partitions without transactions.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use klamm_record::crc32c;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::{BATCHES_REMEMBERED, BatchSeen, NO_COORDINATOR_EPOCH, ProducerEntry, ProducerTable};
use crate::transactions::Ended;

const PLAIN: u16 = 1;
const WITH_TRANSACTIONS: u16 = 2;
const FRAME_SIZE: usize = 2 + 8 + 4 + 4;
const PRODUCER_SIZE: usize = 8 + 2 + 8 + 1;
const BATCH_SIZE: usize = 4 + 4 + 8 + 8 + 8 + 4;
const TRANSACTION_SIZE: usize = 8 + 4;
const ENDED_SIZE: usize = 8 + 8;

/// Why a snapshot cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("the producer snapshot is too short")]
    Truncated,
    #[error("the producer snapshot fails its checksum")]
    Checksum,
    #[error("the producer snapshot has unknown version {version}")]
    Version { version: u16 },
    #[error("the producer snapshot is inconsistent")]
    Malformed,
}

impl ProducerTable {
    /// Encodes the table, as of [`ProducerTable::end`].
    pub fn encode(&self) -> Bytes {
        let version = self.version();
        let mut out = BytesMut::with_capacity(FRAME_SIZE + self.producers.len() * (PRODUCER_SIZE + BATCH_SIZE));
        out.put_u16(version);
        out.put_i64(self.end.0);
        out.put_u32(u32::try_from(self.producers.len()).expect("the table is bounded far below"));
        for (producer, entry) in &self.producers {
            out.put_i64(producer.0);
            encode_entry(&mut out, entry);
            if version == WITH_TRANSACTIONS {
                out.put_i64(entry.transaction_start.unwrap_or(Offset::NONE).0);
                out.put_i32(entry.coordinator_epoch);
            }
        }
        if version == WITH_TRANSACTIONS {
            let ended = self.transactions.ended();
            out.put_u32(u32::try_from(ended.len()).expect("the number is bounded far below"));
            for Ended { first, marker } in ended {
                out.put_i64(first.0);
                out.put_i64(marker.0);
            }
        }
        let crc = crc32c(&out);
        out.put_u32(crc);
        out.freeze()
    }

    /// The lowest version that holds everything in the table.
    fn version(&self) -> u16 {
        let had_marker = |entry: &ProducerEntry| entry.coordinator_epoch != NO_COORDINATOR_EPOCH;
        if self.transactions.is_empty() && !self.producers.values().any(had_marker) {
            PLAIN
        } else {
            WITH_TRANSACTIONS
        }
    }

    /// The inverse of [`ProducerTable::encode`].
    ///
    /// # Errors
    /// The bytes are damaged or of another version; replay the log instead.
    pub fn decode(bytes: &[u8]) -> Result<ProducerTable, SnapshotError> {
        if bytes.len() < FRAME_SIZE {
            return Err(SnapshotError::Truncated);
        }
        let (mut body, mut tail) = bytes.split_at(bytes.len() - 4);
        if crc32c(body) != tail.get_u32() {
            return Err(SnapshotError::Checksum);
        }
        let version = body.get_u16();
        if !matches!(version, PLAIN | WITH_TRANSACTIONS) {
            return Err(SnapshotError::Version { version });
        }
        let mut table = ProducerTable::new(Offset(body.get_i64()));
        let count = body.get_u32();
        for _ in 0..count {
            let (producer, mut entry) = decode_producer(&mut body)?;
            if version == WITH_TRANSACTIONS {
                decode_transaction(&mut body, &mut entry)?;
            }
            if table.producers.contains_key(&producer) || entry.transaction_start >= Some(table.end) {
                return Err(SnapshotError::Malformed);
            }
            if !is_planted(Bug::ForgetProducerSnapshot) {
                table.put(producer, entry);
            }
        }
        if version == WITH_TRANSACTIONS {
            decode_ended(&mut body, &mut table)?;
        }
        if body.has_remaining() {
            return Err(SnapshotError::Malformed);
        }
        table.forget_surplus();
        Ok(table)
    }
}

fn encode_entry(out: &mut BytesMut, entry: &ProducerEntry) {
    out.put_i16(entry.epoch.0);
    out.put_i64(entry.last_seen.0);
    out.put_u8(u8::try_from(entry.batches.len()).expect("at most five"));
    for batch in &entry.batches {
        out.put_i32(batch.base_sequence.0);
        out.put_i32(batch.last_sequence.0);
        out.put_i64(batch.base_offset.0);
        out.put_i64(batch.last_offset.0);
        out.put_i64(batch.max_timestamp.0);
        out.put_i32(batch.leader_epoch.0);
    }
}

fn decode_producer(body: &mut &[u8]) -> Result<(ProducerId, ProducerEntry), SnapshotError> {
    if body.remaining() < PRODUCER_SIZE {
        return Err(SnapshotError::Truncated);
    }
    let producer = ProducerId(body.get_i64());
    let (epoch, last_seen) = (ProducerEpoch(body.get_i16()), Timestamp(body.get_i64()));
    let mut entry = ProducerEntry::new(epoch, last_seen);
    let count = usize::from(body.get_u8());
    if count > BATCHES_REMEMBERED {
        return Err(SnapshotError::Malformed);
    }
    if body.remaining() < count * BATCH_SIZE {
        return Err(SnapshotError::Truncated);
    }
    for _ in 0..count {
        entry.batches.push_back(BatchSeen {
            base_sequence: Sequence(body.get_i32()),
            last_sequence: Sequence(body.get_i32()),
            base_offset: Offset(body.get_i64()),
            last_offset: Offset(body.get_i64()),
            max_timestamp: Timestamp(body.get_i64()),
            leader_epoch: LeaderEpoch(body.get_i32()),
        });
    }
    Ok((producer, entry))
}

fn decode_transaction(body: &mut &[u8], entry: &mut ProducerEntry) -> Result<(), SnapshotError> {
    if body.remaining() < TRANSACTION_SIZE {
        return Err(SnapshotError::Truncated);
    }
    let start = Offset(body.get_i64());
    entry.transaction_start = (start >= Offset(0)).then_some(start);
    entry.coordinator_epoch = body.get_i32();
    Ok(())
}

fn decode_ended(body: &mut &[u8], table: &mut ProducerTable) -> Result<(), SnapshotError> {
    if body.remaining() < 4 {
        return Err(SnapshotError::Truncated);
    }
    let count = body.get_u32();
    for _ in 0..count {
        if body.remaining() < ENDED_SIZE {
            return Err(SnapshotError::Truncated);
        }
        let (first, marker) = (Offset(body.get_i64()), Offset(body.get_i64()));
        if first >= marker || marker >= table.end {
            return Err(SnapshotError::Malformed);
        }
        table.transactions.end(Ended { first, marker });
    }
    Ok(())
}
