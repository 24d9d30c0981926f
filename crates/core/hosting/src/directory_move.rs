//! Moves one replica to another data directory of its broker.
//!
//! | phase | event | effects | next phase |
//! | --- | --- | --- | --- |
//! | resting | due, much is missing | `Copy` | copying |
//! | resting | due, little is missing | `Complete` | completing |
//! | copying | piece copied | `Pace` | resting |
//! | completing | copy completed | `Commit` | committing |
//! | committing | due | `Commit` | committing |
//! | committing | the metadata name the new directory | `Switch` | ended |
//! | copying, completing | job failed | `Resume`, `Discard` | resting |
//! | any | the metadata drop or replace the target | `Resume`, `Discard` | ended |
//!
//! The replica stands still from `Complete` until `Switch` or `Resume`, so both copies are equal whenever the commit
//! may take effect. Only the metadata end that wait: a commit without an answer may still arrive.
//!
//! The copy becomes an ordinary log before the commit, so recovery needs no third state. In return, an interrupted copy
//! starts again. The old journal may keep the replica's batches, which are replayed only after their predecessors.

use std::time::Duration;

use klamm_metadata::image::DirectoryTarget;
use klamm_types::DirectoryId;
use klamm_types::planted::{Bug, is_planted};

/// The last piece may be this large at any rate.
const LAST_PIECE_BYTES_MIN: u64 = 16 << 10;
/// Also the most bytes that are copied while the replica stands still.
const PIECE_BYTES_MAX: u64 = 8 << 20;
const PIECES_PER_SECOND: u64 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const COMMIT_INTERVAL: Duration = Duration::from_millis(500);
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// Where the metadata place a replica on its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    pub directory: DirectoryId,
    pub target: Option<DirectoryTarget>,
}

/// The state of a copy that could go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outlook {
    pub missing_bytes: u64,
    /// The space that the target directory can spare.
    pub free_bytes: u64,
    /// `None` means no limit, and 0 pauses the copy.
    pub bytes_per_second: Option<u64>,
    /// No background job will change the log's folder or its checkpoints.
    pub is_quiet: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The move is new, or its wait has ended. `None` while the log or the target directory is unusable.
    Due(Option<Outlook>),
    PieceCopied {
        bytes: u64,
    },
    CopyCompleted,
    JobFailed,
    Placed(Placement),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Copy a piece in the background. `PieceCopied` or `JobFailed` follows.
    Copy { bytes_max: u64 },
    /// Hold all of the replica's events, and complete the copy. `CopyCompleted` or `JobFailed` follows.
    Complete,
    /// Ask the controller to record the new directory. From now on only `Discard` may delete the copy.
    Commit,
    /// Continue the replica on the copy, and delete the original.
    Switch,
    /// Continue the replica on the original.
    Resume,
    /// Delete the copy, once its job has ended. The job's result no longer counts.
    Discard,
    /// Send `Due` when the throttle has admitted these bytes.
    Pace { bytes: u64 },
    /// Send `Due` after this time.
    Wait(Duration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Resting,
    Copying,
    Completing,
    Committing,
    Ended,
}

#[derive(Clone, Debug)]
pub struct DirectoryMove {
    target: DirectoryTarget,
    phase: Phase,
}

impl DirectoryMove {
    pub fn new(target: DirectoryTarget) -> DirectoryMove {
        DirectoryMove {
            target,
            phase: Phase::Resting,
        }
    }

    pub fn target(&self) -> DirectoryTarget {
        self.target
    }

    pub fn has_ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    pub fn step(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match (self.phase, event) {
            (Phase::Resting, Event::Due(outlook)) => effects.push(self.go_on(outlook)),
            (Phase::Copying, Event::PieceCopied { bytes }) => {
                self.phase = Phase::Resting;
                effects.push(match bytes {
                    0 => Effect::Wait(POLL_INTERVAL),
                    _ => Effect::Pace { bytes },
                });
            }
            (Phase::Completing, Event::CopyCompleted) | (Phase::Committing, Event::Due(_)) => {
                if self.phase == Phase::Committing && is_planted(Bug::ResumeUnansweredSwitch) {
                    effects.push(Effect::Resume);
                }
                self.phase = Phase::Committing;
                effects.extend([Effect::Commit, Effect::Wait(COMMIT_INTERVAL)]);
            }
            (Phase::Copying | Phase::Completing, Event::JobFailed) => {
                self.give_up(Phase::Resting, effects);
                effects.push(Effect::Wait(FAILURE_PAUSE));
            }
            (Phase::Committing, Event::Placed(placed)) if placed.directory == self.target.directory => {
                self.phase = Phase::Ended;
                effects.push(Effect::Switch);
            }
            (phase, Event::Placed(placed)) if phase != Phase::Ended && placed.target != Some(self.target) => {
                self.give_up(Phase::Ended, effects);
            }
            // A timer of an earlier phase, or metadata that change nothing.
            _ => {}
        }
    }

