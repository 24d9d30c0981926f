//! The start of each leader epoch in one log. This shows how far the log agrees with a replica that has had other
//! leaders (KIP-101, KIP-279).
//!
//! The epochs are derived from the batches. The file `leader-epoch-checkpoint` (Kafka's text format) avoids a scan of
//! closed segments. Truncation is decided elsewhere.

use std::ops::Range;
use std::path::Path;

use klamm_record::Batch;
use klamm_types::{EpochStart, EpochStarts, LeaderEpoch, Offset};

use crate::disk::{Disk, write_atomically};
use crate::error::DiskError;

pub(crate) const EPOCHS_FILE: &str = "leader-epoch-checkpoint";

/// The epochs of the batches in the files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EpochCache {
    starts: EpochStarts,
    /// Grows with every change, which shows whether the file is out of date.
    version: u64,
}

impl EpochCache {
    pub fn entries(&self) -> &[EpochStart] {
        self.starts.entries()
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.starts.latest()
    }

    /// The epochs that have records at these offsets.
    pub fn within(&self, offsets: Range<Offset>) -> &[EpochStart] {
        let begun = self.entries().partition_point(|entry| entry.start <= offsets.start);
        let rest = &self.entries()[begun.saturating_sub(1)..];
        &rest[..rest.partition_point(|entry| entry.start < offsets.end)]
    }

    /// Like [`EpochCache::within`], but the first epoch begins no earlier than the offsets.
    pub fn clipped(&self, offsets: Range<Offset>) -> Vec<EpochStart> {
        let clip = |entry: &EpochStart| EpochStart {
            start: entry.start.max(offsets.start),
            ..*entry
        };
        self.within(offsets.clone()).iter().map(clip).collect()
    }

    /// Takes the epochs at these offsets from `new`.
    pub fn replace(&mut self, offsets: Range<Offset>, new: &EpochCache) {
        let before = self.entries().iter().filter(|entry| entry.start < offsets.start);
        let after = self.clipped(offsets.end..Offset(i64::MAX));
        let all = before.chain(new.entries()).chain(&after);
        let starts = all.map(|entry| (entry.epoch, entry.start)).collect();
        self.version += u64::from(self.starts != starts);
        self.starts = starts;
    }

    /// If an epoch begins at the end of `offsets`, lets it begin at their start, and returns true.
    pub fn extend_back(&mut self, offsets: Range<Offset>) -> bool {
        let Some(entry) = self.entries().iter().find(|entry| entry.start == offsets.end) else {
            return false;
        };
        let mut extended = EpochCache::default();
        extended.assign(entry.epoch, offsets.start);
        self.replace(offsets, &extended);
        true
    }

    pub fn before(&self, end: Offset) -> LeaderEpoch {
        self.starts.before(end)
    }

    /// Notes the epoch of a batch. The caller has checked that the epoch does not decrease.
    #[inline]
    pub fn assign(&mut self, epoch: LeaderEpoch, offset: Offset) {
        self.version += u64::from(self.starts.assign(epoch, offset));
    }

    /// Removes epochs that begin at `end` or later.
    pub fn truncate_from(&mut self, end: Offset) {
        self.version += u64::from(self.starts.truncate(end));
    }

    /// Removes epochs that end at or before `start`. The epoch that contains `start` now begins there.
    pub fn forget_below(&mut self, start: Offset) {
        self.version += u64::from(self.starts.advance_start(start));
    }

    /// The bytes of `leader-epoch-checkpoint`.
    pub fn encode(&self) -> Vec<u8> {
        let mut text = format!("0\n{}\n", self.entries().len());
        for EpochStart { epoch, start } in self.entries() {
            text.push_str(&format!("{epoch} {start}\n"));
        }
        text.into_bytes()
    }

    /// From the bytes of `leader-epoch-checkpoint`; `None` if they are invalid.
    pub fn decode(bytes: &[u8]) -> Option<EpochCache> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines();
        if lines.next()? != "0" {
            return None;
        }
        let count: usize = lines.next()?.parse().ok()?;
        let mut starts = EpochStarts::default();
        let mut found = 0;
        for line in lines {
            let (epoch, start) = line.split_once(' ')?;
            let (epoch, start) = (LeaderEpoch(epoch.parse().ok()?), Offset(start.parse().ok()?));
            starts.assign(epoch, start);
            found += 1;
            // One that does not rise was skipped, or has replaced the one before.
            if start < Offset(0) || starts.entries().len() != found {
                return None;
            }
        }
        (found == count).then_some(EpochCache { starts, version: 0 })
    }
}

pub(crate) fn epoch_at(epochs: &[EpochStart], offset: Offset) -> Option<LeaderEpoch> {
    let begun = epochs.partition_point(|entry| entry.start <= offset);
    Some(epochs[..begun].last()?.epoch)
}

/// Corrects the leader epoch of a batch, which its checksum does not cover.
pub(crate) fn stamped(epochs: &[EpochStart], batch: Batch) -> Batch {
    let base = batch.base_offset();
    match epoch_at(epochs, batch.last_offset()) {
        Some(epoch) if epoch != batch.leader_epoch() => batch.assigned(base, epoch),
        _ => batch,
    }
}

/// The epochs of a log at one moment, for its file.
#[derive(Debug)]
pub(crate) struct EpochsToSave {
    pub bytes: Vec<u8>,
    pub version: u64,
}

pub(crate) fn save_epochs(disk: &dyn Disk, dir: &Path, epochs: &EpochsToSave) -> Result<(), DiskError> {
    let path = dir.join(EPOCHS_FILE);
    write_atomically(disk, &path, &epochs.bytes).map_err(DiskError::at("writing", &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(entries: &[(i32, i64)]) -> EpochCache {
        let mut cache = EpochCache::default();
        for &(epoch, start) in entries {
            cache.assign(LeaderEpoch(epoch), Offset(start));
        }
        cache
    }

    #[test]
    fn the_file_is_kafkas() {
        let epochs = cache(&[(2, 10), (4, 20)]);
        assert_eq!(epochs.encode(), b"0\n2\n2 10\n4 20\n");
        assert_eq!(
            EpochCache::decode(&epochs.encode()).unwrap().entries(),
            epochs.entries()
        );
        for bad in [
            "",
            "0\n",
            "1\n0\n",
            "0\n2\n2 10\n",
            "0\n1\n2 10",
            "0\n2\n2 10\n2 20\n",
            "0\n2\n2 10\n3 10\n",
            "0\n1\nx 10\n",
            "0\n1\n2 -10\n",
        ] {
            let decoded = EpochCache::decode(bad.as_bytes());
            assert!(decoded.is_none() || bad == "0\n1\n2 10", "{bad:?}");
        }
    }
}
