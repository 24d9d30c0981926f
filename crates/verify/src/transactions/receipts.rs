//! Whether every entry was processed exactly once: the receipts in a partition must be those of its committed entries, in
//! their order.

use std::collections::{BTreeMap, VecDeque};

use super::records::Receipt;
use crate::anomaly::{Anomaly, Findings};
use crate::history::Value;

/// How many receipts are remembered, to tell a second one for the same entry from one without an entry.
const REMEMBERED: usize = 10_000;

/// The entries and receipts of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Receipts {
    /// Entries without a receipt, in their order.
    entries: VecDeque<(i64, Value)>,
    /// The offset after the last entry that was read.
    entries_end: i64,
    /// Receipts whose entries have not been read yet, with their own offsets.
    early: VecDeque<(i64, Receipt)>,
    /// Entries without a receipt, although a later entry has one.
    passed_over: BTreeMap<i64, Value>,
    /// The offset of the receipt of each entry, for the latest ones.
    given: BTreeMap<i64, i64>,
    /// The latest entry that has a receipt.
    last: Option<Value>,
}

impl Receipts {
    pub fn entry(&mut self, partition: i32, offset: i64, value: Value, findings: &mut Findings) {
        self.entries.push_back((offset, value));
        self.entries_end = offset + 1;
        while let Some((at, receipt)) = self.early.pop_front_if(|(_, receipt)| receipt.entry <= offset) {
            self.compare(partition, at, receipt, findings);
        }
    }

    /// A receipt was read at the offset `at`.
    pub fn receipt(&mut self, partition: i32, at: i64, receipt: Receipt, findings: &mut Findings) {
        if receipt.entry >= self.entries_end || !self.early.is_empty() {
            self.early.push_back((at, receipt));
        } else {
            self.compare(partition, at, receipt, findings);
        }
    }

    /// Compares a receipt with its entry, which was read if it exists.
    fn compare(&mut self, partition: i32, at: i64, receipt: Receipt, findings: &mut Findings) {
        while let Some((offset, value)) = self.entries.pop_front_if(|(offset, _)| *offset < receipt.entry) {
            self.passed_over.insert(offset, value);
        }
        let next = self.entries.pop_front_if(|(offset, _)| *offset == receipt.entry);
        let late = self.passed_over.remove(&receipt.entry);
        let Some(value) = next.map(|(_, value)| value).or(late) else {
            findings.note(self.without_entry(partition, at, receipt));
            return;
        };
        if value != receipt.value {
            findings.note(unfounded(partition, at, receipt));
        } else if late.is_some() {
            findings.note(Anomaly::NonmonotonicSend {
                partition,
                earlier: receipt.to_string(),
                later: self
                    .last
                    .map_or_else(String::new, |last| format!("the receipt of {last}")),
            });
        } else {
            self.last = Some(value);
        }
        self.given.insert(receipt.entry, at);
        if self.given.len() > REMEMBERED {
            self.given.pop_first();
        }
    }

    /// A receipt whose entry has one already, or does not exist.
    fn without_entry(&self, partition: i32, at: i64, receipt: Receipt) -> Anomaly {
        let first = self.given.get(&receipt.entry).copied();
        let is_forgotten = self.given.len() == REMEMBERED && self.given.keys().next() > Some(&receipt.entry);
        if first.is_none() && !is_forgotten {
            return unfounded(partition, at, receipt);
        }
        Anomaly::Duplicate {
            partition,
            value: receipt.to_string(),
            offsets: (first, at),
        }
    }

    /// Entries without a receipt.
    pub fn unprocessed(&self) -> usize {
        self.entries.len() + self.passed_over.len()
    }

    /// Entries that can't get a receipt in their turn any more.
    pub fn overdue(&self) -> usize {
        self.passed_over.len()
    }

    pub fn retained(&self) -> usize {
        self.unprocessed() + self.early.len()
    }

    /// Both readers have reached their ends.
    pub fn finish(&mut self, partition: i32, findings: &mut Findings) {
        for (at, receipt) in std::mem::take(&mut self.early) {
            if receipt.entry < self.entries_end {
                self.compare(partition, at, receipt, findings);
            } else {
                findings.note(unfounded(partition, at, receipt));
            }
        }
        let left = std::mem::take(&mut self.passed_over)
            .into_iter()
            .chain(self.entries.drain(..));
        for (offset, value) in left {
            findings.note(Anomaly::Unprocessed {
                partition,
                value: value.to_string(),
                offset,
            });
        }
    }
}

fn unfounded(partition: i32, at: i64, receipt: Receipt) -> Anomaly {
    Anomaly::Unfounded {
        partition,
        value: receipt.to_string(),
        offset: at,
    }
}
