//! Compares an overview with the previous one, to get each node's rates and latencies in between, and how long a node has been silent.
//!
//! Invariant: this module sends no requests and reads no clock. The interval between two reports of a node is the difference of its
//! uptimes. Arrival times would be wrong, because a node caches its response for a second, and another client may have requested it first.

use super::latency::Histogram;
use gramme_api::overview::{NodeOverview, Overview};
use gramme_api::status::Status;
use std::time::Duration;

/// An overview, and the data derived from it.
#[derive(Clone, Debug)]
pub(super) struct View {
    /// The node's response, as described in docs/http-operators.md.
    pub(super) overview: Overview,
    /// When the response arrived, relative to the first request.
    pub(super) at: Duration,
    pub(super) rows: Vec<Row>,
}

/// One node of an overview.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) name: String,
    /// When the node last responded, or `None` if it has not since the first request.
    pub(super) heard: Option<Duration>,
    /// Whether this overview has a report from the node.
    pub(super) is_responding: bool,
    /// The node's gets and puts since its previous report. `None` if it has reported only once, or is silent.
    pub(super) rates: Option<[Rate; 2]>,
    counters: Option<Counters>,
}

/// The rate and the latencies of one kind of request.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Rate {
    pub(super) per_s: f64,
    pub(super) latency: Histogram,
}

/// A node's cumulative counters since it started.
#[derive(Clone, Debug)]
struct Counters {
    uptime_ms: u64,
    latency: [Histogram; 2],
}

impl View {
    /// Returns the view of an overview that arrived at time `at`.
    pub(super) fn next(before: Option<&View>, overview: Overview, at: Duration) -> View {
        let rows = overview.nodes.iter().map(|node| {
            let name = &*node.name;
            let earlier = before.and_then(|view| view.rows.iter().find(|row| row.name == name));
            row(name, earlier, node.status.as_ref(), at)
        });
        View { rows: rows.collect(), overview, at }
    }

    /// Returns the nodes of the overview, in the order of the rows.
    pub(super) fn nodes(&self) -> &[NodeOverview] {
        &self.overview.nodes
    }

    /// Returns the total gets and puts of all nodes, or `None` if no node has rates.
    pub(super) fn totals(&self) -> Option<[Rate; 2]> {
        let mut node_rates = self.rows.iter().filter_map(|row| row.rates.as_ref());
        let mut totals = node_rates.next()?.clone();
        for rates in node_rates {
            for (sum, rate) in totals.iter_mut().zip(rates) {
                sum.per_s += rate.per_s;
                sum.latency.merge(&rate.latency);
            }
        }
        Some(totals)
    }
}

impl Row {
    /// Returns how long the node has been silent at `now`, or `None` if it responds. The flag is true if the node was already silent at the
    /// first request, so that the real time may be longer.
    pub(super) fn silent_for(&self, now: Duration) -> Option<(Duration, bool)> {
        (!self.is_responding)
            .then(|| (now.saturating_sub(self.heard.unwrap_or_default()), self.heard.is_none()))
    }
}

fn row(name: &str, before: Option<&Row>, status: Option<&Status>, at: Duration) -> Row {
    let name = name.to_string();
    let Some(now) = status.map(Counters::new) else {
        let (heard, counters) = before.map_or((None, None), |row| (row.heard, row.counters.clone()));
        return Row { name, heard, is_responding: false, rates: None, counters };
    };
    let earlier = before.and_then(|row| row.counters.as_ref());
    if let (Some(row), Some(earlier)) = (before, earlier)
        && row.is_responding
        && now.uptime_ms < earlier.uptime_ms + INTERVAL_MS_MIN
        && now.uptime_ms + STALE_MS_MAX > earlier.uptime_ms
    {
        return Row { heard: Some(at), ..row.clone() };
    }
    let rates = earlier.map(|earlier| now.rates(earlier));
    Row { name, heard: Some(at), is_responding: true, rates, counters: Some(now) }
}

impl Counters {
    fn new(status: &Status) -> Counters {
        let latency = [Histogram::new(&status.latency.get), Histogram::new(&status.latency.put)];
        Counters { uptime_ms: status.node.uptime_ms, latency }
    }

    fn rates(&self, earlier: &Counters) -> [Rate; 2] {
        // A node that has restarted counts from zero again.
        let restarted = self.uptime_ms < earlier.uptime_ms;
        let since_ms = if restarted { self.uptime_ms } else { self.uptime_ms - earlier.uptime_ms };
        let rate = |operation: usize| {
            let latency = &self.latency[operation];
            let latency =
                if restarted { latency.clone() } else { latency.since(&earlier.latency[operation]) };
            Rate { per_s: latency.total() as f64 * 1000.0 / since_ms.max(INTERVAL_MS_MIN) as f64, latency }
        };
        [rate(0), rate(1)]
    }
}

