//! The one-line verdict on the cluster. It depends on the live homes of each partition, not on the number of nodes that are down: a whole
//! zone can be down while every partition keeps its quorum.
//!
//! Invariant: this verdict is critical in only two cases. Either a partition lacks a majority of live homes in a layout that is used for
//! reads, or so many nodes are full that too few remain to accept a write. Failing requests can lower it afterwards.

use super::{Member, State};
use gramme_api::overview::{Level, Outage};
use gramme_api::status::Health;
use gramme_core::{Layout, NodeId, PartitionId};
use gramme_text::figures::counted;
use std::collections::{BTreeMap, BTreeSet};

/// The layouts of the queried node.
#[derive(Clone, Copy)]
pub(crate) struct Layouts<'a> {
    pub(crate) reads: &'a Layout,
    /// The target of the ring change, or the same as `reads` if there is none.
    pub(crate) newest: &'a Layout,
}

/// The zones of the homes that count towards a quorum, for each partition.
struct LiveHomes<'a>(Vec<Vec<&'a str>>);

impl<'a> LiveHomes<'a> {
    fn new(layout: &Layout, live_zones: &BTreeMap<NodeId, &'a str>) -> LiveHomes<'a> {
        let zones = |partition: usize| {
            let homes = layout.homes(PartitionId(partition as u16)).iter();
            homes.filter_map(|home| live_zones.get(home).copied()).collect()
        };
        LiveHomes((0..layout.partitions()).map(zones).collect())
    }

    fn counts(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(Vec::len)
    }

    fn fewest(&self) -> usize {
        self.counts().min().unwrap_or(0)
    }

    fn below(&self, quorum: usize) -> usize {
        self.counts().filter(|&count| count < quorum).count()
    }

    fn keeps_quorum_without(&self, zone: &str, quorum: usize) -> bool {
        self.0.iter().all(|zones| zones.iter().filter(|&&other| other != zone).count() >= quorum)
    }
}

/// Returns the level, and a sentence that says what is down and what may still fail.
pub(super) fn verdict(layouts: Layouts<'_>, members: &[Member<'_>], outages: &[Outage]) -> (Level, String) {
    let (n, live_zones) = (layouts.reads.n(), live_zones(layouts, members));
    let quorum = n / 2 + 1;
    let (reads, newest) =
        (LiveHomes::new(layouts.reads, &live_zones), LiveHomes::new(layouts.newest, &live_zones));
    let up = members.iter().filter(|member| is_up(member)).count();
    let summary = summary(members, outages);

    // Nodes switch to a new layout one at a time, so others may read from it before the queried node does.
    let newest_hash = layouts.newest.hash().to_string();
    let mut statuses = members.iter().filter_map(|member| member.status.as_ref().ok());
    let is_newest_read = statuses.any(|status| status.layout.hash == newest_hash);
    let without_quorum = reads.below(quorum).max(if is_newest_read { newest.below(quorum) } else { 0 });
    if without_quorum > 0 {
        let consequence = if up < quorum {
            "; too few for a quorum: only requests with a lower quorum, such as r=1 and w=1, succeed"
                .to_owned()
        } else if live_zones.len() < quorum {
            ": too few for a quorum, so reads at quorum fail; writes go on".to_owned()
        } else {
            format!(
                "; no quorum of homes in {without_quorum} of {} partitions: reads of their keys may fail or miss recent writes; writes go on",
                layouts.reads.partitions()
            )
        };
        return (Level::Critical, summary + &consequence);
    }

    // A ring change proceeds automatically, so the safety margin must also hold for its target layout.
    let spare = reads.fewest().min(newest.fewest()).saturating_sub(quorum);
    let may_fail =
        |zone: &&str| [&reads, &newest].iter().all(|homes| homes.keeps_quorum_without(zone, quorum));
    let zones: BTreeSet<&str> = live_zones.values().copied().collect();
    let expendable: Vec<&str> = zones.iter().copied().filter(may_fail).collect();
    let absent = members.iter().filter(|member| !member.state.serves()).count();
    let full = members.iter().filter(|member| member.state == State::Full).count();
    let summary = match full {
        0 => summary,
        1 => format!("{summary}; 1 is full"),
        _ => format!("{summary}; {full} are full"),
    };
    if full > 0 && live_zones.len().saturating_sub(full) < quorum {
        return (
            Level::Critical,
            format!("{summary}: writes that need more space may be refused; reads and deletes go on"),
        );
    }
    if full > 0 && absent == 0 {
        return (Level::Degraded, format!("{summary}: the other nodes take the writes that need more space"));
    }
    if absent == 0 {
        let margin = match spare {
            0 if n == quorum => format!("with N={n} no node may fail without failing requests"),
            0 => "until the ring has changed, no node may fail without failing requests".to_owned(),
            _ if expendable.len() == zones.len() && zones.len() < live_zones.len() => {
                format!("any {spare} may fail without failing a request at quorum, and so may a whole zone")
            }
            _ => format!("any {spare} may fail without failing a request at quorum"),
        };
        return (Level::Healthy, format!("{summary}; {margin}"));
    }
    let margin = match (spare, &expendable[..]) {
        (0, [zone]) => format!("requests at quorum go on, but only nodes of zone {zone} may still fail"),
        (0, _) => "requests at quorum go on, but no further node may fail".to_owned(),
        _ => format!("any {spare} more may fail without failing a request at quorum"),
    };
    if members.len() - up < 2 {
        return (Level::Degraded, format!("{summary}; {margin}"));
    }
    let fewest = reads.fewest();
    let at_least = if reads.counts().all(|count| count == fewest) { "" } else { "at least " };
    (Level::Degraded, format!("{summary}; every key has {at_least}{fewest} of {n} homes; {margin}"))
}

