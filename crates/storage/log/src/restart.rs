//! Restarts a log empty, at another offset.
//!
//! A restart removes the old segments before it creates the new one. If the old log reaches the new offset, its replica
//! may be eligible to lead, and a shorter log would then assign committed offsets again. Such a restart first stores its
//! *intent*, so that recovery can finish the work. Older versions remove that file, because its name ends in `.tmp`.

use std::io::ErrorKind;

use klamm_record::crc32c;
use klamm_types::Offset;

use crate::compaction::progress;
use crate::damage::Severity;
use crate::disk::{read_checked_file, remove_if_present, write_atomically};
use crate::epochs::EPOCHS_FILE;
use crate::error::{ChangeError, DiskError, Failure};
use crate::files::SegmentFiles;
use crate::log::Log;
use crate::segment::Segment;

pub(crate) const FILE: &str = "restart-intent.tmp";

#[derive(Clone, Copy)]
struct Intent<'a> {
    offset: Offset,
    log_start: Offset,
    snapshot: Option<&'a [u8]>,
}

impl Intent<'_> {
    fn encode(self) -> Vec<u8> {
        let offsets = [self.offset, self.log_start].map(|offset| offset.0.to_be_bytes());
        let mut bytes = [offsets.as_flattened(), self.snapshot.unwrap_or_default()].concat();
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Intent<'_>> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let (offset, rest) = content.split_first_chunk()?;
        let (log_start, snapshot) = rest.split_first_chunk()?;
        (crc32c(content) == u32::from_be_bytes(*checksum)).then(|| Intent {
            offset: Offset(i64::from_be_bytes(*offset)),
            log_start: Offset(i64::from_be_bytes(*log_start)),
            snapshot: (!snapshot.is_empty()).then_some(snapshot),
        })
    }
}

impl Log {
    /// Removes everything and begins again, empty, at `offset`: for a follower whose leader has nothing older, and for
    /// a damaged replica that is copied again. Durable when it returns. A power cut in between may leave some of the
    /// old segments. If the log ended below `offset`, it may also leave an empty log at offset 0.
    ///
    /// The stored recovery point MUST already be 0 or absent.
    ///
    /// # Errors
    /// After a disk error the log has failed until it is opened again.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), ChangeError> {
        self.restart_with_producers(offset, Offset(0), None)
    }

    /// Like [`Log::truncate_fully_and_start_at`], with a snapshot of the producers below `offset`. The snapshot is
    /// durable before the new segment exists, because a log without it would forget open transactions. So is
    /// `log_start`, which the first segment of a tiered log does not show.
    ///
    /// # Errors
    /// After a disk error the log has failed until it is opened again.
    pub fn restart_with_producers(
        &mut self,
        offset: Offset,
        log_start: Offset,
        snapshot: Option<&[u8]>,
    ) -> Result<(), ChangeError> {
        if self.failure() == Some(Failure::Flush) {
            return Err(ChangeError::Failed(Failure::Flush));
        }
        let shared = self.shared.clone();
        let _guard = shared.lock_syncs();
        shared.next_revision();
        let intent = Intent {
            offset,
            log_start,
            snapshot,
        };
        self.start_again(intent)
            .inspect_err(|_| shared.fail_truncation(Offset(0)))?;
        shared.mend();
        Ok(())
    }

    fn start_again(&mut self, intent: Intent<'_>) -> Result<(), DiskError> {
        let Intent { offset, snapshot, .. } = intent;
        if Offset(0) < offset && offset <= self.log_end_offset() {
            self.store_intent(intent)?;
        }
        self.forget_resume_point_above(Offset::NONE)?;
        progress::remove(&*self.disk, &self.dir)?;
        self.remove_list()?;
        self.first_snapshot = Severity::Intact;
        self.remove_tiered_epochs()?;
        self.tail.clear();
        self.forget_above(Offset::NONE)?;
        let path = self.dir.join(EPOCHS_FILE);
        remove_if_present(&*self.disk, &path).map_err(DiskError::at("removing", &path))?;
        self.shared.directory_changed();
        let ours = self.segments.iter().map(|segment| segment.base);
        // The newest segments first, so that a power cut leaves a log without gaps.
        let bases: Vec<Offset> = ours.chain(std::mem::take(&mut self.beyond_damage)).collect();
        for base in bases.into_iter().rev() {
            self.remove_segment(base)?;
            self.shared.sync_dir(&*self.disk, &self.dir)?;
        }
        if let Some(bytes) = snapshot {
            self.store_snapshot_durably(offset, bytes)?;
        }
        self.store_list(|list| list.log_start = intent.log_start)?;
        let files = SegmentFiles::new(self.disk.clone(), self.dir.clone(), offset);
        self.segments = vec![Segment::create(files)?];
        self.aborted.clear();
        self.shared.directory_changed();
        self.shared.sync_dir(&*self.disk, &self.dir)?;
        (self.log_start, self.flushed, self.compacted_to) = (offset, offset, offset);
        self.journalled = offset;
        self.store_list(|list| {
            list.first_base = offset;
            list.has_first_snapshot = snapshot.is_some();
        })?;
        self.remove_durably(FILE)
    }

    /// Finishes an interrupted restart if the log ends below the restart's offset. Returns whether the log has changed.
    pub(crate) fn finish_restart(&mut self) -> Result<bool, DiskError> {
        let path = self.dir.join(FILE);
        let bytes = read_checked_file(&*self.disk, &path).map_err(DiskError::at("reading", &path))?;
        match bytes.as_deref().and_then(Intent::decode) {
            Some(intent) if self.log_end_offset() < intent.offset => self.start_again(intent).map(|()| true),
            _ => self.remove_durably(FILE).map(|()| false),
        }
    }

    fn store_intent(&self, intent: Intent<'_>) -> Result<(), DiskError> {
        let path = self.dir.join(FILE);
        match write_atomically(&*self.disk, &path, &intent.encode()).map_err(DiskError::at("writing", &path)) {
            // The restart may be the only way to free space.
            Err(error) if error.is_full() => Ok(()),
            stored => stored,
        }
    }

    pub(crate) fn remove_durably(&self, name: &str) -> Result<(), DiskError> {
        let path = self.dir.join(name);
        match self.disk.remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed
                .and_then(|()| self.disk.sync_dir(&self.dir))
                .map_err(DiskError::at("removing", &path)),
        }
    }
}
