//! Describes a ring change in words, based on what the nodes report (`/v1/cluster/layout`, `/v1/cluster/transfers`).

use crate::api::Responses;
use crate::natural;
use crate::output::counted;
use gramme_api::layout::{LayoutNumber, Layouts};
use gramme_api::transfers::{TransferSummary, Transfers};
use gramme_client::Client;
use std::collections::BTreeSet;

/// Fetches the transfers of all nodes that respond.
pub async fn fetch_transfers(client: &Client) -> Vec<TransferSummary> {
    Responses::parse(client.transfers().await).nodes.into_iter().map(Transfers::summary).collect()
}

/// Describes the change in progress, given one node's layout and the transfers of the nodes that responded. Returns `None` if the ring is
/// not changing.
pub fn describe_change(layout: &Layouts, transfers: &[TransferSummary]) -> Option<String> {
    Some(change_parts(layout, transfers)?.join(", "))
}

/// Like [`describe_change`], but returns separate parts: first the layouts, then the partitions transferred so far (if any must move), then
/// anything else.
pub fn change_parts(layout: &Layouts, transfers: &[TransferSummary]) -> Option<Vec<String>> {
    if !layout.changing {
        return None;
    }
    // If the node knows of a new layout but has not started moving to it, show that layout.
    let to = if layout.target == layout.reads { &layout.head } else { &layout.target };
    let mut parts = vec![if layout.reads == *to {
        format!("reads use layout {} here", to.number)
    } else {
        format!("layout {} -> {}", layout.reads.number, to.number)
    }];
    let (received, total) = partitions(transfers);
    if total > 0 {
        parts.push(format!("{received} of {} received", counted(total, "partition", "partitions")));
    }
    let silent = silent_sources(transfers);
    if !silent.is_empty() {
        let does = if silent.len() == 1 { "does" } else { "do" };
        parts.push(format!("waiting for {}, which {does} not respond", join(silent)));
    } else if !layout.awaited.is_empty() {
        parts.push(format!("waiting for {}", join(layout.awaited.iter().map(|node| &node.name))));
    }
    let paused = join(transfers.iter().filter(|node| node.paused).map(|node| &node.name));
    if !paused.is_empty() {
        parts.push(format!("paused at {paused}"));
    }
    if layout.waiting > 0 {
        parts.push(format!("{} queued", counted(layout.waiting, "layout", "layouts")));
    }
    Some(parts)
}

/// Returns the unresponsive nodes that others still have to fetch data from. These are what really blocks the change, not the nodes that
/// are fetching.
fn silent_sources(transfers: &[TransferSummary]) -> BTreeSet<&String> {
    let sources = transfers.iter().filter(|node| node.incoming > 0).flat_map(|node| &node.from);
    sources
        .map(|source| &source.name)
        .filter(|name| transfers.iter().all(|node| node.name != **name))
        .collect()
}

/// Returns suggestions for what the operator may want to do about the ring.
pub fn remarks(layout: &Layouts) -> Vec<String> {
    let mut remarks: Vec<String> = natural::sorted(layout.unstaged_joins(), |node| &node.name)
        .into_iter()
        .map(|node| format!("{0} asks to join: gramme cluster join {0}", node.name))
        .collect();
    if !layout.staged.is_empty() {
        let summary = counted(layout.staged.len() as u64, "change is staged", "changes are staged");
        remarks.push(format!("{summary}: gramme cluster plan"));
    }
    if !layout.leaving.is_empty() {
        remarks.push(format!(
            "still handing over their data: {}",
            natural::joined(layout.leaving.iter().map(|node| &node.name))
        ));
    }
    remarks.extend(non_member_notice(layout));
    remarks
}

/// Returns a message if the node that reported this layout is not a member.
pub fn non_member_notice(layout: &Layouts) -> Option<String> {
    let name = &layout.name;
    if layout.is_gone {
        return Some(format!("{name} was removed and has handed over all its data: it may be stopped"));
    }
    (!layout.is_member).then(|| format!("{name} was queried, but is not a member and serves no clients"))
}

