//! Makes a broker's mirrors yield to local producers.
//!
//! A local batch waits behind all copied bytes that are written but not committed: in the replica streams, on the
//! followers and in the disks. So while local producers are active, the mirrors write in *turns*. A turn ends when its
//! writes are committed, and its size adapts so that it is short. After a turn, the mirrors rest.

use std::time::Duration;

use klamm_types::Moment;

/// The aim for the length of a turn, and so for the delay of a local batch.
const TURN_TIME: Duration = Duration::from_millis(10);
/// The copy makes progress even where every commit takes longer than [`TURN_TIME`].
const TURN_BYTES_MIN: usize = 1 << 20;
const TURN_BYTES_MAX: usize = 16 << 20;
/// Even a tiny write costs system calls and messages.
const WRITE_BYTES_MIN: usize = 4 << 10;
/// A rest after a full turn is this many times as long as the turn.
const REST_FACTOR: f64 = 2.0;
const REST_MAX: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct Turns {
    turn_bytes: usize,
    turn: Option<Turn>,
    rest_until: Moment,
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    began: Moment,
    bytes: usize,
    /// The bytes of mirrors without a rate limit.
    unthrottled_bytes: usize,
    unfinished: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    pub bytes: usize,
    /// The mirror has a rate limit. Such a mirror causes no rests, because the operator has chosen its speed.
    pub is_throttled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// [`Turns::finish`] MUST follow.
    Admitted,
    /// Ask again after the next [`Turns::finish`].
    AfterTurn,
    After(Duration),
}

impl Default for Turns {
    fn default() -> Turns {
        Turns {
            turn_bytes: TURN_BYTES_MIN,
            turn: None,
            rest_until: Moment(0),
        }
    }
}

impl Turns {
    /// The size of a full turn. A larger write gets a turn of its own.
    pub fn turn_bytes(&self) -> usize {
        self.turn_bytes
    }

    pub fn admit(&mut self, now: Moment, write: Write) -> Admission {
        if now < self.rest_until {
            return Admission::After(self.rest_until.since(now));
        }
        let bytes = write.bytes.max(WRITE_BYTES_MIN);
        let is_closed = |turn: Turn| turn.bytes + bytes > self.turn_bytes || now.since(turn.began) >= TURN_TIME;
        if self.turn.is_some_and(is_closed) {
            return Admission::AfterTurn;
        }
        let turn = self.turn.get_or_insert(Turn {
            began: now,
            bytes: 0,
            unthrottled_bytes: 0,
            unfinished: 0,
        });
        turn.bytes += bytes;
        turn.unthrottled_bytes += if write.is_throttled { 0 } else { bytes };
        turn.unfinished += 1;
        Admission::Admitted
    }

    /// An admitted write is committed, has failed, or is no longer waited for.
    pub fn finish(&mut self, now: Moment) {
        let Some(turn) = self.turn.take_if(|turn| {
            turn.unfinished -= 1;
            turn.unfinished == 0
        }) else {
            return;
        };
        let took = now.since(turn.began);
        let share = (turn.unthrottled_bytes as f64 / self.turn_bytes as f64).min(1.0);
        self.rest_until = now + took.mul_f64(REST_FACTOR * share).min(REST_MAX);
        // A small turn says little about the time that a full one takes.
        if turn.bytes >= self.turn_bytes / 2 {
            let next = if took > TURN_TIME {
                self.turn_bytes / 2
            } else {
                self.turn_bytes + self.turn_bytes / 8
            };
            self.turn_bytes = next.clamp(TURN_BYTES_MIN, TURN_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment(0) + Duration::from_millis(ms)
    }

    fn write(bytes: usize) -> Write {
        let is_throttled = false;
        Write { bytes, is_throttled }
    }

    #[test]
    fn a_turn_ends_with_its_last_commit_and_only_an_unthrottled_mirror_rests() {
        let mut turns = Turns::default();
        let answers = [0; 3].map(|ms| turns.admit(at(ms), write(TURN_BYTES_MIN / 2)));
        assert_eq!(
            answers,
            [Admission::Admitted, Admission::Admitted, Admission::AfterTurn]
        );
        turns.finish(at(3));
        assert_eq!(turns.admit(at(3), write(1)), Admission::AfterTurn);
        turns.finish(at(4));
        assert_eq!(turns.admit(at(5), write(1)), Admission::After(Duration::from_millis(7)));

        let (bytes, is_throttled) = (100 << 20, true);
        assert_eq!(turns.admit(at(12), Write { bytes, is_throttled }), Admission::Admitted);
        turns.finish(at(900));
        assert_eq!(turns.admit(at(900), write(1)), Admission::Admitted);
        assert_eq!(turns.admit(at(910), write(1)), Admission::AfterTurn, "the turn is long");
    }

    #[test]
    fn turns_adapt_to_the_speed_of_the_commits() {
        let (mut turns, mut now) = (Turns::default(), at(0));
        for (bytes_per_ms, least, most) in [(1 << 20, 5 << 20, 12 << 20), (10 << 10, TURN_BYTES_MIN, TURN_BYTES_MIN)] {
            for _ in 0..100 {
                let bytes = turns.turn_bytes();
                assert_eq!(turns.admit(now, write(bytes)), Admission::Admitted);
                now = now + Duration::from_secs_f64(bytes as f64 / f64::from(bytes_per_ms) / 1000.0);
                turns.finish(now);
                now = now + REST_MAX;
            }
            assert!((least..=most).contains(&turns.turn_bytes()), "{turns:?}");
        }
    }
}
