//! Describes the hottest keys, and the large collections that change often.

use crate::ops::status::load::Load;
use gramme_api::ring::KeyName;
use gramme_api::traffic::BusyCollection;
use gramme_cli::keys::key_name;
use gramme_text::figures::{bytes, counted};

/// Returns a line for each of the hottest keys and busiest collections. Only the first of each kind has a label.
pub(super) fn sentences(load: &Load) -> Vec<(&'static str, String)> {
    let labels = |first| std::iter::once(first).chain(std::iter::repeat("")).take(SHOWN_MAX);
    let hot = load.hot_keys().iter().filter(|(_, rate)| *rate >= 1.0).map(|(key, rate)| {
        format!("{}: about {} a second", short_name(key), counted(rate.round() as u64, "request", "requests"))
    });
    labels("hot keys").zip(hot).chain(labels("busy").zip(load.busy().iter().map(sentence))).collect()
}

fn short_name(key: &KeyName) -> String {
    let mut name = key_name(key);
    if let Some((end, _)) = name.char_indices().nth(NAME_MAX) {
        name.replace_range(end.., "…");
    }
    name
}

fn sentence(collection: &BusyCollection) -> String {
    let (element, elements) = match collection.kind.as_str() {
        "hash" => ("field", "fields"),
        "list" => ("item", "items"),
        "stream" => ("entry", "entries"),
        _ => ("member", "members"),
    };
    format!(
        "{}: {} ({}), {} a second",
        short_name(&collection.key),
        counted(collection.elements, element, elements),
        bytes(collection.bytes),
        counted(collection.changes_per_s.round() as u64, "change", "changes"),
    )
}

const SHOWN_MAX: usize = 3;
/// Longer names are truncated, since a key can have a thousand characters.
const NAME_MAX: usize = 60;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_busiest_are_named_once_each_and_their_keys_give_no_orders_to_the_terminal() {
        let entry = |key: &str, kind: &str, bytes: u64, changes_per_s: f64| json!({ "bucket": "default", "key": key, "type": kind, "elements": 1000, "bytes": bytes, "changes_per_s": changes_per_s });
        let report = [
            json!({ "window_ms": 5, "busy": [entry("jobs", "list", 9 << 10, 1.2), entry("board", "zset", 2 << 20, 900.4)] }),
            json!({ "window_ms": 5, "busy": [entry("board", "zset", 2 << 20, 890.0), entry("\u{1b}[2J", "hash", 1 << 20, 7.0)] }),
            json!({ "window_ms": 5, "busy": [entry(&"k".repeat(99), "set", 1 << 20, 2.0)] }),
            json!({ "window_ms": 5 }),
        ];
        let responses = report.map(|report| ("http://h:0".to_string(), Ok(report)));
        let load =
            Load::from_responses(responses.into()).unwrap_or_else(|failure| panic!("{}", failure.message()));
        let expected = [
            ("busy", "default/board: 1,000 members (2.0 MiB), 900 changes a second".to_string()),
            ("", "default/%1B[2J: 1,000 fields (1.0 MiB), 7 changes a second".to_string()),
            ("", format!("default/{}…: 1,000 members (1.0 MiB), 2 changes a second", "k".repeat(52))),
        ];
        assert_eq!(sentences(&load), expected);
        assert_eq!(load.busy().len(), 4);
    }

    #[test]
    fn the_requests_for_a_hot_key_add_up_over_the_nodes() {
        let key = |key: &str, requests: u64| json!({ "bucket": "default", "key": key, "requests": requests });
        let reports = [
            json!({ "window_ms": 2000, "hot_keys": [key("cart", 900), key("page", 800)] }),
            json!({ "window_ms": 4000, "hot_keys": [key("page", 400)] }),
        ];
        let responses = reports.map(|report| ("http://h:0".to_string(), Ok(report)));
        let load =
            Load::from_responses(responses.into()).unwrap_or_else(|failure| panic!("{}", failure.message()));
        let expected = [
            ("hot keys", "default/page: about 500 requests a second"),
            ("", "default/cart: about 450 requests a second"),
        ];
        assert_eq!(sentences(&load), expected.map(|(label, text)| (label, text.to_owned())));
    }
}
