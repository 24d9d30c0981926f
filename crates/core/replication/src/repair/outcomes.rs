//! Keeps the outcomes of transactions when batches are given up.
//!
//! If a marker vanished, the producer's next marker would decide its transaction. So the lost offsets get new markers.
//! The transaction index has each abort with its offset. Every other transaction that is no longer open was committed,
//! and needs a marker unless the producer's next transaction was committed too.

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_record::{AbortedTransaction, Batch, EndTxnMarker, TxnResult};
use klamm_types::{Offset, ProducerEpoch, ProducerId};

use crate::ProducerTable;

/// What a working replica knows without reading its batches.
#[derive(Clone, Debug, Default)]
pub struct KnownOutcomes {
    /// First offsets, by producer and marker. An open transaction has its marker at the highest offset.
    uncommitted: BTreeMap<(ProducerId, Offset), Offset>,
}

impl KnownOutcomes {
    /// `producers` is the table at the log end.
    pub fn new(aborted: &[AbortedTransaction], producers: &ProducerTable) -> KnownOutcomes {
        let aborted = aborted
            .iter()
            .map(|one| ((one.producer_id, one.last_offset), one.first_offset));
        let open = producers
            .iter()
            .filter_map(|(id, entry)| Some(((id, Offset(i64::MAX)), entry.transaction_start?)));
        KnownOutcomes {
            uncommitted: aborted.chain(open).collect(),
        }
    }

    fn is_committed(&self, producer: ProducerId, offset: Offset) -> bool {
        let mut later = self
            .uncommitted
            .range((producer, offset)..=(producer, Offset(i64::MAX)));
        later.next().is_none_or(|(_, &first)| offset < first)
    }
}

/// A marker to write at a lost offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostMarker {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub result: TxnResult,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the damaged batches may have ended a transaction of producer {0}, whose outcome is unknown")]
pub struct UnknownOutcome(pub ProducerId);

/// Follows a log's batches and lost ranges in order.
#[derive(Debug)]
pub struct Outcomes {
    known: Option<KnownOutcomes>,
    /// The operator's choice for the outcomes that are not known.
    assumed: Option<TxnResult>,
    lost: Vec<Range<Offset>>,
    /// The last batch of each transaction that may be committed, and has had no marker yet.
    unmarked: BTreeMap<ProducerId, Offset>,
    epochs: BTreeMap<ProducerId, ProducerEpoch>,
    markers: BTreeMap<Offset, LostMarker>,
    unresolved: Option<ProducerId>,
}

impl Outcomes {
    /// `producers` is the table before the first batch.
    pub fn new(producers: &ProducerTable, known: Option<KnownOutcomes>, assumed: Option<TxnResult>) -> Outcomes {
        let mut outcomes = Outcomes {
            known,
            assumed,
            lost: Vec::new(),
            unmarked: BTreeMap::new(),
            epochs: producers.iter().map(|(id, entry)| (id, entry.epoch)).collect(),
            markers: BTreeMap::new(),
            unresolved: None,
        };
        for (id, entry) in producers.iter() {
            entry
                .transaction_start
                .into_iter()
                .for_each(|first| outcomes.records(id, first));
        }
        outcomes
    }

    pub fn batch(&mut self, batch: &Batch) {
        let header = batch.header();
        let (producer, offset) = (header.producer_id, header.base_offset);
        match EndTxnMarker::from_batch(batch).map(|marker| marker.result) {
            _ if !header.attributes.is_transactional() => return,
            _ if header.is_producer_reset() => self.unmarked.clear(),
            None => self.records(producer, offset),
            Some(TxnResult::Commit) => drop(self.unmarked.remove(&producer)),
            Some(TxnResult::Abort) => self.mark(producer, offset, TxnResult::Commit),
        }
        self.epochs.insert(producer, header.producer_epoch);
    }

    /// Notes lost offsets that may have held markers.
    pub fn lose(&mut self, offsets: Range<Offset>) {
        self.lost.push(offsets.clone());
        let Some(known) = &self.known else {
            self.unresolved = self.unresolved.or(self.unmarked.keys().next().copied());
            return self.mark_all(self.assumed.unwrap_or(TxnResult::Abort));
        };
        let aborts = known.uncommitted.keys().filter(|(_, marker)| offsets.contains(marker));
        let aborts: BTreeMap<Offset, ProducerId> = aborts.map(|&(producer, marker)| (marker, producer)).collect();
        for (marker, producer) in aborts {
            self.markers.insert(marker, self.marker(producer, TxnResult::Abort));
            self.mark(producer, marker, TxnResult::Commit);
        }
    }

    /// Whether later batches can no longer change the result.
    pub fn is_settled(&self) -> bool {
        let lost_end = self.lost.last().map(|lost| lost.end);
        self.unmarked.values().all(|&last| Some(last) >= lost_end)
    }

    /// The markers to write, by offset.
    ///
    /// # Errors
    /// An outcome cannot be kept, and the operator has assumed none.
    pub fn finish(mut self) -> Result<BTreeMap<Offset, LostMarker>, UnknownOutcome> {
        self.mark_all(TxnResult::Commit);
        match self.unresolved {
            Some(producer) if self.assumed.is_none() => Err(UnknownOutcome(producer)),
            _ => Ok(self.markers),
        }
    }

    fn records(&mut self, producer: ProducerId, offset: Offset) {
        if self
            .known
            .as_ref()
            .is_none_or(|known| known.is_committed(producer, offset))
        {
            self.unmarked.insert(producer, offset);
        } else {
            self.mark(producer, offset, TxnResult::Commit);
        }
    }

    fn mark_all(&mut self, result: TxnResult) {
        while let Some(&producer) = self.unmarked.keys().next() {
            self.mark(producer, Offset(i64::MAX), result);
        }
    }

    /// Ends the producer's unmarked transaction at the first free lost offset after its last batch.
    fn mark(&mut self, producer: ProducerId, below: Offset, result: TxnResult) {
        let Some(last) = self.unmarked.remove(&producer) else {
            return;
        };
        let later = self.lost.iter().filter(|lost| lost.start > last);
        let mut places = later
            .flat_map(|lost| lost.start.0..lost.end.min(below).0)
            .map(Offset)
            .peekable();
        if places.peek().is_none() {
            return;
        }
        match places.find(|place| !self.markers.contains_key(place)) {
            Some(place) => drop(self.markers.insert(place, self.marker(producer, result))),
            None => self.unresolved = Some(producer),
        }
    }

    fn marker(&self, producer: ProducerId, result: TxnResult) -> LostMarker {
        let epoch = self.epochs.get(&producer).copied().unwrap_or(ProducerEpoch(0));
        LostMarker {
            producer,
            epoch,
            result,
        }
    }
}
