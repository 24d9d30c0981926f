//! Parses positions in a log, as `consume --from` and `group reset-offsets --to` take them.

pub use klamm_types::Position;
use time::OffsetDateTime;
use time::format_description::well_known::Iso8601;

pub fn parse(text: &str) -> Option<Position> {
    let number = |text: &str| text.parse::<i64>().ok().filter(|number| *number >= 0);
    match text {
        "beginning" | "earliest" => Some(Position::Beginning),
        "end" | "latest" => Some(Position::End),
        _ => match text.split_at_checked(1) {
            Some(("@", time)) => number(time).map(Position::Time),
            Some(("+", count)) => number(count).map(Position::Shift),
            Some(("-", count)) => number(count).map(|count| Position::Shift(-count)),
            _ => number(text)
                .map(Position::Offset)
                .or_else(|| date(text).map(Position::Time)),
        },
    }
}

/// Parses an ISO 8601 date into milliseconds since the epoch. The time defaults to midnight and the zone to UTC.
pub fn date(text: &str) -> Option<i64> {
    let text = text.replacen(' ', "T", 1);
    let complete = |suffix| OffsetDateTime::parse(&format!("{text}{suffix}"), &Iso8601::PARSING).ok();
    let time = ["", "Z", "T00:00Z"].into_iter().find_map(complete)?;
    // ListOffsets gives negative timestamps special meanings.
    Some((time.unix_timestamp() * 1000 + i64::from(time.millisecond())).max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_utc_unless_they_name_a_zone() {
        for (text, expected) in [
            ("1970-01-02", Some(86_400_000)),
            ("1970-01-01 00:01", Some(60_000)),
            ("1970-01-01T00:00:01.250", Some(1250)),
            ("1970-01-01T02:00:00+01:00", Some(3_600_000)),
            ("1969-12-31T23:59:59.999Z", Some(0)),
            ("2026-02-30", None),
            ("2026-01-01T10:00 CET", None),
        ] {
            assert_eq!(parse(text), expected.map(Position::Time), "{text}");
        }
    }
}
