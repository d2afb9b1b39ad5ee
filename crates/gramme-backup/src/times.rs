//! Parses times and durations as people type them, and shows times in this machine's zone.

use super::dir::{age, time_of};
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};
use std::time::Duration;

/// The argument of `--at`: a time, or the name of a backup.
#[derive(Clone, Debug)]
pub(super) struct UserTime {
    pub(super) text: String,
    pub(super) ms: u64,
    /// When it was given, by this machine's clock.
    pub(super) now_ms: u64,
    /// The zone in which times are shown. It is that of the argument if that has none.
    zone: TimeZone,
}

/// The argument of `--undo`.
#[derive(Clone, Debug)]
pub(super) struct Window {
    pub(super) from: UserTime,
    pub(super) to: UserTime,
}

impl Window {
    pub(super) fn parse(text: &str) -> Result<Window, String> {
        Window::parse_at(text, &now()?)
    }

    /// An end without a date is on the day of the beginning.
    fn parse_at(text: &str, now: &ZonedDateTime) -> Result<Window, String> {
        let (from, to) =
            text.split_once("..").ok_or("write two times with .. between them, such as 14:05..14:20")?;
        let from = UserTime::parse_at(from, now, now.date())?;
        let to = UserTime::parse_at(to, now, from.zoned(from.ms).date())?;
        if to.ms <= from.ms && !(from.may_be_printed() && to.may_be_printed()) {
            return Err(format!("it ends at {}, which is not after {}", to.show(to.ms), from.show(from.ms)));
        }
        Ok(Window { from, to })
    }
}

impl UserTime {
    pub(super) fn parse(text: &str) -> Result<UserTime, String> {
        let now = now()?;
        UserTime::parse_at(text, &now, now.date())
    }

    /// A time without a date is on `day`.
    pub(super) fn parse_at(text: &str, now: &ZonedDateTime, day: Date) -> Result<UserTime, String> {
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let named = time_of(&text).and_then(|ms| Timestamp::from_millisecond(ms as i64).ok());
        let at = match named
            .or_else(|| parse_absolute(&text))
            .or_else(|| parse_relative(&text.to_lowercase(), now))
        {
            Some(at) => at,
            None => {
                let local = parse_local(&text.to_lowercase(), now.date(), day).ok_or(TIME_ADVICE)?;
                now.time_zone().to_ambiguous_timestamp(local).unambiguous().map_err(|_| AMBIGUOUS)?
            }
        };
        let ms = u64::try_from(at.as_millisecond()).map_err(|_| "that is before 1970")?;
        let now_ms = now.timestamp().as_millisecond().try_into().unwrap_or(0);
        let time = UserTime { text, ms, now_ms, zone: now.time_zone().clone() };
        if !time.may_be_printed() {
            time.check_past()?;
        }
        Ok(time)
    }

    pub(super) fn check_past(&self) -> Result<(), String> {
        match self.ms > self.now_ms + CLOCK_SKEW_MS {
            true => Err(format!("{} is in the future: check its date and zone", self.show(self.ms))),
            false => Ok(()),
        }
    }

    /// Whether it is the name of a backup that shares its second with an earlier one.
    pub(super) fn is_only_a_name(&self) -> bool {
        age(&self.text).is_some_and(|(time, _)| time != self.text)
    }

    /// Whether it looks like a name or a time that Gramme prints for a state, whose clock may have been wrong.
    fn may_be_printed(&self) -> bool {
        age(&self.text).is_some() || self.has_milliseconds()
    }

    pub(super) fn has_milliseconds(&self) -> bool {
        self.text.contains('.')
    }

    /// Formats a time as `2026-11-22 09:00:00.250 CET (+01:00)`.
    pub(super) fn show(&self, ms: u64) -> String {
        let shown = self.zoned(ms).strftime("%F %T%.3f %Z (%:z)").to_string();
        shown.replace("UTC (+00:00)", "UTC")
    }