/// Returns the members that count towards quorums, with their zones. A member that was declared lost gets no requests, even if it is
/// running.
fn live_zones<'a>(layouts: Layouts<'_>, members: &[Member<'a>]) -> BTreeMap<NodeId, &'a str> {
    let live = members.iter().filter(|member| member.state.serves() || is_only_peer(member));
    let zones: BTreeMap<&str, &str> =
        live.map(|member| (&*member.described.id, &*member.described.zone)).collect();
    let ids = layouts.reads.members().iter().chain(layouts.newest.members()).map(|member| member.id);
    ids.filter(|id| !layouts.newest.lost().contains(id))
        .filter_map(|id| Some((id, *zones.get(id.to_string().as_str())?)))
        .collect()
}

/// Returns whether a member responds as a peer, and so counts towards quorums, although its HTTP port does not respond.
fn is_only_peer(member: &Member<'_>) -> bool {
    member.state == State::NoAnswer && member.described.connected && member.described.health == Health::Up
}

fn is_up(member: &Member<'_>) -> bool {
    member.state.serves() || member.state == State::Unproven || is_only_peer(member)
}

/// Says which zones are down and, unless that accounts for all absent nodes, how many nodes are up.
pub(super) fn summary(members: &[Member<'_>], outages: &[Outage]) -> String {
    let up = members.iter().filter(|member| is_up(member)).count();
    let zones = || outages.iter().filter(|outage| outage.zone.is_some());
    let mut parts = Vec::new();
    let serving = members.iter().filter(|member| member.state.serves()).count();
    let in_zones: usize = zones().map(|outage| outage.nodes.len()).sum();
    if in_zones == 0 || serving + in_zones < members.len() {
        parts.push(format!("{up} of {} up", counted(members.len() as u64, "node", "nodes")));
    }
    let unproven = members.iter().filter(|member| member.state == State::Unproven).count();
    if unproven > 0 {
        parts.push(format!("reads do not count {unproven} of them yet"));
    }
    let only_peers = members.iter().filter(|member| is_only_peer(member)).count();
    if only_peers > 0 {
        parts.push(format!("no answer over HTTP from {only_peers} of them"));
    }
    parts.extend(zones().map(|outage| format!("{} is down ({} nodes)", outage.subject, outage.nodes.len())));
    parts.join("; ")
}
