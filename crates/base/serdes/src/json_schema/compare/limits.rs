//! Limits of strings, numbers and counts: they may be loosened or taken away.

use super::{Differences, Pair};
use crate::comparison::Difference;
use crate::json_schema::{Limits, Numbers, Strings};

pub fn compare_strings(old: &Strings, new: &Strings) -> Differences {
    let mut differences = compare_limits(["/minLength", "/maxLength"], old.length, new.length);
    if new.pattern.is_some() && new.pattern != old.pattern {
        differences.push(Difference::here("/pattern", "the pattern is new or changed"));
    }
    differences
}

pub fn compare_numbers(old: &Numbers, new: &Numbers) -> Differences {
    let mut differences = compare_limits(["/minimum", "/maximum"], old.value, new.value);
    differences.extend(compare_limits(
        ["/exclusiveMinimum", "/exclusiveMaximum"],
        old.exclusive,
        new.exclusive,
    ));
    let keeps_factor = match (&old.multiple_of, &new.multiple_of) {
        (_, None) => true,
        (None, Some(_)) => false,
        (Some(old), Some(new)) => is_multiple(old, new),
    };
    if !keeps_factor {
        differences.push(Difference::here(
            "/multipleOf",
            "older numbers need not be multiples of this",
        ));
    }
    if new.integer && !old.integer {
        differences.push(Difference::here("", "the type changed from number to integer"));
    }
    differences
}

/// The places are those of the lower and the upper limit.
pub fn compare_limits(places: [&str; 2], old: Limits, new: Limits) -> Differences {
    let lower = tightened(places[0], old.min, new.min, |old, new| new > old);
    lower
        .into_iter()
        .chain(tightened(places[1], old.max, new.max, |old, new| new < old))
        .collect()
}

fn tightened(
    place: &str,
    old: Option<f64>,
    new: Option<f64>,
    is_tighter: impl Fn(f64, f64) -> bool,
) -> Option<Difference<Pair>> {
    match (old, new?) {
        (None, _) => Some(Difference::here(place, "the limit is new")),
        (Some(old), new) if is_tighter(old, new) => Some(Difference::here(
            place,
            format!("the limit changed from {old} to {new}"),
        )),
        _ => None,
    }
}

/// Exact for all numbers with up to 38 digits; false for others.
fn is_multiple(number: &str, divisor: &str) -> bool {
    let (Some((number, number_exponent)), Some((divisor, divisor_exponent))) = (decimal(number), decimal(divisor))
    else {
        return number == divisor;
    };
    let exponent = number_exponent.min(divisor_exponent);
    let scale = |digits: i128, own: i64| {
        let zeros = u32::try_from(own - exponent).ok()?;
        digits.checked_mul(10_i128.checked_pow(zeros)?)
    };
    match (scale(number, number_exponent), scale(divisor, divisor_exponent)) {
        (Some(number), Some(divisor)) => divisor != 0 && number % divisor == 0,
        _ => false,
    }
}

/// The digits of a number and the power of ten that they are multiplied with.
fn decimal(text: &str) -> Option<(i128, i64)> {
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let exponent: i32 = exponent.parse().ok()?;
    Some((
        format!("{whole}{fraction}").parse().ok()?,
        i64::from(exponent) - fraction.len() as i64,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_exact() {
        for (number, divisor, expected) in [
            ("0.3", "0.1", true),
            ("10", "0.5", true),
            ("0.50", "0.5", true),
            ("1e2", "5", true),
            ("5", "1e2", false),
            ("0.3", "0.2", false),
            ("1e999999999", "1", false),
        ] {
            assert_eq!(is_multiple(number, divisor), expected, "{number} {divisor}");
        }
    }
}
