//! Builds the batches for a dead-letter topic, with the headers of KIP-1191.

use klamm_record::{
    Batch, BatchBuilder, BatchOptions, BuildError, Compression, DECOMPRESSED_SIZE_MAX, Header, record_size,
};
use klamm_types::{Offset, PartitionId, Timestamp};

use crate::{Cause, DeadLetter};

const PREFIX: &str = "__dlq.errors.";

/// The records of one share-partition that wait for the dead-letter topic.
#[derive(Clone, Debug)]
pub struct PendingLetters {
    pub group: String,
    pub topic: String,
    pub partition: PartitionId,
    /// In the order of their offsets.
    pub letters: Vec<DeadLetter>,
    /// The size up to which a batch is filled. A larger record gets a compressed batch of its own.
    pub batch_bytes: usize,
    pub now: Timestamp,
}

/// A batch for the dead-letter topic.
#[derive(Clone, Debug)]
pub struct LetterBatch {
    pub batch: Batch,
    /// The batch has one record for each pending offset below this one.
    pub end: Offset,
    /// How many of these records have only headers.
    pub uncopied: u64,
}

impl PendingLetters {
    /// Builds one batch from the first pending offsets below `end`. Records are copied from `source`; an offset that is
    /// missing or unreadable there gets only the headers.
    pub fn build(&self, source: &[Batch], end: Offset) -> Result<LetterBatch, BuildError> {
        let needed = source.iter().filter(|batch| self.overlaps(batch));
        let mut originals = needed
            .filter_map(|batch| batch.records(DECOMPRESSED_SIZE_MAX).ok())
            .flatten()
            .flatten()
            .peekable();
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let (mut next, mut uncopied) = (Offset(0), 0);
        for (offset, letter) in self.offsets().take_while(|(offset, _)| *offset < end) {
            while originals.next_if(|record| record.offset < offset).is_some() {}
            let original = originals.next_if(|record| record.offset == offset);
            let is_missing = original.is_none();
            let (key, value, mut headers) = original
                .map(|record| (record.key, record.value, record.headers))
                .unwrap_or_default();
            headers.retain(|header| !header.key.starts_with(PREFIX.as_bytes()));
            headers.extend(self.headers(offset, letter));
            if builder.uncompressed_size() + record_size(key.as_deref(), value.as_deref(), &headers) > self.batch_bytes
            {
                if !builder.is_empty() {
                    break;
                }
                builder = BatchBuilder::new(BatchOptions {
                    compression: Compression::Gzip,
                    ..BatchOptions::default()
                });
            }
            builder.append(self.now, key.as_deref(), value.as_deref(), &headers)?;
            next = Offset(offset.0 + 1);
            uncopied += u64::from(is_missing);
        }
        Ok(LetterBatch {
            batch: builder.build()?,
            end: next,
            uncopied,
        })
    }

    fn offsets(&self) -> impl Iterator<Item = (Offset, &DeadLetter)> {
        self.letters.iter().flat_map(|letter| {
            (letter.offsets.start.0..letter.offsets.end.0).map(move |offset| (Offset(offset), letter))
        })
    }

    fn overlaps(&self, batch: &Batch) -> bool {
        let mut ranges = self.letters.iter().map(|letter| &letter.offsets);
        ranges.any(|range| range.start < batch.next_offset() && batch.base_offset() < range.end)
    }

    fn headers(&self, offset: Offset, letter: &DeadLetter) -> [Header; 6] {
        let message = match letter.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        [
            ("topic", self.topic.clone()),
            ("partition", self.partition.to_string()),
            ("offset", offset.to_string()),
            ("group", self.group.clone()),
            ("delivery.count", letter.delivery_count.to_string()),
            ("message", message.to_owned()),
        ]
        .map(|(name, value)| Header::new(format!("{PREFIX}{name}"), value))
    }
}

#[cfg(test)]
mod tests {
    use klamm_record::Record;

    use super::*;

    fn pending(first: i64, end: i64) -> PendingLetters {
        PendingLetters {
            group: "workers".into(),
            topic: "jobs".into(),
            partition: PartitionId(3),
            letters: vec![DeadLetter {
                offsets: Offset(first)..Offset(end),
                delivery_count: 2,
                cause: Cause::Rejected,
            }],
            batch_bytes: 2000,
            now: Timestamp(9),
        }
    }

    /// One batch that starts at offset 10.
    fn source(values: &[&[u8]]) -> [Batch; 1] {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset(10),
            ..BatchOptions::default()
        });
        let headers = [
            Header::new("trace", "abc"),
            Header::new("__dlq.errors.topic", "earlier"),
        ];
        for value in values {
            builder.append(Timestamp(1), Some(b"k"), Some(value), &headers).unwrap();
        }
        [builder.build().unwrap()]
    }

    fn records(built: &LetterBatch) -> Vec<Record> {
        built
            .batch
            .records(DECOMPRESSED_SIZE_MAX)
            .unwrap()
            .map(Result::unwrap)
            .collect()
    }

    #[test]
    fn a_copy_keeps_its_own_headers_and_gets_kafkas() {
        let built = pending(11, 12).build(&source(&[b"a", b"b", b"c"]), Offset(13)).unwrap();
        let headers = [
            ("trace", "abc"),
            ("__dlq.errors.topic", "jobs"),
            ("__dlq.errors.partition", "3"),
            ("__dlq.errors.offset", "11"),
            ("__dlq.errors.group", "workers"),
            ("__dlq.errors.delivery.count", "2"),
            ("__dlq.errors.message", "Offset rejected by client."),
        ];
        let expected = Record {
            offset: Offset(0),
            timestamp: Timestamp(9),
            key: Some("k".into()),
            value: Some("b".into()),
            headers: headers.map(|(name, value)| Header::new(name, value)).into(),
        };
        assert_eq!(
            (records(&built), built.end, built.uncopied),
            (vec![expected], Offset(12), 0)
        );
    }

    #[test]
    fn a_deleted_record_gets_only_headers_and_an_unread_one_waits() {
        let built = pending(9, 13).build(&source(&[b"a"]), Offset(11)).unwrap();
        let values: Vec<_> = records(&built).into_iter().map(|record| record.value).collect();
        assert_eq!(
            (values, built.end, built.uncopied),
            (vec![None, Some("a".into())], Offset(11), 1)
        );
    }

    #[test]
    fn a_large_record_is_compressed_alone() {
        let source = source(&[b"a", &[0; 9000], b"c"]);
        for first in 10..13 {
            let built = pending(first, 13).build(&source, Offset(13)).unwrap();
            assert_eq!((built.end, built.uncopied), (Offset(first + 1), 0));
            assert!(built.batch.size() < 2000);
        }
    }
}
