//! Parses numbers and times as Redis does.

use crate::Expiry;
use gramme_core::counter::parse_integer;
use gramme_wire::resp::Reply;

/// Parses an integer. A plus sign, leading zeros and spaces are errors.
pub fn integer(text: &[u8]) -> Result<i64, Reply> {
    parse_integer(text).ok_or_else(|| Reply::err("value is not an integer or out of range"))
}

/// Parses a timeout in milliseconds, where 0 means none.
pub fn timeout_ms(text: &[u8]) -> Result<u64, Reply> {
    let ms = parse_integer(text).ok_or_else(|| Reply::err("timeout is not an integer or out of range"))?;
    u64::try_from(ms).map_err(|_| Reply::err("timeout is negative"))
}

/// Parses a float, which may be infinite. Overflow and underflow are errors.
pub fn double(text: &[u8]) -> Result<f64, Reply> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    let is_in_range = |number: &f64| {
        let digits = text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
        let is_zero = !digits.clone().any(|digit| (b'1'..=b'9').contains(digit));
        let is_word = !digits.clone().any(u8::is_ascii_digit);
        !number.is_nan() && is_zero == (*number == 0.0 || is_word) && is_word == number.is_infinite()
    };
    number.filter(is_in_range).ok_or_else(|| Reply::err("value is not a valid float"))
}

/// The options with which a command specifies an expiry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExpiryOption {
    Ex,
    Px,
    /// Unix seconds.
    ExAt,
    /// Unix milliseconds.
    PxAt,
}

impl ExpiryOption {
    /// Returns the option of this name, which must be in lower case.
    pub fn from_name(option: &str) -> Option<ExpiryOption> {
        Some(match option {
            "ex" => ExpiryOption::Ex,
            "px" => ExpiryOption::Px,
            "exat" => ExpiryOption::ExAt,
            "pxat" => ExpiryOption::PxAt,
            _ => return None,
        })
    }

    /// Parses the time that a command specifies, which may be in the past.
    pub fn parse_time(self, command: &str, time: &[u8]) -> Result<ExpiryTime, Reply> {
        let factor = if matches!(self, ExpiryOption::Ex | ExpiryOption::ExAt) { 1000 } else { 1 };
        let ms = integer(time)?.checked_mul(factor).ok_or_else(|| bad_time(command))?;
        check_range(command, ms.max(0).unsigned_abs())?;
        Ok(ExpiryTime { ms, from_now: matches!(self, ExpiryOption::Ex | ExpiryOption::Px) })
    }

    /// Parses the expiry that a command gives a value. 0 is an error.
    pub fn expiry(self, command: &str, time: &[u8]) -> Result<Expiry, Reply> {
        let time = integer(time)?;
        let factor = if matches!(self, ExpiryOption::Ex | ExpiryOption::ExAt) { 1000 } else { 1 };
        let ms = u64::try_from(time).ok().and_then(|time| time.checked_mul(factor));
        let ms = ms.filter(|&ms| ms > 0).ok_or_else(|| bad_time(command))?;
        check_range(command, ms)?;
        Ok(match self {
            ExpiryOption::Ex | ExpiryOption::Px => Expiry::After(ms),
            ExpiryOption::ExAt | ExpiryOption::PxAt => Expiry::At(ms),
        })
    }
}

/// A time relative to the Unix epoch, or to when the command runs. It may be negative.
#[derive(Clone, Copy)]
pub struct ExpiryTime {
    ms: i64,
    from_now: bool,
}

impl ExpiryTime {
    /// Returns the time in Unix milliseconds, for a command that runs at `now_ms`.
    pub fn resolve(self, now_ms: u64) -> u64 {
        let from = if self.from_now { now_ms } else { 0 };
        from.saturating_add_signed(self.ms)
    }
}

/// Parses the TTL after EX or PX in a GRAMME command, in units of `factor` milliseconds. 0 means no expiry. A plus sign and leading zeros
/// are allowed.
pub fn time_ms(command: &str, time: &[u8], factor: u64) -> Result<u64, Reply> {
    let time = std::str::from_utf8(time).ok().and_then(|text| text.parse::<i64>().ok());
    let Some(time) = time else { return Err(Reply::err("value is not an integer or out of range")) };
    let ms = u64::try_from(time).ok().and_then(|time| time.checked_mul(factor));
    ms.filter(|&ms| ms < TIME_MS_MAX).ok_or_else(|| bad_time(command))
}

/// Refuses a time that is too far in the future. Redis refuses only those that overflow 64 bits.
fn check_range(command: &str, ms: u64) -> Result<(), Reply> {
    match ms {
        ..TIME_MS_MAX => Ok(()),
        _ if ms > i64::MAX as u64 - TIME_MS_MAX => Err(bad_time(command)),
        _ => Err(Reply::Unsupported(format!(
            "invalid expire time in '{command}' command: at most 8,900 years"
        ))),
    }
}

/// Returns the error for a time that is out of range.
fn bad_time(command: &str) -> Reply {
    Reply::err(format_args!("invalid expire time in '{command}' command"))
}

/// The longest TTL and the latest expiry time, which lies in the year 10889.
const TIME_MS_MAX: u64 = 1 << 48;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_wire::resp::double_text;

    #[test]
    fn numbers_are_read_as_redis_reads_them() {
        for (text, number) in [("0", 0), ("-1", -1), ("10", 10), ("-9223372036854775808", i64::MIN)] {
            assert_eq!(integer(text.as_bytes()), Ok(number), "{text}");
        }
        for text in ["", "-", "+1", "01", "-0", "1 ", "0x1", "1.0", "9223372036854775808"] {
            assert!(integer(text.as_bytes()).is_err(), "{text}");
        }
        for (text, number) in [("+1.5", 1.5), ("-Inf", f64::NEG_INFINITY), ("0e9", 0.0), (".5e1", 5.0)] {
            assert_eq!(double(text.as_bytes()), Ok(number), "{text}");
        }
        for text in ["", " 1", "nan", "1e400", "1e-400", "0x1", "e5"] {
            assert!(double(text.as_bytes()).is_err(), "{text}");
        }
    }

    /// The texts are those of redis-server 7.2.
    #[test]
    fn numbers_with_fractions_are_printed_as_redis_prints_them() {
        for (number, text) in [
            (-0.0, "0"),
            (1e17, "100000000000000000"),
            (f64::NEG_INFINITY, "-inf"),
            (0.1 + 0.2, "0.30000000000000004"),
            (1797947468.25, "1797947468.25"),
            (1797947468.3148053, "1.7979474683148053e+9"),
            (-1.5e-5, "-0.000015"),
            (1e-7, "1e-7"),
            (1.25e-9, "1.25e-9"),
            (0.0001234567890123, "1.234567890123e-4"),
            (-1.5e300, "-1.5e+300"),
            (12345678901234567000.0, "12345678901234567000"),
        ] {
            assert_eq!(double_text(number), text);
        }
    }
}
