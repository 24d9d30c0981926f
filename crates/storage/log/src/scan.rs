//! Scans the batches of a segment file from start to end: whole and checked, or headers only.
//!
//! The scans do not trust the file: a length is checked against the file size and the largest batch allowed before
//! memory is allocated for it. The caller decides whether a fault is an interrupted write or damage.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{Batch, BatchError, BatchHeader, CheckRules, HEADER_SIZE, split_first};
use klamm_types::Offset;

use crate::disk::{DiskFile, Source, is_unreadable, read_around_errors};
use crate::error::DamageKind;

/// Whether a read may wait for the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Allowed,
    Never,
}

/// Why a scan cannot continue.
#[derive(Debug)]
pub(crate) enum ScanError {
    Io(io::Error),
    /// The expected batch is not at this position.
    Invalid {
        position: u64,
        /// The expected offset, if it is known.
        offset: Option<Offset>,
        kind: DamageKind,
    },
    /// The bytes are not in memory, and waiting is not allowed.
    WouldBlock,
}

/// The part of a file that holds batches.
#[derive(Clone, Debug)]
pub(crate) struct Extent {
    pub file: Arc<dyn DiskFile>,
    pub start: u64,
    /// Exclusive. Bytes after it are not read.
    pub end: u64,
    /// Where the next known hole begins. Reads stop there, because a bad sector would fail them as a whole.
    pub intact_end: u64,
    pub batch_bytes_max: usize,
}

impl Extent {
    /// Reads at most `size` bytes at `position`, never past the end of the extent.
    pub fn read(&self, position: u64, size: usize, wait: Wait) -> Result<Vec<u8>, ScanError> {
        let rest = self.intact_end.saturating_sub(position);
        let size = usize::try_from(rest).map_or(size, |rest| rest.min(size));
        let read = match wait {
            Wait::Allowed => self.file.read_to_vec(size, position).map(Some),
            Wait::Never => self.file.read_to_vec_nowait(size, position),
        };
        read.map_err(ScanError::Io)?.ok_or(ScanError::WouldBlock)
    }

    /// Like [`Extent::read`], but refuses a part of the bytes if waiting would bring the rest: deferred batches, or pages
    /// that are not cached. A reader must not be able to tell where the bytes were.
    pub fn read_whole(&self, position: u64, size: usize, wait: Wait) -> Result<Vec<u8>, ScanError> {
        let bytes = self.read(position, size, wait)?;
        let is_short = bytes.len() < size && position + (bytes.len() as u64) < self.intact_end;
        if is_short && wait == Wait::Never {
            return Err(ScanError::WouldBlock);
        }
        Ok(bytes)
    }

    /// An older version of a closed segment has valid batches, but another size.
    pub fn check_size(&self) -> Result<(), ScanError> {
        let (expected, found) = (self.end, self.file.size().map_err(ScanError::Io)?);
        if found == expected {
            return Ok(());
        }
        let at = Expected {
            position: self.start,
            offset: None,
        };
        Err(at.invalid(DamageKind::Resized { expected, found }))
    }

    /// Parses a header and checks it: the length against the file and the largest batch allowed, the offset against the
    /// expected one.
    pub fn admit(&self, place: Expected, bytes: &[u8]) -> Result<BatchHeader, ScanError> {
        let header = BatchHeader::parse(bytes).map_err(|cause| place.invalid(DamageKind::Batch(cause)))?;
        let size = header.size();
        if size > self.batch_bytes_max {
            return Err(place.invalid(DamageKind::TooLarge { size }));
        }
        let rest = self.end.saturating_sub(place.position);
        if size as u64 > rest {
            let available = usize::try_from(rest).unwrap_or(usize::MAX);
            let cause = BatchError::Truncated {
                needed: size,
                available,
            };
            return Err(place.invalid(DamageKind::Batch(cause)));
        }
        if let Some(expected) = place.offset
            && expected != header.base_offset
        {
            let found = header.base_offset;
            return Err(place.invalid(DamageKind::Gap { expected, found }));
        }
        Ok(header)
    }
}

/// The position of a scan, and the offset expected there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected {
    pub position: u64,
    pub offset: Option<Offset>,
}

impl Expected {
    pub fn invalid(self, kind: DamageKind) -> ScanError {
        ScanError::Invalid {
            position: self.position,
            offset: self.offset,
            kind,
        }
    }

    fn advance(&mut self, header: &BatchHeader) {
        self.position += header.size() as u64;
        self.offset = Some(header.next_offset());
    }
}

const BATCHES_CHUNK: usize = 1 << 20;
const HEADERS_CHUNK: usize = 8 << 10;

