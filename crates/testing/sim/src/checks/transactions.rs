//! Sees the committed log of each partition, and compares the transactions in it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_invariants::{Broken, Ending, Invariant, OffsetsWithTransaction, OpenTransactions, TransactionWhole};
use klamm_record::{AbortedTransaction, Batch, EndTxnMarker, TxnResult};
use klamm_types::{Offset, ProducerEpoch, ProducerId};

use crate::plan::Setup;

/// A transaction that was aborted in a partition, and where its first batch, its last batch and its marker are.
#[derive(Clone, Copy, Debug)]
struct Aborted {
    producer: ProducerId,
    first: Offset,
    last: Offset,
    marker: Offset,
}

/// See the module.
#[derive(Debug)]
pub struct Observer {
    pub whole: TransactionWhole,
    /// The transactions up to this number may have lost records or markers with permission.
    pub doubted_through: u64,
    partitions: Vec<OpenTransactions>,
    /// By partition.
    aborted: Vec<Vec<Aborted>>,
    /// By partition: the aborts before a permitted loss. A tiered object still lists an abort whose marker is lost.
    once_aborted: Vec<Vec<Aborted>>,
    /// By partition: the first offset that the observer has seen. A log that is shown again may lack its front.
    first_seen: Vec<Option<Offset>>,
    /// By partition: the producers of which the observer has seen a marker, and therefore all later batches.
    marked: Vec<BTreeSet<ProducerId>>,
    /// By partition: whether the batches still come from a mirror's source, whose transactions are not numbered.
    is_mirrored: Vec<bool>,
    /// By partition: the batches of open transactions, as last offset, producer and base offset.
    undecided: Vec<BTreeMap<Offset, (ProducerId, Offset)>>,
    /// By transactional id.
    offsets: BTreeMap<String, OffsetsWithTransaction>,
    /// The transaction of each batch that was ever sent, by partition, producer and first sequence.
    sent: BTreeMap<(usize, ProducerId, ProducerEpoch, i32), u64>,
}

