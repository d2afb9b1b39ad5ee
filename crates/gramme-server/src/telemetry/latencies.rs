//! A histogram of durations, for the status and the metrics.

use gramme_api::traffic::Histogram;
use std::time::Duration;

/// Counts durations with an error of at most 7 %. It takes 3 KiB once it is used.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latencies {
    /// The microseconds minus one. So each of its ranges includes its upper bound, as those of Prometheus do.
    counts: Option<Box<hdrhistogram::Histogram<u64>>>,
    sum_us: u64,
}

impl Latencies {
    pub(crate) fn add(&mut self, took: Duration) {
        let us = took.as_micros() as u64;
        self.sum_us += us;
        self.counts().saturating_record(us.saturating_sub(1));
    }

    pub(crate) fn merge(&mut self, other: &Latencies) {
        if let Some(counts) = &other.counts {
            self.counts().add(&**counts).expect("all have the same bounds");
            self.sum_us += other.sum_us;
        }
    }

    fn counts(&mut self) -> &mut hdrhistogram::Histogram<u64> {
        let new = || Box::new(hdrhistogram::Histogram::new_with_max(US_MAX - 1, 1).expect("valid bounds"));
        self.counts.get_or_insert_with(new)
    }

    pub(crate) fn len(&self) -> u64 {
        self.counts.as_ref().map_or(0, |counts| counts.len())
    }

    pub(crate) fn sum_us(&self) -> u64 {
        self.sum_us
    }

    /// Returns the ranges that are not empty, each with its upper bound in microseconds. The bounds double every four ranges.
    pub(crate) fn ranges(&self) -> Histogram {
        let mut ranges = Histogram::new();
        for recorded in self.counts.iter().flat_map(|counts| counts.iter_recorded()) {
            let us = (recorded.value_iterated_to() + 1).max(US_MIN);
            let (bound, count) = (us.next_multiple_of(1 << (us.ilog2() - 2)), recorded.count_at_value());
            match ranges.last_mut() {
                Some((last, sum)) if *last == bound => *sum += count,
                _ => ranges.push((bound, count)),
            }
        }
        ranges
    }
}

const US_MIN: u64 = 32;
/// Above 30 seconds, the longest that an operation may take.
const US_MAX: u64 = 1 << 25;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_within_a_quarter() {
        let bound = |us| {
            let mut latencies = Latencies::default();
            latencies.add(Duration::from_micros(us));
            latencies.ranges()[0].0
        };
        for us in [0, 1, 32, 33, 100, 999, 12_345, 1_000_000, 30_000_000] {
            assert!((us..=us.max(US_MIN) * 5 / 4).contains(&bound(us)), "{us} in {}", bound(us));
        }
        assert_eq!([64, 1024, 3_600_000_000].map(bound), [64, 1024, US_MAX]);
    }
}
