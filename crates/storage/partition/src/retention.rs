//! Deletes the segments that a topic's retention no longer keeps, and those below the log start.
//!
//! Every replica decides for itself, by its own segments and a clock that the majority confirms. A follower also adopts
//! its leader's log start. In a tiered partition, only the leader's uploader moves the log start, and each
//! replica applies only the local retention.

use klamm_log::{Failure, Log, LogConfig, Pressure, RemoveJob, Uploaded};
use klamm_replication::{Access, Event, Replica};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{Offset, Timestamp, chain};

use crate::fault_of;

/// The segments that one call deletes. Each costs a sync, during which the thread's other partitions wait.
const SEGMENTS_MAX: usize = 4;

/// What [`delete_expired`] has done, and what is left to the caller.
#[derive(Debug)]
pub struct Expired {
    pub segments: usize,
    /// The call has reached its limit. Call again once other work has had its turn.
    pub has_more: bool,
    /// Tells the replica its new local start.
    pub event: Event,
    /// `None` if the deletion has failed halfway. The event then stops the replica.
    pub remove: Option<RemoveJob>,
}

/// Deletes a few segments from the front of the log, never above the high watermark. Returns `None` if there were none,
/// or if an error has left the log unchanged. A backup needs the records from `kept_from` on, unless the disk is low.
/// Waits for the disk.
pub fn delete_expired(
    log: &mut Log,
    name: &str,
    replica: &Replica,
    now: Timestamp,
    pressure: Pressure,
    kept_from: Option<Offset>,
) -> Option<Expired> {
    // A replica that waits for a repair does not know the producers of the records that it would delete.
    if log.failure() == Some(Failure::Flush) || replica.awaits_repair() || log.is_blocked() {
        return None;
    }
    let committed = if is_planted(Bug::ExpireUncommitted) {
        replica.log_end().into()
    } else {
        replica.high_watermark()
    };
    let kept_from = kept_from.filter(|_| pressure == Pressure::None);
    let committed = kept_from.map_or(committed, |offset| committed.min(offset.into()));
    // Without this snapshot, a power cut or a truncation could make the replica accept a duplicate or forget an open
    // transaction.
    let producers = |start| {
        let below = replica.producers().below(start, usize::MAX);
        (!below.is_empty()).then(|| below.encode())
    };
    let retired = match replica.tier() {
        None => log.delete_oldest_segments(now, committed, SEGMENTS_MAX, &producers),
        Some(_) => {
            let end = if is_planted(Bug::DeleteBeforeUpload) {
                committed.into()
            } else {
                replica.uploaded_end().unwrap_or_default()
            };
            let epochs = replica.epochs();
            log.delete_uploaded_segments(
                now,
                committed,
                Uploaded { end, epochs, pressure },
                SEGMENTS_MAX,
                &producers,
            )
        }
    };
    let retired = retired
        .inspect_err(|error| tracing::warn!(partition = name, error = chain(error), "deleting old segments failed"));
    let retired = match retired {
        Err(error) if log.failure() == Some(Failure::Flush) => {
            return Some(Expired {
                segments: 0,
                has_more: false,
                event: Event::DiskFailed(fault_of(&error)),
                remove: None,
            });
        }
        other => other.ok()??,
    };
    Some(Expired {
        segments: retired.segments.len(),
        has_more: retired.segments.len() == SEGMENTS_MAX,
        event: Event::LocalStartAdvanced {
            local_start: retired.log_start_offset.into(),
        },
        remove: Some(retired.remove),
    })
}

/// The log settings of one partition of a topic. A mirror follows its source's log start and has no retention of its
/// own: its segments end at other offsets, so it could delete records that the source still serves. A topic that
/// the mirror leaves out has no log start to follow, so its retention runs. Local retention always runs.
pub fn log_config_for(mut topic: LogConfig, access: Access) -> LogConfig {
    if matches!(access, Access::Mirrored | Access::Sealing { .. }) {
        (topic.retention_ms, topic.retention_bytes) = (None, None);
        // A mirror on a low disk appends nothing, and so would never close the segment.
        topic.deletes_open_segment = true;
    }
    topic
}
