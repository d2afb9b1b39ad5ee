//! The newest restore point in `gramme status`.

use gramme_api::overview::Overview;
use gramme_text::figures::span;

/// Returns `None` unless a follower has reported one.
pub(super) fn render(overview: &Overview) -> Option<String> {
    let points = overview.nodes.iter().filter_map(|node| node.status.as_ref()?.restore_point);
    let newest = points.min_by_key(|point| point.age_ms)?;
    let (age, interval) = (span(newest.age_ms / 1000), span(newest.interval_ms / 1000));
    Some(format!("the newest restore point is {age} old, and one is due every {interval}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    fn line(ages_ms: &[u64]) -> Option<String> {
        let node =
            |age_ms| json!({ "says": { "restore_point": { "age_ms": age_ms, "interval_ms": 10_000 } } });
        render(&fixture(&json!({ "nodes": Vec::from_iter(ages_ms.iter().map(node)) })))
    }

    #[test]
    fn the_newest_report_counts() {
        assert_eq!(line(&[]), None);
        assert_eq!(
            line(&[50_000, 4_000]).unwrap(),
            "the newest restore point is 4 s old, and one is due every 10 s"
        );
    }
}
