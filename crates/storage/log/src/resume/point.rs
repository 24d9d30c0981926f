//! The content of a resume point, its format, and the check that it fits the files of its segment.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use klamm_record::crc32c;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use super::Stored;
use crate::aborted::Entries;
use crate::config::LogConfig;
use crate::disk::is_unreadable;
use crate::epochs::EpochCache;
use crate::error::DiskError;
use crate::files::{Part, SegmentFiles, disk_error};
use crate::index::{Entry, Index, OffsetEntry, TimeEntry};
use crate::read::{hint, locate};
use crate::scan::{ScanError, Wait};
use crate::segment::{ReadFault, Segment};
use crate::snapshots::ProducerSnapshot;

const MAGIC: &[u8; 8] = b"klammrp1";

/// The fields up to `times` are those of the [`Segment`] when it ended at `end`. The file has all fields in this order,
/// big-endian, after the magic and before a CRC-32C.
#[derive(Debug)]
pub(crate) struct ResumePoint {
    pub base: Offset,
    pub end: Offset,
    pub size: u64,
    bytes_since_entry: u64,
    first_timestamp: Timestamp,
    max_timestamp: Timestamp,
    max_timestamp_offset: Offset,
    pub index: Index<OffsetEntry>,
    pub times: Index<TimeEntry>,
    /// The number of aborted transactions, and the offset of their last marker.
    aborted: (u64, Offset),
    /// The epochs of this segment's batches.
    pub epochs: EpochCache,
    pub producers: Bytes,
    /// Older versions neither write nor read this field.
    aborted_checksum: Option<u32>,
}

impl ResumePoint {
    pub fn new(segment: &Segment, epochs: &EpochCache, aborted: Option<&Entries>, producers: Bytes) -> ResumePoint {
        let mut epochs = epochs.clone();
        epochs.forget_below(segment.base);
        ResumePoint {
            base: segment.base,
            end: segment.end,
            size: segment.size,
            bytes_since_entry: segment.bytes_since_entry,
            first_timestamp: segment.first_timestamp,
            max_timestamp: segment.max_timestamp,
            max_timestamp_offset: segment.max_timestamp_offset,
            index: segment.index.clone(),
            times: segment.times.clone(),
            aborted: aborted.map_or((0, Offset(0)), |entries| (entries.count, entries.last_marker())),
            aborted_checksum: aborted.map(|entries| entries.digest().checksum),
            epochs,
            producers,
        }
    }

    pub fn segment(&self, files: Arc<SegmentFiles>) -> Segment {
        Segment {
            end: self.end,
            size: self.size,
            bytes_since_entry: self.bytes_since_entry,
            first_timestamp: self.first_timestamp,
            max_timestamp: self.max_timestamp,
            max_timestamp_offset: self.max_timestamp_offset,
            index: self.index.clone(),
            times: self.times.clone(),
            ..Segment::new(files)
        }
    }

    pub fn producer_snapshot(&self) -> ProducerSnapshot {
        ProducerSnapshot {
            offset: self.end,
            bytes: self.producers.clone(),
        }
    }

    pub fn summary(&self) -> Stored {
        Stored {
            base: self.base,
            end: self.end,
            entries: [
                (Part::Index, self.index.written()),
                (Part::TimeIndex, self.times.written()),
                (Part::TxnIndex, self.aborted.0),
            ],
        }
    }

