//! The source's leader epochs of the fetched batches. The local log has other epochs, so the metadata stores these.

use klamm_metadata::mirror::{SOURCE_EPOCHS_MAX, SourceEpoch};
use klamm_types::{LeaderEpoch, Offset};

/// Only the first and the latest epochs matter, so a report omits epochs in between.
const UNREPORTED_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct Epochs {
    /// May reach beyond the local log end, because an epoch is stored before its batches.
    entries: Vec<SourceEpoch>,
    unreported: Vec<SourceEpoch>,
    /// Where the first copied batch starts. Zero if the metadata may have dropped that entry.
    first_start: Option<Offset>,
}

impl Epochs {
    pub fn new(stored: &[SourceEpoch]) -> Epochs {
        let is_complete = stored.len() < SOURCE_EPOCHS_MAX;
        let start = |first: &SourceEpoch| Offset(if is_complete { first.start_offset } else { 0 });
        Epochs {
            entries: stored.to_vec(),
            unreported: Vec::new(),
            first_start: stored.first().map(start),
        }
    }

    /// Whether a log that ends at `end` has had more than leading fillers.
    pub fn any_below(&self, end: Offset) -> bool {
        self.first_start.is_some_and(|start| start < end)
    }

    /// The latest known epoch and an offset. If the epoch reaches that offset at the source, all earlier records match.
    pub fn latest(&self, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        let index = self.entries.iter().rposition(|entry| entry.epoch >= 0)?;
        let entry = &self.entries[index];
        let end = match self.entries.get(index + 1) {
            Some(unknown) => unknown.start_offset,
            None => log_end.0.max(entry.start_offset.saturating_add(1)),
        };
        Some((LeaderEpoch(entry.epoch), Offset(end)))
    }

    pub fn assign(&mut self, epoch: LeaderEpoch, offsets: std::ops::Range<Offset>) {
        let mut entry = SourceEpoch {
            epoch: epoch.max(LeaderEpoch::NONE).0,
            start_offset: offsets.start.0,
        };
        if let Some(last) = self.entries.last() {
            if last.epoch == entry.epoch || offsets.end.0 <= last.start_offset {
                return;
            }
            entry.start_offset = entry.start_offset.max(last.start_offset);
        }
        self.first_start.get_or_insert(offsets.start);
        for (list, max) in [
            (&mut self.entries, SOURCE_EPOCHS_MAX),
            (&mut self.unreported, UNREPORTED_MAX),
        ] {
            list.pop_if(|last| last.start_offset == entry.start_offset);
            list.push(entry);
            if list.len() > max {
                list.remove(1);
            }
        }
    }

    pub fn unreported(&self) -> &[SourceEpoch] {
        &self.unreported
    }

    pub fn on_reported(&mut self, reported: &[SourceEpoch]) {
        self.unreported.retain(|entry| !reported.contains(entry));
    }
}
