//! Computes request latencies between two polls of a node. Nodes report cumulative histograms, so the difference of two covers the requests
//! in between. The dashboard's `latency.js` does the same.

use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Request counts by histogram bucket, keyed by the bucket's upper bound in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    /// Parses the (bound, count) pairs from a node's status. Returns `None` if the node reports none.
    pub(crate) fn read(pairs: &Json) -> Option<Histogram> {
        let pairs = pairs.as_array()?.iter();
        Some(Histogram(pairs.filter_map(|pair| Some((pair[0].as_u64()?, pair[1].as_u64()?))).collect()))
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
    use serde_json::json;

    fn histogram(pairs: Json) -> Histogram {
        Histogram::read(&pairs).unwrap_or_default()
    }

    #[test]
    fn quantiles_are_those_of_what_was_counted_between_two_looks() {
        let earlier = histogram(json!([[100, 1000], [9000, 50]]));
        let delta = histogram(json!([[100, 1090], [400, 9], [9000, 51]])).since(&earlier);
        assert_eq!(delta, histogram(json!([[100, 90], [400, 9], [9000, 1]])));
        assert_eq!([0.5, 0.99, 0.999].map(|q| delta.quantile_us(q)), [Some(100), Some(400), Some(9000)]);
        let mut both = delta.clone();
        both.merge(&histogram(json!([[400, 900]])));
        assert_eq!((both.total(), both.quantile_us(0.5)), (1000, Some(400)));
    }

    #[test]
    fn without_requests_there_is_no_quantile() {
        let counted = histogram(json!([[100, 7]]));
        assert_eq!(counted.since(&counted).quantile_us(0.99), None);
        assert_eq!(Histogram::read(&Json::Null), None);
    }
}
