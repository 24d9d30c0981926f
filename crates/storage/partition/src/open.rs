//! Opens a log, and turns the result of recovery into the initial state of the replication core.

use std::path::Path;
use std::sync::Arc;

use klamm_hosting::NamedPartition;
use klamm_log::{
    AppendError, Disk, DiskError, JournalContent, Log, LogConfig, ProducerSnapshot, ReadError, Recovery, RecoveryHint,
    Replay, UnflushedMark,
};
use klamm_record::AbortedTransaction;
use klamm_replication::{OpenedLog, ProducerTable};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{HighWatermark, Offset, Timestamp, chain};

use crate::CheckpointOffsets;

/// Why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("reading the marker file for unflushed records")]
    Mark(#[from] DiskError),
    #[error("opening a partition")]
    Open(#[from] klamm_log::OpenError),
    #[error("restoring batches from the journal")]
    Journal(#[from] AppendError),
    #[error("rebuilding the producer state of a partition")]
    Read(#[from] ReadError),
    #[error("moving the log start of a partition")]
    LogStart(#[from] klamm_log::ChangeError),
}

/// What is known about a log before it is opened.
pub struct Opening<'a> {
    pub disk: Arc<dyn Disk>,
    pub config: LogConfig,
    /// `None` if none were stored; then recovery reads everything above the log's resume point.
    pub checkpoint: Option<CheckpointOffsets>,
    /// Every log was closed cleanly when the broker last stopped.
    pub clean_stop: bool,
    pub now: Timestamp,
    /// What the journals held when the broker died. At most one has batches of the partition.
    pub journals: Vec<Arc<JournalContent>>,
    /// Gives space back if the disk has none for what only the journals have.
    pub make_room: &'a dyn Fn(),
}

/// Opens the log of `partition` in the data directory `data`.
pub fn open(data: &Path, partition: &NamedPartition, opening: Opening<'_>) -> Result<(Log, OpenedLog), OpenError> {
    let name = &*partition.name;
    let dir = data.join(name);
    let unflushed_mark = UnflushedMark::is_set(opening.disk.as_ref(), &dir)?;
    let (mut log, recovery) = open_log(&dir, partition, &opening)?;
    if let Some(torn_tail) = &recovery.torn_tail {
        let (from, bytes) = (torn_tail.from.0, torn_tail.bytes);
        tracing::info!(partition = name, from, bytes, "recovery truncated an incomplete write");
    }
    if let Some(damage) = &recovery.damage {
        tracing::error!(partition = name, %damage, "recovery has found damage");
    }
    let checkpoint = opening.checkpoint.unwrap_or_default();
    // Unflushed records may be gone, and the log start with them. What is left was deleted then.
    let log_start = if is_planted(Bug::LoseLogStart) {
        Offset(0)
    } else {
        checkpoint.log_start.min(log.log_end_offset())
    };
    log.advance_log_start(log_start)?;
    let snapshot = recovery.producer_snapshot;
    let replayed_from = snapshot.as_ref().map_or(Offset(0), |snapshot| snapshot.offset);
    let found = producers(&log, name, snapshot, recovery.replay, opening.now)?;
    let Producers {
        table,
        aborted,
        damaged: unread,
    } = found;
    if recovery.aborted_from.is_some_and(|from| replayed_from <= from) {
        complete_aborted(&mut log, &aborted, unread)?;
    }
    let met = rebuild_aborted(&mut log, name, opening.now)?;
    // The journals may have batches that were cut off in favour of others, which were not flushed and are gone. So nothing
    // that came back from them, now or in a start that was interrupted, counts as committed until the leader says so.
    let committed = if opening.journals.iter().any(|journal| journal.has(partition.id)) {
        checkpoint.high_watermark.min(checkpoint.recovery_point)
    } else {
        checkpoint.high_watermark
    };
    let damage = recovery.damage.map(|damage| damage.offset);
    let damaged = damage.into_iter().chain(unread).chain(met).min();
    let opened = OpenedLog {
        log_start: log_start.into(),
        local_start: log.log_start_offset().into(),
        log_end: log.log_end_offset(),
        flushed: log.flushed_offset(),
        epochs: log.epochs_with_tier(),
        producers: table,
        high_watermark: HighWatermark::from(committed),
        recopy_offset: log.recopy_offset(),
        unflushed_mark,
        damaged_from: damaged,
    };
    Ok((log, opened))
}

/// Opens the log with what its segments have lost and the journals still have.
fn open_log(dir: &Path, partition: &NamedPartition, opening: &Opening<'_>) -> Result<(Log, Recovery), OpenError> {
    let hint = RecoveryHint {
        recovery_point: opening.checkpoint.map(|checkpoint| checkpoint.recovery_point),
        clean_stop: opening.clean_stop && opening.checkpoint.is_some(),
    };
    let open = || Log::open(Arc::clone(&opening.disk), dir, opening.config.clone(), hint);
    let (mut log, recovery) = open()?;
    if restore(&mut log, partition, &recovery, opening)? == 0 {
        return Ok((log, recovery));
    }
    drop(log);
    Ok(open()?)
}

/// Appends what the segments have lost and the journals still have. Returns the number of batches.
fn restore(
    log: &mut Log,
    partition: &NamedPartition,
    recovery: &Recovery,
    opening: &Opening<'_>,
) -> Result<usize, AppendError> {
    let mut restored = 0;
    for journal in opening.journals.iter().filter(|_| recovery.damage.is_none()) {
        restored += journal.restore(partition.id, log, opening.now, opening.make_room)?;
    }
    if restored > 0 {
        let end = log.log_end_offset().0;
        tracing::info!(
            partition = &*partition.name,
            restored,
            end,
            "restored batches from the journal"
        );
    }
    Ok(restored)
}

/// Writes the transaction indexes anew that recovery has found incomplete, if that is still to be done. Returns damage that
/// it has met: what lies behind is not known, so it is done after the truncation that follows, or by the next start.
pub(crate) fn rebuild_aborted(log: &mut Log, name: &str, now: Timestamp) -> Result<Option<Offset>, ReadError> {
    let Some(from) = log.aborted_from() else {
        return Ok(None);
    };
    let (snapshot, replay) = log.producer_state_at(from)?;
    let found = producers(log, name, snapshot, replay, now)?;
    complete_aborted(log, &found.aborted, found.damaged)?;
    Ok(found.damaged)
}

fn complete_aborted(log: &mut Log, aborted: &[AbortedTransaction], unread: Option<Offset>) -> Result<(), ReadError> {
    match unread {
        Some(_) => Ok(()),
        None => log.rebuild_aborted(aborted).map_err(ReadError::Disk),
    }
}

/// The producer state at the end of a log.
pub(crate) struct Producers {
    pub table: ProducerTable,
    /// The transactions that the replayed batches abort.
    aborted: Vec<AbortedTransaction>,
    /// The state ends at this damaged batch.
    pub damaged: Option<Offset>,
}

/// Builds the producer state at the end of a log from a snapshot and the batches after it, or from all batches if the
/// snapshot cannot be used, for example because a newer program wrote it. If a batch is damaged, the state ends there,
/// and the offset is returned: recovery doesn't read segments that were flushed long ago, so this may be the first who
/// sees it.
pub(crate) fn producers(
    log: &Log,
    name: &str,
    snapshot: Option<ProducerSnapshot>,
    mut replay: Replay,
    now: Timestamp,
) -> Result<Producers, ReadError> {
    let mut table = match snapshot.map(|snapshot| ProducerTable::decode(&snapshot.bytes)) {
        Some(Ok(mut table)) => {
            table.recall_markers(|offset| log.header_at(offset));
            table
        }
        Some(Err(error)) => {
            let error = chain(&error);
            tracing::warn!(
                partition = name,
                error,
                "a producer snapshot cannot be used, reading the whole log"
            );
            replay = log.replay_all();
            ProducerTable::new(replay.begins_at())
        }
        // The log start may lie inside the first batch, which counts as well.
        None => ProducerTable::new(replay.begins_at()),
    };
    let (mut aborted, mut damaged) = (Vec::new(), None);
    for batch in replay {
        match batch {
            Ok(batch) => aborted.extend(table.replay(&batch, now)),
            // The replay ends here.
            Err(ReadError::Corrupt(damage)) => damaged = Some(damage.offset),
            Err(error) => return Err(error),
        }
    }
    Ok(Producers {
        table,
        aborted,
        damaged,
    })
}
