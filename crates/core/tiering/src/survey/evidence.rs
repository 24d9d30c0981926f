//! What is known about a tier without its manifest. A leader has its log and the pointer, and a reader only the objects.

use std::ops::Range;
use std::sync::Arc;

use klamm_types::{EpochStarts, LeaderEpoch, Offset};

use crate::{KeyName, PartitionPrefix};

/// Guides the search for a manifest, and its rebuild. The default knows nothing.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The offsets on the leader's disk.
    pub local: Range<Offset>,
    /// The leader epochs of the log, including those of its tiered records.
    pub epochs: EpochStarts,
    /// A committed manifest has reached this offset.
    pub tiered_end: Offset,
    /// The leader epoch of the stale pointer's last record.
    pub pointer_epoch: Option<LeaderEpoch>,
    /// The key for a rebuilt manifest, if the newest surviving manifest ends below `tiered_end`.
    pub missing_manifest: Option<Arc<str>>,
    /// Makes a rebuild list each gap as a missing object in this folder, instead of beginning above the gap.
    pub gap_folder: Option<PartitionPrefix>,
    /// The keys of lower leader epochs belong to a disabled tier, which awaits its purge.
    pub purged_below: Option<LeaderEpoch>,
}

impl Evidence {
    pub(crate) fn is_purged(&self, key: &str) -> bool {
        KeyName::parse(key).is_some_and(|name| Some(name.epoch()) < self.purged_below)
    }

    /// Whether a leader after an object's writer has written below the object's end, after an unclean election.
    pub(super) fn is_abandoned(&self, written_in: LeaderEpoch, end: Offset) -> bool {
        end > self.tiered_end && Some(self.epochs.before(end)).max(self.pointer_epoch) > Some(written_in)
    }

    /// Whether the leader can upload these offsets again, and also has the record before them.
    pub(super) fn can_replace(&self, offsets: Range<Offset>) -> bool {
        self.local.start < offsets.start && offsets.end <= self.local.end
    }
}
