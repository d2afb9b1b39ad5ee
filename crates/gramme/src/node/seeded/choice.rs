//! Decides from the replies of the other nodes which id a node takes.

use gramme_api::layout::Layouts;
use gramme_core::{Member, NodeId};
use std::collections::BTreeSet;

pub(super) enum Reply {
    Running(Box<Layouts>),
    /// It has no data, and asks around too.
    Waiting,
    /// It is opening its store, or does not accept the token.
    Refused(String),
    Silent,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Take(NodeId),
    /// Draw a new id, and ask to join.
    Join,
    /// With the reason.
    Wait(String),
}

/// `replies` are by peer address. A node that `has_data` was set up in another way before, and has not stored its id.
pub(super) fn choose(name: &str, founders: &[Member], replies: &[(String, Reply)], has_data: bool) -> Choice {
    let founder = founders.iter().find(|founder| founder.name == name);
    let Some(ring) = newest_ring(replies) else {
        return match (founder, replies.iter().find_map(may_have_data)) {
            (Some(founder), None) => Choice::Take(founder.id),
            (Some(founder), Some(_)) if has_data => Choice::Take(founder.id),
            (_, Some(reason)) => Choice::Wait(format!("a cluster may exist already: {reason}")),
            (None, None) => Choice::Wait("the founders have not started the cluster yet".to_owned()),
        };
    };
    // A member comes before a node of the same name that is leaving.
    let mut known = ring
        .progress
        .iter()
        .map(|member| &member.address)
        .filter(|node| !ring.leaving.iter().any(|leaving| leaving.node == node.node))
        .chain(&ring.leaving);
    match known.find(|node| node.name == name).and_then(|node| node.node.parse().ok()) {
        Some(id) => match earlier_founder(name, founders, replies)
            .filter(|_| founder.is_some() && ring.head.number.version > 1 && !has_data)
        {
            Some(earlier) => {
                Choice::Wait(format!("{earlier} has lost its data too, and must learn the ring first"))
            }
            None => Choice::Take(id),
        },
        // A founder is missing from the progress until it has run.
        None => founder
            .filter(|_| ring.head.number.version == 1)
            .map_or(Choice::Join, |founder| Choice::Take(founder.id)),
    }
}

/// Whether the members no longer wait for anything from this node.
pub(super) fn is_removal_confirmed(id: &str, replies: &[(String, Reply)]) -> bool {
    newest_ring(replies).is_some_and(|ring| {
        ring.progress.iter().map(|member| &member.address).chain(&ring.leaving).all(|node| node.node != id)
    })
}

/// Returns the members of the living cluster, if one has replied.
pub(super) fn members(replies: &[(String, Reply)]) -> Option<BTreeSet<NodeId>> {
    Some(
        newest_ring(replies)?.progress.iter().filter_map(|member| member.address.node.parse().ok()).collect(),
    )
}

fn newest_ring(replies: &[(String, Reply)]) -> Option<&Layouts> {
    let rings = replies.iter().filter_map(|(_, reply)| match reply {
        Reply::Running(ring) if ring.is_member => Some(&**ring),
        _ => None,
    });
    rings.max_by_key(|ring| (ring.head.number, ring.progress.len()))
}

/// Says why a node that is no running member may yet have data.
fn may_have_data((address, reply): &(String, Reply)) -> Option<String> {
    match reply {
        Reply::Waiting => None,
        Reply::Running(ring) if ring.head.number.version == 1 => None,
        Reply::Running(_) => Some(format!("{address} knows of one")),
        Reply::Refused(problem) => Some(format!("{address} says: {problem}")),
        Reply::Silent => Some(format!("{address} does not respond")),
    }
}

