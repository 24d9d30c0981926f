//! Repairs the damaged segments of a replica, while the replica keeps working.
//!
//! [`repair`] inspects the suspect segments. For each damaged one, it *plans* where each lost batch comes from, then
//! writes a new segment and has the log install it. A segment that cannot be made whole stays as it is, until an operator
//! gives its lost batches up. The function waits for disks and peers, and borrows the log only for moments.

mod copy;
mod plan;
#[cfg(test)]
mod tests;
mod write;

use std::fmt;
use std::ops::Range;

use klamm_log::{ChangeError, DamagedSegment, DiskError, Inspection, Log, ReadError, Severity};
use klamm_record::TxnResult;
use klamm_replication::repair::UnknownOutcome;
use klamm_replication::{Event, ProducerTable, Replica, Role};
use klamm_types::{NodeId, Offset, Timestamp, chain};

pub use self::copy::{COPY_BYTES, Copied, CopyJob, CopyRequest, Wanted, from_bucket, start_copy};
use self::plan::Situation;
use crate::fault_of;

/// Where a copy of batches may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Replica(NodeId),
    Bucket,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Replica(node) => write!(f, "broker {node}"),
            Source::Bucket => f.write_str("the bucket"),
        }
    }
}

/// The surroundings of one replica's repair.
pub trait Site {
    /// Runs `work` where the replica lives, and MUST give the replica the returned event next. `None` if the log is away.
    fn with_log<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Replica, &mut Log) -> (T, Option<Event>) + Send + 'static,
    ) -> Option<T>;

    /// MUST NOT wait without a limit.
    fn ask(&mut self, source: Source, request: &CopyRequest) -> Copied;

    /// Whether the disk can take a copy of this size.
    fn has_room(&self, bytes: u64) -> bool;

    /// Whether the repair should end, because the broker is stopping.
    fn is_cancelled(&self) -> bool;

    fn now(&self) -> Timestamp;
}

/// An operator's order to give up the batches of which no copy exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GiveUp {
    /// Only reports the offsets.
    pub is_preview: bool,
    /// The outcome of the transactions whose real outcome is unknown.
    pub assumed: Option<TxnResult>,
}

/// Why a segment stays damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("no intact copy exists")]
    NoCopy,
    #[error("{0} may have a copy, but cannot supply it at the moment")]
    Unavailable(Source),
    #[error("{0} may have a copy, but runs an older version")]
    Unsupported(Source),
    #[error("the other copies are compacted differently, and none is intact from its start")]
    Compaction,
    #[error("the log has lost its end or its folder, and needs another leader, or a restart and an unclean election")]
    LostEnd,
    #[error(transparent)]
    Outcome(#[from] UnknownOutcome),
    #[error("the disk has no room for a new segment of {0} bytes")]
    NoRoom(u64),
    /// The log or a source is busy or has changed. The next attempt may succeed.
    #[error("the repair is in progress")]
    Changed,
    #[error("{0}")]
    Disk(String),
}

impl From<ReadError> for Obstacle {
    fn from(error: ReadError) -> Obstacle {
        match error {
            ReadError::Changed | ReadError::OutOfRange { .. } => Obstacle::Changed,
            ReadError::Corrupt(_) | ReadError::Disk(_) => Obstacle::Disk(chain(&error)),
        }
    }
}

/// What has become of one damaged segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The offsets that this replica cannot read. Empty if only an index or a snapshot is damaged.
    pub damaged: Vec<Range<Offset>>,
    /// The damaged offsets that no source has supplied.
    pub lost: Vec<Range<Offset>>,
    /// After `Ok`, the lost offsets are given up, or would be without the preview.
    pub outcome: Result<(), Obstacle>,
}

impl Attempt {
    fn without_holes(segment: Offset, outcome: Result<(), Obstacle>) -> Attempt {
        Attempt {
            segment,
            damaged: Vec::new(),
            lost: Vec::new(),
            outcome,
        }
    }
}