    fn go_on(&mut self, outlook: Option<Outlook>) -> Effect {
        let can_go_on =
            |outlook: &Outlook| outlook.bytes_per_second != Some(0) && outlook.missing_bytes < outlook.free_bytes;
        let Some(outlook) = outlook.filter(can_go_on) else {
            return Effect::Wait(POLL_INTERVAL);
        };
        let rate = outlook.bytes_per_second.unwrap_or(u64::MAX);
        // The throttle is never in debt for long, so a raised rate applies at once.
        let bytes_max = (rate / PIECES_PER_SECOND).clamp(1, PIECE_BYTES_MAX);
        if outlook.missing_bytes > bytes_max.max(LAST_PIECE_BYTES_MIN) {
            self.phase = Phase::Copying;
            Effect::Copy { bytes_max }
        } else if outlook.is_quiet {
            self.phase = Phase::Completing;
            Effect::Complete
        } else {
            Effect::Wait(POLL_INTERVAL)
        }
    }

    fn give_up(&mut self, next: Phase, effects: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Completing | Phase::Committing) {
            effects.push(Effect::Resume);
        }
        effects.push(Effect::Discard);
        self.phase = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTHING: [Effect; 0] = [];
    const COMMIT: [Effect; 2] = [Effect::Commit, Effect::Wait(COMMIT_INTERVAL)];
    const CAUGHT_UP: Outlook = Outlook {
        missing_bytes: 100,
        free_bytes: 1 << 30,
        bytes_per_second: Some(1_000_000),
        is_quiet: true,
    };

    fn placed(directory: u128, target: Option<(u128, u64)>) -> Event {
        Event::Placed(Placement {
            directory: DirectoryId::from_u128(directory),
            target: target.map(|(directory, id)| DirectoryTarget {
                directory: DirectoryId::from_u128(directory),
                id,
            }),
        })
    }

    /// The effects of the last event, in move 7 from directory 1 to directory 2.
    fn after(events: &[Event]) -> Vec<Effect> {
        let mut moving = DirectoryMove::new(DirectoryTarget {
            directory: DirectoryId::from_u128(2),
            id: 7,
        });
        let mut effects = Vec::new();
        for &event in events {
            effects.clear();
            moving.step(event, &mut effects);
        }
        effects
    }

    fn due(change: impl FnOnce(&mut Outlook)) -> Event {
        let mut outlook = CAUGHT_UP;
        change(&mut outlook);
        Event::Due(Some(outlook))
    }

    #[test]
    fn a_replica_is_held_only_for_the_last_piece() {
        let behind = due(|outlook| outlook.missing_bytes = 100_001);
        assert_eq!(after(&[behind]), [Effect::Copy { bytes_max: 100_000 }]);
        assert_eq!(after(&[behind, behind]), NOTHING);
        let copied = Event::PieceCopied { bytes: 100_000 };
        assert_eq!(after(&[behind, copied]), [Effect::Pace { bytes: 100_000 }]);
        assert_eq!(after(&[behind, copied, due(|_| ())]), [Effect::Complete]);
    }

    #[test]
    fn a_move_waits_for_space_a_rate_and_a_quiet_log() {
        for event in [
            Event::Due(None),
            due(|outlook| outlook.free_bytes = 100),
            due(|outlook| outlook.bytes_per_second = Some(0)),
            due(|outlook| outlook.is_quiet = false),
        ] {
            assert_eq!(after(&[event]), [Effect::Wait(POLL_INTERVAL)], "{event:?}");
        }
    }

    #[test]
    fn only_the_metadata_end_the_wait_for_a_commit() {
        let committing = |event| after(&[due(|_| ()), Event::CopyCompleted, event]);
        assert_eq!(committing(Event::Due(None)), COMMIT);
        assert_eq!(committing(Event::JobFailed), NOTHING);
        assert_eq!(committing(placed(1, Some((2, 7)))), NOTHING);
        assert_eq!(committing(placed(2, None)), [Effect::Switch]);
        assert_eq!(committing(placed(2, Some((1, 8)))), [Effect::Switch]);
        for cancelled in [placed(1, None), placed(1, Some((3, 8))), placed(1, Some((2, 9)))] {
            assert_eq!(committing(cancelled), [Effect::Resume, Effect::Discard]);
        }
    }

    #[test]
    fn an_incomplete_copy_never_takes_over() {
        assert_eq!(after(&[placed(2, None)]), [Effect::Discard]);
        assert_eq!(
            after(&[due(|_| ()), placed(2, None)]),
            [Effect::Resume, Effect::Discard]
        );
        assert_eq!(after(&[due(|_| ()), placed(1, None), Event::CopyCompleted]), NOTHING);
        assert_eq!(
            after(&[due(|_| ()), Event::JobFailed]),
            [Effect::Resume, Effect::Discard, Effect::Wait(FAILURE_PAUSE)]
        );
    }
}
