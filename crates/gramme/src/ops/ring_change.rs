//! Describes a ring change in words, based on what the nodes report (`/v1/cluster/layout`, `/v1/cluster/transfers`).

use crate::cluster::layout_label;
use crate::ops::status::word;
use crate::support::output::counted;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// Describes the change in progress, given one node's layout and all nodes' transfers. Returns `None` if the ring is not changing.
pub(crate) fn describe_change(layout: &Json, transfers: &[Json]) -> Option<String> {
    Some(change_parts(layout, transfers)?.join(", "))
}

/// Like [`describe_change`], but in parts: the layouts, the partitions transferred so far (if any must move), and the rest.
pub(crate) fn change_parts(layout: &Json, transfers: &[Json]) -> Option<Vec<String>> {
    if layout["changing"] != true {
        return None;
    }
    // If the node knows of a new layout but has not started moving to it, show that layout.
    let to = if layout["target"] == layout["reads"] { &layout["head"] } else { &layout["target"] };
    let mut parts = vec![if layout["reads"] == *to {
        format!("reads go by layout {} here", layout_label(to))
    } else {
        format!("layout {} -> {}", layout_label(&layout["reads"]), layout_label(to))
    }];
    let (received, total) = partitions(transfers);
    if total > 0 {
        parts.push(format!("{received} of {} there", counted(total, "partition is", "partitions are")));
    }
    let silent = silent_sources(transfers);
    let awaited = names(&layout["awaited"]);
    if !silent.is_empty() {
        let does = if silent.len() == 1 { "does" } else { "do" };
        parts.push(format!("waiting for {}, which {does} not answer", silent.join(", ")));
    } else if !awaited.is_empty() {
        parts.push(format!("waiting for {}", awaited.join(", ")));
    }
    let paused: Vec<String> =
        transfers.iter().filter(|node| node["paused"] == true).map(|node| word(&node["name"])).collect();
    if !paused.is_empty() {
        parts.push(format!("paused at {}", paused.join(", ")));
    }
    let waiting = layout["waiting"].as_u64().unwrap_or(0);
    if waiting > 0 {
        parts.push(format!("{} in line", counted(waiting, "layout waits", "layouts wait")));
    }
    Some(parts)
}

/// Returns the nodes that do not respond although others still have to fetch data from them. The change is really waiting for these, not
/// for the fetching nodes.
fn silent_sources(transfers: &[Json]) -> Vec<String> {
    let responding: BTreeSet<&str> = transfers
        .iter()
        .filter(|node| node["error"].is_null())
        .filter_map(|node| node["name"].as_str())
        .collect();
    let sources = transfers.iter().filter(|node| coming(node) > 0).flat_map(|node| names(&node["from"]));
    let silent: BTreeSet<String> = sources.filter(|name| !responding.contains(name.as_str())).collect();
    silent.into_iter().collect()
}

/// Returns suggestions for what the operator may want to do about the ring.
pub(crate) fn remarks(layout: &Json) -> Vec<String> {
    let list = |name: &str| layout[name].as_array().map_or(&[][..], Vec::as_slice);
    let staged: BTreeSet<&str> = list("staged").iter().filter_map(|change| change["node"].as_str()).collect();
    let is_staged = |node: &&Json| node["node"].as_str().is_some_and(|id| staged.contains(id));
    let mut remarks: Vec<String> = list("asking")
        .iter()
        .filter(|node| !is_staged(node))
        .map(|node| format!("{0} asks to join: gramme cluster join {0}", word(&node["name"])))
        .collect();
    if !staged.is_empty() {
        let summary = counted(list("staged").len() as u64, "change is staged", "changes are staged");
        remarks.push(format!("{summary}: gramme cluster plan"));
    }
    let leaving = names(&layout["leaving"]);
    if !leaving.is_empty() {
        remarks.push(format!("still handing over what they have: {}", leaving.join(", ")));
    }
    remarks.extend(non_member_notice(layout));
    remarks
}

/// Returns a message if the node that reported this layout is not a member.
pub(crate) fn non_member_notice(layout: &Json) -> Option<String> {
    let name = word(&layout["name"]);
    if layout["is_gone"] == true {
        return Some(format!("{name} was removed and has handed over all it had: it may be stopped"));
    }
    (layout["is_member"] == false).then(|| format!("{name} was asked, and is no member: it serves nobody"))
}

