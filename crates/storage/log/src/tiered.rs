//! The disk's part of a tiered log: local retention, and the file with the leader epochs of the deleted segments.
//!
//! `leader-epoch-checkpoint` describes only the segments, and is rebuilt from them. `tiered-epochs` cannot be rebuilt
//! from the disk, so it is durable before a segment is deleted.

use std::fmt::Write;
use std::path::Path;

use klamm_record::crc32c;
use klamm_types::{EpochStart, EpochStarts, HighWatermark, LeaderEpoch, Offset, Timestamp};

use crate::disk::{Disk, read_checked_file, remove_if_present, write_atomically};
use crate::error::{ChangeError, DiskError};
use crate::files::Part;
use crate::log::Log;
use crate::retention::Retired;
use crate::segment::Segment;
use crate::snapshots::ProducersBelow;

pub const FILE: &str = "tiered-epochs";

/// Whether the disk is running out of space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    None,
    /// Segments are deleted as soon as they are in the bucket, whatever the local retention is.
    LowDisk,
}

/// The part of a log that the disk need not keep.
#[derive(Clone, Copy, Debug)]
pub struct Uploaded<'a> {
    /// The bucket holds the log below this offset.
    pub end: Offset,
    /// All leader epochs from the log start on.
    pub epochs: &'a [EpochStart],
    pub pressure: Pressure,
}

/// The content of the file: the leader epochs of the records below `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TieredEpochs {
    pub end: Offset,
    epochs: EpochStarts,
}

impl TieredEpochs {
    /// A damaged file counts as empty. A leader then gets the epochs from the bucket.
    pub fn load(disk: &dyn Disk, dir: &Path) -> Result<TieredEpochs, DiskError> {
        let path = dir.join(FILE);
        let bytes = read_checked_file(disk, &path).map_err(DiskError::at("reading", &path))?;
        Ok(bytes.as_deref().and_then(TieredEpochs::decode).unwrap_or_else(|| {
            tracing::warn!(path = %path.display(), "ignoring a damaged file of leader epochs");
            TieredEpochs::default()
        }))
    }

    /// The end offset, a line per epoch, and a checksum.
    fn encode(&self) -> String {
        let mut text = format!("{}\n", self.end);
        for EpochStart { epoch, start } in self.epochs.entries() {
            writeln!(text, "{epoch} {start}").expect("writing to a string cannot fail");
        }
        format!("{text}{:08x}\n", crc32c(text.as_bytes()))
    }

    fn decode(bytes: &[u8]) -> Option<TieredEpochs> {
        let text = str::from_utf8(bytes).ok()?;
        let mut lines = text.lines();
        let end = Offset(lines.next()?.parse().ok()?);
        let entry = |line: &str| {
            let (epoch, start) = line.split_once(' ')?;
            Some((LeaderEpoch(epoch.parse().ok()?), Offset(start.parse().ok()?)))
        };
        let epochs = lines.map_while(entry).collect();
        Some(TieredEpochs { end, epochs }).filter(|decoded| decoded.encode() == text)
    }
}

impl Log {
    /// The leader epochs of the segments, preceded by the stored epochs of the records that are only in the bucket.
    pub fn epochs_with_tier(&self) -> EpochStarts {
        let base = self.first_segment_base();
        // A file that ends below the first segment may omit epochs.
        let stored = self.tiered_epochs.iter().filter(|stored| stored.end >= base);
        let earlier = stored.flat_map(|stored| stored.epochs.entries());
        let all = earlier.filter(|entry| entry.start < base).chain(self.epochs());
        all.map(|entry| (entry.epoch, entry.start)).collect()
    }

    /// Durably stores the leader epochs of the records below `end`. Waits for the disk.
    ///
    /// # Errors
    /// The file has either its old or its new content.
    pub fn store_tiered_epochs(&mut self, epochs: &[EpochStart], end: Offset) -> Result<(), DiskError> {
        let below = epochs.iter().filter(|entry| entry.start < end);
        let epochs = below.map(|entry| (entry.epoch, entry.start)).collect();
        let (new, path) = (TieredEpochs { end, epochs }, self.dir.join(FILE));
        // The file may exist even if the write fails.
        let stored = self.tiered_epochs.get_or_insert_default();
        if *stored != new {
            write_atomically(&*self.disk, &path, new.encode().as_bytes()).map_err(DiskError::at("writing", &path))?;
            *stored = new;
        }
        Ok(())
    }

    /// The next sync of the directory makes the removal durable.
    pub(crate) fn remove_tiered_epochs(&mut self) -> Result<(), DiskError> {
        if self.tiered_epochs.take().is_some() {
            let path = self.dir.join(FILE);
            remove_if_present(&*self.disk, &path).map_err(DiskError::at("removing", &path))?;
        }
        Ok(())
    }

    /// Deletes at most `count_max` segments from the front of a tiered log: those below the log start, and those in the
    /// bucket that exceed the local retention. `None` if there was nothing to delete. Waits for the disk.
    ///
    /// # Errors
    /// As [`Log::delete_old_segments`].
    pub fn delete_uploaded_segments(
        &mut self,
        now: Timestamp,
        high_watermark: HighWatermark,
        uploaded: Uploaded<'_>,
        count_max: usize,
        producers: ProducersBelow<'_>,
    ) -> Result<Option<Retired>, ChangeError> {
        let count = self.dispensable(now, high_watermark, uploaded).min(count_max);
        if let Some(last) = count.checked_sub(1) {
            // A full disk must be able to free space. A leader gets missing epochs from the bucket.
            if let Err(error) = self.store_tiered_epochs(uploaded.epochs, self.segments[last].end) {
                tracing::warn!(%error, cause = %error.source, "storing the leader epochs of tiered records failed");
            }
        }
        self.delete_first_segments(count, producers)
    }

    /// How many segments may be deleted from the front, perhaps including the open one.
    fn dispensable(&self, now: Timestamp, high_watermark: HighWatermark, uploaded: Uploaded<'_>) -> usize {
        let bytes_max = self.config.local_retention_bytes.unwrap_or(u64::MAX);
        let mut surplus = self.size_bytes().saturating_sub(bytes_max);
        let is_dispensable = |segment: &&Segment| {
            let is_unwanted =
                uploaded.pressure == Pressure::LowDisk || surplus >= segment.size || self.is_locally_old(segment, now);
            surplus = surplus.saturating_sub(segment.size);
            let is_committed = segment.end <= high_watermark.into() && !segment.is_empty();
            is_committed && (segment.end <= self.log_start || (segment.end <= uploaded.end && is_unwanted))
        };
        self.segments.iter().take_while(is_dispensable).count()
    }

    /// As in Kafka, the age of the file counts if a timestamp lies in the future. Otherwise one wrong clock would keep
    /// every later segment on the disk.
    fn is_locally_old(&self, segment: &Segment, now: Timestamp) -> bool {
        self.config.local_retention_ms.is_some_and(|max| {
            let newest = match segment.newest_time(&*self.disk) {
                future if future > now => self.disk.modified(&segment.files.path(Part::Log)).unwrap_or(future),
                past => past,
            };
            !newest.is_none() && now.0.saturating_sub(newest.0) > max
        })
    }
}
