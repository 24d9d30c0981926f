//! Promises to the producers and readers of a partition. Each type here checks one partition.

use std::collections::BTreeMap;

use klamm_types::{Offset, ProducerEpoch, ProducerId};

use crate::{Broken, Invariant, LogMatching, broken};

/// I6: an acknowledged batch is committed at the offset that was acknowledged, and stays there.
///
/// It stays because of log matching (I2): a committed batch cannot change.
///
/// Checks a batch with this checksum, for which a producer got an acknowledgement, with acks=all, at this offset.
///
/// # Errors
/// The batch is not committed there.
pub fn no_acknowledged_loss(committed: &LogMatching, base: Offset, crc: u32) -> Result<(), Broken> {
    match committed.at(base) {
        Some(batch) if batch.crc == crc => Ok(()),
        found => {
            let end = committed.end();
            let what = format!("acknowledged at offset {base} is {crc:08x}, committed is {found:?} (up to {end})");
            broken(Invariant::NoAcknowledgedLoss, what)
        }
    }
}

/// The sequence numbers of a batch, as its producer counts them in this epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub first: i32,
    pub last: i32,
}

/// I7: a batch of an idempotent producer is committed once.
#[derive(Clone, Debug, Default)]
pub struct NoDuplicate {
    /// Where each committed batch begins, by its first sequence.
    places: BTreeMap<(ProducerId, ProducerEpoch, i32), Offset>,
}

impl NoDuplicate {
    /// A batch is committed for the first time at this offset.
    ///
    /// # Errors
    /// The batch is already committed at another offset.
    pub fn committed(&mut self, stamp: Stamp, base: Offset) -> Result<(), Broken> {
        match self.places.insert((stamp.producer, stamp.epoch, stamp.first), base) {
            None => Ok(()),
            Some(before) => {
                let Stamp {
                    producer, epoch, first, ..
                } = stamp;
                let what = format!(
                    "producer {producer}: sequence {first} of epoch {epoch} is committed at {before} and at {base}"
                );
                broken(Invariant::NoDuplicate, what)
            }
        }
    }

    /// Where the batch that begins with this sequence of the epoch was committed.
    pub fn place_of(&self, producer: ProducerId, epoch: ProducerEpoch, first: i32) -> Option<Offset> {
        self.places.get(&(producer, epoch, first)).copied()
    }
}

/// I8: the batches of an idempotent producer are committed in its order, without gaps. Each epoch begins with sequence
/// 0, and no batch of an older epoch follows.
#[derive(Clone, Debug, Default)]
pub struct Order {
    /// The newest epoch of each producer in the committed log, and its next sequence.
    due: BTreeMap<ProducerId, (ProducerEpoch, i32)>,
    may_lack_beginnings: bool,
}

impl Order {
    /// For a log that may have lost all batches of a producer. As in Kafka, that producer continues with any sequence.
    pub fn after_loss() -> Order {
        Order {
            due: BTreeMap::new(),
            may_lack_beginnings: true,
        }
    }

    /// The one exception: a producer has aborted a transaction whose last batch was refused, and does not reuse that
    /// batch's only sequence. The call has no effect unless that sequence is due.
    pub fn skip_refused(&mut self, producer: ProducerId, epoch: ProducerEpoch, sequence: i32) {
        if let Some(due) = self.due.get_mut(&producer).filter(|due| **due == (epoch, sequence)) {
            due.1 += 1;
        }
    }

    /// A batch is committed for the first time at this offset.
    ///
    /// # Errors
    /// Another sequence was expected.
    pub fn committed(&mut self, stamp: Stamp, base: Offset) -> Result<(), Broken> {
        let Stamp {
            producer,
            epoch,
            first,
            last,
        } = stamp;
        let beginning = if self.may_lack_beginnings { first } else { 0 };
        let (newest, due) = self.due.entry(producer).or_insert((epoch, beginning));
        if epoch > *newest {
            (*newest, *due) = (epoch, 0);
        }
        if epoch != *newest || first != *due {
            let what = format!(
                "producer {producer}: sequence {first} of epoch {epoch} is committed at offset {base} where {due} of \
                 epoch {newest} was due"
            );
            return broken(Invariant::Order, what);
        }
        *due = last + 1;
        Ok(())
    }
}

/// I9: a reader gets committed records and nothing else.
///
/// Checks a batch that a reader got.
///
/// # Errors
/// Another batch is committed there, or none.
pub fn read_consistency(committed: &LogMatching, base: Offset, crc: u32) -> Result<(), Broken> {
    match committed.at(base) {
        Some(batch) if batch.crc == crc => Ok(()),
        found => {
            let what = format!("a reader got {crc:08x} at offset {base}, committed is {found:?}");
            broken(Invariant::ReadConsistency, what)
        }
    }
}