/// Returns how many partitions have arrived at their new homes, and how many must move in total, over all nodes.
pub fn partitions(transfers: &[TransferSummary]) -> (u64, u64) {
    let received: u64 = transfers.iter().map(|node| node.arrived).sum();
    (received, received + transfers.iter().map(|node| node.incoming).sum::<u64>())
}

fn join<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// Returns whether all responding members read from layout `last` or a later one, and are not waiting for any node. If no member
/// responds, it is enough that a removed node has handed over everything.
pub fn is_done(layouts: &[Layouts], last: LayoutNumber) -> bool {
    let is_settled =
        |layout: &Layouts| !layout.changing && layout.waiting == 0 && layout.reads.number >= last;
    let mut members = layouts.iter().filter(|layout| layout.is_member).peekable();
    match members.peek() {
        Some(_) => members.all(is_settled),
        None => layouts.iter().any(|layout| layout.is_gone),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::json;

    fn layout(reads: u64, target: u64, head: u64) -> Layouts {
        let number = |version: u64| json!({ "version": version, "lineage": 0 });
        fixture(&json!({
            "name": "n1", "reads": number(reads), "target": number(target), "head": number(head), "waiting": 0,
            "changing": reads != head, "awaited": [{ "node": "03", "name": "n3" }], "staged": [], "asking": [],
            "leaving": [], "is_gone": false, "contradiction": null,
        }))
    }

    #[test]
    fn a_change_is_told_by_what_is_there_and_who_is_awaited() {
        let node = |name: &str, arrived: u64, pending: u64, paused: bool| TransferSummary {
            name: name.to_owned(),
            arrived,
            incoming: pending,
            paused,
            ..Default::default()
        };
        let transfers = [node("n3", 7, 40, false), node("n4", 30, 8, true)];
        assert_eq!(
            describe_change(&layout(4, 5, 5), &transfers).as_deref(),
            Some("layout 4 -> 5, 37 of 85 partitions received, waiting for n3, paused at n4")
        );
        let mut queued = layout(4, 4, 6);
        queued.waiting = 2;
        assert_eq!(
            describe_change(&queued, &[]).as_deref(),
            Some("layout 4 -> 6, waiting for n3, 2 layouts queued")
        );
        assert_eq!(describe_change(&layout(5, 5, 5), &transfers), None);
        let mut awaits = layout(5, 5, 5);
        awaits.changing = true;
        assert_eq!(describe_change(&awaits, &[]).as_deref(), Some("reads use layout 5 here, waiting for n3"));
    }

    #[test]
    fn a_dead_node_from_which_a_new_one_fetches_is_named_instead_of_the_new_one() {
        let from = json!([{ "name": "n1", "partitions": 167 }, { "name": "n2", "partitions": 3 }]);
        let filling = json!({ "name": "n3", "arrived": 25, "coming": 167, "from": from });
        let transfers = [fixture(&filling), fixture(&json!({ "name": "n2" }))];
        let description = describe_change(&layout(4, 5, 5), &transfers).unwrap_or_default();
        assert!(description.ends_with("waiting for n1, which does not respond"), "{description}");
    }

    #[test]
    fn a_node_that_asks_to_join_is_named_with_what_to_do_until_it_is_staged() {
        let mut layout = layout(5, 5, 5);
        layout.joining = fixture(&json!([{ "node": "04", "name": "n4" }, { "node": "05", "name": "n5" }]));
        layout.staged = fixture(&json!([{ "node": "05", "name": "n5", "what": "joins" }]));
        layout.leaving = fixture(&json!([{ "node": "09", "name": "n9" }]));

        assert_eq!(
            remarks(&layout),
            [
                "n4 asks to join: gramme cluster join n4",
                "1 change is staged: gramme cluster plan",
                "still handing over their data: n9",
                "n1 was queried, but is not a member and serves no clients",
            ]
        );
    }
}
