//! Writes to a log what its core has decided: batches, producer snapshots, and the log start.

use klamm_log::{AppendError, Appended, ChangeError, Log, ResumeKind};
use klamm_record::{AbortedTransaction, Batch};
use klamm_replication::{Event, ProducerTable};
use klamm_types::{LogStartOffset, Offset, Timestamp, chain};

/// A busy log prepares a synced resume point after this many bytes, without waiting for its owner's timer.
const SYNCED_POINT_BYTES: u64 = 64 << 20;
/// The same for an unsynced point. Recovery reads this much in about a millisecond.
const UNSYNCED_POINT_BYTES: u64 = 2 << 20;

/// Appends batches, and adds the transactions that they abort to the transaction index. If the disk is full, `make_room`
/// is called, and the same bytes are written again: they get the same offsets, which is safe because nobody has read
/// them yet.
pub fn append(
    log: &mut Log,
    (batches, aborted): (&[Batch], &[AbortedTransaction]),
    now: Timestamp,
    mut make_room: impl FnMut(&AppendError),
) -> Result<Appended, AppendError> {
    let appended = log.append_with_room(batches, now, &mut make_room)?;
    match log.add_aborted(aborted).map_err(AppendError::Write) {
        Err(error) if error.is_full() => {
            make_room(&error);
            log.add_aborted(aborted).map_err(AppendError::Write)?;
        }
        added => added?,
    }
    Ok(appended)
}

/// Writes a producer snapshot if a segment was closed since the last one, and prepares a resume point if one is due.
pub fn keep_producers(log: &mut Log, name: &str, producers: &ProducerTable) {
    if log.needs_producer_snapshot() && producers.end() == log.log_end_offset() {
        write_snapshot(name, log, producers);
    }
    prepare_resume_point(log, producers, ResumeKind::Synced, SYNCED_POINT_BYTES);
    prepare_resume_point(log, producers, ResumeKind::Unsynced, UNSYNCED_POINT_BYTES);
}

/// Prepares a resume point if it spares a recovery at least `gain_min` bytes.
#[inline]
pub fn prepare_resume_point(log: &mut Log, producers: &ProducerTable, kind: ResumeKind, gain_min: u64) {
    if log.resume_point_gain(kind) >= gain_min && producers.end() == log.log_end_offset() && log.failure().is_none() {
        log.prepare_resume_point(kind, producers.encode());
    }
}

/// Snapshots are caches: without one, recovery replays more batches.
fn write_snapshot(name: &str, log: &mut Log, producers: &ProducerTable) {
    if let Err(error) = log.write_producer_snapshot(producers.end(), &producers.encode()) {
        let error = chain(&error);
        tracing::warn!(partition = name, error, "writing a producer snapshot failed");
    }
}

/// Moves the log start, and returns the event for the core. `None` if the log does not reach that far.
pub fn advance_log_start(log: &mut Log, name: &str, to: LogStartOffset) -> Option<Event> {
    match log.advance_log_start(to.into()) {
        Ok(()) => Some(Event::LogStartAdvanced { log_start: to }),
        Err(error) => {
            let error = chain(&error);
            tracing::warn!(partition = name, error, "advancing the log start failed");
            None
        }
    }
}

/// Closes a log cleanly, with the producer state at its end, so that the next start replays nothing. Returns the
/// recovery point.
pub fn close(mut log: Log, name: &str, producers: &ProducerTable) -> Result<Offset, ChangeError> {
    let whole = producers.end() == log.log_end_offset() && log.failure().is_none();
    // An empty snapshot says that the batches have no producers, which only a replay could show otherwise.
    if whole && (log.size_bytes() > 0 || !producers.is_empty()) {
        write_snapshot(name, &mut log, producers);
    }
    log.close_clean()
}