/// Empty founders begin with the first layout, in which they would be a whole cluster among themselves. So they start in turn.
fn earlier_founder<'f>(name: &str, founders: &'f [Member], replies: &[(String, Reply)]) -> Option<&'f str> {
    let lacks_ring = |founder: &&Member| {
        // A cluster that has adopted the chart has longer addresses than its cluster file.
        let is_its =
            |address: &str| address == founder.address || address.split('.').next() == Some(&founder.name);
        replies.iter().filter(|(address, _)| is_its(address)).any(|(_, reply)| match reply {
            Reply::Running(ring) => ring.head.number.version == 1,
            Reply::Waiting | Reply::Refused(_) => true,
            Reply::Silent => false,
        })
    };
    founders
        .iter()
        .filter(|founder| *founder.name < *name)
        .filter(lacks_ring)
        .map(|founder| &*founder.name)
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Reply::{Silent, Waiting};
    use gramme_cli::api::fixture;
    use serde_json::json;

    /// A member's reply. Node `number` is named `p<number>`, and has that id.
    fn ring(version: u64, members: &[u64], leaving: &[u64]) -> Reply {
        let nodes = |numbers: &[u64]| {
            Vec::from_iter(
                numbers.iter().map(|n| json!({ "node": NodeId(*n).to_string(), "name": format!("p{n}") })),
            )
        };
        let ring = json!({ "is_member": true, "head": { "version": version }, "progress": nodes(members), "leaving": nodes(leaving) });
        Reply::Running(Box::new(fixture(&ring)))
    }

    fn by_address<const N: usize>(replies: [Reply; N]) -> Vec<(String, Reply)> {
        (1..).map(|number| format!("p{number}:7402")).zip(replies).collect()
    }

    /// Returns what each node would do without data.
    fn choices<const N: usize>(replies: [Reply; N]) -> String {
        let founder = |n| Member {
            id: NodeId(n),
            name: format!("p{n}"),
            address: format!("p{n}:7402"),
            http: String::new(),
            zone: String::new(),
            weight: 1,
        };
        let replies = by_address(replies);
        let choice = |number| match choose(&format!("p{number}"), &[1, 2, 3].map(founder), &replies, false) {
            Choice::Take(id) => id.0.to_string(),
            Choice::Join => "join".to_owned(),
            Choice::Wait(_) => "wait".to_owned(),
        };
        Vec::from_iter((1..=N).map(choice)).join(" ")
    }

    #[test]
    fn a_cluster_is_founded_only_if_no_node_may_have_data() {
        assert_eq!(choices([Waiting, Waiting, Waiting, Waiting]), "1 2 3 wait");
        assert_eq!(choices([ring(1, &[1], &[]), Waiting, Waiting, Waiting]), "1 2 3 join");
        assert_eq!(choices([Waiting, Waiting, Silent]), "wait wait wait");
        assert_eq!(
            choices([Waiting, Waiting, Waiting, Reply::Refused("opening".to_owned())]),
            "wait wait wait wait"
        );
    }

    #[test]
    fn empty_founders_return_to_a_grown_cluster_in_turn() {
        let grown = || ring(3, &[1, 2, 3, 4], &[]);
        assert_eq!(choices([Waiting, Waiting, Waiting, grown()]), "1 wait wait 4");
        assert_eq!(choices([ring(1, &[1], &[]), Waiting, Waiting, grown()]), "1 wait wait 4");
        assert_eq!(choices([grown(), Waiting, Waiting, grown()]), "1 2 wait 4");
        assert_eq!(choices([Silent, Waiting, grown(), grown()]), "1 2 wait 4");
    }

    #[test]
    fn a_node_keeps_its_id_until_it_has_handed_over_its_data() {
        let (leaving, gone) = (|| ring(5, &[1, 2, 3], &[4]), || ring(5, &[1, 2, 3], &[]));
        assert_eq!(choices([leaving(), ring(3, &[1, 2, 3, 4], &[]), Silent, Waiting]), "1 2 3 4");
        assert_eq!(choices([gone(), ring(3, &[1, 2, 3, 4], &[]), Silent, Waiting]), "1 2 3 join");
        let is_confirmed = |reply| is_removal_confirmed(&NodeId(4).to_string(), &by_address([reply]));
        assert_eq!([leaving(), Silent, gone()].map(is_confirmed), [false, false, true]);
    }
}
