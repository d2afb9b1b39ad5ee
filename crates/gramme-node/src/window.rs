//! A sliding window of the last minute's request latencies, as a sequence of five-second histograms, called parts. Requests are recorded in
//! the newest part, and the oldest is dropped at each rotation. So a percentile of the last 60 s (the paper, 6.5) costs one increment per
//! request, plus a sum of the histograms when it is read.

use hdrhistogram::Histogram;
use std::collections::VecDeque;
use std::time::Duration;

/// The last minute's request latencies. The owner calls [`Window::rotate`] every [`PART`].
pub(crate) struct Window {
    /// Completed parts, newest first.
    parts: VecDeque<Histogram<u32>>,
    newest: Histogram<u32>,
}

impl Default for Window {
    fn default() -> Window {
        Window { parts: VecDeque::new(), newest: new_histogram() }
    }
}

impl Window {
    /// Records one request's latency.
    pub(crate) fn record(&mut self, latency: Duration) {
        self.newest.saturating_record(micros(latency));
    }

    /// Completes the newest part, and drops the one that is a minute old.
    pub(crate) fn rotate(&mut self) {
        let mut fresh = if self.parts.len() < PARTS {
            new_histogram()
        } else {
            self.parts.pop_back().unwrap_or_else(new_histogram)
        };
        fresh.reset();
        self.parts.push_front(std::mem::replace(&mut self.newest, fresh));
    }

    /// The 99th percentile over all completed parts, in microseconds; 0 if nothing was measured.
    pub(crate) fn p99_us(&self) -> u64 {
        let mut all = new_histogram();
        for part in &self.parts {
            // This cannot fail, because all histograms have the same bounds.
            let _ = all.add(part);
        }
        p99(&all)
    }

    /// The requests per second in the last completed part.
    pub(crate) fn newest_rate(&self) -> u64 {
        self.parts.front().map_or(0, |part| part.len() / PART.as_secs())
    }

    /// The 99th percentile of the last completed part, in microseconds; 0 if nothing was measured in it.
    pub(crate) fn newest_p99_us(&self) -> u64 {
        self.parts.front().map_or(0, p99)
    }
}

/// Returns an empty latency histogram.
pub(crate) fn new_histogram() -> Histogram<u32> {
    Histogram::new_with_bounds(1, US_MAX, 2).expect("the bounds are in order")
}

/// Converts a latency to microseconds, clamped to the histograms' range.
pub(crate) fn micros(latency: Duration) -> u64 {
    u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).clamp(1, US_MAX)
}

fn p99(histogram: &Histogram<u32>) -> u64 {
    if histogram.is_empty() { 0 } else { histogram.value_at_quantile(0.99) }
}

pub(crate) const PART: Duration = Duration::from_secs(5);
/// How many completed parts are kept: one minute's worth.
const PARTS: usize = 12;
const US_MAX: u64 = 30_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_time_is_seen_for_a_minute_and_then_forgotten() {
        let mut window = Window::default();
        assert_eq!(window.p99_us(), 0);
        window.record(Duration::from_millis(700));
        window.rotate();
        assert!(window.newest_p99_us() >= 700_000);
        for part in 0..PARTS {
            assert!(window.p99_us() >= 700_000, "after {part} parts");
            window.record(Duration::from_millis(1));
            window.rotate();
        }
        assert!(window.p99_us() < 2_000, "{}", window.p99_us());
    }
}
