//! Parses rates, and formats sizes and durations.

use std::time::Duration;

use klamm_client::admin::PlanRate;

const RATE_MIN: f64 = 1024.0;
const RATE_MAX: f64 = (1_u64 << 40) as f64;

/// Parses bytes per second, such as `50MiB`, `1.5GB/s` or `unlimited`.
pub fn parse_rate(text: &str) -> Result<PlanRate, String> {
    if text == "unlimited" {
        return Ok(PlanRate::Unlimited);
    }
    let invalid = || "expected bytes per second, such as 500KiB, 50MiB or 1GB, or \"unlimited\"".to_owned();
    let rate = parse_bytes_per_second(text).ok_or_else(invalid)?;
    if !(RATE_MIN..=RATE_MAX).contains(&rate) {
        return Err("the rate must be between 1KiB and 1024GiB, or \"unlimited\"".to_owned());
    }
    Ok(PlanRate::BytesPerSecond(rate as u64))
}

/// Parses a number with an optional decimal or binary unit.
pub fn parse_bytes_per_second(text: &str) -> Option<f64> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: u32 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        _ => return None,
    };
    Some(number.trim().parse::<f64>().ok()? * f64::from(factor))
}

pub fn size(bytes: u64) -> String {
    let units = [
        ("TiB", 1_u64 << 40),
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
    ];
    match units.into_iter().find(|(_, factor)| bytes >= *factor) {
        Some((unit, factor)) => format!("{:.1} {unit}", bytes as f64 / factor as f64),
        None => format!("{bytes} B"),
    }
}

pub fn duration(time: Duration) -> String {
    match time.as_millis().div_ceil(1000).max(1) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_decimal_or_binary_units() {
        for (text, bytes) in [
            ("1024", 1024),
            ("50MiB", 50 << 20),
            ("1.5 GB/s", 1_500_000_000),
            ("2k", 2048),
        ] {
            assert_eq!(parse_rate(text), Ok(PlanRate::BytesPerSecond(bytes)), "{text}");
        }
        for text in ["", "0", "50", "-1MiB", "NaN", "1e9", "5Mbit", "9999GiB", "5µ"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
