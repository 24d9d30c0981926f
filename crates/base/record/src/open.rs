//! A batch that stays decompressed, so that single records can be looked up and sent many times.

use std::ops::Range;

use bytes::Bytes;
use klamm_types::Offset;

use crate::batch::Batch;
use crate::check::CheckRules;
use crate::compression::Compression;
use crate::error::BatchError;
use crate::header::BatchHeader;
use crate::record::RawRecord;
use crate::rewrite::assemble;

/// A checked batch with an index of its records. It keeps no other buffer in memory.
#[derive(Clone)]
pub struct OpenBatch {
    stored: Batch,
    block: Bytes,
    /// Each record's offset delta, and its position in `block`.
    index: Vec<(i32, u32)>,
}

impl Batch {
    /// Checks the checksum, and decompresses and indexes the records.
    ///
    /// # Errors
    /// The batch is corrupt, or its compressed records expand beyond `decompressed_size_max` bytes.
    pub fn open(&self, decompressed_size_max: usize) -> Result<OpenBatch, BatchError> {
        self.check(&CheckRules::stored())?;
        let stored = Batch {
            bytes: Bytes::copy_from_slice(&self.bytes),
            header: self.header,
        };
        let block = stored.block(decompressed_size_max.min(u32::MAX as usize))?;
        let (mut entries, mut at, mut last_delta) = (Vec::new(), 0, -1);
        for index in 0..self.header.records_count {
            let raw = RawRecord::parse(&block, at).map_err(|cause| BatchError::BadRecord { index, cause })?;
            let found = raw.offset_delta;
            if found <= last_delta || found > self.header.last_offset_delta {
                return Err(BatchError::BadOffsetDelta { index, found });
            }
            entries.push((found, at as u32));
            (at, last_delta) = (raw.end, found);
        }
        Ok(OpenBatch {
            block: block.slice(..at),
            stored,
            index: entries,
        })
    }
}

impl OpenBatch {
    /// The batch as it is stored.
    pub fn batch(&self) -> &Batch {
        &self.stored
    }

    /// About how many bytes of memory this value holds.
    pub fn memory(&self) -> usize {
        let is_compressed = !matches!(self.stored.header.attributes.compression(), Ok(Compression::None));
        self.stored.size() + usize::from(is_compressed) * self.block.len() + size_of_val(self.index.as_slice())
    }

    /// The offset and the key of each record from this offset on.
    pub fn keys_from(&self, from: Offset) -> impl Iterator<Item = (Offset, Option<&[u8]>)> {
        self.index[self.count_below(from)..].iter().map(|&(delta, at)| {
            let key = RawRecord::parse(&self.block, at as usize).ok().and_then(|raw| raw.key);
            (self.offset_of(delta), key.map(|key| &self.block[key]))
        })
    }

    /// The smaller of two batches that contain the records in these ascending ranges: the stored batch, or an
    /// uncompressed batch without the other records. The second looks like the result of compaction.
    pub fn excerpt(&self, wanted: impl IntoIterator<Item = Range<Offset>>) -> Batch {
        let (mut records, mut count) = (Vec::new(), 0);
        for offsets in wanted {
            let (first, end) = (self.count_below(offsets.start), self.count_below(offsets.end));
            let bytes = &self.block[self.position(first)..self.position(end.max(first))];
            if crate::HEADER_SIZE + records.len() + bytes.len() >= self.stored.size() {
                return self.stored.clone();
            }
            records.extend_from_slice(bytes);
            count += end.saturating_sub(first);
        }
        let header = BatchHeader {
            records_count: count as i32,
            ..self.stored.header
        };
        assemble(header, Compression::None, &records).unwrap_or_else(|_| self.stored.clone())
    }

    fn offset_of(&self, delta: i32) -> Offset {
        Offset(self.stored.base_offset().0.saturating_add(delta.into()))
    }

    fn count_below(&self, offset: Offset) -> usize {
        self.index.partition_point(|&(delta, _)| self.offset_of(delta) < offset)
    }

    fn position(&self, record: usize) -> usize {
        self.index.get(record).map_or(self.block.len(), |&(_, at)| at as usize)
    }
}

impl std::fmt::Debug for OpenBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.stored.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::Timestamp;

    use super::*;
    use crate::{BatchBuilder, BatchOptions, DECOMPRESSED_SIZE_MAX, Header, Record};

    /// A hundred records from offset 10 on. Each third key is null.
    fn batch(compression: Compression) -> Batch {
        let mut builder = BatchBuilder::new(BatchOptions {
            compression,
            base_offset: Offset(10),
            ..BatchOptions::default()
        });
        for number in 0..100u8 {
            let key = (number % 3 > 0).then_some([number]);
            let (time, headers) = (Timestamp(number.into()), [Header::new("h", "v")]);
            let key = key.as_ref().map(|key| &key[..]);
            builder.append(time, key, Some(b"value"), &headers).unwrap();
        }
        builder.build().unwrap()
    }

    fn records(batch: &Batch) -> Vec<Record> {
        batch.check(&CheckRules::stored()).unwrap();
        let records = batch.records(DECOMPRESSED_SIZE_MAX).unwrap();
        records.map(Result::unwrap).collect()
    }

    #[test]
    fn an_excerpt_has_the_wanted_records_unchanged() {
        for codec in Compression::ALL {
            let whole = batch(codec);
            let open = whole.open(DECOMPRESSED_SIZE_MAX).unwrap();
            let keys: Vec<_> = open.keys_from(Offset(108)).collect();
            assert_eq!(keys, [(Offset(108), Some(&[98][..])), (Offset(109), None)]);
            let excerpt = open.excerpt([Offset(0)..Offset(11), Offset(108)..Offset(200)]);
            let all = records(&whole);
            assert_eq!(records(&excerpt), [0, 98, 99].map(|at| all[at].clone()), "{codec}");
            assert_eq!(open.excerpt(Some(Offset(10)..Offset(110))), whole);
        }
    }

    #[test]
    fn a_corrupt_batch_gets_no_new_checksum() {
        let mut bytes = batch(Compression::None).bytes().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        let opened = Batch::parse(bytes.into()).unwrap().open(DECOMPRESSED_SIZE_MAX);
        assert!(matches!(opened, Err(BatchError::BadCrc { .. })));
    }
}
