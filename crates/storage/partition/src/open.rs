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
        checkpoint
            .log_start
            .max(log.listed_log_start())
            .min(log.log_end_offset())
    };
    log.advance_log_start(log_start)?;
    let producers = rebuild_state(&mut log, name, recovery.producer_snapshot, recovery.replay, opening.now)?;
    let mut committed = checkpoint.committed_in(log.epochs());
    // A journal may restore truncated batches whose replacements were never flushed. So nothing that it has restored, now
    // or in an interrupted start, counts as committed until the leader says so.
    if opening.journals.iter().any(|journal| journal.has(partition.id)) {
        committed = committed.min(checkpoint.recovery_point);
    }
    let damaged_from = recovery.damage.map(|damage| damage.offset);
    let opened = OpenedLog {
        log_start: log_start.into(),
        local_start: log.log_start_offset().into(),
        log_end: log.log_end_offset(),
        flushed: log.flushed_offset(),
        epochs: log.epochs_with_tier(),
        // The data directory adds the stored endorsements.
        endorsements: Default::default(),
        awaits_repair: producers.is_none() && damaged_from.is_none(),
        producers: producers.unwrap_or_default(),
        high_watermark: HighWatermark::from(committed),
        recopy_offset: log.recopy_offset(),
        unflushed_mark,
        damaged_from,
    };
    Ok((log, opened))
}

/// Opens the log with what its segments have lost and the journals still have.
fn open_log(dir: &Path, partition: &NamedPartition, opening: &Opening<'_>) -> Result<(Log, Recovery), OpenError> {
    let hint = RecoveryHint {
        recovery_point: opening.checkpoint.map(|checkpoint| checkpoint.recovery_point),
        clean_stop: opening.clean_stop && opening.checkpoint.is_some(),
        log_start: opening.checkpoint.unwrap_or_default().log_start,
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

/// Builds the producer state at the end of a log, and the transaction indexes that recovery has found incomplete.
/// `None` if damage hides a part of either. The log is then blocked, and MUST be opened again after its repair.
pub(crate) fn rebuild_state(
    log: &mut Log,
    name: &str,
    snapshot: Option<ProducerSnapshot>,
    replay: Replay,
    now: Timestamp,
) -> Result<Option<ProducerTable>, ReadError> {
    let replayed_from = replay.begins_at();
    if snapshot.is_none() {
        log.note_replay_without_snapshot();
    }
    let rebuilt = producers(log, name, snapshot, replay, now).and_then(|(table, mut aborted)| {
        if let Some(from) = log.aborted_from().filter(|&from| from < replayed_from) {
            let (snapshot, replay) = log.producer_state_at(from)?;
            aborted = producers(log, name, snapshot, replay, now)?.1;
        }
        log.rebuild_aborted(&aborted)?;
        Ok(table)
    });
    match rebuilt {
        Err(ReadError::Corrupt(damage)) => {
            tracing::warn!(
                partition = name,
                error = chain(&damage),
                "the replica waits for a repair"
            );
            log.block_on(damage.segment)?;
            Ok(None)
        }
        rebuilt => Ok((!log.is_blocked()).then_some(rebuilt?)),
    }
}

/// Replays the batches after a snapshot, or all batches if the snapshot cannot be used, for example because a newer
/// program wrote it. Returns the producer state, and the transactions that the batches abort.
fn producers(
    log: &Log,
    name: &str,
    snapshot: Option<ProducerSnapshot>,
    mut replay: Replay,
    now: Timestamp,
) -> Result<(ProducerTable, Vec<AbortedTransaction>), ReadError> {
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
    let mut aborted = Vec::new();
    for batch in replay {
        aborted.extend(table.replay(&batch?, now));
    }
    Ok((table, aborted))
}
