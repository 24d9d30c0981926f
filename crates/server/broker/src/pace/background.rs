//! The pace of disk work that nobody waits for: compaction, and the removal of files.
//!
//! Compaction backs off while the disk delays producers, but runs at its full rate if disk space is low. A run keeps
//! the old and the new files, and ends early before producers would be rejected. If not even one segment fits, the node
//! warns, and retries when more space is free or after ten minutes.

use std::time::Duration;

use klamm_types::Moment;

/// A write to a journal that takes longer was held up by other work on the disk. Even slow disks need less for it.
const HELD_UP_MIN: Duration = Duration::from_millis(40);
/// Whoever held up one write mostly holds up the next ones, too: they count together.
const TOGETHER: Duration = Duration::from_secs(2);
/// After so long without such a write the pace doubles.
const STEP: Duration = Duration::from_secs(60);
/// If that was too fast, the next attempt waits twice as long, but no longer than this. So few writes are held up less than
/// one batch in a hundred waits for them.
const STEP_MAX: Duration = Duration::from_secs(8 * 60);
/// The lowest pace is this part of the highest one.
const PART_MAX: u32 = 8;
/// While records arrive, compaction pauses so many times as long as it has worked: it takes a twentieth of the time.
const RESTS: u32 = 19;

/// What compaction has done since its last pause.
#[derive(Clone, Copy, Debug)]
pub struct Piece {
    pub bytes_read: u64,
    pub took: Duration,
    /// Whether the broker has appended records meanwhile, or in that pause.
    pub beside_appends: bool,
}

pub struct BackgroundPace {
    /// The highest pace. 0: no limit.
    bytes_per_second: u64,
    /// When the bytes that compaction has read are paid for.
    paid_at: Moment,
    /// When compaction began after a rest. It begins at the lowest pace.
    began_at: Moment,
    /// The pace is this part of the highest one: 1, 2, 4 or 8.
    part: u32,
    /// When the pace was last changed.
    changed_at: Moment,
    /// How long the pace stays as it is before it doubles.
    step: Duration,
    /// Whether the pace has doubled since a write was last held up.
    has_doubled: bool,
}

impl BackgroundPace {
    pub fn new(bytes_per_second: u64) -> BackgroundPace {
        BackgroundPace {
            bytes_per_second,
            paid_at: Moment::default(),
            began_at: Moment::default(),
            part: 1,
            changed_at: Moment::default(),
            step: STEP,
            has_doubled: false,
        }
    }

    /// Changes the highest pace.
    pub fn set_rate(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Whether a write of this length matters here. The caller asks before it locks anything.
    pub fn is_held_up(write: Duration) -> bool {
        write >= HELD_UP_MIN
    }

    /// A journal's write has ended that was held up: the pace halves.
    pub fn held_up(&mut self, now: Moment) {
        let part = self.part(now);
        if part == 1 || now.since(self.changed_at) >= TOGETHER {
            self.part = (part * 2).min(PART_MAX);
            self.changed_at = now;
            if std::mem::take(&mut self.has_doubled) {
                self.step = (self.step * 2).min(STEP_MAX);
            }
        }
    }

    /// How many times slower than at its highest pace the work must be now.
    pub fn part(&mut self, now: Moment) -> u32 {
        while self.part > 1 && now.since(self.changed_at) >= self.step {
            self.part /= 2;
            self.changed_at = self.changed_at + self.step;
            self.has_doubled = true;
        }
        if self.part == 1 && now.since(self.changed_at) >= STEP_MAX {
            self.step = STEP;
        }
        self.part
    }

    /// How long compaction has to wait after this piece.
    pub fn pause(&mut self, now: Moment, piece: Piece, is_urgent: bool) -> Duration {
        if self.bytes_per_second == 0 {
            return Duration::ZERO;
        }
        if now.since(self.paid_at) >= STEP {
            self.began_at = now;
        }
        let steps = now.since(self.began_at).as_secs() / STEP.as_secs();
        let beginning = PART_MAX >> steps.min(u64::from(PART_MAX.ilog2()));
        let part = if is_urgent { 1 } else { self.part(now).max(beginning) };
        let fastest = Duration::from_secs_f64(piece.bytes_read as f64 / self.bytes_per_second as f64);
        let mut takes = fastest * part;
        if piece.beside_appends && !is_urgent {
            takes = (piece.took * RESTS).clamp(takes, fastest * PART_MAX);
        }
        self.paid_at = self.paid_at.max(now) + takes;
        self.paid_at.since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn at(seconds: u64) -> Moment {
        Moment::default() + Duration::from_secs(seconds)
    }

    fn alone(mib: u64) -> Piece {
        Piece {
            bytes_read: mib * MIB,
            took: Duration::from_secs(1),
            beside_appends: false,
        }
    }

    #[test]
    fn compaction_slows_down_while_writes_are_held_up() {
        let mut pace = BackgroundPace::new(32 * MIB);
        assert!(BackgroundPace::is_held_up(HELD_UP_MIN) && !BackgroundPace::is_held_up(HELD_UP_MIN / 2));

        // At this second a write was held up, or none; then the pace is this part of the highest one.
        let course = [
            (100, true, 2),
            (101, true, 2),
            (110, true, 4),
            (120, true, 8),
            (130, true, 8),
            (189, false, 8),
            (190, false, 4),
            (251, false, 2),
            // The pace had doubled too early, so it now doubles after two minutes.
            (300, true, 4),
            (419, false, 4),
            (420, false, 2),
            (540, false, 1),
        ];
        for (second, is_held_up, part) in course {
            if is_held_up {
                pace.held_up(at(second));
            }
            assert_eq!(pace.part(at(second)), part, "after {second} s");
        }
    }

    #[test]
    fn compaction_begins_slowly() {
        let mut pace = BackgroundPace::new(32 * MIB);
        let mut wait = |second, mib, is_urgent| pace.pause(at(second), alone(mib), is_urgent).as_secs();
        assert_eq!(wait(100, 32, false), 8);
        assert_eq!(wait(100, 32, false), 16, "what is owed is added");
        assert_eq!(wait(160, 32, false), 4);
        assert_eq!(wait(220, 32, false), 2);
        assert_eq!(wait(279, 32, false), 2);
        assert_eq!(wait(285, 32, false), 1);
        assert_eq!(wait(400, 32, false), 8, "it has rested");
        assert_eq!(wait(410, 32, true), 1, "space is short");
        assert_eq!(BackgroundPace::new(0).pause(at(0), alone(1), false), Duration::ZERO);
    }

    #[test]
    fn beside_appends_compaction_takes_a_twentieth_of_the_time_within_its_paces() {
        let mut pace = BackgroundPace::new(32 * MIB);
        for second in (100..300).step_by(20) {
            pace.pause(at(second), alone(1), false);
        }
        let mut wait = |second, took_ms, is_urgent| {
            let piece = Piece {
                took: Duration::from_millis(took_ms),
                beside_appends: true,
                ..alone(32)
            };
            pace.pause(at(second), piece, is_urgent).as_millis()
        };
        assert_eq!(wait(300, 10, false), 1000, "the highest pace");
        assert_eq!(wait(310, 200, false), 3800);
        assert_eq!(wait(320, 5000, false), 8000, "the lowest pace");
        assert_eq!(wait(330, 5000, true), 1000, "space is short");
    }
}