/// Returns how many partitions have arrived at their new homes, and how many must move in total, over all nodes.
pub(crate) fn partitions(transfers: &[Json]) -> (u64, u64) {
    let received: u64 = transfers.iter().map(arrived).sum();
    (received, received + transfers.iter().map(coming).sum::<u64>())
}

/// Returns how many of its incoming partitions a node has received.
pub(crate) fn arrived(transfers: &Json) -> u64 {
    transfers["arrived"].as_u64().unwrap_or(0)
}

/// Returns how many partitions a node still has to receive.
pub(crate) fn coming(transfers: &Json) -> u64 {
    // The overview has a count of these partitions, while a single node's response lists them.
    let counted = transfers["coming"].as_u64();
    counted.unwrap_or_else(|| transfers["incoming"].as_array().map_or(0, |incoming| incoming.len() as u64))
}

pub(crate) fn names(nodes: &Json) -> Vec<String> {
    nodes.as_array().into_iter().flatten().map(|node| word(&node["name"])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn layout(reads: u64, target: u64, head: u64) -> Json {
        let number = |version: u64| json!({ "version": version, "lineage": 0 });
        json!({
            "name": "n1", "reads": number(reads), "target": number(target), "head": number(head), "waiting": 0,
            "changing": reads != head, "awaited": [{ "node": "03", "name": "n3" }], "staged": [], "asking": [],
            "leaving": [], "is_gone": false, "contradiction": null,
        })
    }

    #[test]
    fn a_change_is_told_by_what_is_there_and_who_is_awaited() {
        let node = |name: &str, arrived: u64, pending: usize, paused: bool| json!({ "name": name, "arrived": arrived, "incoming": vec![0; pending], "paused": paused });
        let transfers = [node("n3", 7, 40, false), node("n4", 30, 8, true)];
        assert_eq!(
            describe_change(&layout(4, 5, 5), &transfers).as_deref(),
            Some("layout 4 -> 5, 37 of 85 partitions are there, waiting for n3, paused at n4")
        );
        let mut queued = layout(4, 4, 6);
        queued["waiting"] = 2.into();
        assert_eq!(
            describe_change(&queued, &[]).as_deref(),
            Some("layout 4 -> 6, waiting for n3, 2 layouts wait in line")
        );
        assert_eq!(describe_change(&layout(5, 5, 5), &transfers), None);
        let mut awaits = layout(5, 5, 5);
        awaits["changing"] = true.into();
        assert_eq!(
            describe_change(&awaits, &[]).as_deref(),
            Some("reads go by layout 5 here, waiting for n3")
        );
    }

    #[test]
    fn a_dead_node_from_which_a_new_one_fetches_is_named_instead_of_the_new_one() {
        let from = json!([{ "name": "n1", "partitions": 167 }, { "name": "n2", "partitions": 3 }]);
        let filling = json!({ "name": "n3", "arrived": 25, "incoming": vec![0; 167], "from": from });
        let others = json!({ "name": "n2", "arrived": 0, "incoming": [], "from": [] });
        let dead = json!({ "name": "n1", "error": "connection refused" });
        for transfers in [vec![filling.clone(), others.clone()], vec![dead, filling, others]] {
            let description = describe_change(&layout(4, 5, 5), &transfers).unwrap_or_default();
            assert!(description.ends_with("waiting for n1, which does not answer"), "{description}");
        }
    }

    #[test]
    fn a_node_that_asks_to_join_is_named_with_what_to_do_until_it_is_staged() {
        let mut layout = layout(5, 5, 5);
        layout["asking"] = json!([{ "node": "04", "name": "n4" }, { "node": "05", "name": "n5" }]);
        layout["staged"] = json!([{ "node": "05", "name": "n5", "what": "joins" }]);
        layout["leaving"] = json!([{ "node": "09", "name": "n9" }]);
        layout["is_member"] = false.into();
        assert_eq!(
            remarks(&layout),
            [
                "n4 asks to join: gramme cluster join n4",
                "1 change is staged: gramme cluster plan",
                "still handing over what they have: n9",
                "n1 was asked, and is no member: it serves nobody",
            ]
        );
    }
}