/// Scans whole batches. Checks each checksum, and that each offset follows the previous batch.
#[derive(Clone, Debug)]
pub(crate) struct BatchScan {
    extent: Extent,
    at: Expected,
    /// The bytes read from that position on.
    chunk: Bytes,
    chunk_bytes: usize,
    /// Whether unreadable blocks count as invalid batches, and the end of the last one.
    unreadable_to: Option<u64>,
}

impl BatchScan {
    /// `first` is the offset of the first batch, if that is known.
    pub fn new(extent: Extent, first: Option<Offset>) -> BatchScan {
        let at = Expected {
            position: extent.start,
            offset: first,
        };
        BatchScan {
            extent,
            at,
            chunk: Bytes::new(),
            chunk_bytes: BATCHES_CHUNK,
            unreadable_to: None,
        }
    }

    /// For a caller that needs only a few batches.
    pub fn in_small_pieces(mut self) -> BatchScan {
        self.chunk_bytes = HEADERS_CHUNK;
        self
    }

    /// Returns the batches before a bad sector, instead of failing at the read that includes that sector.
    pub fn up_to_bad_sectors(mut self) -> BatchScan {
        self.unreadable_to = Some(0);
        self
    }

    /// Whether the disk has refused a block after this position.
    pub fn has_bad_sector_after(&self, position: u64) -> bool {
        self.unreadable_to > Some(position)
    }

    /// The next batch and where it begins; `None` at the end of the extent.
    pub fn next(&mut self) -> Result<Option<(u64, Batch)>, ScanError> {
        let at = self.at;
        if at.position >= self.extent.end {
            return Ok(None);
        }
        if self.chunk.len() < HEADER_SIZE {
            self.fill(self.chunk_bytes)?;
        }
        let header = self.extent.admit(at, &self.chunk)?;
        if self.chunk.len() < header.size() {
            self.fill(self.chunk_bytes.max(header.size()))?;
        }
        let invalid = |cause| at.invalid(DamageKind::Batch(cause));
        let Some(batch) = split_first(&mut self.chunk).map_err(invalid)? else {
            return Ok(None);
        };
        batch.check(&CheckRules::stored()).map_err(invalid)?;
        self.at.advance(&header);
        Ok(Some((at.position, batch)))
    }

    fn fill(&mut self, size: usize) -> Result<(), ScanError> {
        let position = self.at.position;
        self.chunk = Bytes::from(match self.extent.read(position, size, Wait::Allowed) {
            Err(ScanError::Io(error)) if self.unreadable_to.is_some() && is_unreadable(&error) => {
                let mut bytes = vec![0; (self.extent.intact_end - position).min(size as u64) as usize];
                let read = read_around_errors(&*self.extent.file, &mut bytes, position, Source::PageCache);
                self.unreadable_to = self.unreadable_to.max(read.map_err(ScanError::Io)?);
                bytes
            }
            read => read?,
        });
        Ok(())
    }
}

/// Scans headers only. This is cheap but does not prove that the records are intact.
#[derive(Debug)]
pub(crate) struct HeaderWalk {
    extent: Extent,
    at: Expected,
    chunk: Vec<u8>,
    chunk_start: u64,
    wait: Wait,
}

impl HeaderWalk {
    /// `first` is the offset of the first batch, if that is known.
    pub fn new(extent: Extent, first: Option<Offset>, wait: Wait) -> HeaderWalk {
        HeaderWalk {
            at: Expected {
                position: extent.start,
                offset: first,
            },
            chunk: Vec::new(),
            chunk_start: extent.start,
            extent,
            wait,
        }
    }

    /// The next header and where its batch begins; `None` at the end of the extent.
    pub fn next(&mut self) -> Result<Option<(u64, BatchHeader)>, ScanError> {
        let at = self.at;
        if at.position >= self.extent.end {
            return Ok(None);
        }
        let start = usize::try_from(at.position - self.chunk_start).unwrap_or(usize::MAX);
        let mut ready = self.chunk.get(start..).unwrap_or_default();
        if ready.len() < HEADER_SIZE {
            self.chunk = self.extent.read(at.position, HEADERS_CHUNK, self.wait)?;
            self.chunk_start = at.position;
            let more = at.position + (HEADER_SIZE as u64) <= self.extent.end;
            if self.wait == Wait::Never && self.chunk.len() < HEADER_SIZE && more {
                return Err(ScanError::WouldBlock);
            }
            ready = &self.chunk;
        }
        let header = self.extent.admit(at, ready)?;
        self.at.advance(&header);
        Ok(Some((at.position, header)))
    }
}
