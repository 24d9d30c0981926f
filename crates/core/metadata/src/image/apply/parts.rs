//! Batches that are too large for one entry of the quorum's log.
//!
//! The image collects the parts, and applies all records when the last part arrives, so a decision stays atomic. Any
//! other record discards the collected parts: their controller has given up or lost its leadership.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{BatchPart, MetadataBatch, MetadataRecord};
use klamm_metadata_records::{Bytes, Message};

use super::{Applied, Misfit};
use crate::image::Image;
use crate::record;

/// A [`MetadataBatch`] whose records are decoded one at a time. Decoded, they take several times as much memory.
#[derive(Message)]
struct EncodedBatch {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    records: Vec<Bytes>,
}

/// Splits a batch into entries with at most `bytes_max` of its encoded bytes each.
pub(crate) fn split_batch(batch: &MetadataBatch, bytes_max: usize) -> Vec<MetadataBatch> {
    let mut rest = Bytes::from(batch.encode_to_vec());
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let part = BatchPart {
            number: entries.len() as u64,
            data: rest.split_to(bytes_max.min(rest.len())),
            is_last: rest.is_empty(),
        };
        entries.push(MetadataBatch {
            records: vec![record(Record::BatchPart(part))],
            decided_at_ms: batch.decided_at_ms,
        });
    }
    entries
}

pub(super) fn is_part(record: &MetadataRecord) -> bool {
    matches!(record.record, Some(Record::BatchPart(_)))
}

impl Image {
    pub(super) fn apply_part(&mut self, part: &BatchPart) -> Applied {
        let misfit = |what| Misfit::Kind("BatchPart", what);
        self.check_operations_level("BatchPart")?;
        if part.number == 0 {
            self.parts.clear();
        }
        if part.number != self.parts.len() as u64 {
            return Err(misfit("does not follow the previous part"));
        }
        self.parts.push(part.clone());
        if !part.is_last {
            return Ok(());
        }
        let data: Vec<Bytes> = self.parts.drain(..).map(|part| part.data).collect();
        let malformed = || misfit("completes a malformed batch");
        let batch = EncodedBatch::decode(Bytes::from(data.concat())).map_err(|_| malformed())?;
        batch.records.iter().try_for_each(|encoded| {
            // A slice makes the record copy its bytes, so that the image does not keep the whole batch alive.
            let record = MetadataRecord::decode(&encoded[..]).ok();
            self.apply_record(&record.filter(|record| !is_part(record)).ok_or_else(malformed)?)
        })
    }
}
