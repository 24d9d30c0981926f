//! Judges from the age of its oldest operation whether one of a broker's several disks hangs.
//!
//! A hung disk goes offline long after its leaders have moved, because it then stays offline until a restart.

use std::time::Duration;

use klamm_types::Moment;

/// A worker that is busy for longer no longer delays reads from other disks.
const STALL_MIN: Duration = Duration::from_millis(300);
/// A longer gap between two checks points to a paused process, not to a slow disk.
const GAP_MAX: Duration = Duration::from_millis(600);

/// How well a data directory responds. Only `Failed` is permanent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    #[default]
    Working,
    /// Reads get an error instead of waiting.
    Stalled,
    /// Producers get an error too, and the leaders ask to be replaced.
    HeldUp,
    Failed,
}

/// When the oldest unfinished operations on a disk began.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// A command of a worker, which usually takes microseconds.
    pub worker: Option<Moment>,
    /// A synced write, which may take a while on a busy disk.
    pub sync: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
pub struct DiskWatch {
    hang_timeout: Duration,
    looked: Moment,
    /// Operations that began earlier are timed from this moment.
    trusted: Moment,
}

impl DiskWatch {
    pub fn new(now: Moment, hang_timeout: Duration) -> DiskWatch {
        DiskWatch {
            hang_timeout,
            looked: now,
            trusted: now,
        }
    }

    /// MUST be called several times a second. `lag` is `replica.lag.time.max.ms`.
    pub fn look(&mut self, now: Moment, lag: Duration, activity: Activity) -> Condition {
        if now.since(std::mem::replace(&mut self.looked, now)) > GAP_MAX {
            self.trusted = now;
        }
        let age = |since: Option<Moment>| since.map_or(Duration::ZERO, |since| now.since(since.max(self.trusted)));
        let (worker, sync) = (age(activity.worker), age(activity.sync));
        if worker.max(sync) > self.hang_timeout {
            Condition::Failed
        } else if worker > lag.max(STALL_MIN) {
            Condition::HeldUp
        } else if worker > STALL_MIN || sync > lag.max(STALL_MIN) {
            Condition::Stalled
        } else {
            Condition::Working
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each new condition and its time in milliseconds, with checks at these times.
    fn changes(activity: Activity, checks: impl Iterator<Item = u64>) -> Vec<(u64, Condition)> {
        let mut watch = DiskWatch::new(Moment(0), Duration::from_secs(5));
        let look = |ms| (ms, watch.look(Moment(ms * 1000), Duration::from_secs(2), activity));
        let mut changes: Vec<_> = checks.step_by(100).map(look).collect();
        changes.dedup_by_key(|(_, condition)| *condition);
        changes.split_off(1)
    }

    #[test]
    fn a_hung_disk_fails_in_stages_and_a_paused_process_does_not_count() {
        let (since, idle) = (Some(Moment(0)), Activity::default());
        let (worker, sync) = (Activity { worker: since, ..idle }, Activity { sync: since, ..idle });
        let (stalled, failed) = (Condition::Stalled, Condition::Failed);
        assert_eq!(
            changes(worker, 0..9000),
            [(400, stalled), (2100, Condition::HeldUp), (5100, failed)]
        );
        assert_eq!(changes(sync, 0..9000), [(2100, stalled), (5100, failed)]);
        assert_eq!(changes(sync, (0..1000).chain(60_000..63_000)), [(62_100, stalled)]);
        assert_eq!(changes(idle, 0..9000), []);
    }
}
