//! Reports a follower whose restore points are late. That does not change the verdict.

use super::problems::problem;
use gramme_api::overview::Overview;
use gramme_text::figures::span;

/// The problem goes to the node that knows of the newest point.
pub(super) fn add(overview: &mut Overview) {
    let points =
        overview.nodes.iter_mut().filter_map(|node| Some((node.status.as_ref()?.restore_point?, node)));
    let Some((newest, node)) = points.min_by_key(|(point, _)| point.age_ms) else { return };
    if newest.age_ms / LATE_INTERVALS > newest.interval_ms {
        let (age, interval) = (span(newest.age_ms / 1000), span(newest.interval_ms / 1000));
        node.problems.push(problem(
            format!("the backup follower is late: its newest restore point is {age} old, and one is due every {interval}"),
            "read the log of `gramme backup follow`",
        ));
    }
}

/// The alert uses the same number.
const LATE_INTERVALS: u64 = 3;

#[cfg(test)]
mod tests {
    use super::super::fixture;
    use super::*;
    use serde_json::json;

    #[test]
    fn a_follower_is_late_only_if_its_newest_point_is() {
        let problems = |ages_ms: [u64; 2]| {
            let node =
                |age_ms| json!({ "says": { "restore_point": { "age_ms": age_ms, "interval_ms": 10_000 } } });
            let mut overview: Overview = fixture(json!({ "nodes": ages_ms.map(node) }));
            add(&mut overview);
            Vec::from_iter(overview.nodes.iter().map(|node| node.problems.len()))
        };
        assert_eq!(problems([50_000, 4_000]), [0, 0]);
        assert_eq!(problems([50_000, 31_000]), [0, 1]);
    }
}
