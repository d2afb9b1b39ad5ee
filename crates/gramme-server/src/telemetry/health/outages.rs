//! Groups the nodes that are down, so that a zone of ten nodes is reported as one problem and not as ten.

use super::{Member, State};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

/// Several nodes that are down together.
pub(super) struct Outage<'a> {
    /// The zone, if these are all of its nodes.
    pub(super) zone: Option<&'a str>,
    pub(super) nodes: Vec<&'a str>,
}

impl Outage<'_> {
    pub(super) fn subject(&self) -> String {
        self.zone.map_or_else(|| format!("{} nodes", self.nodes.len()), |zone| format!("zone {zone}"))
    }

    pub(super) fn json(&self) -> Json {
        let (state, first_step) = match self.zone {
            Some(_) => {
                (format!("all its {} nodes are down", self.nodes.len()), "check its power and network")
            }
            None => (format!("{} are down", self.nodes.join(", ")), "check what they have in common"),
        };
        json!({
            "subject": self.subject(),
            "zone": self.zone,
            "nodes": self.nodes,
            "what": format!("{state}; the other nodes keep tombstones until they are back"),
            "remedy": format!("{first_step}, and start the nodes again: they catch up by themselves; replace machines that are gone for good (gramme cluster replace)"),
        })
    }
}

/// Returns an outage for each multi-node zone that is entirely down, and one more for the remaining down nodes if there are many. Omits
/// nodes that are `leaving`, which need different advice.
pub(super) fn find<'a>(members: &[Member<'a>], leaving: &BTreeSet<&str>) -> Vec<Outage<'a>> {
    let mut zones: BTreeMap<&str, Vec<&Member<'a>>> = BTreeMap::new();
    for member in members.iter().filter(|member| !leaving.contains(member.name)) {
        zones.entry(member.zone()).or_default().push(member);
    }
    let (mut outages, mut scattered) = (Vec::new(), Vec::new());
    for (zone, members) in zones {
        let down = members.iter().filter(|member| member.state == State::Down);
        let nodes: Vec<&str> = down.map(|member| member.name).collect();
        if nodes.len() == members.len() && nodes.len() > 1 {
            outages.push(Outage { zone: Some(zone), nodes });
        } else {
            scattered.extend(nodes);
        }
    }
    if scattered.len() > LISTED_ONE_BY_ONE_MAX {
        scattered.sort_unstable();
        outages.push(Outage { zone: None, nodes: scattered });
    }
    outages
}

const LISTED_ONE_BY_ONE_MAX: usize = 2;
