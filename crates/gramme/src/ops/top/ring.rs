//! Describes a ring change that is in progress, or is waiting for a node or an operator, based on the overview's `change` field.

use gramme_api::overview::Change;
use gramme_api::transfers::TransferSummary;
use gramme_cli::natural;
use gramme_cli::output::counted;
use gramme_cli::ring_change::{change_parts, partitions, remarks};
use gramme_text::figures::bytes;
use serde_json::{Value as Json, json};

/// Returns pairs of a label and a sentence. Empty if nothing is changing and no node is asking to join.
pub(super) fn sentences(change: &Change) -> Vec<(&'static str, String)> {
    let Some(state) = &change.state else { return Vec::new() };
    let (layout, transfers) = (&state.layout, state.reported_transfers());
    let progress = change_parts(layout, &transfers)
        .map(|parts| with_bar(parts, &transfers))
        .or_else(|| handing_over(&transfers));
    progress.into_iter().chain(remarks(layout)).map(|sentence| ("ring", sentence)).collect()
}

/// Joins the parts, with a progress bar after the layouts, and the rate after the partition count.
fn with_bar(mut parts: Vec<String>, transfers: &[TransferSummary]) -> String {
    let (received, total) = partitions(transfers);
    if total == 0 {
        return parts.join(", ");
    }
    let per_s: u64 = transfers.iter().map(|node| node.bytes_per_s).sum();
    if per_s > 0 {
        parts.insert(2, format!("{}/s", bytes(per_s)));
    }
    let full = (received * BAR_WIDTH / total) as usize;
    let bar = format!("[{}{}]", "#".repeat(full), ".".repeat(BAR_WIDTH as usize - full));
    format!("{} {bar} {}", parts[0], parts[1..].join(", "))
}

/// Lists the former homes that still have data after all nodes have switched their reads to the new layout.
fn handing_over(transfers: &[TransferSummary]) -> Option<String> {
    let describe = |node: &TransferSummary| {
        format!("{} {}", node.name, counted(node.outgoing, "partition", "partitions"))
    };
    let busy = natural::sorted(transfers.iter().filter(|node| node.outgoing > 0), |node| &node.name);
    if busy.len() > NAMED_MAX {
        let total: u64 = busy.iter().map(|node| node.outgoing).sum();
        return Some(format!("{} former homes are handing over {total} partitions", busy.len()));
    }
    let busy: Vec<String> = busy.into_iter().map(describe).collect();
    (!busy.is_empty()).then(|| format!("former homes are handing over: {}", busy.join(", ")))
}

/// Returns the ring change as JSON, or `null` if the queried node reports nothing.
pub(super) fn json(change: &Change) -> Json {
    let Some(state) = &change.state else { return Json::Null };
    let layout = &state.layout;
    let (received, total) = partitions(&state.reported_transfers());
    json!({
        "changing": layout.changing,
        "reads": layout.reads,
        "target": layout.target,
        "awaited": layout.awaited,
        "waiting": layout.waiting,
        "partitions_there": received,
        "partitions": total,
        "problems": change.problems,
    })
}

const BAR_WIDTH: u64 = 12;
/// How many former homes are listed by name.
const NAMED_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;

    fn change(changing: bool, transfers: Json) -> Change {
        let number = |version: u64| json!({ "version": version, "lineage": 0 });
        let to = if changing { 5 } else { 4 };
        fixture(&json!({
            "layout": {
                "changing": changing, "reads": number(4), "target": number(to), "head": number(to), "waiting": 0, "is_member": true,
                "awaited": [], "staged": [], "leaving": [], "asking": [{ "node": "07", "name": "n7" }],
            },
            "transfers": transfers, "problems": [],
        }))
    }

    #[test]
    fn a_change_is_shown_with_a_bar_and_a_node_that_asks_to_join_with_what_to_do() {
        let node = json!({ "name": "n4", "arrived": 3, "coming": 3, "handing_over": 0, "bytes_per_s": 0 });
        let actual =
            sentences(&change(true, json!([node, { "node": "05", "name": "n5", "error": "no answer" }])));
        let expected = [
            ("ring", "layout 4 -> 5 [######......] 3 of 6 partitions received".to_string()),
            ("ring", "n7 asks to join: gramme cluster join n7".to_string()),
        ];
        assert_eq!(actual, expected);
        assert_eq!(sentences(&change(true, json!([])))[0].1, "layout 4 -> 5");
    }

    #[test]
    fn what_former_homes_keep_is_told_until_it_is_gone() {
        let node = |count: u64| json!([{ "name": "n1", "arrived": 0, "coming": 0, "handing_over": count }]);
        assert_eq!(sentences(&change(false, node(3)))[0].1, "former homes are handing over: n1 3 partitions");
        assert_eq!(sentences(&change(false, node(0))).len(), 1);
        assert_eq!((sentences(&Change::default()), json(&Change::default())), (Vec::new(), Json::Null));
    }
}
