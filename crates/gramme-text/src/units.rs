//! Parses durations and sizes as people type them.

use jiff::{Span, SpanRelativeTo};
use std::time::Duration;

/// What a setting counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    Mebibytes,
    Milliseconds,
    Seconds,
    Hours,
}

impl Unit {
    /// Parses a plain number, or a duration or size that is a whole number of this unit.
    pub fn parse(self, text: &str) -> Option<u64> {
        let nanos = || duration(text).map(|duration| duration.as_nanos());
        let bytes = || size(text).map(u128::from);
        text.parse().ok().or_else(|| {
            let (amount, per_unit) = match self {
                Unit::Bytes => (bytes()?, 1),
                Unit::Mebibytes => (bytes()?, 1 << 20),
                Unit::Milliseconds => (nanos()?, 1_000_000),
                Unit::Seconds => (nanos()?, 1_000_000_000),
                Unit::Hours => (nanos()?, 3600 * 1_000_000_000),
            };
            (amount / per_unit).try_into().ok().filter(|_| amount.is_multiple_of(per_unit))
        })
    }

    /// Says what [`Unit::parse`] accepts.
    pub fn advice(self) -> &'static str {
        match self {
            Unit::Bytes => "a whole number of bytes, such as 4096, 64KB or 1GB",
            Unit::Mebibytes => "a whole number of MiB, such as 512, 512MB or 2GB",
            Unit::Milliseconds => "a whole number of milliseconds, such as 500, 500ms or 2s",
            Unit::Seconds => "a whole number of seconds, such as 90, 30m or 7d",
            Unit::Hours => "a whole number of hours, such as 12, 12h or 7d",
        }
    }
}

/// Parses a duration with units up to weeks, such as `90s`, `1h30m` or `7 days`.
pub fn duration(text: &str) -> Option<Duration> {
    let span: Span = text.trim().parse().ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Parses a number of bytes, such as `4096`, `64 KiB` or `1GB`.
fn size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit = match unit.trim_start().as_bytes() {
        &[prefix, b'i'] | &[prefix, b'i', b'b'] => format!("{}b", char::from(prefix)),
        _ => unit.trim_start().to_owned(),
    };
    let factor = if unit == "tb" { 1 << 40 } else { redis_size_unit(&unit)? };
    digits.parse::<u64>().ok()?.checked_mul(factor)
}

/// Returns the bytes in one of Redis's units, given in lower case.
pub fn redis_size_unit(unit: &str) -> Option<u64> {
    Some(match unit {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::Unit::*;

    #[test]
    fn a_quantity_is_taken_only_if_it_is_a_whole_number_of_the_unit() {
        for (unit, text, expected) in [
            (Seconds, "90", 90),
            (Seconds, "0s", 0),
            (Seconds, "1h30m", 5400),
            (Hours, "7 days", 168),
            (Milliseconds, "2s", 2000),
            (Bytes, "1GB", 1 << 30),
            (Bytes, "5k", 5000),
            (Bytes, "2 TiB", 2 << 40),
            (Mebibytes, "512", 512),
            (Mebibytes, "2Gi", 2048),
        ] {
            assert_eq!(unit.parse(text), Some(expected), "{text}");
        }
        for text in ["", "-1", "-1m", "500ms", "1 month", "1GB"] {
            assert_eq!(Seconds.parse(text), None, "{text}");
        }
        for text in ["", "GB", "1.5GB", "1g", "64KB", "1h", "1é", "99999999999GB"] {
            assert_eq!(Mebibytes.parse(text), None, "{text}");
        }
    }
}
