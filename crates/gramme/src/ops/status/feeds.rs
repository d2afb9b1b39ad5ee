//! The change feeds in `gramme status`.

use gramme_api::overview::Overview;
use gramme_cli::output::{grouped, lines_hiding, table};

/// Returns a table of the feeds that are being read, or `None` if there are none.
pub(super) fn render(overview: &Overview) -> Option<String> {
    let statuses = overview.nodes.iter().filter_map(|node| Some((&node.name, node.status.as_ref()?)));
    let feeds = statuses.flat_map(|(node, status)| status.feeds.iter().map(move |feed| (feed, node)));
    let mut feeds = Vec::from_iter(feeds.filter(|(feed, _)| feed.consumers > 0));
    feeds.first()?;
    feeds.sort_by_key(|(feed, _)| &feed.bucket);
    let mut rows = table(["FEED", "NODE", "CONSUMERS", "LAG", "RESETS"]);
    for (feed, node) in feeds {
        let lag = format!("{} s", grouped(feed.lag_ms.div_ceil(1000)));
        rows.add_row([feed.bucket.clone(), node.clone(), grouped(feed.consumers), lag, grouped(feed.resets)]);
    }
    Some(lines_hiding(&rows, &["RESETS"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn only_feeds_that_are_being_read_get_a_line() {
        let feeds =
            json!([{ "bucket": "carts", "consumers": 2, "lag_ms": 4200, "resets": 1 }, { "bucket": "idle" }]);
        let overview = fixture(&json!({ "nodes": [{ "name": "n1", "says": { "feeds": feeds } }] }));
        let text = render(&overview).unwrap();
        assert_eq!(Vec::from_iter(text.split_whitespace().skip(5)), ["carts", "n1", "2", "5", "s", "1"]);
    }
}
