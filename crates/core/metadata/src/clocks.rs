//! Finds the time on which most nodes agree, so that no single wrong clock expires any data.
//!
//! A clock is represented by its *origin*: the time that it showed when this node's monotonic clock began. Origins that
//! were measured at different moments are comparable, and only a jump changes them.

mod jumps;

use klamm_types::Timestamp;

pub use jumps::{Jump, JumpWatch};

/// What another node answered when it was asked for the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Origin(Timestamp),
    /// The node runs a version that cannot be asked.
    Unsupported,
    Silence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No other node can tell the time, so this node's clock counts.
    Alone,
    /// More than half of the clocks that were read, and at least two, are close to this origin.
    Majority(Timestamp),
    /// The previous verdict stands.
    Undecided,
}

/// Silent nodes do not vote: brokers that were shut down but never unregistered must not stop retention.
pub fn judge(own: Timestamp, answers: &[Answer], skew_max_ms: u64) -> Verdict {
    let mut origins = vec![own];
    for answer in answers {
        if let Answer::Origin(origin) = answer {
            origins.push(*origin);
        }
    }
    if origins.len() == 1 {
        let is_alone = answers.iter().all(|answer| *answer == Answer::Unsupported);
        return if is_alone { Verdict::Alone } else { Verdict::Undecided };
    }
    origins.sort_unstable();
    let median = origins[(origins.len() - 1) / 2];
    let close = origins
        .iter()
        .filter(|origin| origin.0.abs_diff(median.0) <= skew_max_ms);
    if 2 * close.count() > origins.len() {
        Verdict::Majority(median)
    } else {
        Verdict::Undecided
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{Silence, Unsupported};
    use super::Verdict::{Alone, Undecided};
    use super::*;

    #[test]
    fn one_clock_never_outvotes_another() {
        let (at, majority) = (
            |ms| Answer::Origin(Timestamp(ms)),
            |ms| Verdict::Majority(Timestamp(ms)),
        );
        for (own, answers, expected) in [
            (0, vec![], Alone),
            (0, vec![Unsupported, Unsupported], Alone),
            (0, vec![Unsupported, Silence], Undecided),
            (0, vec![Silence, Silence], Undecided),
            (0, vec![at(10), Silence, Silence, Silence], majority(0)),
            (0, vec![at(11), Silence], Undecided),
            (0, vec![at(5), at(i64::MAX)], majority(5)),
            (900, vec![at(0), at(5)], majority(5)),
            (i64::MIN, vec![at(0), at(5)], majority(0)),
            (0, vec![at(100), at(200)], Undecided),
            (0, vec![at(0), at(100), at(100)], Undecided),
            (100, vec![at(0), at(0), at(0), at(100)], majority(0)),
        ] {
            assert_eq!(judge(Timestamp(own), &answers, 10), expected, "{own} {answers:?}");
        }
    }
}
