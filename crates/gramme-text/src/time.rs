//! Formats and parses timestamps. All functions use milliseconds since 1970.

/// Formats a time as `2026-11-22T17:48:05.123Z`.
pub fn iso(ms: u64) -> String {
    let t = Parts::from_ms(ms);
    let (hour, minute, second) = (t.hour, t.minute, t.second);
    format!("{:04}-{:02}-{:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", t.year, t.month, t.day, ms % 1000)
}

/// Parses the format of [`iso`].
pub fn parse_iso(text: &str) -> Option<u64> {
    let (date, time) = text.strip_suffix('Z')?.split_once('T')?;
    let numbers = |text: &str, separator| -> Option<Vec<u64>> {
        text.split(separator).map(|number| number.parse().ok()).collect()
    };
    let (clock, ms) = time.split_once('.').unwrap_or((time, "000"));
    let (&[year, month, day], &[hour, minute, second]) = (&*numbers(date, '-')?, &*numbers(clock, ':')?)
    else {
        return None;
    };
    let is_date = (1970..=YEAR_MAX).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day);
    // A leap second counts as the first one of the next minute.
    let is_time = hour < 24 && minute < 60 && second <= 60 && ms.len() == 3;
    if !is_date || !is_time {
        return None;
    }
    // Years begin in March here, as in `Parts::from_ms`.
    let (year, from_march) = (year - u64::from(month <= 2), (month + 9) % 12);
    let day_of_year = (153 * from_march + 2) / 5 + day - 1;
    let days = year * 365 + year / 4 - year / 100 + year / 400 + day_of_year - 719_468;
    let at = ((days * 24 + hour) * 60 + minute) * 60 + second;
    let at = at * 1000 + ms.parse::<u64>().ok()?;
    // Rejects nonexistent dates such as 30 February, which would roll over into the next month.
    (iso(at).split_once('T')?.0 == date).then_some(at)
}

/// Formats a time as `20261122T174805Z`, for names that sort by time.
pub fn compact(ms: u64) -> String {
    let t = Parts::from_ms(ms);
    let (hour, minute, second) = (t.hour, t.minute, t.second);
    format!("{:04}{:02}{:02}T{hour:02}{minute:02}{second:02}Z", t.year, t.month, t.day)
}

/// Formats a time as `Sun, 22 Nov 2026 17:48:05 GMT`.
pub fn http_date(ms: u64) -> String {
    let t = Parts::from_ms(ms);
    let (hour, minute, second) = (t.hour, t.minute, t.second);
    let (weekday, month) = (WEEKDAYS[t.weekday], MONTHS[t.month as usize - 1]);
    format!("{weekday}, {:02} {month} {:04} {hour:02}:{minute:02}:{second:02} GMT", t.day, t.year)
}

struct Parts {
    year: u64,
    month: u64,
    day: u64,
    weekday: usize,
    hour: u64,
    minute: u64,
    second: u64,
}

impl Parts {
    /// Finds the date in the proleptic Gregorian calendar. It counts in eras of 400 years that begin in March, so that
    /// a leap day is the last day of its era, century and year.
    fn from_ms(ms: u64) -> Parts {
        let (days, second) = (ms / 86_400_000, ms / 1000 % 86_400);
        let shifted = days + 719_468;
        let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
        let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let from_march = (5 * day_of_year + 2) / 153;
        let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
        Parts {
            year: era * 400 + year_of_era + u64::from(month <= 2),
            month,
            day: day_of_year - (153 * from_march + 2) / 5 + 1,
            weekday: ((days + 4) % 7) as usize,
            hour: second / 3600,
            minute: second / 60 % 60,
            second: second % 60,
        }
    }
}

/// The last year whose times fit in 64 bits of milliseconds, rounded down.
const YEAR_MAX: u64 = 500_000_000;
const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_moments_are_written_as_they_should_be() {
        assert_eq!(iso(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(iso(951_782_400_007), "2000-02-29T00:00:00.007Z");
        assert_eq!(iso(1_709_251_199_999), "2024-02-29T23:59:59.999Z");
        assert_eq!(iso(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
        for ms in
            [0, 951_782_400_007, 1_709_251_199_999, 4_107_542_400_000, 261_800_000_000_000, u64::MAX >> 8]
        {
            assert_eq!(parse_iso(&iso(ms)), Some(ms), "{}", iso(ms));
        }
        for text in [
            "",
            "2026-02-30T00:00:00.000Z",
            "2026-11-22",
            "2026-11-22T17:48:05.123",
            "1969-12-31T23:59:59.000Z",
        ] {
            assert_eq!(parse_iso(text), None, "{text}");
        }
        assert_eq!([0, 951_782_399_000].map(compact), ["19700101T000000Z", "20000228T235959Z"]);
        assert_eq!(
            [951_782_400_000, 1_795_334_400_000].map(compact),
            ["20000229T000000Z", "20261122T080000Z"]
        );
        assert_eq!(http_date(784_111_777_000), "Sun, 06 Nov 1994 08:49:37 GMT");
    }

    #[test]
    fn a_time_with_a_number_that_no_clock_shows_is_none() {
        assert_eq!(parse_iso("1970-01-01T00:00:00.000Z"), Some(0));
        let last = format!("{YEAR_MAX}-12-31T23:59:59.999Z");
        assert_eq!(parse_iso(&last).map(iso), Some(last));
        for wrong in ["0", "13", "60", "99", "1500000000970", "46744073709551615", "18446744073709551615"] {
            for part in 0..6 {
                let mut parts = ["1970", "01", "01", "00", "00", "00"];
                parts[part] = wrong;
                let [year, month, day, hour, minute, second] = parts;
                let text = format!("{year}-{month}-{day}T{hour}:{minute}:{second}.000Z");
                let is_time = part > 2 && wrong == "0" || part > 1 && wrong == "13";
                let is_leap_second = part == 5 && wrong == "60";
                assert_eq!(parse_iso(&text).is_some(), is_time || is_leap_second, "{text}");
            }
        }
    }
}
