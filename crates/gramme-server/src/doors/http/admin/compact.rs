//! The compact forms of the status and the overview. A full status describes every member, so a full overview grows with the square of the
//! cluster. A compact one grows linearly.
//!
//! Clients and other nodes ask for them with `Prefer: return=minimal` (RFC 7240).

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Response, header};
use gramme_api::overview::Overview;
use gramme_api::status::{Health, Member, Status};
use std::collections::{BTreeMap, BTreeSet};

/// The form in which a client wants a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Full,
    Compact,
}

impl Form {
    pub(super) fn preferred(headers: &HeaderMap) -> Form {
        let values = headers.get_all(PREFER).iter().filter_map(|value| value.to_str().ok());
        let mut preferences = values.flat_map(|value| value.split([',', ';']));
        if preferences.any(|preference| preference.trim().eq_ignore_ascii_case(MINIMAL)) {
            Form::Compact
        } else {
            Form::Full
        }
    }

    /// Adds the header that asks for this form.
    pub(super) fn request(self, headers: &mut HeaderMap) {
        if self == Form::Compact {
            headers.insert(PREFER, HeaderValue::from_static(MINIMAL));
        }
    }
}

/// Tells caches that the response depends on the preferred form.
pub(super) fn varies(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().append(header::VARY, HeaderValue::from_static(PREFER));
    response
}

fn is_impaired(member: &Member) -> bool {
    member.health != Health::Up || member.relayed_by.is_some()
}

/// Drops the members that are up and reached directly, and those that carry none of this node's requests.
pub(super) fn status(status: &mut Status) {
    status.members.retain(is_impaired);
    status.load.carries.retain(|_, requests| *requests > 0);
}

/// Replaces the nodes' counts of what each member carries with one sum for each member. Of each node's view of its peers, keeps only what
/// the overview does not show otherwise: peers that it does not see as up, although they respond.
pub(super) fn overview(overview: &mut Overview) {
    let mut carried: BTreeMap<String, f64> = BTreeMap::new();
    let mut responding = BTreeSet::new();
    for status in overview.nodes.iter().filter_map(|node| node.status.as_ref()) {
        responding.insert(status.node.id.clone());
        // Use a window of at least one second, or a node that has just started would report a misleading rate.
        let seconds = (status.load.window_ms as f64 / 1000.0).max(1.0);
        for (name, requests) in &status.load.carries {
            *carried.entry(name.clone()).or_default() += *requests as f64 / seconds;
        }
    }
    for node in &mut overview.nodes {
        node.carries_per_s = Some(carried.get(&node.name).copied().unwrap_or(0.0));
        node.status.iter_mut().for_each(|status| trim(status, &responding));
    }
}

fn trim(status: &mut Status, responding: &BTreeSet<String>) {
    status.members.retain(|peer| is_impaired(peer) && responding.contains(&peer.id));
    status.members.sort_by_key(|peer| peer.health != Health::Down);
    status.members.truncate(PEERS_MAX);
    status.load.carries.clear();
}

const PREFER: &str = "prefer";
const MINIMAL: &str = "return=minimal";
/// How many peers each node lists in a compact overview. In a network partition, it would otherwise list the whole other side.
const PEERS_MAX: usize = 16;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Returns the compact overview of nodes that sent their full status. The last node is down, and `sees_down` says which others a node
    /// cannot reach.
    fn compacted(nodes: usize, sees_down: fn(usize, usize) -> bool) -> Value {
        let name = |node: usize| format!("n{node:03}");
        let node = |node: usize| {
            let health = |peer| if peer == nodes - 1 || sees_down(node, peer) { "down" } else { "up" };
            let member = |peer| json!({ "id": name(peer), "name": name(peer), "health": health(peer) });
            let carries: BTreeMap<String, u64> = (0..nodes).map(|peer| (name(peer), 6)).collect();
            let status = json!({
                "node": { "id": name(node) },
                "members": (0..nodes).map(member).collect::<Value>(),
                "load": { "carries": carries, "window_ms": 2000 },
            });
            json!({ "name": name(node), "says": (node < nodes - 1).then_some(status) })
        };
        let mut all =
            serde_json::from_value(json!({ "nodes": (0..nodes).map(node).collect::<Value>() })).unwrap();
        overview(&mut all);
        json!(all)
    }

    #[test]
    fn a_compact_overview_keeps_broken_links_and_sums_the_load() {
        let overview = compacted(4, |node, peer| (node, peer) == (0, 1));
        let says = |node: usize| &overview["nodes"][node]["says"];
        assert_eq!(says(0)["members"].as_array().unwrap().len(), 1);
        assert_eq!(says(0)["members"][0]["name"], "n001");
        assert_eq!((&says(1)["members"], &says(1)["load"]["carries"]), (&json!([]), &json!({})));
        assert_eq!(overview["nodes"][3]["carries_per_s"], 9.0);
    }

    #[test]
    fn a_compact_overview_grows_linearly_even_in_a_network_partition() {
        let per_node = |nodes| compacted(nodes, |node, peer| node % 2 != peer % 2).to_string().len() / nodes;
        let (small, large) = (per_node(40), per_node(120));
        assert!(large < small + small / 10, "{small} and {large} bytes for each node");
    }

    #[test]
    fn the_preference_is_found_among_others() {
        let form = |value| {
            Form::preferred(&HeaderMap::from_iter([(
                PREFER.parse().unwrap(),
                HeaderValue::from_static(value),
            )]))
        };
        assert_eq!(form("wait=5, Return=minimal"), Form::Compact);
        assert_eq!(form("return=representation"), Form::Full);
        assert_eq!(Form::preferred(&HeaderMap::new()), Form::Full);
    }
}
