//! Promises about transactions.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{Offset, ProducerEpoch, ProducerId};

use crate::{Broken, Invariant, broken};

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Committed,
    Aborted,
}

/// I19: a transaction counts in all its partitions or in none.
///
/// The observer numbers the transactions.
#[derive(Clone, Debug, Default)]
pub struct TransactionWhole {
    known: BTreeMap<u64, Known>,
}

#[derive(Clone, Debug)]
struct Known {
    /// How many batches the producer writes to each partition.
    due: BTreeMap<i32, usize>,
    /// What the producer asks for after them.
    wanted: Ending,
    ending: Option<Ending>,
}

impl TransactionWhole {
    /// A producer begins a transaction with this many batches for each partition, and asks for `wanted` once all of
    /// them are acknowledged.
    pub fn begins(&mut self, transaction: u64, due: BTreeMap<i32, usize>, wanted: Ending) {
        let known = Known {
            due,
            wanted,
            ending: None,
        };
        self.known.insert(transaction, known);
    }

    /// A marker in this partition ends the transaction after this many batches.
    ///
    /// # Errors
    /// The transaction ended otherwise elsewhere, nobody asked for its commit, or batches are missing.
    pub fn ended(&mut self, transaction: u64, partition: i32, batches: usize, ending: Ending) -> Result<(), Broken> {
        let due = self.known.get(&transaction).and_then(|known| known.due.get(&partition));
        let due = due.copied().unwrap_or_default();
        if ending == Ending::Committed && batches != due {
            let what =
                format!("{batches} of {due} batches of transaction {transaction} count in partition {partition}");
            return broken(Invariant::TransactionWhole, what);
        }
        self.is(transaction, ending, &format!("partition {partition}"))
    }

    /// The producer hears that its transaction has ended as it wanted.
    ///
    /// # Errors
    /// It ended otherwise in a partition.
    pub fn told(&mut self, transaction: u64) -> Result<(), Broken> {
        match self.known.get(&transaction).map(|known| known.wanted) {
            Some(wanted) => self.is(transaction, wanted, "the answer to its producer"),
            None => Ok(()),
        }
    }

    fn is(&mut self, transaction: u64, ending: Ending, place: &str) -> Result<(), Broken> {
        let Some(known) = self.known.get_mut(&transaction) else {
            return Ok(());
        };
        let before = *known.ending.get_or_insert(ending);
        if before != ending || (ending == Ending::Committed && known.wanted != ending) {
            let wanted = known.wanted;
            let what = format!(
                "transaction {transaction} is {ending:?} according to {place}, but {before:?} elsewhere; its producer \
                 wanted it {wanted:?}"
            );
            return broken(Invariant::TransactionWhole, what);
        }
        Ok(())
    }
}

/// I20 and I21, for one partition: its open transactions, in the order of the committed log.
#[derive(Clone, Debug, Default)]
pub struct OpenTransactions {
    open: BTreeMap<ProducerId, Open>,
    /// The epoch of each producer's last marker.
    fences: BTreeMap<ProducerId, ProducerEpoch>,
}

#[derive(Clone, Debug)]
struct Open {
    first: Offset,
    last: Offset,
    /// By the observer's number of the transaction. If all is well, there is one.
    batches: BTreeMap<u64, usize>,
}

impl OpenTransactions {
    /// I20: nothing of a fenced producer is committed after the fence.
    ///
    /// A batch of this transaction is committed for the first time.
    ///
    /// # Errors
    /// A marker with a higher epoch is committed before it.
    pub fn wrote(
        &mut self,
        (producer, epoch): (ProducerId, ProducerEpoch),
        transaction: u64,
        base: Offset,
    ) -> Result<(), Broken> {
        if let Some(fence) = self.fences.get(&producer).filter(|fence| epoch < **fence) {
            let what = format!(
                "a batch of producer {producer} with epoch {epoch} is committed at {base}, after the marker with epoch \
                 {fence}"
            );
            return broken(Invariant::FencedStayOut, what);
        }
        let open = self.open.entry(producer).or_insert_with(|| Open {
            first: base,
            last: base,
            batches: BTreeMap::new(),
        });
        open.last = base;
        *open.batches.entry(transaction).or_default() += 1;
        Ok(())
    }

    /// A marker is committed for the first time. Returns the transactions that it ends, with the number of their
    /// batches.
    pub fn marked(&mut self, producer: ProducerId, epoch: ProducerEpoch) -> BTreeMap<u64, usize> {
        let fence = self.fences.entry(producer).or_insert(epoch);
        *fence = epoch.max(*fence);
        self.open.remove(&producer).map(|open| open.batches).unwrap_or_default()
    }

    /// Where the first and the last batch of this producer's open transaction begin.
    pub fn batches_of(&self, producer: ProducerId) -> Option<(Offset, Offset)> {
        self.open.get(&producer).map(|open| (open.first, open.last))
    }

    /// The observer's numbers of the open transactions.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.open.values().flat_map(|open| open.batches.keys().copied())
    }

    /// The first offset of the oldest open transaction.
    pub fn first(&self) -> Option<Offset> {
        self.open.values().map(|open| open.first).min()
    }

    /// I21: the last stable offset passes no undecided transaction.
    ///
    /// Checks the last stable offset of a replica whose log starts at `log_start`.
    ///
    /// # Errors
    /// An open transaction begins below it.
    pub fn stable(&self, last_stable: Offset, log_start: Offset) -> Result<(), Broken> {
        match self.first() {
            Some(first) if last_stable > first.max(log_start) => {
                let what =
                    format!("the last stable offset is {last_stable}, but a transaction is open from {first} on");
                broken(Invariant::StableOffset, what)
            }
            _ => Ok(()),
        }
    }
}

/// I22: offsets that are committed in a transaction count exactly if it is committed.
///
/// Checks the offset of one group and partition that only one transactional id commits. The offset is the observer's
/// number of the transaction, and these numbers rise.
#[derive(Clone, Debug, Default)]
pub struct OffsetsWithTransaction {
    /// The transactions whose producer has asked for a commit.
    asked: BTreeSet<Offset>,
    due: Offset,
}

impl OffsetsWithTransaction {
    /// A producer asks for the commit of this transaction.
    pub fn asked(&mut self, transaction: Offset) {
        self.asked.insert(transaction);
    }

    /// The producer hears that this transaction has ended.
    pub fn told(&mut self, transaction: Offset) {
        if self.asked.contains(&transaction) {
            self.due = self.due.max(transaction);
        }
    }

    /// The least offset that a request may get that is sent now.
    pub fn due(&self) -> Offset {
        self.due
    }

    /// The group's coordinator has told this offset; 0 if there is none.
    ///
    /// # Errors
    /// It belongs to a transaction that nobody wanted to commit yet, or the offset of a committed one is missing.
    pub fn fetched(&self, offset: Offset, due: Offset) -> Result<(), Broken> {
        if offset != Offset(0) && !self.asked.contains(&offset) {
            let what = format!("offset {offset} counts, but nobody has asked for the commit of its transaction");
            return broken(Invariant::OffsetsWithTransaction, what);
        }
        if offset < due {
            let what = format!("offset {offset} counts, but the transaction with {due} was committed");
            return broken(Invariant::OffsetsWithTransaction, what);
        }
        Ok(())
    }
}
