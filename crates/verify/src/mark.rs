//! Marks: notes about what others did to the cluster during the run, read from a file with lines of `TIME TEXT`.
//!
//! TIME is RFC 3339 (`2026-01-31T12:00:00.5Z`) or milliseconds since 1970.

use std::time::Duration;

use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::outage::as_millis;

/// An event that was noted by others, such as a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mark {
    /// Relative to the start of the run.
    #[serde(rename = "at_ms", serialize_with = "as_millis")]
    pub at: Duration,
    pub text: String,
}

/// A line that is not a valid mark.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line:?} is not a valid mark: expected a time (RFC 3339, or milliseconds since the epoch) followed by text")]
pub struct MarkError {
    pub line: String,
}

const TEXT_CHARS_MAX: usize = 200;

impl Mark {
    /// Parses a line. `None` if it is empty or its time is before the start of the run, `started_ms`.
    pub fn parse(line: &str, started_ms: i64) -> Result<Option<Mark>, MarkError> {
        let line = line.trim();
        if line.is_empty() {
            return Ok(None);
        }
        let (time, text) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let at = time.parse().ok().or_else(|| rfc3339(time));
        let at: i64 = at.ok_or_else(|| MarkError {
            line: line.chars().take(TEXT_CHARS_MAX).collect(),
        })?;
        let since = at.saturating_sub(started_ms);
        Ok(u64::try_from(since).ok().map(|since| Mark {
            at: Duration::from_millis(since),
            text: text.trim().chars().take(TEXT_CHARS_MAX).collect(),
        }))
    }
}

/// Parses an RFC 3339 time to milliseconds since 1970.
fn rfc3339(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(time.unix_timestamp() * 1000 + i64::from(time.millisecond()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_time_are_understood() {
        // `date -u -d @1772366400`: 2026-03-01T12:00:00Z.
        let noon = 1_772_366_400_000;
        for (time, after) in [
            ("1772366400250", 250),
            ("2026-03-01T12:00:00Z", 0),
            ("2026-03-01t12:00:01.5z", 1500),
            ("2026-03-01T12:00:00.123456789Z", 123),
            ("2026-03-01T14:00:00+02:00", 0),
            ("2026-03-01T08:30:02-03:30", 2000),
        ] {
            let mark = Mark::parse(&format!("{time} kill -9 node 1\n"), noon).unwrap().unwrap();
            assert_eq!(
                (mark.at, mark.text.as_str()),
                (Duration::from_millis(after), "kill -9 node 1")
            );
        }
        assert_eq!(rfc3339("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(rfc3339("2024-02-29T23:59:59Z"), Some(1_709_251_199_000));
    }

    #[test]
    fn what_was_before_is_left_out_and_what_is_no_time_is_refused() {
        assert_eq!(Mark::parse("1000 early", 2000), Ok(None));
        assert_eq!(Mark::parse("   ", 2000), Ok(None));
        for line in [
            "kill",
            "2026-03-01 kill",
            "2026-13-01T00:00:00Z x",
            "2026-03-01T12:00:00 x",
            "2026-03-01T12:00Z x",
        ] {
            assert!(Mark::parse(line, 0).is_err(), "{line}");
        }
    }
}
