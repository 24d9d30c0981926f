//! Loads one segment: by its indexes if they can be trusted, otherwise by reading all of it.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use klamm_record::Batch;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use crate::config::LogConfig;
use crate::damage::Severity;
use crate::disk::is_unreadable;
use crate::epochs::EpochCache;
use crate::error::{DamageKind, DiskError};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::index::{Index, OffsetEntry, TimeEntry};
use crate::read::{hint, locate};
use crate::scan::{BatchScan, HeaderWalk, ScanError, Wait};
use crate::segment::{Hint, LastEntry, ReadFault, Segment, last_entry};

/// A segment and the leader epoch of its last batch.
pub(super) struct Loaded {
    pub segment: Segment,
    pub last_epoch: Option<LeaderEpoch>,
    /// The segment was read, and it holds transaction markers.
    pub has_markers: bool,
}

/// Where and why the valid batches of a log end.
#[derive(Debug)]
pub(super) struct Stop {
    pub offset: Offset,
    pub segment: Offset,
    pub position: u64,
    pub kind: DamageKind,
}

fn measure(files: &Arc<SegmentFiles>) -> Result<u64, DiskError> {
    let log = files.open(Part::Log)?;
    log.size().map_err(disk_error("measuring", files, Part::Log))
}

/// Reads the last index entries and the batch headers after them. `None` if something does not match, so that the whole
/// segment must be read.
pub(super) fn load(files: &Arc<SegmentFiles>, config: &LogConfig) -> Result<Option<Loaded>, DiskError> {
    let mut segment = Segment::new(files.clone());
    segment.size = measure(files)?;
    match try_load(&mut segment, config) {
        Ok(last_epoch) => Ok(last_epoch.map(|last_epoch| Loaded {
            segment,
            last_epoch,
            has_markers: false,
        })),
        Err(ReadFault::Disk(error)) => Err(error),
        Err(ReadFault::Scan(ScanError::Io(source))) if !is_unreadable(&source) => {
            Err(disk_error("reading", files, Part::Log)(source))
        }
        Err(ReadFault::Scan(_)) => Ok(None),
    }
}

fn try_load(segment: &mut Segment, config: &LogConfig) -> Result<Option<Option<LeaderEpoch>>, ReadFault> {
    if segment.size == 0 {
        return Ok(Some(None));
    }
    let mut start = 0;
    let mut indexed: Option<Offset> = None;
    match last_entry::<OffsetEntry>(&segment.files, Part::Index)? {
        LastEntry::Broken => return Ok(None),
        LastEntry::Empty => {}
        // The first batch never gets an entry, so zeros come from a lost write.
        LastEntry::Entry { entry, .. } if entry.position == 0 => return Ok(None),
        LastEntry::Entry { entries, entry } => {
            segment.index = Index::loaded(entries, Some(entry));
            start = u64::from(entry.position);
            indexed = Some(Offset(segment.base.0 + i64::from(entry.relative)));
        }
    }
    let first = (start == 0).then_some(segment.base);
    let mut walk = HeaderWalk::new(segment.view(config).extent(start, Wait::Allowed)?, first, Wait::Allowed);
    let mut last_epoch = None;
    while let Some((position, header)) = walk.next()? {
        if position == start && indexed.is_some_and(|indexed| indexed != header.last_offset()) {
            return Ok(None);
        }
        last_epoch = Some(header.partition_leader_epoch);
        segment.end = header.next_offset();
    }
    if last_epoch.is_none() {
        return Ok(None);
    }
    segment.bytes_since_entry = segment.size - start;
    let trusted = load_times(segment, config)?;
    segment.indexes_durable = Arc::new(AtomicBool::new(true));
    Ok(trusted.then_some(last_epoch))
}

