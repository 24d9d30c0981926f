//! Sizes, rates and durations, as all commands read and print them.
//!
//! The console follows the same rules in `units.ts`; both are tested against `units.cases.json` beside that file.

use std::time::Duration;

use klamm_client::admin::PlanRate;

type Units = [(&'static str, u64)];

const BINARY: &Units = &[("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
const DECIMAL: &Units = &[
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("kB", 1000),
];

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// The units of time, in milliseconds.
const TIME: &Units = &[("d", DAY), ("h", HOUR), ("min", MINUTE), ("s", SECOND), ("ms", 1)];

/// Kafka's settings are signed 64-bit numbers.
const AMOUNT_MAX: u64 = i64::MAX.unsigned_abs();
/// Keeps every deadline within the range of `Instant`.
const DURATION_MAX: Duration = Duration::from_millis(36_500 * DAY);
const RATE_MIN: u64 = 1 << 10;
pub const RATE_MAX: u64 = 1 << 40;
/// A larger record or batch does not fit into a request.
const BUFFER_MAX: usize = 1 << 30;
const UNLIMITED: &str = "unlimited";

/// Parses bytes, such as `4096`, `64KiB` or `1.5 GB`.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let (number, unit) = split_number(text);
    let bytes = size_factor(unit).and_then(|factor| scale(number, factor));
    bytes.ok_or_else(|| "expected a size such as 4096, 64KiB, 50MiB or 1GB".to_owned())
}

/// Parses the size of a record or a batch.
pub fn parse_buffer_size(text: &str) -> Result<usize, String> {
    let bytes = usize::try_from(parse_size(text)?).ok();
    let bytes = bytes.filter(|bytes| *bytes <= BUFFER_MAX);
    bytes.ok_or_else(|| "the size must be at most 1GiB".to_owned())
}

/// Parses a size with an optional `/s`.
pub fn parse_bytes_per_second(text: &str) -> Result<u64, String> {
    let text = text.trim();
    parse_size(text.strip_suffix("/s").unwrap_or(text))
        .map_err(|_| "expected bytes per second, such as 500KiB, 50MiB or 1GB".to_owned())
}

/// Parses the rate of a plan or a mirror.
pub fn parse_rate(text: &str) -> Result<PlanRate, String> {
    match parse_bytes_per_second(text) {
        _ if text == UNLIMITED => Ok(PlanRate::Unlimited),
        Ok(rate @ RATE_MIN..=RATE_MAX) => Ok(PlanRate::BytesPerSecond(rate)),
        Ok(_) => Err(format!("the rate must be between 1KiB and 1TiB, or {UNLIMITED:?}")),
        Err(expected) => Err(format!("{expected}, or {UNLIMITED:?}")),
    }
}

/// Parses a duration such as `500ms`, `7d` or `1h30m`. A bare number means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    within(
        Duration::from_millis(milliseconds(text, SECOND)?),
        Duration::ZERO,
        DURATION_MAX,
    )
}

/// Parses a duration for a flag whose name ends in `-ms`. A bare number means milliseconds.
pub fn parse_duration_ms(text: &str) -> Result<Duration, String> {
    within(
        Duration::from_millis(milliseconds(text, 1)?),
        Duration::ZERO,
        DURATION_MAX,
    )
}

/// Parses how long a load runs.
pub fn parse_run_time(text: &str) -> Result<Duration, String> {
    within(
        parse_duration(text)?,
        Duration::from_secs(1),
        Duration::from_millis(365 * DAY),
    )
}

/// Refuses a duration outside a flag's bounds.
pub fn within(time: Duration, min: Duration, max: Duration) -> Result<Duration, String> {
    if (min..=max).contains(&time) {
        return Ok(time);
    }
    let (min, max) = (exact_duration(min), exact_duration(max));
    Err(format!("the duration must be between {min} and {max}"))
}

fn milliseconds(text: &str, bare_factor: u64) -> Result<u64, String> {
    let sum = || {
        let (mut number, mut rest) = split_number(text);
        if rest.is_empty() {
            return scale(number, bare_factor);
        }
        let mut total = 0_u64;
        loop {
            let (unit, next) = rest.split_at(rest.find(|one: char| !one.is_ascii_alphabetic()).unwrap_or(rest.len()));
            total = total.checked_add(scale(number, time_factor(unit)?)?)?;
            if next.is_empty() {
                return Some(total).filter(|total| *total <= AMOUNT_MAX);
            }
            (number, rest) = split_number(next);
        }
    };
    sum().ok_or_else(|| "expected a duration such as 500ms, 30s, 5m, 2h or 7d".to_owned())
}

fn split_number(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text.find(|one: char| !one.is_ascii_digit() && one != '.');
    let (number, rest) = text.split_at(end.unwrap_or(text.len()));
    (number, rest.trim_start())
}

/// Multiplies a decimal number and rounds the product. Floating point would lose the low digits of large values.
fn scale(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let product = digits.checked_mul(u128::from(factor))?.checked_add(divisor / 2)? / divisor;
    // Zero often means "unlimited" or "at once", so a small amount must not be rounded to it.
    u64::try_from(product)
        .ok()
        .filter(|product| *product <= AMOUNT_MAX && (*product > 0 || digits == 0))
}

/// `M` and `Mi` are short for `MiB`.
fn size_factor(unit: &str) -> Option<u64> {
    let is_unit = |name: &str| name.eq_ignore_ascii_case(unit);
    if unit.is_empty() || is_unit("B") {
        return Some(1);
    }
    let decimal = DECIMAL.iter().find(|(name, _)| is_unit(name));
    let binary = || BINARY.iter().find(|(name, _)| (1..=3).any(|end| is_unit(&name[..end])));
    decimal.or_else(binary).map(|(_, factor)| *factor)
}

/// Only lower case is accepted, because `1M` could be a month.
fn time_factor(unit: &str) -> Option<u64> {
    let unit = if unit == "m" { "min" } else { unit };
    TIME.iter().find(|(name, _)| *name == unit).map(|(_, factor)| *factor)
}

/// A measured size, rounded: `512 B`, `20 MiB`, `1.5 GiB`.
pub fn size(bytes: u64) -> String {
    // Just below a unit, the next smaller one would be rounded up to 1024.
    match BINARY.iter().find(|(_, factor)| bytes >= factor - factor / 20_480) {
        Some((unit, factor)) => {
            let number = format!("{:.1}", bytes as f64 / *factor as f64);
            format!("{} {unit}", number.trim_end_matches(".0"))
        }
        None => format!("{bytes} B"),
    }
}

/// A measured rate, rounded: `20 MiB/s`.
pub fn rate(bytes_per_second: u64) -> String {
    format!("{}/s", size(bytes_per_second))
}

/// A configured size, in the largest unit that needs no rounding.
pub fn exact_size(bytes: u64) -> String {
    exact(bytes, BINARY.iter().chain(DECIMAL)).unwrap_or_else(|| format!("{bytes} B"))
}

/// A configured duration, in the largest unit that needs no rounding.
pub fn exact_duration(time: Duration) -> String {
    let milliseconds = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    exact(milliseconds, TIME.iter()).unwrap_or_else(|| "0 s".to_owned())
}

fn exact<'a>(amount: u64, units: impl Iterator<Item = &'a (&'static str, u64)>) -> Option<String> {
    let fitting = units.filter(|(_, factor)| amount > 0 && amount.is_multiple_of(*factor));
    let (unit, factor) = fitting.max_by_key(|(_, factor)| *factor)?;
    Some(format!("{} {unit}", amount / factor))
}

/// An estimated time, rounded up.
pub fn duration(time: Duration) -> String {
    match time.as_millis().div_ceil(1000).max(1) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// What the number in a setting counts. Kafka's API does not say, but the setting's name does.
#[derive(Clone, Copy)]
enum Unit {
    Bytes,
    BytesPerSecond,
    /// A unit of this many milliseconds.
    Time(u64),
}

impl Unit {
    fn of(setting: &str) -> Option<Unit> {
        let words: Vec<&str> = setting.split(['.', '_']).collect();
        let has = |word| words.contains(&word);
        if has("bytes") && has("second") || has("rate") && (has("throttled") || has("move")) {
            return Some(Unit::BytesPerSecond);
        }
        words.iter().find_map(|word| match *word {
            "bytes" => Some(Unit::Bytes),
            "ms" => Some(Unit::Time(1)),
            "seconds" => Some(Unit::Time(SECOND)),
            "minutes" => Some(Unit::Time(MINUTE)),
            "hours" => Some(Unit::Time(HOUR)),
            _ => None,
        })
    }
}

/// Converts a value with a unit, such as `7d`, to the number that the setting takes. The cluster judges other values.
pub fn setting_value(name: &str, value: &str) -> Result<String, String> {
    if value == UNLIMITED {
        match name {
            "cluster.move.rate" => return Ok("0".to_owned()),
            _ if ["retention.ms", "retention.bytes"].contains(&name.trim_start_matches("log.")) => {
                return Ok("-1".to_owned());
            }
            _ => {}
        }
    }
    let (number, rest) = split_number(value);
    let Some(unit) = Unit::of(name).filter(|_| !number.is_empty() && !rest.is_empty()) else {
        return Ok(value.to_owned());
    };
    let amount = match unit {
        Unit::Bytes => parse_size(value)?,
        Unit::BytesPerSecond => parse_bytes_per_second(value)?,
        Unit::Time(factor) => {
            let total = milliseconds(value, factor)?;
            if !total.is_multiple_of(factor) {
                return Err(format!(
                    "expected a multiple of {}",
                    exact_duration(Duration::from_millis(factor))
                ));
            }
            total / factor
        }
    };
    Ok(amount.to_string())
}

/// A setting's value with a unit, if that is easier to read than the number.
pub fn setting_text(name: &str, value: &str) -> Option<String> {
    let amount = value.parse::<u64>().ok().filter(|amount| *amount > 0)?;
    let text = match Unit::of(name)? {
        Unit::Bytes => exact_size(amount),
        Unit::BytesPerSecond => format!("{}/s", exact_size(amount)),
        Unit::Time(factor) => exact_duration(Duration::from_millis(amount.checked_mul(factor)?)),
    };
    (split_number(&text).0 != value).then_some(text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(serde::Deserialize)]
    struct Cases {
        /// A setting's name, a typed value, and the number for the cluster unless the value is refused.
        typed: Vec<(String, String, Option<String>)>,
        /// A setting's name, its value, and the value with a unit.
        shown: Vec<(String, String, Option<String>)>,
        sizes: BTreeMap<u64, String>,
    }

    fn cases() -> Cases {
        serde_json::from_str(include_str!("../../server/console/web/src/units.cases.json")).unwrap()
    }

    #[test]
    fn settings_take_units() {
        for (name, typed, expected) in cases().typed {
            assert_eq!(setting_value(&name, &typed).ok(), expected, "{name}={typed}");
        }
    }

    #[test]
    fn a_printed_setting_can_be_typed_again() {
        for (name, value, expected) in cases().shown {
            assert_eq!(setting_text(&name, &value), expected, "{name}={value}");
            assert_eq!(setting_value(&name, expected.as_ref().unwrap_or(&value)), Ok(value));
        }
    }

    #[test]
    fn measured_sizes_are_rounded() {
        for (bytes, expected) in cases().sizes {
            assert_eq!(size(bytes), expected);
        }
    }

    #[test]
    fn flags_have_bounds() {
        assert_eq!(parse_rate("1024"), Ok(PlanRate::BytesPerSecond(1024)));
        assert_eq!(parse_rate("unlimited"), Ok(PlanRate::Unlimited));
        for text in ["", "0", "50", "-1MiB", "NaN", "1e9", "5Mbit", "9999GiB", "5µ"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
        assert_eq!(parse_duration("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration_ms("5"), Ok(Duration::from_millis(5)));
        for text in ["", "m", "-1", "36501d", "99999999999999999999"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        assert!(parse_run_time("0").is_err() && parse_run_time("366d").is_err());
        assert!(parse_buffer_size("1025MiB").is_err());
    }
}