/// Makes one attempt at each damaged segment. An empty list means that the log is intact.
///
/// # Errors
/// The log cannot be inspected at the moment.
pub fn repair(site: &mut impl Site, give_up: Option<GiveUp>) -> Result<Vec<Attempt>, Obstacle> {
    if let Some(segment) = look(site, |replica, log| {
        let lacks_folder = replica.role() == Role::Stopped && !log.disk().has_dir(log.dir());
        // Older damage can block the truncation of a lost end, and is then repaired first.
        let lacks_end = replica.is_damaged() && !replica.awaits_repair();
        (lacks_end || lacks_folder).then(|| log.open_segment_base())
    })? {
        return Ok(vec![Attempt::without_holes(segment, Err(Obstacle::LostEnd))]);
    }
    inspect_suspects(site, give_up.is_some())?;
    let mut attempts = Vec::new();
    if let Some(segment) = look(site, |_, log| {
        log.lacks_first_snapshot().then(|| log.first_segment_base())
    })? {
        attempts.push(Attempt::without_holes(segment, restore_first_snapshot(site)));
    }
    let damaged = look(site, |_, log| log.damaged_segments())?;
    for segment in damaged.iter().filter(|segment| segment.severity > Severity::Suspect) {
        let mut lost = Vec::new();
        attempts.push(Attempt {
            segment: segment.offsets.start,
            damaged: segment.holes.iter().map(|hole| hole.offsets.clone()).collect(),
            outcome: repair_segment(site, segment, give_up, &mut lost),
            lost,
        });
    }
    if attempts.is_empty() && !damaged.is_empty() {
        return Err(Obstacle::Changed);
    }
    Ok(attempts)
}

/// With `rereads`, a file that an operator has put back since the last inspection is noticed too.
fn inspect_suspects(site: &mut impl Site, rereads: bool) -> Result<(), Obstacle> {
    // A lost folder cannot take new segments, so its replica stops and copies the whole log.
    change(site, |_, log| {
        if log.disk().has_dir(log.dir()) {
            return Ok(());
        }
        Ok(log
            .disk()
            .sync_dir(log.dir())
            .map_err(DiskError::at("syncing", log.dir()))?)
    })?;
    // Readers may raise new suspicions at any time. Those wait for the next call.
    for segment in look(site, |_, log| log.damaged_segments())? {
        if rereads {
            inspect(site, move |log| log.start_scrub(segment.offsets.start))?;
        }
        inspect(site, Log::start_inspection)?;
    }
    Ok(())
}

fn inspect(
    site: &mut impl Site,
    start: impl FnOnce(&Log) -> Option<Inspection> + Send + 'static,
) -> Result<(), Obstacle> {
    let Some(mut inspection) = look(site, |_, log| start(log))? else {
        return Ok(());
    };
    while inspection.advance().map_err(ReadError::Disk)?.is_some() {
        if site.is_cancelled() {
            return Err(Obstacle::Changed);
        }
    }
    look(site, |_, log| log.note_finding(inspection.finish())).map(drop)
}

