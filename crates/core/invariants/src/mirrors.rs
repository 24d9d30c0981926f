//! Promises about a mirrored partition. The observer identifies each record and marker by a digest of its content.

use std::collections::BTreeMap;

use klamm_types::Offset;

use crate::{Broken, Invariant, broken};

/// I24: a mirror has the source's records at the source's offsets.
///
/// An unclean election or a recreated topic begins a new *history* of the source's log. The copy must be a prefix of
/// one history. It may lack compacted records, and deleted records that precede its own first record. It may lack other
/// deleted records only if the mirror has reported that it skips them.
#[derive(Clone, Debug, Default)]
pub struct SameOffsets {
    current: History,
    former: Vec<History>,
    copied: BTreeMap<Offset, u64>,
    copied_end: Offset,
    skipped: Skipped,
}

/// What a mirror has reported: it skips `offsets` offsets in all, and none from `end` on.
#[derive(Clone, Copy, Debug, Default)]
struct Skipped {
    end: Offset,
    offsets: i64,
}

#[derive(Clone, Debug, Default)]
struct History {
    records: BTreeMap<Offset, SourceRecord>,
    start: Offset,
    end: Offset,
    /// The copy is known to match this history below this offset.
    matched: Offset,
    /// How many records below `matched` the copy has skipped.
    lacking: i64,
}

#[derive(Clone, Copy, Debug)]
struct SourceRecord {
    digest: u64,
    is_compacted: bool,
    is_orphan_marker: bool,
}

impl SameOffsets {
    /// The source commits a record.
    pub fn written(&mut self, offset: Offset, digest: u64) {
        let record = SourceRecord {
            digest,
            is_compacted: false,
            is_orphan_marker: false,
        };
        self.current.records.insert(offset, record);
        self.current.end = Offset(offset.0 + 1);
    }

    /// Compaction removes a record at the source.
    pub fn compacted(&mut self, offset: Offset) {
        if let Some(record) = self.current.records.get_mut(&offset) {
            record.is_compacted = true;
        }
    }

    /// The marker at this offset ends a transaction whose records the source had already deleted.
    pub fn orphaned(&mut self, offset: Offset) {
        if let Some(record) = self.current.records.get_mut(&offset) {
            record.is_orphan_marker = true;
        }
    }

    /// The source's log start offset advances.
    pub fn deleted(&mut self, below: Offset) {
        self.current.start = below;
        self.current.end = self.current.end.max(below);
    }

    /// The mirror reports that it skips this many offsets in all, and none from `end` on.
    pub fn skipped(&mut self, end: Offset, offsets: i64) {
        self.skipped = Skipped { end, offsets };
    }

    /// The source loses its records from this offset on.
    pub fn truncated(&mut self, to: Offset) {
        self.former.push(self.current.clone());
        let current = &mut self.current;
        current.records.retain(|offset, _| *offset < to);
        current.start = current.start.min(to);
        current.matched = current.matched.min(to);
        current.end = to;
    }

    /// Whether the source has ever had this record.
    pub fn knows(&self, offset: Offset, digest: u64) -> bool {
        let mut histories = self.former.iter().chain([&self.current]);
        histories.any(|history| {
            history
                .records
                .get(&offset)
                .is_some_and(|record| record.digest == digest)
        })
    }

    /// The mirror commits its next batch, which has these records and ends before `next`.
    ///
    /// # Errors
    /// The copy matches none of the source's histories.
    pub fn copied(&mut self, records: &[(Offset, u64)], next: Offset) -> Result<(), Broken> {
        self.copied.extend(records.iter().copied());
        self.copied_end = next;
        let Err(difference) = self.current.compare(&self.copied, next, self.skipped) else {
            return Ok(());
        };
        if self
            .former
            .iter_mut()
            .any(|history| history.compare(&self.copied, next, self.skipped).is_ok())
        {
            Ok(())
        } else {
            broken(Invariant::SameOffsets, difference)
        }
    }

    /// I25: a promotion loses nothing. A failover makes no such promise.
    ///
    /// Checks the sealed copy against the source's current log. Only orphan markers may follow the copy, because they
    /// commit or abort no record. The caller checks that the seal aborts no transaction of the copy.
    ///
    /// # Errors
    /// The source has other records, or more.
    pub fn promoted(&mut self) -> Result<(), Broken> {
        let (copied, source) = (self.copied_end, self.current.end);
        let records = &self.current.records;
        let is_orphan = |offset: i64| {
            records
                .get(&Offset(offset))
                .is_some_and(|record| record.is_orphan_marker)
        };
        if copied > source || !(copied.0..source.0).all(is_orphan) {
            let what = format!("the promoted copy ends at {copied}, and the source at {source}");
            return broken(Invariant::PromotionComplete, what);
        }
        let compared = self.current.compare(&self.copied, copied, self.skipped);
        compared.or_else(|difference| broken(Invariant::PromotionComplete, difference))
    }
}

impl History {
    /// Describes a difference between this history and a copy that ends at `end`.
    fn compare(&mut self, copied: &BTreeMap<Offset, u64>, end: Offset, skipped: Skipped) -> Result<(), String> {
        if end > self.end {
            return Err(format!("the copy ends at {end}, but the source ends at {}", self.end));
        }
        for (offset, digest) in copied.range(self.matched..end) {
            if self.records.get(offset).is_none_or(|record| record.digest != *digest) {
                return Err(format!("the record at offset {offset} differs from the source's"));
            }
        }
        let required_from = copied.keys().next().map_or(self.start, |first| self.start.min(*first));
        let mut lacking = self.lacking;
        for (offset, record) in self.records.range(self.matched..end) {
            if *offset >= required_from && !record.is_compacted && !copied.contains_key(offset) {
                lacking += 1;
                if *offset >= self.start.min(skipped.end) || lacking > skipped.offsets {
                    return Err(format!("the copy lacks the source's record at offset {offset}"));
                }
            }
        }
        (self.matched, self.lacking) = (end, lacking);
        Ok(())
    }
}

/// Who wrote a batch of a mirrored partition, in the only order that is allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Author {
    #[default]
    Source,
    /// A leader that aborts the source's open transactions before it seals the partition.
    Abort,
    /// A leader that resets the producer table. Each new leader may repeat the reset until the topic is writable.
    Seal,
    /// A producer or transaction coordinator of this cluster.
    Local,
}

/// I26: the seal separates the source's batches from local batches.
#[derive(Clone, Debug, Default)]
pub struct SealSeparates {
    last: Author,
}

impl SealSeparates {
    pub fn is_sealed(&self) -> bool {
        self.last >= Author::Seal
    }

    /// A batch is committed for the first time.
    ///
    /// # Errors
    /// The batch is on the wrong side of the seal.
    pub fn committed(&mut self, author: Author, base: Offset) -> Result<(), Broken> {
        if author < self.last || (author == Author::Local && !self.is_sealed()) {
            let what = format!(
                "the batch at offset {base} ({author:?}) follows a batch of kind {:?}",
                self.last
            );
            return broken(Invariant::SealSeparates, what);
        }
        self.last = author;
        Ok(())
    }
}
