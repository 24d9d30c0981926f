//! A consumer group's position in a log: its lag, and where a reset moves it.

use std::ops::Range;

/// The records between a committed offset and the log end. A group may commit any offset, also beyond the end.
pub fn consumer_lag(committed: i64, end: i64) -> i64 {
    end.saturating_sub(committed).max(0)
}

/// A position as a user names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    Beginning,
    End,
    Offset(i64),
    /// The first record at or after this time, in milliseconds since the epoch.
    Time(i64),
    /// A number of offsets after (or before, if negative) the current position.
    Shift(i64),
}

impl Position {
    /// The offset within `log`; `None` for a shift without a committed offset. `at_time` is the offset that the broker
    /// has found for [`Position::Time`].
    pub fn resolve(self, log: Range<i64>, committed: Option<i64>, at_time: Option<i64>) -> Option<i64> {
        let wanted = match self {
            Position::Beginning => log.start,
            Position::End => log.end,
            Position::Offset(offset) => offset,
            Position::Time(_) => at_time.unwrap_or(log.end),
            Position::Shift(count) => committed?.saturating_add(count),
        };
        // The start and the end come from separate requests, so the start may be the higher one.
        Some(wanted.min(log.end).max(log.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_stays_within_the_log() {
        for (position, known, expected) in [
            (Position::Beginning, None, Some(10)),
            (Position::Offset(3), None, Some(10)),
            (Position::Offset(99), None, Some(20)),
            (Position::Shift(-3), Some(15), Some(12)),
            (Position::Shift(i64::MAX), Some(15), Some(20)),
            (Position::Shift(5), None, None),
            (Position::Time(5), Some(14), Some(14)),
            (Position::Time(5), None, Some(20)),
        ] {
            assert_eq!(position.resolve(10..20, known, known), expected, "{position:?}");
        }
        assert_eq!(
            Position::End.resolve(Range { start: 30, end: 20 }, None, None),
            Some(30)
        );
        assert_eq!(
            [15, 25, i64::MIN].map(|committed| consumer_lag(committed, 20)),
            [5, 0, i64::MAX]
        );
    }
}
