//! The result of comparing one partition.

use klamm_types::Offset;
use serde::Serialize;

const EXAMPLES_MAX: usize = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// Records that are identical in both clusters. Transaction markers are compared, but not counted.
    pub records: u64,
    pub differences: u64,
    /// Offsets of the source that the mirror has not reached.
    pub behind: u64,
    /// Records that only one cluster has, and that compaction may remove.
    pub compacted: u64,
    /// Records that only one cluster has, and that retention may remove.
    pub expired: u64,
    /// The differences with the lowest offsets.
    pub examples: Vec<Difference>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub offset: i64,
    pub kind: Kind,
    /// The text never quotes a key, value or header.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Only the source has the record.
    Missing,
    /// Only the mirror has the record.
    Extra,
    Key,
    Value,
    Headers,
    Timestamp,
    Codec,
    Producer,
    Transaction,
}

impl Tally {
    pub fn is_equal(&self) -> bool {
        self.differences == 0 && self.behind == 0
    }

    /// Counts `count` differences, the first of which is at `offset`.
    pub(super) fn report(&mut self, count: u64, Offset(offset): Offset, kind: Kind, detail: impl ToString) {
        self.differences += count;
        let at = self.examples.partition_point(|example| example.offset <= offset);
        if at < EXAMPLES_MAX {
            let detail = detail.to_string();
            self.examples.insert(at, Difference { offset, kind, detail });
            self.examples.truncate(EXAMPLES_MAX);
        }
    }
}
