//! Measures the clock skew between nodes. A node may read its clock at any time between request and response, so a reading is uncertain by
//! half the round trip.

use super::Verdict;
use gramme_api::status::Status;
use gramme_cli::api::parse;
use gramme_client::Client;
use gramme_core::limits::CLOCK_AHEAD_MS_MAX;
use std::collections::BTreeMap;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// One node's clock, compared with the clock of this machine.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Reading {
    /// How far the node's clock is ahead, in milliseconds; negative if it is behind.
    pub(super) ahead_ms: f64,
    /// The maximum error of `ahead_ms`, in either direction.
    pub(super) uncertain_ms: f64,
}

impl Reading {
    /// Compares a node's `time_ms` with our clock, which read `sent_ms` when the request was sent. The response arrived `round_trip_ms`
    /// later. Nodes truncate to milliseconds, so half a millisecond is added to both the time and the uncertainty.
    fn new(time_ms: u64, sent_ms: f64, round_trip_ms: f64) -> Reading {
        let half = round_trip_ms / 2.0;
        Reading { ahead_ms: time_ms as f64 + 0.5 - (sent_ms + half), uncertain_ms: half + 0.5 }
    }
}

/// Returns a node's name and the clock reading from the fastest of a few requests, or `None` if it does not respond.
pub(super) async fn read(client: &Client, node: &str) -> Option<(String, Reading)> {
    let mut best: Option<(String, Reading)> = None;
    for _ in 0..SAMPLES {
        let (sent_ms, sent) = (wall_ms(), Instant::now());
        let Ok(status) = client.compact_status_of(node).await else { break };
        let round_trip_ms = sent.elapsed().as_secs_f64() * 1000.0;
        let Ok(status) = parse::<Status>(&status) else { break };
        let Some(time_ms) = status.machine.time_ms else { break };
        let reading = Reading::new(time_ms, sent_ms, round_trip_ms);
        if best.as_ref().is_none_or(|(_, best)| reading.uncertain_ms < best.uncertain_ms) {
            best = Some((status.node.name, reading));
        }
    }
    best
}

/// Evaluates the skew between the two clocks that are furthest apart.
pub(super) fn judge(readings: &BTreeMap<String, Reading>) -> (Verdict, String) {
    let order = |a: &(&String, &Reading), b: &(&String, &Reading)| a.1.ahead_ms.total_cmp(&b.1.ahead_ms);
    let (Some(slowest), Some(fastest)) = (readings.iter().min_by(order), readings.iter().max_by(order))
    else {
        return (Verdict::Warn, "no node reported its time: restart them with this version".to_string());
    };
    let skew_ms = fastest.1.ahead_ms - slowest.1.ahead_ms;
    let uncertain_ms =
        if readings.len() == 1 { 0.0 } else { fastest.1.uncertain_ms + slowest.1.uncertain_ms };
    let at_least_ms = skew_ms - uncertain_ms;
    let description = format!("{} is {} ms ahead of {}", fastest.0, skew_ms.round(), slowest.0);
    let because = "`lww` buckets and expiry depend on the clocks";
    if at_least_ms > CLOCK_AHEAD_MS_MAX as f64 {
        (
            Verdict::Bad,
            format!(
                "{description}, more than the maximum clock skew: run a time service (chrony, ntpd) on both"
            ),
        )
    } else if at_least_ms > SKEW_MS {
        (
            Verdict::Warn,
            format!("{description}: run a time service (chrony, ntpd) on both, because {because}"),
        )
    } else if readings.len() == 1 {
        (Verdict::Ok, "only one node responded: there is nothing to compare its clock with".to_string())
    } else {
        let within_ms = (skew_ms + uncertain_ms).ceil();
        (Verdict::Ok, format!("the clocks of {} nodes agree within {within_ms} ms", readings.len()))
    }
}

fn wall_ms() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |span| span.as_secs_f64() * 1000.0)
}

/// The largest acceptable skew. A time service keeps clocks within a few milliseconds, so more than this means that none is running.
const SKEW_MS: f64 = 100.0;
/// Requests per node. Only the fastest counts; the first is slower because it opens the connection.
const SAMPLES: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(readings: &[(&str, f64, f64)]) -> (Verdict, String) {
        let reading = |&(node, ahead_ms, uncertain_ms): &(&str, f64, f64)| {
            (node.to_string(), Reading { ahead_ms, uncertain_ms })
        };
        judge(&readings.iter().map(reading).collect())
    }

    #[test]
    fn a_clock_is_read_in_the_middle_of_the_way_there_and_back() {
        let reading = Reading::new(10_250, 10_000.0, 20.0);
        assert_eq!(reading, Reading { ahead_ms: 240.5, uncertain_ms: 10.5 });
    }

    #[test]
    fn clocks_are_apart_only_as_far_as_the_round_trip_does_not_explain_it() {
        for (readings, verdict, expected) in [
            (
                &[("n0", -1.0, 1.0), ("n1", 2.0, 1.0)][..],
                Verdict::Ok,
                "the clocks of 2 nodes agree within 5 ms",
            ),
            (
                &[("n0", 0.0, 1.0), ("n1", 200.0, 1.0)],
                Verdict::Warn,
                "n1 is 200 ms ahead of n0: run a time service",
            ),
            (&[("n0", 0.0, 1.0), ("n1", 200.0, 150.0)], Verdict::Ok, "agree within 351 ms"),
            (
                &[("n0", 0.0, 1.0), ("n1", -900.0, 1.0), ("n2", 30.0, 1.0)],
                Verdict::Bad,
                "n2 is 930 ms ahead of n1, more than the maximum clock skew",
            ),
            (&[("n0", -5000.0, 1.0)], Verdict::Ok, "nothing to compare"),
            (&[], Verdict::Warn, "no node reported its time"),
        ] {
            let (judged, message) = judged(readings);
            assert!(judged == verdict && message.contains(expected), "{judged:?} {message}");
        }
    }
}