/// If a node's uptime has grown by less than this since its last report, its row keeps its current rates.
const INTERVAL_MS_MIN: u64 = 200;
/// How far an uptime may go backwards without a restart: the queried node may pass on an older report from another node.
const STALE_MS_MAX: u64 = 3000;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::{Value as Json, json};

    fn node_status(uptime_ms: u64, gets: Json, puts: Json) -> Json {
        json!({ "node": { "uptime_ms": uptime_ms }, "latency": { "get": gets, "put": puts } })
    }

    fn poll(before: Option<&View>, at_s: u64, statuses: &[Json]) -> View {
        let node = |(index, status): (usize, &Json)| json!({ "name": format!("n{index}"), "says": status });
        let nodes: Vec<Json> = statuses.iter().enumerate().map(node).collect();
        View::next(before, fixture(&json!({ "nodes": nodes })), Duration::from_secs(at_s))
    }

    fn per_s(view: &View, node: usize) -> Option<[f64; 2]> {
        view.rows[node].rates.as_ref().map(|rates| [rates[0].per_s, rates[1].per_s])
    }

    #[test]
    fn two_answers_of_a_node_make_its_rates_by_its_own_clock() {
        let first = poll(
            None,
            0,
            &[
                node_status(60_000, json!([[100, 500]]), json!([])),
                node_status(9_000, json!([]), json!([[800, 40]])),
            ],
        );
        assert!(first.totals().is_none(), "one answer says what was before, not what is");
        // Two seconds passed for the nodes, although five passed here.
        let second = poll(
            Some(&first),
            5,
            &[
                node_status(62_000, json!([[100, 590], [400, 10]]), json!([])),
                node_status(11_000, json!([]), json!([[800, 44]])),
            ],
        );
        assert_eq!((per_s(&second, 0), per_s(&second, 1)), (Some([50.0, 0.0]), Some([0.0, 2.0])));
        let [gets, puts] = second.totals().unwrap_or_default();
        assert_eq!(
            (gets.per_s, gets.latency.quantile_us(0.5), gets.latency.quantile_us(0.99)),
            (50.0, Some(100), Some(400))
        );
        assert_eq!((puts.per_s, puts.latency.quantile_us(0.999)), (2.0, Some(800)));
    }

    #[test]
    fn an_answer_that_is_given_again_or_a_little_older_changes_nothing() {
        let first = poll(None, 0, &[node_status(60_000, json!([[100, 100]]), json!([]))]);
        let second = poll(Some(&first), 1, &[node_status(61_000, json!([[100, 110]]), json!([]))]);
        let again = poll(Some(&second), 2, &[node_status(61_000, json!([[100, 110]]), json!([]))]);
        assert_eq!(per_s(&again, 0), Some([10.0, 0.0]));
        let older = poll(Some(&again), 3, &[node_status(60_400, json!([[100, 104]]), json!([]))]);
        assert_eq!(per_s(&older, 0), Some([10.0, 0.0]));
        let later = poll(Some(&older), 4, &[node_status(63_000, json!([[100, 150]]), json!([]))]);
        assert_eq!(per_s(&later, 0), Some([20.0, 0.0]), "from what was told last");
    }

    #[test]
    fn a_node_that_falls_silent_keeps_its_row_and_counts_from_zero_when_it_is_back() {
        let first = poll(None, 0, &[node_status(60_000, json!([[100, 100]]), json!([])), Json::Null]);
        let second = poll(Some(&first), 3, &[Json::Null, Json::Null]);
        let third = poll(Some(&second), 5, &[Json::Null, node_status(4_000, json!([]), json!([]))]);
        let silent = |view: &View, node: usize, at_s| {
            view.rows[node]
                .silent_for(Duration::from_secs(at_s))
                .map(|(time, longer)| (time.as_secs(), longer))
        };
        assert_eq!(silent(&first, 0, 0), None);
        assert_eq!((silent(&second, 0, 4), silent(&third, 0, 7)), (Some((4, false)), Some((7, false))));
        assert_eq!((silent(&second, 1, 3), silent(&third, 1, 9)), (Some((3, true)), None));
        assert_eq!((per_s(&third, 0), per_s(&third, 1)), (None, None));
        let back = poll(Some(&third), 7, &[node_status(2_000, json!([[100, 30]]), json!([])), Json::Null]);
        assert_eq!(per_s(&back, 0), Some([15.0, 0.0]), "30 gets in the two seconds since its start");
    }
}
