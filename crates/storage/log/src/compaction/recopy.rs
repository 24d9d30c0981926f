//! The file with a log's *recopy offset*. Below that offset, the log may lack expired tombstones and transaction markers,
//! so a follower whose log ends there must copy the partition again.
//!
//! The file is not a cache: it is durable before the log loses a tombstone or a marker. Older versions do not write the
//! file. If it is missing or damaged, the offset up to which the log is compacted takes its place.

use std::path::Path;

use klamm_record::crc32c;
use klamm_types::Offset;

use crate::disk::{Disk, read_checked_file, write_atomically};
use crate::error::DiskError;
use crate::log::Log;

pub(crate) const FILE: &str = "recopy-offset";

#[derive(Debug)]
pub(crate) struct RecopyOffset {
    offset: Offset,
    is_stored: bool,
    /// For [`Log::take_expired_tombstones`].
    newly_expired: Option<Offset>,
}

impl RecopyOffset {
    pub fn without_file(compacted_to: Offset) -> RecopyOffset {
        RecopyOffset {
            offset: compacted_to,
            is_stored: false,
            newly_expired: None,
        }
    }

    /// Corrects an older version of the file by the segment list's copy of the offset.
    pub fn at_least(self, listed: Offset) -> RecopyOffset {
        if listed > self.offset {
            RecopyOffset::without_file(listed)
        } else {
            self
        }
    }

    pub fn load(disk: &dyn Disk, dir: &Path, compacted_to: Offset) -> Result<RecopyOffset, DiskError> {
        let path = dir.join(FILE);
        let bytes = read_checked_file(disk, &path).map_err(DiskError::at("reading", &path))?;
        let stored = bytes.as_deref().and_then(decode);
        if stored.is_none() {
            tracing::warn!(path = %path.display(), "the file is damaged; using the compacted offset instead");
        }
        Ok(RecopyOffset {
            offset: stored.unwrap_or(compacted_to),
            is_stored: stored.is_some(),
            newly_expired: None,
        })
    }
}

impl Log {
    /// Below this offset, the log may lack expired tombstones and transaction markers.
    pub fn recopy_offset(&self) -> Offset {
        self.recopy.offset
    }

    /// Sets the recopy offset durably. Waits for the disk.
    ///
    /// # Errors
    /// The file has either the old or the new offset.
    pub fn store_recopy_offset(&mut self, offset: Offset) -> Result<(), DiskError> {
        if offset < self.recopy.offset {
            self.store_list(|list| list.recopy_offset = list.recopy_offset.min(offset))?;
        }
        if !self.recopy.is_stored || self.recopy.offset != offset {
            let path = self.dir.join(FILE);
            self.recopy.is_stored = false;
            write_atomically(&*self.disk, &path, encode(offset).as_bytes()).map_err(DiskError::at("writing", &path))?;
            (self.recopy.offset, self.recopy.is_stored) = (offset, true);
        }
        Ok(())
    }

    /// The offset after the last tombstone or marker that [`Log::exchange_compacted`] has removed since the previous
    /// call. A leader MUST learn of it before the next read for a follower.
    pub fn take_expired_tombstones(&mut self) -> Option<Offset> {
        self.recopy.newly_expired.take()
    }

    /// Records that the log is about to lose tombstones or markers below this offset.
    pub(crate) fn expire_tombstones(&mut self, below: Offset) -> Result<(), DiskError> {
        self.store_recopy_offset(self.recopy.offset.max(below))?;
        self.recopy.newly_expired = self.recopy.newly_expired.max(Some(below));
        Ok(())
    }
}

fn encode(offset: Offset) -> String {
    format!("{} {:08x}\n", offset.0, crc32c(&offset.0.to_be_bytes()))
}

fn decode(bytes: &[u8]) -> Option<Offset> {
    let text = str::from_utf8(bytes).ok()?;
    let offset = Offset(text.split_once(' ')?.0.parse().ok()?);
    (encode(offset) == text).then_some(offset)
}