    /// Whether the files still hold the index entries and the last batch of this point. An offset and a leader epoch
    /// identify a batch, and with it all earlier batches.
    pub fn fits(&self, files: &Arc<SegmentFiles>, config: &LogConfig) -> Result<bool, DiskError> {
        let size = files.open(Part::Log)?.size();
        let are_files_whole = size.map_err(disk_error("measuring", files, Part::Log))? >= self.size
            && is_in_file(&self.index, files, Part::Index)?
            && is_in_file(&self.times, files, Part::TimeIndex)?
            && (self.aborted.0 == 0 || self.load_aborted(files)?.is_some());
        if !are_files_whole {
            return Ok(false);
        }
        let (segment, last) = (self.segment(Arc::clone(files)), Offset(self.end.0 - 1));
        match locate(&segment.view(config), hint(&segment, last), last, Wait::Allowed) {
            Ok(found) => Ok(found.position + found.header.size() as u64 == self.size
                && found.header.next_offset() == self.end
                && found.header.partition_leader_epoch == self.epochs.last_epoch().unwrap_or(LeaderEpoch::NONE)),
            Err(ReadFault::Disk(error)) => Err(error),
            Err(ReadFault::Scan(ScanError::Io(source))) if !is_unreadable(&source) => {
                Err(disk_error("reading", files, Part::Log)(source))
            }
            Err(ReadFault::Scan(_)) => Ok(false),
        }
    }

    /// The entries of the transaction index below this point; `None` if there are none, or they are damaged.
    pub fn load_aborted(&self, files: &SegmentFiles) -> Result<Option<Entries>, DiskError> {
        let (count, last_marker) = self.aborted;
        let expected = self.aborted_checksum.filter(|_| !is_planted(Bug::TrustAbortIndex));
        Ok(Entries::load(files, count)?.filter(|entries| {
            entries.last_marker() == last_marker
                && expected.is_none_or(|checksum| checksum == entries.digest().checksum)
        }))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_i64(self.base.0);
        out.put_i64(self.end.0);
        out.put_u64(self.size);
        out.put_u64(self.bytes_since_entry);
        out.put_i64(self.first_timestamp.0);
        out.put_i64(self.max_timestamp.0);
        out.put_i64(self.max_timestamp_offset.0);
        put_sized(&mut out, &self.index.encode());
        put_sized(&mut out, &self.times.encode());
        out.put_u64(self.aborted.0);
        out.put_i64(self.aborted.1.0);
        put_sized(&mut out, &self.epochs.encode());
        put_sized(&mut out, &self.producers);
        out.extend(self.aborted_checksum.iter().flat_map(|checksum| checksum.to_be_bytes()));
        out.put_u32(crc32c(&out));
        out
    }

    pub fn decode(bytes: Bytes) -> Option<ResumePoint> {
        let (content, checksum) = bytes.split_last_chunk()?;
        (crc32c(content) == u32::from_be_bytes(*checksum)).then_some(())?;
        let mut rest = content.strip_prefix(MAGIC)?;
        let point = ResumePoint {
            base: Offset(rest.try_get_i64().ok()?),
            end: Offset(rest.try_get_i64().ok()?),
            size: rest.try_get_u64().ok()?,
            bytes_since_entry: rest.try_get_u64().ok()?,
            first_timestamp: Timestamp(rest.try_get_i64().ok()?),
            max_timestamp: Timestamp(rest.try_get_i64().ok()?),
            max_timestamp_offset: Offset(rest.try_get_i64().ok()?),
            index: Index::decode(take_sized(&mut rest)?)?,
            times: Index::decode(take_sized(&mut rest)?)?,
            aborted: (rest.try_get_u64().ok()?, Offset(rest.try_get_i64().ok()?)),
            epochs: EpochCache::decode(take_sized(&mut rest)?)?,
            producers: bytes.slice_ref(take_sized(&mut rest)?),
            aborted_checksum: rest.try_get_u32().ok(),
        };
        (point.base < point.end).then_some(point)
    }
}

fn is_in_file<E: Entry>(index: &Index<E>, files: &SegmentFiles, part: Part) -> Result<bool, DiskError> {
    if index.written() == 0 {
        return Ok(true);
    }
    match files.open_if_present(part)? {
        Some(file) => match index.continues(&*file) {
            Err(error) if is_unreadable(&error) => Ok(false),
            read => read.map_err(disk_error("reading", files, part)),
        },
        None => Ok(false),
    }
}

fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u64(bytes.len() as u64);
    out.put_slice(bytes);
}

fn take_sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = usize::try_from(rest.try_get_u64().ok()?).ok()?;
    rest.split_off(..size)
}
