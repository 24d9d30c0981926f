//! What a broker remembers of a log beside the log itself.

use klamm_log::Log;
use klamm_replication::Replica;
use klamm_types::{EpochStart, LeaderEpoch, Offset};

/// The offsets of one partition. All are lower bounds: older offsets are safe, but cost time at the next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointOffsets {
    /// Everything below was flushed; recovery may truncate only above.
    pub recovery_point: Offset,
    pub high_watermark: Offset,
    /// The epoch of the last record below the high watermark; `NONE` if the log has no such record. Versions before
    /// 0.1.5 have not stored it.
    pub committed_epoch: Option<LeaderEpoch>,
    pub log_start: Offset,
}

impl CheckpointOffsets {
    /// The offsets of a running replica. `None` if its log has failed: what the disk holds is then uncertain, for
    /// example after a truncation that failed, so the older offsets must stay.
    pub fn of(replica: &Replica, log: &Log) -> Option<CheckpointOffsets> {
        let high_watermark = replica.high_watermark().into();
        let committed = log.epochs().iter().rfind(|entry| entry.start < high_watermark);
        log.failure().is_none().then(|| CheckpointOffsets {
            recovery_point: log.flushed_offset(),
            high_watermark,
            committed_epoch: Some(committed.map_or(LeaderEpoch::NONE, |entry| entry.epoch)),
            log_start: replica.log_start().into(),
        })
    }

    /// The part of the high watermark that applies to a recovered log with these epochs. The log's folder may be an old
    /// copy, whose uncommitted records have since been replaced. Two logs agree as far as they share an epoch.
    pub fn committed_in(self, epochs: &[EpochStart]) -> Offset {
        let Some(epoch) = self.committed_epoch else {
            return self.high_watermark;
        };
        let mut remaining = epochs.iter().skip_while(|entry| entry.epoch != epoch);
        match (remaining.next(), remaining.next()) {
            (None, _) => Offset(0),
            (Some(_), None) => self.high_watermark,
            (Some(_), Some(next)) => self.high_watermark.min(next.start),
        }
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

    /// The higher of each two offsets, without an epoch.
    pub fn max(self, other: CheckpointOffsets) -> CheckpointOffsets {
        CheckpointOffsets {
            recovery_point: self.recovery_point.max(other.recovery_point),
            high_watermark: self.high_watermark.max(other.high_watermark),
            committed_epoch: None,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_high_watermark_applies_only_up_to_the_end_of_its_epoch() {
        for (stored_epoch, epochs, committed) in [
            (Some(4), &[(2, 0), (4, 5)][..], 10),
            (Some(4), &[(2, 0), (4, 5), (5, 12)], 10),
            (Some(4), &[(2, 0), (4, 5), (5, 8)], 8),
            (Some(4), &[(2, 0), (3, 5)], 0),
            (Some(4), &[(2, 0), (5, 5)], 0),
            (Some(-1), &[(2, 0)], 0),
            (None, &[(2, 0), (3, 5)], 10),
        ] {
            let checkpoint = CheckpointOffsets {
                high_watermark: Offset(10),
                committed_epoch: stored_epoch.map(LeaderEpoch),
                ..CheckpointOffsets::default()
            };
            let epochs = Vec::from_iter(epochs.iter().map(|&(epoch, start)| EpochStart {
                epoch: LeaderEpoch(epoch),
                start: Offset(start),
            }));
            assert_eq!(
                checkpoint.committed_in(&epochs),
                Offset(committed),
                "{stored_epoch:?} in {epochs:?}"
            );
        }
    }
}