    fn zoned(&self, ms: u64) -> ZonedDateTime {
        Timestamp::from_millisecond(ms as i64).unwrap_or(Timestamp::MAX).to_zoned_datetime(self.zone.clone())
    }
}

/// A machine on which nobody has chosen a zone is in UTC.
fn now() -> Result<ZonedDateTime, String> {
    let zone = match (TimeZone::try_system(), std::env::var_os("TZ")) {
        (Ok(zone), _) => zone,
        (_, Some(name)) => {
            return Err(format!("TZ is {name:?}, which is not a time zone such as Europe/Berlin"));
        }
        _ if std::fs::symlink_metadata(SYSTEM_ZONE).is_ok() => {
            return Err(format!("{SYSTEM_ZONE} is not a time zone: set TZ to one, such as Europe/Berlin"));
        }
        _ => TimeZone::UTC,
    };
    Ok(Timestamp::now().to_zoned_datetime(zone))
}

/// Parses a date and time with an offset, `UTC`, or a zone in brackets, or as [`UserTime::show`] writes it.
fn parse_absolute(text: &str) -> Option<Timestamp> {
    if let Some((local, offset)) = text.strip_suffix(')').and_then(|text| text.rsplit_once(" (")) {
        return format!("{}{offset}", local.rsplit_once(' ')?.0).parse().ok();
    }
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

/// Parses a date, a date and time, or a time of today, yesterday or `day`.
fn parse_local(text: &str, today: Date, day: Date) -> Option<DateTime> {
    let (day, clock) = match text.split_once(' ') {
        Some(("today", clock)) => (today, clock),
        Some(("yesterday", clock)) => (today.yesterday().ok()?, clock),
        _ if text.contains('-') && !text.contains(['[', '+']) => return text.parse().ok(),
        _ => (day, text),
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
pub(super) const CLOCK_SKEW_MS: u64 = 60_000;
const SYSTEM_ZONE: &str = "/etc/localtime";
const TIME_ADVICE: &str =
    "write a time such as \"10 minutes ago\", 14:05, \"2026-11-22 14:05\" or 2026-11-22T13:05:00Z";
const AMBIGUOUS: &str =
    "the clocks were changed then, so that time came twice or never: add an offset, such as +01:00";

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> ZonedDateTime {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        "2026-11-22T13:30:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(zone)
    }

    fn parse(text: &str) -> Result<String, String> {
        UserTime::parse_at(text, &now(), now().date()).map(|time| time.show(time.ms))
    }

    #[test]
    fn all_ways_to_write_a_time_mean_the_same() {
        for text in [
            "2026-11-22T13:00:00Z",
            "2026-11-22 13:00:00.000z",
            "2026-11-22 13:00 UTC",
            "2026-11-22 08:00:00 -0500",
            "2026-11-22T14:00:00+01:00",
            "20261122T130000Z",
            "20261122T130000Z-2",
            "2026-11-22 14:00:00 CET (+01:00)",
            "2026-11-22 10:00:00.000 -03 (-03:00)",
            " 2026-11-22  14:00 ",
            "2026-11-22T14:00:00",
            "14:00",
            "Today 14:00:00",
            "30 minutes ago",
            "30m ago",
        ] {
            assert_eq!(parse(text).as_deref(), Ok("2026-11-22 14:00:00.000 CET (+01:00)"), "{text}");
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
    fn a_window_ends_on_the_day_of_its_beginning_and_after_it() {
        let minutes =
            |text| Window::parse_at(text, &now()).map(|window| (window.to.ms - window.from.ms) / 60_000);
        for text in [
            "14:05..14:20",
            "yesterday 14:05 .. 14:20",
            "15 minutes ago..now",
            "2026-11-22T13:05:00.000Z..14:20",
        ] {
            assert_eq!(minutes(text), Ok(15), "{text}");
        }
        assert!(["14:20..14:05", "14:05", "14:05.."].map(minutes).iter().all(Result::is_err));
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
