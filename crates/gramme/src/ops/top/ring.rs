//! Describes a ring change that is in progress, or is waiting for a node or an operator, based on the overview's `change` field.

use crate::ops::ring_change::{change_parts, partitions, remarks};
use crate::ops::status::word;
use crate::support::output::counted;
use gramme_server::figures::bytes;
use serde_json::{Value as Json, json};

/// Returns pairs of a label and a sentence. Empty if nothing is changing and no node is asking to join.
pub(super) fn sentences(change: &Json) -> Vec<(&'static str, String)> {
    let layout = &change["layout"];
    if !layout.is_object() {
        return Vec::new();
    }
    let in_progress = change_parts(layout, transfers(change)).map(|parts| with_bar(parts, change));
    let handing = handing_over(change).filter(|_| in_progress.is_none());
    in_progress.into_iter().chain(handing).chain(remarks(layout)).map(|sentence| ("ring", sentence)).collect()
}

/// Joins the parts, with a progress bar after the layouts, and the rate after the partition count.
fn with_bar(mut parts: Vec<String>, change: &Json) -> String {
    let (received, total) = partitions(transfers(change));
    if total == 0 {
        return parts.join(", ");
    }
    let per_s: u64 = transfers(change).iter().filter_map(|node| node["bytes_per_s"].as_u64()).sum();
    if per_s > 0 {
        parts.insert(2, format!("{}/s", bytes(per_s)));
    }
    let full = (received * BAR_WIDTH / total) as usize;
    let bar = format!("[{}{}]", "#".repeat(full), ".".repeat(BAR_WIDTH as usize - full));
    format!("{} {bar} {}", parts[0], parts[1..].join(", "))
}

/// Lists the former homes that still have data after all nodes have switched their reads to the new layout.
fn handing_over(change: &Json) -> Option<String> {
    let busy =
        transfers(change).iter().filter(|node| node["handing_over"].as_u64().is_some_and(|count| count > 0));
    let describe = |node: &Json| {
        let partitions = node["handing_over"].as_u64().unwrap_or(0);
        format!("{} {}", word(&node["name"]), counted(partitions, "partition", "partitions"))
    };
    let busy: Vec<String> = busy.map(describe).collect();
    (!busy.is_empty()).then(|| format!("former homes hand over: {}", busy.join(", ")))
}

/// Returns the ring change as JSON, or `null` if the queried node reports nothing.
pub(super) fn json(change: &Json) -> Json {
    let layout = &change["layout"];
    if !layout.is_object() {
        return Json::Null;
    }
    let (received, total) = partitions(transfers(change));
    json!({
        "changing": layout["changing"],
        "reads": layout["reads"],
        "target": layout["target"],
        "awaited": layout["awaited"],
        "waiting": layout["waiting"],
        "partitions_there": received,
        "partitions": total,
        "problems": change["problems"],
    })
}

fn transfers(change: &Json) -> &[Json] {
    change["transfers"].as_array().map_or(&[], Vec::as_slice)
}

const BAR_WIDTH: u64 = 12;

#[cfg(test)]
mod tests {
    use super::*;

    fn change(changing: bool, transfers: Json) -> Json {
        let number = |version: u64| json!({ "version": version, "lineage": 0 });
        let to = if changing { 5 } else { 4 };
        json!({
            "layout": {
                "changing": changing, "reads": number(4), "target": number(to), "head": number(to), "waiting": 0,
                "awaited": [], "staged": [], "leaving": [], "asking": [{ "node": "07", "name": "n7" }],
            },
            "transfers": transfers, "problems": [],
        })
    }

    #[test]
    fn a_change_is_shown_with_a_bar_and_a_node_that_asks_to_join_with_what_to_do() {
        let node = json!({ "name": "n4", "arrived": 3, "coming": 3, "handing_over": 0, "bytes_per_s": 0 });
        let actual = sentences(&change(true, json!([node, { "name": "n5", "error": "no answer" }])));
        let expected = [
            ("ring", "layout 4 -> 5 [######......] 3 of 6 partitions are there".to_string()),
            ("ring", "n7 asks to join: gramme cluster join n7".to_string()),
        ];
        assert_eq!(actual, expected);
        assert_eq!(sentences(&change(true, json!([])))[0].1, "layout 4 -> 5");
    }

    #[test]
    fn what_former_homes_keep_is_told_until_it_is_gone() {
        let node = |count: u64| json!([{ "name": "n1", "arrived": 0, "coming": 0, "handing_over": count }]);
        assert_eq!(sentences(&change(false, node(3)))[0].1, "former homes hand over: n1 3 partitions");
        assert_eq!(sentences(&change(false, node(0))).len(), 1);
        assert_eq!((sentences(&Json::Null), json(&Json::Null)), (Vec::new(), Json::Null));
    }
}
