//! What a broker remembers of a log beside the log itself.

use klamm_log::Log;
use klamm_replication::Replica;
use klamm_types::Offset;

/// The offsets of one partition. All are lower bounds: older offsets are safe, but cost time at the next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointOffsets {
    /// Everything below was flushed; recovery may truncate only above.
    pub recovery_point: Offset,
    pub high_watermark: Offset,
    pub log_start: Offset,
}

impl CheckpointOffsets {
    /// The offsets of a running replica. `None` if its log has failed: what the disk holds is then uncertain, for
    /// example after a truncation that failed, so the older offsets must stay.
    pub fn of(replica: &Replica, log: &Log) -> Option<CheckpointOffsets> {
        log.failure().is_none().then(|| CheckpointOffsets {
            recovery_point: log.flushed_offset(),
            high_watermark: replica.high_watermark().into(),
            log_start: replica.log_start().into(),
        })
    }

    /// The offsets for a log that recovery found to end at `end`, and to be committed at most up to `committed`. The
    /// recovery point stays: if it lies above the end, the log is damaged, and the next start must detect that too.
    pub fn found(self, end: Offset, committed: Offset) -> CheckpointOffsets {
        CheckpointOffsets {
            high_watermark: self.high_watermark.min(end).min(committed),
            log_start: self.log_start.min(end),
            ..self
        }
    }

    /// The higher of each two offsets.
    pub fn max(self, other: CheckpointOffsets) -> CheckpointOffsets {
        CheckpointOffsets {
            recovery_point: self.recovery_point.max(other.recovery_point),
            high_watermark: self.high_watermark.max(other.high_watermark),
            log_start: self.log_start.max(other.log_start),
        }
    }

    /// The offsets for a log that is truncated to `to`.
    pub fn truncate(self, to: Offset) -> CheckpointOffsets {
        CheckpointOffsets {
            recovery_point: self.recovery_point.min(to),
            ..self.found(to, to)
        }
    }
}