impl Observer {
    pub fn new(setup: &Setup) -> Observer {
        let partitions = setup.partitions;
        Observer {
            whole: TransactionWhole::default(),
            doubted_through: 0,
            partitions: vec![OpenTransactions::default(); partitions],
            aborted: vec![Vec::new(); partitions],
            once_aborted: vec![Vec::new(); partitions],
            first_seen: vec![None; partitions],
            marked: vec![BTreeSet::new(); partitions],
            is_mirrored: vec![setup.mirroring; partitions],
            undecided: vec![BTreeMap::new(); partitions],
            offsets: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    /// Whether no permitted loss has touched this transaction.
    pub fn knows(&self, transaction: i64) -> bool {
        transaction > self.doubted_through as i64
    }

    /// Whether an open transaction may have lost its marker.
    pub fn may_hang(&self, partition: usize) -> bool {
        self.partitions[partition]
            .numbers()
            .any(|number| (1..=self.doubted_through).contains(&number))
    }

    /// Forgets a partition's log, which the caller then shows again.
    pub fn restart(&mut self, partition: usize, is_mirrored: bool) {
        if partition < self.partitions.len() {
            self.skipped(partition);
            self.once_aborted[partition].append(&mut self.aborted[partition]);
            self.first_seen[partition] = None;
            self.is_mirrored[partition] = is_mirrored;
        }
    }

    /// The first offset of the oldest open transaction.
    pub fn first_open(&self, partition: usize) -> Option<Offset> {
        self.partitions.get(partition)?.first()
    }

    /// The offsets that are committed in the transactions of this id.
    pub fn offsets_of(&mut self, id: &str) -> &mut OffsetsWithTransaction {
        self.offsets.entry(id.to_owned()).or_default()
    }

    pub fn sends(&mut self, partition: usize, batch: &Batch, transaction: u64) {
        let header = batch.header();
        let key = (
            partition,
            header.producer_id,
            header.producer_epoch,
            header.base_sequence.0,
        );
        self.sent.insert(key, transaction);
    }

    /// A mirror has skipped offsets, which may have held the markers of the open transactions.
    pub fn skipped(&mut self, partition: usize) {
        self.partitions[partition] = OpenTransactions::default();
        self.undecided[partition].clear();
        self.marked[partition].clear();
    }

    /// A batch is committed for the first time, in a log with this start.
    ///
    /// # Errors
    /// It breaks a promise about transactions.
    pub fn committed(&mut self, partition: usize, batch: &Batch, log_start: Offset) -> Result<(), Broken> {
        let header = batch.header();
        let Some(open) = self.partitions.get_mut(partition) else {
            return Ok(());
        };
        let first_seen = *self.first_seen[partition].get_or_insert(header.base_offset);
        if !header.attributes.is_transactional() {
            return Ok(());
        }
        if header.is_producer_reset() {
            // The source's markers fence no local producer.
            *open = OpenTransactions::default();
            let is_decided = self.stable(partition, header.base_offset, log_start);
            self.is_mirrored[partition] = false;
            self.undecided[partition].clear();
            return is_decided;
        }
        let (producer, epoch) = (header.producer_id, header.producer_epoch);
        let Some(marker) = EndTxnMarker::from_batch(batch) else {
            let key = (partition, producer, epoch, header.base_sequence.0);
            let transaction = self.sent.get(&key).copied().unwrap_or_default();
            self.undecided[partition].insert(header.last_offset(), (producer, header.base_offset));
            return open.wrote((producer, epoch), transaction, header.base_offset);
        };
        let ending = match marker.result {
            TxnResult::Commit => Ending::Committed,
            TxnResult::Abort => Ending::Aborted,
        };
        // The replicas may remember a transaction whose batches were all deleted before the observer saw the log.
        let may_be_unseen = self.marked[partition].insert(producer) && first_seen > Offset(0);
        let unseen = may_be_unseen.then_some((Offset(first_seen.0 - 1), Offset(first_seen.0 - 1)));
        if let Some((first, last)) = open
            .batches_of(producer)
            .or(unseen)
            .filter(|_| ending == Ending::Aborted)
        {
            self.aborted[partition].push(Aborted {
                producer,
                first,
                last,
                marker: header.last_offset(),
            });
        }
        let ended = open.marked(producer, epoch);
        self.undecided[partition].retain(|_, (owner, _)| *owner != producer);
        for (transaction, batches) in ended
            .into_iter()
            .filter(|(number, _)| !self.is_mirrored[partition] && !(1..=self.doubted_through).contains(number))
        {
            self.whole.ended(transaction, partition as i32, batches, ending)?;
        }
        Ok(())
    }

    /// Checks which aborted transactions a replica tells readers of committed records. Those whose batches were all
    /// deleted don't matter.
    ///
    /// # Errors
    /// One is missing, or was not aborted.
    pub fn aborted(&self, partition: usize, log_start: Offset, told: &[AbortedTransaction]) -> Result<(), Broken> {
        let known = &self.aborted[partition];
        let is = |told: &AbortedTransaction, known: &Aborted| {
            let same = (told.producer_id, told.last_offset) == (known.producer, known.marker);
            // A replica may never have had the first batches, because they were deleted before.
            let begins = if known.first >= log_start {
                told.first_offset == known.first
            } else {
                told.first_offset <= known.last
            };
            same && begins
        };
        let missing = known
            .iter()
            .find(|known| known.last >= log_start && !told.iter().any(|told| is(told, known)));
        let wrong = told.iter().find(|told| !known.iter().any(|known| is(told, known)));
        if missing.is_none() && wrong.is_none() {
            return Ok(());
        }
        Err(Broken {
            invariant: Invariant::ReadConsistency,
            what: format!(
                "of the aborted transactions from {log_start} on, readers miss {missing:?} and get {wrong:?}"
            ),
        })
    }

    /// A reader of committed records gets a batch of an ended transaction, along with these aborted transactions.
    ///
    /// # Errors
    /// The reader takes aborted records for committed ones, or the other way round.
    pub fn read_committed(&self, partition: usize, batch: &Batch, told: &[AbortedTransaction]) -> Result<(), Broken> {
        let (base, header) = (batch.base_offset(), batch.header());
        if !header.attributes.is_transactional() || header.attributes.is_control() || header.records_count == 0 {
            return Ok(());
        }
        let covers = |producer, offsets: Range<Offset>| producer == header.producer_id && offsets.contains(&base);
        let mut aborted = self.aborted[partition].iter();
        let is_aborted = aborted.any(|known| covers(known.producer, known.first..known.marker));
        let abort = told
            .iter()
            .find(|told| covers(told.producer_id, told.first_offset..told.last_offset));
        let was_aborted = abort.is_some_and(|told| {
            let mut earlier = self.once_aborted[partition].iter();
            earlier.any(|known| known.marker == told.last_offset && covers(known.producer, known.first..known.marker))
        });
        if is_aborted == abort.is_some() || was_aborted {
            return Ok(());
        }
        Err(Broken {
            invariant: Invariant::ReadConsistency,
            what: format!("a reader gets the batch at {base} (aborted: {is_aborted}) with the aborts {told:?}"),
        })
    }

    /// Checks the last stable offset of a replica. A replica may lack the first batches of an open transaction: a
    /// mirror's source has deleted them, or the replica has deleted them before a permitted loss removed the committed
    /// marker. The transaction then counts from its first remaining batch, so no reader gets an undecided record.
    ///
    /// # Errors
    /// It passes an open transaction.
    pub fn stable(&self, partition: usize, last_stable: Offset, log_start: Offset) -> Result<(), Broken> {
        if self
            .is_mirrored
            .get(partition)
            .is_some_and(|&is_mirrored| is_mirrored || self.may_hang(partition))
        {
            let mut remaining = OpenTransactions::default();
            for (producer, base) in self.undecided[partition].range(log_start..).map(|(_, batch)| *batch) {
                remaining.wrote((producer, ProducerEpoch(0)), 0, base)?;
            }
            return remaining.stable(last_stable, log_start);
        }
        let open = self.partitions.get(partition);
        open.map_or(Ok(()), |open| open.stable(last_stable, log_start))
    }
}
