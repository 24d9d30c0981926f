//! Matches the batches of a ShareFetch response with the acquired offsets. A batch may contain records that were not
//! acquired, and an acquired offset may have no record.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{Batch, BatchError, CheckRules, split_first};
use klamm_types::Offset;
use klamm_wire::share_fetch_response::AcquiredRecords;

use super::core::{Acquired, Kind, Range};
use super::error::QueueError;
use crate::consumer::{ConsumerRecord, TopicPartition};

pub(super) struct Unpacker {
    partition: TopicPartition,
    /// In offset order, without overlaps.
    ranges: Vec<AcquiredRecords>,
    decompressed_bytes_max: usize,
    found: BTreeMap<Offset, (ConsumerRecord, u16)>,
}

impl Unpacker {
    pub fn new(partition: TopicPartition, mut ranges: Vec<AcquiredRecords>, decompressed_bytes_max: usize) -> Unpacker {
        ranges.retain(|range| (0..=range.last_offset).contains(&range.first_offset) && range.last_offset < i64::MAX);
        ranges.sort_by_key(|range| range.first_offset);
        ranges.dedup_by(|next, before| next.first_offset <= before.last_offset);
        Unpacker {
            partition,
            ranges,
            decompressed_bytes_max,
            found: BTreeMap::new(),
        }
    }

    pub fn unpack(mut self, mut bytes: Bytes) -> Acquired {
        let (mut fault, mut end) = (None, Offset(0));
        loop {
            match split_first(&mut bytes) {
                Ok(Some(batch)) => {
                    end = batch.next_offset();
                    fault = fault.or(self.read(&batch).err());
                }
                Ok(None) => break,
                // Brokers may cut off a last batch that they did not acquire.
                Err(_) if self.range_from(end).is_none() => break,
                Err(error) => {
                    fault = Some(error);
                    break;
                }
            }
        }
        // A gap acknowledgement discards its offsets for good, so it needs proof that they have no records.
        let missing = self.missing(if fault.is_some() { Kind::Release } else { Kind::Gap });
        let partition = self.partition;
        Acquired {
            records: self.found.into_values().collect(),
            missing,
            damage: fault.map(|cause| QueueError::Damaged { partition, cause }),
        }
    }

    /// The first range that ends at or after the offset.
    fn range_from(&self, offset: Offset) -> Option<&AcquiredRecords> {
        self.ranges
            .get(self.ranges.partition_point(|range| range.last_offset < offset.0))
    }

    fn read(&mut self, batch: &Batch) -> Result<(), BatchError> {
        batch.check(&CheckRules::stored())?;
        let attributes = batch.header().attributes;
        let range = self.range_from(batch.base_offset());
        if attributes.is_control() || range.is_none_or(|range| range.first_offset > batch.last_offset().0) {
            return Ok(());
        }
        for record in batch.records(self.decompressed_bytes_max)? {
            let record = record?;
            let offset = record.offset;
            let Some(range) = self.range_from(offset).filter(|range| range.first_offset <= offset.0) else {
                continue;
            };
            let delivery_count = u16::try_from(range.delivery_count).unwrap_or(0);
            let record = ConsumerRecord {
                topic: Arc::clone(&self.partition.topic),
                partition: self.partition.partition,
                offset,
                timestamp: record.timestamp,
                timestamp_type: attributes.timestamp_type(),
                key: record.key,
                value: record.value,
                headers: record.headers,
                leader_epoch: batch.leader_epoch(),
            };
            self.found.insert(offset, (record, delivery_count));
        }
        Ok(())
    }

    fn missing(&self, kind: Kind) -> Vec<Range> {
        let mut missing = Vec::new();
        for range in &self.ranges {
            let (mut first, end) = (Offset(range.first_offset), Offset(range.last_offset + 1));
            for present in self.found.range(first..end).map(|(offset, _)| *offset).chain([end]) {
                if first < present {
                    missing.push(Range {
                        first,
                        last: Offset(present.0 - 1),
                        kind,
                    });
                }
                first = Offset(present.0.saturating_add(1));
            }
        }
        missing
    }
}

#[cfg(test)]
pub(super) mod tests {
    use klamm_record::{BatchBuilder, BatchOptions};
    use klamm_types::Timestamp;

    use super::*;

    pub fn batch(first: i64, last: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset(first),
            ..BatchOptions::default()
        });
        for _ in first..=last {
            builder.append(Timestamp(1), None, Some(b"job"), &[]).unwrap();
        }
        builder.build().unwrap().bytes().to_vec()
    }

    pub fn unpack(bytes: Vec<u8>, ranges: &[(i64, i64, i16)]) -> Acquired {
        let range = |&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        Unpacker::new(
            TopicPartition::new("jobs", 0),
            ranges.iter().map(range).collect(),
            1 << 20,
        )
        .unpack(bytes.into())
    }

    pub fn range(first: i64, last: i64, kind: Kind) -> Range {
        Range {
            first: Offset(first),
            last: Offset(last),
            kind,
        }
    }

    fn delivered(acquired: &Acquired) -> Vec<(i64, u16)> {
        acquired
            .records
            .iter()
            .map(|(record, count)| (record.offset.0, *count))
            .collect()
    }

    #[test]
    fn only_acquired_records_are_delivered_and_a_gap_of_any_size_is_one_range() {
        let far = 1 << 40;
        let bytes = [batch(0, 3), batch(far, far + 1), batch(far + 2, far + 2)[..30].to_vec()].concat();
        let acquired = unpack(bytes, &[(3, far, 1), (1, 1, 2), (9, 7, 1)]);
        assert_eq!(delivered(&acquired), [(1, 2), (3, 1), (far, 1)]);
        assert_eq!(acquired.missing, [range(4, far - 1, Kind::Gap)]);
        assert!(acquired.damage.is_none());
    }

    #[test]
    fn unreadable_records_are_released_instead_of_being_reported_as_a_gap() {
        let mut flipped = batch(1, 2);
        *flipped.last_mut().unwrap() ^= 1;
        for bad in [flipped, batch(1, 2)[..65].to_vec()] {
            let acquired = unpack([batch(0, 0), bad].concat(), &[(0, 2, 1)]);
            assert_eq!(delivered(&acquired), [(0, 1)]);
            assert_eq!(acquired.missing, [range(1, 2, Kind::Release)]);
            assert!(matches!(acquired.damage, Some(QueueError::Damaged { .. })));
        }
    }
}
