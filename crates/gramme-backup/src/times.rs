//! Parses times and durations as people type them, and shows times in this machine's zone.

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};
use std::time::Duration;

/// The argument of `--at`.
#[derive(Clone, Debug)]
pub(super) struct UserTime {
    pub(super) ms: u64,
    /// The zone in which times are shown. It is that of the argument if that has none.
    zone: TimeZone,
}

impl UserTime {
    pub(super) fn parse(text: &str) -> Result<UserTime, String> {
        UserTime::parse_at(
            text,
            &Timestamp::now().to_zoned_datetime(TimeZone::try_system().unwrap_or(TimeZone::UTC)),
        )
    }

    fn parse_at(text: &str, now: &ZonedDateTime) -> Result<UserTime, String> {
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let at = match parse_absolute(&text).or_else(|| parse_relative(&text.to_lowercase(), now)) {
            Some(at) => at,
            None => {
                let local = parse_local(&text.to_lowercase(), now).ok_or(TIME_ADVICE)?;
                now.time_zone().to_ambiguous_timestamp(local).unambiguous().map_err(|_| AMBIGUOUS)?
            }
        };
        let ms = u64::try_from(at.as_millisecond()).map_err(|_| "that is before 1970")?;
        let time = UserTime { ms, zone: now.time_zone().clone() };
        match at.as_second() > now.timestamp().as_second() + CLOCK_SKEW_S {
            true => Err(format!("{} is in the future: check its date and zone", time.show(ms))),
            false => Ok(time),
        }
    }

    /// Formats a time as `2026-11-22 09:00:00 CET (+01:00)`.
    pub(super) fn show(&self, ms: u64) -> String {
        let at = Timestamp::from_millisecond(ms as i64)
            .unwrap_or(Timestamp::MAX)
            .to_zoned_datetime(self.zone.clone());
        at.strftime(if at.offset().is_zero() { "%F %T %Z" } else { "%F %T %Z (%:z)" }).to_string()
    }
}

/// Parses a date and time with an offset, `UTC`, or a zone in brackets.
fn parse_absolute(text: &str) -> Option<Timestamp> {
    let joined = text.replace(" +", "+").replace(" -", "-");
    let in_utc = ["UTC", "utc", "GMT"].into_iter().find_map(|zone| joined.strip_suffix(zone));
    let joined = in_utc.map_or(joined.clone(), |time| format!("{}Z", time.trim_end()));
    joined.parse().ok().or_else(|| joined.parse::<ZonedDateTime>().ok().map(|zoned| zoned.timestamp()))
}

fn parse_relative(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let span: Span = match text.strip_prefix("a ").or_else(|| text.strip_prefix("an ")) {
        _ if text == "now" => Span::new(),
        _ if !text.ends_with(" ago") => return None,
        Some(unit) => format!("1 {unit}").parse().ok()?,
        None => text.parse().ok()?,
    };
    Some(now.checked_add(span).ok()?.timestamp())
}

/// Parses a date, a date and time, or a time of today or yesterday.
fn parse_local(text: &str, now: &ZonedDateTime) -> Option<DateTime> {
    let (day, clock) = match text.split_once(' ') {
        Some(("today", clock)) => (now.date(), clock),
        Some(("yesterday", clock)) => (now.date().yesterday().ok()?, clock),
        _ if text.contains('-') && !text.contains(['[', '+']) => return text.parse().ok(),
        _ => (now.date(), text),
    };
    let (hour, _) = clock.split_once(':').filter(|_| !clock.contains(['+', '-', '[', 'z']))?;
    let clock: Time = format!("{}{clock}", if hour.len() == 1 { "0" } else { "" }).parse().ok()?;
    Some(day.to_datetime(clock))
}

/// Parses a positive duration such as `90s`, `5m` or `7 days`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = gramme_text::units::duration(text).filter(|span| !span.is_zero());
    duration.ok_or_else(|| "write a number and a unit up to weeks, such as 30s, 5m, 12h or 7d".to_owned())
}

/// The time of a restore point comes from the cluster, whose clock may be ahead of this machine's.
const CLOCK_SKEW_S: i64 = 60;
const TIME_ADVICE: &str =
    "write a time such as \"10 minutes ago\", 14:05, \"2026-11-22 14:05\" or 2026-11-22T13:05:00Z";
const AMBIGUOUS: &str =
    "the clocks were changed then, so that time came twice or never: add an offset, such as +01:00";

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = "2026-11-22T13:30:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(zone);
        UserTime::parse_at(text, &now).map(|time| time.show(time.ms))
    }

    #[test]
    fn all_ways_to_write_a_time_mean_the_same() {
        for text in [
            "2026-11-22T13:00:00Z",
            "2026-11-22 13:00:00.250z",
            "2026-11-22 13:00 UTC",
            "2026-11-22 08:00:00 -0500",
            "2026-11-22T14:00:00+01:00",
            "20261122T130000Z",
            " 2026-11-22  14:00 ",
            "2026-11-22T14:00:00",
            "14:00",
            "Today 14:00:00",
            "30 minutes ago",
            "30m ago",
        ] {
            assert_eq!(parse(text).as_deref(), Ok("2026-11-22 14:00:00 CET (+01:00)"), "{text}");
        }
        assert_eq!(parse("an hour ago"), parse("13:30"));
        assert_eq!(parse("yesterday 9:05"), parse("2026-11-21 09:05"));
        assert_eq!(parse("2026-11-22"), parse("0:00"));
    }

    #[test]
    fn a_time_that_may_be_a_mistake_is_refused() {
        for text in ["", "10 minutes", "1400", "22.11.2026", "11/22/2026 14:00", "14:00+05:00", "2026-02-30"]
        {
            assert_eq!(parse(text), Err(TIME_ADVICE.to_owned()), "{text}");
        }
        assert_eq!(parse("2026-10-25 02:30"), Err(AMBIGUOUS.to_owned()));
        assert!(parse("15:00").unwrap_err().contains("in the future"));
    }

    #[test]
    fn a_duration_needs_a_unit() {
        assert_eq!(
            ["90s", "7 days"].map(parse_duration),
            [90, 7 * 86_400].map(|s| Ok(Duration::from_secs(s)))
        );
        assert!(["60", "0s", "-1m", "1 month"].map(parse_duration).iter().all(Result::is_err));
    }
}
