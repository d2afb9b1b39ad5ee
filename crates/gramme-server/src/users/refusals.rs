//! Logs refused clients and what they attempted. Each reason is limited to a few lines per second, so that a retrying client cannot flood
//! the log.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Why a client was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalReason {
    /// The token is missing or wrong.
    Unauthenticated,
    /// The user lacks a permission.
    Forbidden,
}

#[derive(Debug, Default)]
pub(crate) struct Refusals([Mutex<RateWindow>; 2]);

#[derive(Debug, Default)]
struct RateWindow {
    since: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl Refusals {
    /// Logs a refusal, unless there have been many in this second.
    pub(crate) fn log(&self, kind: RefusalReason, who: &str, from: impl Display, what: impl Display) {
        let Some(untold) = self.should_log(kind, Instant::now()) else { return };
        let reason = match kind {
            RefusalReason::Unauthenticated => "a client was refused: it presented no valid token",
            RefusalReason::Forbidden => "a client was refused: the user lacks the permission",
        };
        if untold > 0 {
            tracing::warn!(who, %from, %what, untold, "{reason}; {untold} earlier ones were not logged");
        } else {
            tracing::warn!(who, %from, %what, "{reason}");
        }
    }

    /// Returns how many refusals were suppressed since the last logged one, or `None` to suppress this one too.
    fn should_log(&self, kind: RefusalReason, now: Instant) -> Option<u64> {
        let mut window = self.0[kind as usize].lock().unwrap_or_else(PoisonError::into_inner);
        if window.since.is_none_or(|since| now.saturating_duration_since(since) >= SECOND) {
            (window.since, window.logged) = (Some(now), 0);
        }
        if window.logged >= LINES_PER_SECOND {
            window.suppressed += 1;
            return None;
        }
        window.logged += 1;
        Some(std::mem::take(&mut window.suppressed))
    }
}

const SECOND: Duration = Duration::from_secs(1);
const LINES_PER_SECOND: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_and_not_written_line_by_line() {
        let (refusals, now) = (Refusals::default(), Instant::now());
        let logged =
            (0..10).filter(|_| refusals.should_log(RefusalReason::Unauthenticated, now).is_some()).count();
        assert_eq!(logged, LINES_PER_SECOND as usize);
        assert_eq!(
            refusals.should_log(RefusalReason::Forbidden, now),
            Some(0),
            "another reason has lines of its own"
        );
        assert_eq!(refusals.should_log(RefusalReason::Unauthenticated, now + SECOND), Some(7));
    }
}
