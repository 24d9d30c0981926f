//! Truncates a log, as the replication core orders it after an election.

use klamm_log::{ChangeError, DiskError, Log, ReadError};
use klamm_replication::effect::RestartLog;
use klamm_replication::{Event, ProducerTable, TierStart, event};
use klamm_types::{LogStartOffset, Offset, Timestamp, chain};

use crate::open::rebuild_state;

/// How a log is to be truncated.
#[derive(Clone, Debug)]
pub enum Truncation {
    To(Offset),
    RestartAt(RestartLog),
    /// Start the log again at the tiered end.
    RestartAtTier(Box<TierStart>),
}

impl Truncation {
    /// Where the log ends afterwards, unless the offset lies inside a batch.
    pub fn offset(&self) -> Offset {
        match self {
            Truncation::To(offset) => *offset,
            Truncation::RestartAt(start) => start.at,
            Truncation::RestartAtTier(start) => start.offset(),
        }
    }
}

/// Why a log could not be truncated.
#[derive(Debug, thiserror::Error)]
pub enum TruncationError {
    #[error("setting committed records aside before a truncation")]
    SetAside(#[source] DiskError),
    #[error("lowering the checkpoints before a truncation")]
    Checkpoints(#[from] DiskError),
    #[error("truncating the log")]
    Change(#[from] ChangeError),
    #[error("reading the producer state after a truncation")]
    Read(#[from] ReadError),
    #[error("the log must be repaired first")]
    Blocked,
}

impl TruncationError {
    /// Whether the log is unchanged, and the same truncation should be tried again later: space or descriptors are
    /// short.
    pub fn is_postponed(&self) -> bool {
        matches!(self, TruncationError::SetAside(error) if error.is_full() || error.is_shortage())
    }
}

/// Truncates the log, and returns the events for its core. `lower` lowers the partition's checkpoints to an offset,
/// durably; it is called before the truncation, because other records may get the same offsets later.
pub fn truncate(
    log: &mut Log,
    name: &str,
    truncation: Truncation,
    now: Timestamp,
    lower: impl FnOnce(Offset) -> Result<(), DiskError>,
) -> Result<Vec<Event>, TruncationError> {
    match truncation {
        Truncation::To(to) => {
            lower(log.truncation_end(to)?)?;
            log.truncate_to(to)?;
        }
        Truncation::RestartAt(start) => {
            lower(Offset(0))?;
            restart(log, start.at, start.log_start, &start.producers)?;
        }
        Truncation::RestartAtTier(start) => {
            lower(Offset(0))?;
            restart(log, start.offset(), LogStartOffset(0), &start.producers)?;
            // The epochs come last: if a crash leaves the log without them, it is restarted again.
            if let Err(error) = log.store_tiered_epochs(start.epochs.entries(), start.offset()) {
                let error = chain(&error);
                tracing::warn!(partition = name, error, "storing the epochs of tiered records failed");
            }
        }
    }
    let (snapshot, replay) = log.producer_state()?;
    let table = rebuild_state(log, name, snapshot, replay, now)?.ok_or(TruncationError::Blocked)?;
    let truncated = Event::Truncated(event::Truncated {
        local_start: log.log_start_offset().into(),
        log_end: log.log_end_offset(),
        producers: Box::new(table),
    });
    Ok(vec![truncated])
}

fn restart(log: &mut Log, at: Offset, log_start: LogStartOffset, below: &ProducerTable) -> Result<(), ChangeError> {
    let snapshot = (!below.is_empty()).then(|| below.encode());
    log.restart_with_producers(at, log_start.into(), snapshot.as_deref())
}