/// Loads the time index. Returns whether it ends with the segment's largest timestamp, as it must in a closed segment.
fn load_times(segment: &mut Segment, config: &LogConfig) -> Result<bool, ReadFault> {
    let extent = segment.view(config).extent(0, Wait::Allowed)?;
    let mut walk = HeaderWalk::new(extent, Some(segment.base), Wait::Allowed);
    let Some((_, first)) = walk.next()? else {
        return Ok(false);
    };
    segment.first_timestamp = first.latest_timestamp();
    segment.first_checksum = Some(first.crc);
    match last_entry::<TimeEntry>(&segment.files, Part::TimeIndex)? {
        LastEntry::Broken => Ok(false),
        // Only a segment whose batches have no timestamps has no entry. If compaction left a placeholder in front, the
        // later batches must be checked.
        LastEntry::Empty if first.records_count == 0 => {
            while let Some((_, header)) = walk.next()? {
                if header.records_count > 0 && !header.latest_timestamp().is_none() {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        LastEntry::Empty => Ok(first.latest_timestamp().is_none()),
        LastEntry::Entry { entries, entry } => {
            let offset = Offset(segment.base.0 + i64::from(entry.relative));
            if offset >= segment.end {
                return Ok(false);
            }
            let place = locate(&segment.view(config), Hint::IndexFile, offset, Wait::Allowed)?;
            segment.times = Index::loaded(entries, Some(entry));
            segment.max_timestamp = entry.timestamp;
            segment.max_timestamp_offset = offset;
            Ok(place.header.last_offset() == offset && place.header.latest_timestamp() == entry.timestamp)
        }
    }
}

/// Reads the file beyond the end of `segment`, checks every batch and extends the indexes. The segment ends before the
/// first invalid batch; later ones are not read. Batches that reach past `flushed` are written again.
pub(super) fn scan(
    mut segment: Segment,
    config: &LogConfig,
    epochs: &mut EpochCache,
    flushed: Offset,
) -> Result<(Loaded, Option<Stop>), DiskError> {
    let files = &Arc::clone(&segment.files);
    let failed = |source| disk_error("reading", files, Part::Log)(source);
    let mut rewrite = Rewrite::new(files, flushed);
    let mut view = segment.view(config);
    view.size = measure(files)?;
    let extent = match view.extent(segment.size, Wait::Allowed) {
        Ok(extent) => extent,
        Err(ReadFault::Disk(error)) => return Err(error),
        Err(ReadFault::Scan(_)) => return Err(failed(std::io::ErrorKind::Other.into())),
    };
    let mut batches = BatchScan::new(extent, Some(segment.end)).up_to_bad_sectors();
    let (mut last_epoch, mut has_markers) = (None, false);
    let (position, kind) = loop {
        match batches.next() {
            Ok(None) => {
                rewrite.write()?;
                let loaded = Loaded {
                    segment,
                    last_epoch,
                    has_markers,
                };
                return Ok((loaded, None));
            }
            Ok(Some((position, batch))) => {
                let found = match checked_epoch(epochs.last_epoch().or(last_epoch), &batch, &batches, flushed) {
                    Ok(epoch) => epoch,
                    Err(kind) => break (position, kind),
                };
                if found != batch.leader_epoch() {
                    files.raise(Severity::Damaged);
                }
                segment.note(batch.header(), config.index_interval_bytes);
                segment.spill()?;
                epochs.assign(found, batch.base_offset());
                last_epoch = Some(found);
                has_markers |= batch.header().attributes.is_control();
                rewrite.add(position, batch)?;
            }
            Err(ScanError::Io(source)) => return Err(failed(source)),
            Err(ScanError::Invalid { position, .. }) if batches.has_bad_sector_after(position) => {
                break (position, DamageKind::Unreadable);
            }
            Err(ScanError::Invalid { position, kind, .. }) => break (position, kind),
            Err(ScanError::WouldBlock) => return Err(failed(std::io::ErrorKind::WouldBlock.into())),
        }
    };
    rewrite.write()?;
    let stop = Stop {
        offset: segment.end,
        segment: segment.base,
        position,
        kind,
    };
    let loaded = Loaded {
        segment,
        last_epoch,
        has_markers,
    };
    Ok((loaded, Some(stop)))
}

/// Checks a batch's leader epoch, which its checksum does not cover. A flushed batch has the epoch on which both its
/// neighbours agree. Otherwise it is refused even if only the next epoch falls, because it may have an epoch that no
/// leader had.
fn checked_epoch(
    last: Option<LeaderEpoch>,
    batch: &Batch,
    rest: &BatchScan,
    flushed: Offset,
) -> Result<LeaderEpoch, DamageKind> {
    let own = batch.leader_epoch();
    let is_doubtful = last != Some(own) && batch.base_offset() < flushed;
    let next = is_doubtful.then(|| rest.clone().next().ok().flatten()).flatten();
    match (last, next.map(|(_, next)| next.leader_epoch())) {
        (Some(last), Some(next)) if last == next && own < last => Ok(last),
        (Some(last), Some(next)) if last == next && continues(rest, next) => Ok(last),
        (Some(last), _) if own < last => Err(DamageKind::FallingEpoch { last, found: own }),
        (_, Some(found)) if found < own => Err(DamageKind::FallingEpoch { last: own, found }),
        _ => Ok(own),
    }
}

/// Whether the batch after the next one has this epoch too, so that the next one is not the damaged batch.
fn continues(rest: &BatchScan, epoch: LeaderEpoch) -> bool {
    let mut rest = rest.clone();
    matches!(rest.next().and_then(|_| rest.next()), Ok(Some((_, batch))) if batch.leader_epoch() == epoch)
}

/// Finds the largest timestamp again after a segment was truncated.
pub(crate) fn largest_timestamp(segment: &mut Segment) -> Result<(), ReadFault> {
    segment.max_timestamp = Timestamp::NONE;
    segment.max_timestamp_offset = segment.base;
    if segment.size == 0 {
        segment.first_timestamp = Timestamp::NONE;
        return Ok(());
    }
    // The batch size needs no limit: the remaining batches were accepted before.
    let config = LogConfig {
        batch_bytes_max: usize::MAX,
        ..LogConfig::default()
    };
    let view = segment.view(&config);
    let mut start = 0;
    if let Some(entry) = segment.times.last() {
        let offset = Offset(segment.base.0 + i64::from(entry.relative));
        start = locate(&view, hint(segment, offset), offset, Wait::Allowed)?.position;
    }
    let mut walk = HeaderWalk::new(view.extent(start, Wait::Allowed)?, None, Wait::Allowed);
    while let Some((_, header)) = walk.next()? {
        let latest = header.latest_timestamp();
        if header.records_count > 0 && latest > segment.max_timestamp {
            segment.max_timestamp = latest;
            segment.max_timestamp_offset = header.last_offset();
        }
    }
    Ok(())
}

/// How many bytes are collected for one write.
const WRITE_BYTES: usize = 1 << 20;

/// Writes the batches of one segment above the recovery point again, at the same positions. Only then does a later sync
/// prove anything.
///
/// The kernel may fail to write pages, during a sync or before one. It then treats them as clean, reports the error to
/// processes that have the file open, and forgets it. A process that starts later on the same boot reads such pages
/// from memory, and its syncs succeed without writing anything. The kernel cannot tell which pages these are, and
/// dropping them from its cache would lose them for certain. So the bytes that have just been checked are written over
/// themselves: the pages are dirty again, and the next flush writes them or fails. A power cut in between leaves the
/// same bytes, or bytes that were never flushed.
///
/// Everything below the recovery point was synced without an error and is not written again.
#[derive(Debug)]
struct Rewrite {
    files: Arc<SegmentFiles>,
    /// Batches that end at or below this offset are not written again.
    above: Offset,
    /// The position of the first waiting batch.
    position: u64,
    waiting: Vec<Batch>,
    bytes: usize,
}

impl Rewrite {
    fn new(files: &Arc<SegmentFiles>, above: Offset) -> Rewrite {
        Rewrite {
            files: files.clone(),
            above,
            position: 0,
            waiting: Vec::new(),
            bytes: 0,
        }
    }

    /// Adds a checked batch that is at `position`. Batches must come in the order of the file and without gaps.
    fn add(&mut self, position: u64, batch: Batch) -> Result<(), DiskError> {
        if batch.next_offset() <= self.above || is_planted(Bug::TrustPageCache) {
            return Ok(());
        }
        if self.waiting.is_empty() {
            self.position = position;
        }
        self.bytes += batch.size();
        self.waiting.push(batch);
        if self.bytes >= WRITE_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    /// Writes the waiting batches.
    fn write(&mut self) -> Result<(), DiskError> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let file = self.files.open(Part::Log)?;
        let buffers: Vec<IoSlice<'_>> = self.waiting.iter().map(|batch| IoSlice::new(batch.bytes())).collect();
        file.write_at(&buffers, self.position)
            .map_err(disk_error("writing again", &self.files, Part::Log))?;
        self.waiting.clear();
        self.bytes = 0;
        Ok(())
    }
}
