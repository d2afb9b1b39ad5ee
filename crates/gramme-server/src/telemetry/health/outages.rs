//! Groups the nodes that are down, so that a zone of ten nodes is reported as one problem and not as ten.

use super::problems::problem;
use super::{Member, State};
use gramme_api::overview::Outage;
use std::collections::{BTreeMap, BTreeSet};

fn outage(zone: Option<&str>, nodes: &[&str]) -> Outage {
    let count = nodes.len();
    let (subject, state, first_step) = match zone {
        Some(zone) => {
            (format!("zone {zone}"), format!("all its {count} nodes are down"), "check its power and network")
        }
        None => (
            format!("{count} nodes"),
            format!("{} are down", nodes.join(", ")),
            "check what they have in common",
        ),
    };
    let what = format!("{state}; the other nodes keep tombstones until they are back");
    let remedy = format!(
        "{first_step}, and start the nodes again: they catch up by themselves; replace machines that are gone for good (gramme cluster replace)"
    );
    let nodes = nodes.iter().map(ToString::to_string).collect();
    Outage { subject, zone: zone.map(str::to_owned), nodes, problem: problem(what, remedy) }
}

/// Returns an outage for each multi-node zone that is entirely down, and one more for the remaining down nodes if there are many. Omits
/// nodes that are `leaving`, which need different advice.
pub(super) fn find(members: &[Member<'_>], leaving: &BTreeSet<&str>) -> Vec<Outage> {
    let mut zones: BTreeMap<&str, Vec<&Member<'_>>> = BTreeMap::new();
    for member in members.iter().filter(|member| !leaving.contains(member.name)) {
        zones.entry(&member.described.zone).or_default().push(member);
    }
    let (mut outages, mut scattered) = (Vec::new(), Vec::new());
    for (zone, members) in zones {
        let down = members.iter().filter(|member| member.state == State::Down);
        let nodes: Vec<&str> = down.map(|member| member.name).collect();
        if nodes.len() == members.len() && nodes.len() > 1 {
            outages.push(outage(Some(zone), &nodes));
        } else {
            scattered.extend(nodes);
        }
    }
    if scattered.len() > LISTED_ONE_BY_ONE_MAX {
        scattered.sort_unstable();
        outages.push(outage(None, &scattered));
    }
    outages
}

const LISTED_ONE_BY_ONE_MAX: usize = 2;
