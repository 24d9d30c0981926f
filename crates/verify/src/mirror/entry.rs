//! Decodes a fetch response into the records and transaction markers that are compared.

use std::collections::BTreeSet;

use klamm_client::IsolationLevel;
use klamm_client::admin::FetchedBatches;
use klamm_record::{
    Batch, BatchError, Batches, CheckRules, Compression, DECOMPRESSED_SIZE_MAX, EndTxnMarker, Record, TimestampType,
    TxnResult,
};
use klamm_types::{Offset, ProducerEpoch, ProducerId};

/// A record or a marker, with the properties of its batch that compaction preserves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub record: Record,
    pub codec: Compression,
    pub timestamp_type: TimestampType,
    pub producer: (ProducerId, ProducerEpoch),
    pub role: Role,
}

/// An entry's part in a transaction, as a `read_committed` consumer sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Plain,
    Committed,
    Aborted,
    /// A transactional record at or above the last stable offset.
    Undecided,
    Marker(TxnResult),
}

impl Role {
    pub fn is_visible(self) -> bool {
        matches!(self, Role::Plain | Role::Committed)
    }

    pub fn name(self) -> &'static str {
        match self {
            Role::Plain => "non-transactional record",
            Role::Committed => "committed record",
            Role::Aborted => "aborted record",
            Role::Undecided => "uncommitted record",
            Role::Marker(TxnResult::Commit) => "commit marker",
            Role::Marker(TxnResult::Abort) => "abort marker",
        }
    }
}

/// One fetch response. Its batches are decompressed one at a time.
pub(super) struct Response {
    batches: Batches,
    isolation: IsolationLevel,
    /// The aborted transactions that have not begun yet.
    upcoming: BTreeSet<(Offset, ProducerId)>,
    aborting: BTreeSet<ProducerId>,
}

impl Response {
    pub fn new(fetched: FetchedBatches, isolation: IsolationLevel) -> Response {
        Response {
            batches: Batches::new(fetched.bytes),
            isolation,
            upcoming: fetched.aborted.into_iter().collect(),
            aborting: BTreeSet::new(),
        }
    }

    pub fn next_batch(&mut self) -> Result<Option<(Batch, Vec<Entry>)>, BatchError> {
        let batch = match self.batches.next() {
            None | Some(Err(BatchError::Truncated { .. })) => return Ok(None),
            Some(batch) => batch?,
        };
        batch.check(&CheckRules::stored())?;
        let header = *batch.header();
        let mut entries = Vec::new();
        if let Some(role) = self.role(&batch).filter(|_| header.records_count > 0) {
            for record in batch.records(DECOMPRESSED_SIZE_MAX)? {
                entries.push(Entry {
                    record: record?,
                    codec: header.attributes.compression()?,
                    timestamp_type: header.attributes.timestamp_type(),
                    producer: (header.producer_id, header.producer_epoch),
                    role,
                });
            }
        }
        Ok(Some((batch, entries)))
    }

    /// Returns `None` for a control batch that is not a transaction marker.
    fn role(&mut self, batch: &Batch) -> Option<Role> {
        while let Some(&(first_offset, producer)) = self.upcoming.first()
            && first_offset <= batch.last_offset()
        {
            self.upcoming.pop_first();
            self.aborting.insert(producer);
        }
        let header = batch.header();
        Some(if header.attributes.is_control() {
            let result = EndTxnMarker::from_batch(batch)?.result;
            if result == TxnResult::Abort {
                self.aborting.remove(&header.producer_id);
            }
            Role::Marker(result)
        } else if !header.attributes.is_transactional() {
            Role::Plain
        } else if self.isolation == IsolationLevel::ReadUncommitted {
            Role::Undecided
        } else if self.aborting.contains(&header.producer_id) {
            Role::Aborted
        } else {
            Role::Committed
        })
    }
}