fn repair_segment(
    site: &mut impl Site,
    segment: &DamagedSegment,
    give_up: Option<GiveUp>,
    lost: &mut Vec<Range<Offset>>,
) -> Result<(), Obstacle> {
    let situation = look(site, |replica, log| Situation::of(replica, log))??;
    match situation
        .damaged
        .iter()
        .find(|other| other.offsets.start == segment.offsets.start)
    {
        // The repair of an earlier segment has replaced this one too.
        None => return Ok(()),
        Some(current) if current.offsets.end < segment.offsets.end || current.holes != segment.holes => {
            return Err(Obstacle::Changed);
        }
        Some(_) => {}
    }
    let mut plan = situation.plan(site, segment.offsets.clone(), &segment.holes);
    if give_up.is_some() && plan.obstacle == Some(Obstacle::NoCopy) && segment.unreadable != segment.holes {
        // An outdated file is better than none.
        plan = situation.plan(site, segment.offsets.clone(), &segment.unreadable);
        plan.compaction.compacted_to = plan.compaction.compacted_to.min(segment.offsets.start);
    }
    // Nobody misses records that are deleted anyway.
    lost.extend(plan.lost().filter(|offsets| offsets.end > situation.log_start));
    let give_up = match (plan.obstacle.clone(), give_up) {
        (None | Some(Obstacle::NoCopy | Obstacle::Compaction), Some(give_up)) => give_up,
        (None, None) => GiveUp::default(),
        (Some(Obstacle::NoCopy), None) if lost.is_empty() => GiveUp {
            is_preview: false,
            assumed: Some(TxnResult::Abort),
        },
        (Some(obstacle), _) => {
            if let Some(from) = plan.truncate_from {
                site.with_log(move |replica, log| {
                    let is_current = Situation::of(replica, log).is_ok_and(|now| now.has_same_roles(&situation));
                    ((), is_current.then_some(Event::DamageFound { from }))
                });
            }
            return Err(obstacle);
        }
    };
    write::carry_out(site, &situation, &plan, give_up)
}

/// A replica that works has the snapshot's content in memory. Without any copy, the log forgets those producers, as
/// it would when they expire.
fn restore_first_snapshot(site: &mut impl Site) -> Result<(), Obstacle> {
    let situation = look(site, |replica, log| Situation::of(replica, log))??;
    let offset = situation.first_base;
    let mut found = look(site, move |replica, log| copy::producers_below(replica, log, offset))?;
    let request = situation.request(offset..offset, Wanted::Producers);
    let mut unavailable = None;
    for source in situation.peers() {
        match found.is_none().then(|| site.ask(source, &request)) {
            Some(Copied::Producers(bytes)) if ProducerTable::decode(&bytes).is_ok() => found = Some(bytes),
            Some(Copied::Unavailable) => unavailable = Some(source),
            _ => {}
        }
    }
    if let (None, Some(source)) = (&found, unavailable) {
        return Err(Obstacle::Unavailable(source));
    }
    let bytes = found.unwrap_or_else(|| {
        tracing::warn!(%offset, "no replica knows the producers of the deleted records; their retries count as new");
        ProducerTable::new(offset).encode()
    });
    Ok(look(site, move |_, log| log.restore_first_snapshot(offset, &bytes))?.map_err(ReadError::Disk)?)
}

fn look<T: Send + 'static>(
    site: &mut impl Site,
    work: impl FnOnce(&Replica, &mut Log) -> T + Send + 'static,
) -> Result<T, Obstacle> {
    site.with_log(|replica, log| (work(replica, log), None))
        .ok_or(Obstacle::Changed)
}

/// Like [`look`], for work that changes files. A disk that refuses the change stops the replica, unless it is only full.
fn change<T: Send + 'static>(
    site: &mut impl Site,
    work: impl FnOnce(&Replica, &mut Log) -> Result<T, ChangeError> + Send + 'static,
) -> Result<T, Obstacle> {
    let changed = site.with_log(|replica, log| {
        let outcome = work(replica, log);
        let event = match &outcome {
            Err(ChangeError::Disk(error)) if log.failure().is_some() || !(error.is_full() || error.is_shortage()) => {
                Some(Event::DiskFailed(fault_of(error)))
            }
            _ => log
                .take_expired_tombstones()
                .map(|below| Event::TombstonesExpired { below }),
        };
        (outcome, event)
    });
    changed.ok_or(Obstacle::Changed)?.map_err(|error| match error {
        ChangeError::Disk(_) => Obstacle::Disk(chain(&error)),
        ChangeError::OutOfRange { .. } | ChangeError::Failed(_) => Obstacle::Changed,
    })
}
