//! Logical types: numbers and bytes that stand for decimals, dates and times. In JSON people see the latter.

use num_bigint::BigInt;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Kind;
use crate::json::{Object, Value};

/// Decimals with more digits are shown as bytes: the time to convert them grows with the square of their length.
const DIGITS_MAX: usize = 1000;
const DAY_NANOS: i128 = 86_400_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Logical {
    Decimal { precision: usize, scale: usize },
    Uuid,
    Duration,
    Date,
    TimeOfDay(Unit),
    Timestamp(Unit),
    LocalTimestamp(Unit),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    fn nanos(self) -> i128 {
        match self {
            Unit::Millis => 1_000_000,
            Unit::Micros => 1000,
            Unit::Nanos => 1,
        }
    }
}

impl Logical {
    /// None also for what doesn't fit the type: Avro then ignores it.
    pub fn of(kind: &Kind, attributes: &Object) -> Option<Logical> {
        let fixed_size = match kind {
            Kind::Fixed(fixed) => Some(fixed.size),
            _ => None,
        };
        Some(match (attributes.get("logicalType")?.as_str()?, kind) {
            ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
                let precision = number(attributes.get("precision")?)?;
                let scale = attributes.get("scale").map_or(Some(0), number)?;
                // A byte holds 2.4 digits.
                let digits_max = fixed_size.map_or(DIGITS_MAX, |size| (size * 8).saturating_sub(1) * 301 / 1000);
                if precision == 0 || precision > digits_max.min(DIGITS_MAX) || scale > precision {
                    return None;
                }
                Logical::Decimal { precision, scale }
            }
            ("uuid", Kind::String) => Logical::Uuid,
            ("uuid", Kind::Fixed(_)) if fixed_size == Some(16) => Logical::Uuid,
            ("duration", Kind::Fixed(_)) if fixed_size == Some(12) => Logical::Duration,
            ("date", Kind::Int) => Logical::Date,
            ("time-millis", Kind::Int) => Logical::TimeOfDay(Unit::Millis),
            ("time-micros", Kind::Long) => Logical::TimeOfDay(Unit::Micros),
            ("timestamp-millis", Kind::Long) => Logical::Timestamp(Unit::Millis),
            ("timestamp-micros", Kind::Long) => Logical::Timestamp(Unit::Micros),
            ("timestamp-nanos", Kind::Long) => Logical::Timestamp(Unit::Nanos),
            ("local-timestamp-millis", Kind::Long) => Logical::LocalTimestamp(Unit::Millis),
            ("local-timestamp-micros", Kind::Long) => Logical::LocalTimestamp(Unit::Micros),
            ("local-timestamp-nanos", Kind::Long) => Logical::LocalTimestamp(Unit::Nanos),
            _ => return None,
        })
    }

    /// A number as a date or time. None if it is none, such as a day far in the future.
    pub fn show_time(self, number: i64) -> Option<String> {
        let number = i128::from(number);
        let text = |nanos| {
            OffsetDateTime::from_unix_timestamp_nanos(nanos)
                .ok()?
                .format(&Rfc3339)
                .ok()
        };
        match self {
            Logical::Date => Some(text(number * DAY_NANOS)?.split_once('T')?.0.to_owned()),
            Logical::TimeOfDay(unit) => {
                let nanos = Some(number * unit.nanos()).filter(|nanos| (0..DAY_NANOS).contains(nanos))?;
                Some(text(nanos)?.split_once('T')?.1.trim_end_matches('Z').to_owned())
            }
            Logical::Timestamp(unit) => text(number * unit.nanos()),
            Logical::LocalTimestamp(unit) => Some(text(number * unit.nanos())?.trim_end_matches('Z').to_owned()),
            Logical::Decimal { .. } | Logical::Uuid | Logical::Duration => None,
        }
    }

    /// The number for a date or time that is written as above.
    pub fn read_time(self, text: &str) -> Option<i64> {
        let (text, unit) = match self {
            Logical::Date => (format!("{text}T00:00:00Z"), DAY_NANOS),
            Logical::TimeOfDay(unit) => (format!("1970-01-01T{text}Z"), unit.nanos()),
            Logical::Timestamp(unit) => (text.to_owned(), unit.nanos()),
            Logical::LocalTimestamp(unit) => (format!("{text}Z"), unit.nanos()),
            Logical::Decimal { .. } | Logical::Uuid | Logical::Duration => return None,
        };
        let nanos = OffsetDateTime::parse(&text, &Rfc3339).ok()?.unix_timestamp_nanos();
        if nanos % unit != 0 {
            return None;
        }
        i64::try_from(nanos / unit).ok()
    }
}

fn number(value: &Value) -> Option<usize> {
    match value {
        Value::Number(digits) => digits.parse().ok(),
        _ => None,
    }
}

