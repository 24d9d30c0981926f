//! Reads the batches of a segment file past any damage.
//!
//! After an invalid batch, the survey looks for the next batch that has a valid checksum. No checksum covers a batch's
//! offset, and a record's value may itself look like a batch, so the header after that batch must continue its offsets.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{Batch, BatchHeader, CheckRules, HEADER_SIZE};
use klamm_types::Offset;

use super::Hole;
use crate::disk::{DiskFile, Source, read_around_errors};

/// Small enough that one read delays no write for long.
pub(crate) const WINDOW_BYTES: usize = 256 << 10;
const MARKER_BYTES: usize = 78;
/// The position and the value of a header's version byte.
const MAGIC: (usize, u8) = (16, 2);

#[derive(Debug)]
pub(crate) enum Item {
    Batch(u64, Batch),
    Hole(Hole),
}

/// What a survey knows about its segment in advance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// No batch reaches beyond this offset.
    pub end: Offset,
    /// The size that the file should have, or 0.
    pub size: u64,
    pub batch_bytes_max: usize,
}

#[derive(Debug)]
pub(crate) struct Survey {
    /// `None` if the file is missing.
    file: Option<Arc<dyn DiskFile>>,
    source: Source,
    bounds: Bounds,
    window: Bytes,
    window_start: u64,
    pub file_size: u64,
    /// The position and the offset of the next batch.
    pub position: u64,
    pub offset: Offset,
    pub bytes_read: u64,
    /// The end of the last block that the disk has refused twice.
    pub unreadable_to: u64,
}

impl Survey {
    pub fn new(file: Option<Arc<dyn DiskFile>>, base: Offset, bounds: Bounds, source: Source) -> io::Result<Survey> {
        Ok(Survey {
            file_size: file.as_ref().map_or(Ok(0), |file| file.size())?,
            file,
            source,
            bounds,
            window: Bytes::new(),
            window_start: 0,
            position: 0,
            offset: base,
            bytes_read: 0,
            unreadable_to: 0,
        })
    }

    /// `None` at the segment's end offset.
    pub fn next(&mut self) -> io::Result<Option<Item>> {
        if self.offset >= self.bounds.end {
            return Ok(None);
        }
        let position = self.position;
        let Some(batch) = self
            .batch_at(position)?
            .filter(|batch| batch.base_offset() == self.offset)
        else {
            return self.skip_hole().map(|hole| Some(Item::Hole(hole)));
        };
        self.position += batch.size() as u64;
        self.offset = batch.next_offset();
        Ok(Some(Item::Batch(position, batch)))
    }

    /// The checksum of the file's first batch, if that batch is intact.
    pub fn first_checksum(&mut self) -> io::Result<Option<u32>> {
        Ok(self.batch_at(0)?.map(|batch| batch.header().crc))
    }

    /// Moves from an invalid batch to the next intact one, or to the segment's end.
    pub fn skip_hole(&mut self) -> io::Result<Hole> {
        let damaged = self.header_at(self.position)?;
        let stated_end = damaged.map(|header| self.position + header.size() as u64);
        let mut hole = match self.find_intact(stated_end)? {
            Some((position, offset)) => Hole::to_end(self.offset..offset, self.position, position),
            None => Hole::to_end(self.offset..self.bounds.end, self.position, self.bounds.size),
        };
        hole.may_hold_markers = !damaged.is_some_and(|header| {
            stated_end == Some(hole.bytes.end) && !header.attributes.is_control() && header.size() != MARKER_BYTES
        });
        (self.position, self.offset) = (hole.bytes.end, hole.offsets.end);
        Ok(hole)
    }

    fn find_intact(&mut self, stated_end: Option<u64>) -> io::Result<Option<(u64, Offset)>> {
        // Usually only the records are damaged, and the header still leads to the next batch.
        if let (Some(position), Some(damaged)) = (stated_end, self.header_at(self.position)?)
            && let Some(next) = self.batch_at(position)?
            && (damaged.base_offset, damaged.next_offset()) == (self.offset, next.base_offset())
        {
            return Ok(Some((position, next.base_offset())));
        }
        for start in (self.position + 1..self.file_size).step_by(WINDOW_BYTES) {
            let bytes = self.read(start + MAGIC.0 as u64, WINDOW_BYTES)?;
            for (position, _) in (start..).zip(&bytes).filter(|&(_, &byte)| byte == MAGIC.1) {
                if let Some(offset) = self.confirmed_at(position)? {
                    return Ok(Some((position, offset)));
                }
            }
        }
        Ok(None)
    }

    /// The offset of the batch at `position`, if that batch is intact and may follow the hole.
    fn confirmed_at(&mut self, position: u64) -> io::Result<Option<Offset>> {
        let reach = self.offset.0 + 1..self.offset.0.saturating_add(i32::MAX.into());
        let Some(header) = self
            .header_at(position)?
            .filter(|header| reach.contains(&header.base_offset.0))
        else {
            return Ok(None);
        };
        let after = position + header.size() as u64;
        let is_confirmed = match self.header_at(after)? {
            Some(next) => next.base_offset == header.next_offset(),
            None => header.next_offset() == self.bounds.end || after == self.file_size,
        };
        Ok((is_confirmed && self.batch_at(position)?.is_some()).then_some(header.base_offset))
    }

    fn header_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        let header = BatchHeader::parse(&self.read(position, HEADER_SIZE)?).ok();
        Ok(header.filter(|header| header.size() <= self.bounds.batch_bytes_max))
    }

    fn batch_at(&mut self, position: u64) -> io::Result<Option<Batch>> {
        let Some(header) = self.header_at(position)? else {
            return Ok(None);
        };
        if header.next_offset() > self.bounds.end || position + header.size() as u64 > self.file_size {
            return Ok(None);
        }
        let batch = Batch::parse(self.read(position, header.size())?).ok();
        Ok(batch.filter(|batch| batch.check(&CheckRules::stored()).is_ok()))
    }

    /// Returns fewer bytes at the end of the file.
    fn read(&mut self, position: u64, size: usize) -> io::Result<Bytes> {
        let Some(file) = self.file.as_deref().filter(|_| position < self.file_size) else {
            return Ok(Bytes::new());
        };
        let end = self.file_size.min(position + size as u64);
        let window_end = self.window_start + self.window.len() as u64;
        if position < self.window_start || end > window_end {
            let mut bytes = match position.checked_sub(self.window_start) {
                Some(skipped) if position < window_end => self.window[skipped as usize..].to_vec(),
                _ => Vec::new(),
            };
            let (kept, from) = (bytes.len(), position + bytes.len() as u64);
            bytes.resize(
                (end.max(from + WINDOW_BYTES as u64).min(self.file_size) - position) as usize,
                0,
            );
            let unreadable = read_around_errors(file, &mut bytes[kept..], from, self.source)?;
            self.unreadable_to = self.unreadable_to.max(unreadable.unwrap_or(0));
            self.bytes_read += (bytes.len() - kept) as u64;
            (self.window, self.window_start) = (bytes.into(), position);
        }
        let start = (position - self.window_start) as usize;
        Ok(self.window.slice(start..start + (end - position) as usize))
    }
}
