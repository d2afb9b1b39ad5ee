//! Logs refused clients and what they attempted. Each reason is limited to a few lines per second, so that a retrying client cannot flood
//! the log.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Why a client was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Why {
    /// The token is missing or wrong.
    Unknown,
    /// The user lacks a permission.
    Unentitled,
}

#[derive(Debug, Default)]
pub(crate) struct Refusals([Mutex<Second>; 2]);

#[derive(Debug, Default)]
struct Second {
    since: Option<Instant>,
    told: u32,
    untold: u64,
}

impl Refusals {
    /// Logs a refusal, unless there have been many in this second.
    pub(crate) fn log(&self, why: Why, who: &str, from: impl Display, what: impl Display) {
        let Some(untold) = self.may_tell(why, Instant::now()) else { return };
        let reason = match why {
            Why::Unknown => "a client was refused: it has presented no valid token",
            Why::Unentitled => "a client was refused: the user lacks the right",
        };
        if untold > 0 {
            tracing::warn!(who, %from, %what, untold, "{reason}; {untold} earlier ones were not logged");
        } else {
            tracing::warn!(who, %from, %what, "{reason}");
        }
    }

    /// Returns how many refusals were suppressed since the last logged one, or `None` to suppress this one too.
    fn may_tell(&self, why: Why, now: Instant) -> Option<u64> {
        let mut second = self.0[why as usize].lock().unwrap_or_else(PoisonError::into_inner);
        if second.since.is_none_or(|since| now.saturating_duration_since(since) >= SECOND) {
            (second.since, second.told) = (Some(now), 0);
        }
        if second.told >= LINES_A_SECOND {
            second.untold += 1;
            return None;
        }
        second.told += 1;
        Some(std::mem::take(&mut second.untold))
    }
}

const SECOND: Duration = Duration::from_secs(1);
const LINES_A_SECOND: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_and_not_written_line_by_line() {
        let (refusals, now) = (Refusals::default(), Instant::now());
        let told = (0..10).filter(|_| refusals.may_tell(Why::Unknown, now).is_some()).count();
        assert_eq!(told, LINES_A_SECOND as usize);
        assert_eq!(refusals.may_tell(Why::Unentitled, now), Some(0), "another reason has lines of its own");
        assert_eq!(refusals.may_tell(Why::Unknown, now + SECOND), Some(7));
    }
}