/// The digits of a decimal. None if it has far more than any schema allows.
pub fn show_decimal(bytes: &[u8], scale: usize) -> Option<String> {
    if bytes.len() > DIGITS_MAX {
        return None;
    }
    let digits = BigInt::from_signed_bytes_be(bytes).to_string();
    let (sign, digits) = digits
        .strip_prefix('-')
        .map_or(("", digits.as_str()), |digits| ("-", digits));
    if scale == 0 {
        return Some(format!("{sign}{digits}"));
    }
    let digits = format!("{digits:0>width$}", width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    Some(format!("{sign}{whole}.{fraction}"))
}

/// The bytes of a decimal, as few as possible. The error ends a sentence.
pub fn read_decimal(text: &str, precision: usize, scale: usize) -> Result<Vec<u8>, String> {
    let wrong = || "a decimal number is expected".to_owned();
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent: i32 = exponent.parse().map_err(|_| wrong())?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let (sign, whole) = whole.strip_prefix('-').map_or(("", whole), |whole| ("-", whole));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(wrong());
    }
    let digits = digits.trim_start_matches('0');
    // How many zeros are missing to the scale, or are too many.
    let zeros = scale as i64 + i64::from(exponent) - fraction.len() as i64;
    if digits.len() as i64 + zeros > precision as i64 && !digits.is_empty() {
        return Err(format!(
            "the number has more than {precision} digits, {scale} of them after the point"
        ));
    }
    let kept = digits.trim_end_matches('0');
    let zeros = zeros + (digits.len() - kept.len()) as i64;
    if kept.is_empty() {
        return Ok(vec![0]);
    }
    let zeros =
        usize::try_from(zeros).map_err(|_| format!("the number has more than {scale} digits after the point"))?;
    let unscaled: BigInt = format!("{sign}{kept}{}", "0".repeat(zeros))
        .parse()
        .map_err(|_| wrong())?;
    Ok(unscaled.to_signed_bytes_be())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_keep_their_digits() {
        for (text, precision, scale, unscaled) in [
            ("12.34", 4, 2, 1234_i64),
            ("-0.05", 4, 2, -5),
            ("0.00", 4, 2, 0),
            ("1.28", 4, 2, 128),
            ("-99999999999999999.9", 18, 1, -999_999_999_999_999_999),
            ("7", 4, 0, 7),
        ] {
            let bytes = read_decimal(text, precision, scale).unwrap();
            assert_eq!(BigInt::from_signed_bytes_be(&bytes), BigInt::from(unscaled), "{text}");
            assert_eq!(show_decimal(&bytes, scale).unwrap(), text);
        }
        assert_eq!(read_decimal("1.5e1", 4, 2), read_decimal("15", 4, 2));
        assert_eq!(read_decimal("1500e-2", 4, 2), read_decimal("15.000", 4, 2));
        assert_eq!(read_decimal("0e999999999", 4, 2), Ok(vec![0]));
        for (text, error) in [
            ("123.4", "more than 4 digits"),
            ("1e2000000000", "more than 4 digits"),
            ("0.001", "more than 2 digits after the point"),
            ("1e-2000000000", "more than 2 digits after the point"),
            ("abc", "a decimal number is expected"),
            ("", "a decimal number is expected"),
            ("--1", "a decimal number is expected"),
        ] {
            assert!(read_decimal(text, 4, 2).unwrap_err().contains(error), "{text}");
        }
        assert_eq!(show_decimal(&[1; 100_000], 2), None);
    }

    #[test]
    fn dates_and_times_are_readable() {
        for (logical, number, text) in [
            (Logical::Date, 19_723, "2024-01-01"),
            (Logical::Date, -1, "1969-12-31"),
            (Logical::TimeOfDay(Unit::Millis), 3_723_004, "01:02:03.004"),
            (
                Logical::Timestamp(Unit::Millis),
                1_704_067_200_123,
                "2024-01-01T00:00:00.123Z",
            ),
            (Logical::Timestamp(Unit::Micros), -1, "1969-12-31T23:59:59.999999Z"),
            (
                Logical::LocalTimestamp(Unit::Nanos),
                1_000_000_001,
                "1970-01-01T00:00:01.000000001",
            ),
        ] {
            assert_eq!(logical.show_time(number).as_deref(), Some(text));
            assert_eq!(logical.read_time(text), Some(number), "{text}");
        }
        assert_eq!(
            Logical::Timestamp(Unit::Millis).read_time("2024-01-01T01:00:00+01:00"),
            Some(1_704_067_200_000)
        );
        assert_eq!(
            Logical::Timestamp(Unit::Millis).read_time("2024-01-01T00:00:00.0001Z"),
            None
        );
        assert_eq!(Logical::Timestamp(Unit::Millis).show_time(i64::MAX), None);
        assert_eq!(Logical::Date.read_time("2024-02-30"), None);
        assert_eq!(Logical::TimeOfDay(Unit::Micros).show_time(-1), None);
    }
}
