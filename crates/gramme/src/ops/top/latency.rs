//! Computes request latencies between two polls of a node. Nodes report cumulative histograms, so the difference of two covers the requests
//! in between. The dashboard's `latency.js` does the same.

use std::collections::BTreeMap;

/// Request counts by histogram bucket, keyed by the bucket's upper bound in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    /// Takes the (bound, count) pairs of a node's status.
    pub(crate) fn new(pairs: &[(u64, u64)]) -> Histogram {
        Histogram(pairs.iter().copied().collect())
    }

    /// Returns the requests that were counted since `earlier`.
    pub(crate) fn since(&self, earlier: &Histogram) -> Histogram {
        let delta = self
            .0
            .iter()
            .map(|(bound, count)| (*bound, count.saturating_sub(earlier.0.get(bound).copied().unwrap_or(0))));
        Histogram(delta.filter(|(_, count)| *count > 0).collect())
    }

    pub(crate) fn merge(&mut self, other: &Histogram) {
        for (bound, count) in &other.0 {
            *self.0.entry(*bound).or_default() += count;
        }
    }

    /// Returns the total number of requests.
    pub(crate) fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the upper bound of the bucket that contains this quantile, in microseconds, or `None` if the histogram is empty.
    pub(crate) fn quantile_us(&self, quantile: f64) -> Option<u64> {
        let mut rank = (self.total() as f64 * quantile).ceil() as u64;
        self.0.iter().find_map(|(bound, count)| {
            rank = rank.saturating_sub(*count);
            (rank == 0).then_some(*bound)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_what_was_counted_between_two_looks() {
        let earlier = Histogram::new(&[(100, 1000), (9000, 50)]);
        let delta = Histogram::new(&[(100, 1090), (400, 9), (9000, 51)]).since(&earlier);
        assert_eq!(delta, Histogram::new(&[(100, 90), (400, 9), (9000, 1)]));
        assert_eq!([0.5, 0.99, 0.999].map(|q| delta.quantile_us(q)), [Some(100), Some(400), Some(9000)]);
        let mut both = delta.clone();
        both.merge(&Histogram::new(&[(400, 900)]));
        assert_eq!((both.total(), both.quantile_us(0.5)), (1000, Some(400)));
    }

    #[test]
    fn without_requests_there_is_no_quantile() {
        let counted = Histogram::new(&[(100, 7)]);
        assert_eq!(counted.since(&counted).quantile_us(0.99), None);
    }
}
