//! The one-line verdict on the cluster. It depends on the live homes of each partition, not on the number of nodes that are down: a whole
//! zone can be down while every partition keeps its quorum.
//!
//! Invariant: if it says that some number of nodes may fail, any such nodes may fail at once, and no request with its bucket's own quorums
//! fails. Where that is in doubt, it says that none may.
//!
//! This verdict is critical in only three cases: a partition lacks a majority of live homes in a layout that is used for reads, so many
//! nodes are full that too few remain to accept a write, or a strict bucket has no leader. Failing requests can lower it afterwards.

use super::margin::{Groups, Layouts, Requirements, Zones};
use super::weakness::Weakness;
use super::{Member, State, strict};
use crate::config::partitions::one_copy;
use gramme_api::overview::{Change, Level, NodeTransfers, Outage, Verdict};
use gramme_api::status::Health;
use gramme_core::Layout;
use gramme_core::paxos::majority;
use gramme_text::figures::counted;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What the verdict depends on.
pub(super) struct Facts<'a> {
    pub(super) layouts: Layouts<'a>,
    pub(super) members: &'a [Member<'a>],
    pub(super) requirements: Option<&'a Requirements>,
    pub(super) change: &'a Change,
    /// The timeout of requests.
    pub(super) timeout: Duration,
    /// Whether links are broken or requests fail, with unknown consequences for the next failure. The caller adds those to the sentence.
    pub(super) is_disturbed: bool,
}

/// Returns the level, and a sentence that says what is wrong and what may still fail. It begins with `summary`.
pub(super) fn verdict(facts: &Facts<'_>, summary: &str) -> Verdict {
    let live = live_zones(facts.layouts, facts.members);
    let summary = match facts.count(|member| member.state == State::Full) {
        0 => summary.to_owned(),
        1 => format!("{summary}; 1 is full"),
        full => format!("{summary}; {full} are full"),
    };
    let (ordinary, strict) = (refused_requests(facts, &live), strict::outage(facts.strict()));
    if ordinary.is_some() || strict.is_some() {
        let strict = strict.map(|outage| format!("; {outage}")).unwrap_or_default();
        let sentence = summary + &ordinary.unwrap_or_default() + &strict;
        return Verdict { level: Level::Critical, sentence, may_fail: 0 };
    }
    let margin = Margin::new(facts, &live);
    let is_whole = facts.count(|member| !member.state.serves() || member.state == State::Full) == 0;
    if is_whole && margin.causes.is_empty() {
        healthy(facts, &margin, &summary)
    } else {
        degraded(facts, &live, &margin, summary)
    }
}

impl Facts<'_> {
    fn count(&self, is_counted: impl Fn(&Member<'_>) -> bool) -> usize {
        self.members.iter().filter(|member| is_counted(member)).count()
    }

    fn strict(&self) -> &[strict::Assessed] {
        self.requirements.map_or(&[], |requirements| &requirements.strict)
    }

    /// Returns what keeps the queried node from knowing all that requests need.
    fn doubt(&self) -> Option<String> {
        let versions =
            self.members.iter().filter_map(|member| Some(member.status.as_ref().ok()?.layout.version));
        match versions.max().filter(|version| *version > self.layouts.newest.version()) {
            Some(version) => Some(format!("the queried node does not use layout {version} yet")),
            None => self.requirements.is_none().then(|| "the state of the buckets is unknown".to_owned()),
        }
    }
}

/// If ordinary requests fail at quorum, returns the end of the sentence that says so.
fn refused_requests(facts: &Facts<'_>, live: &Zones<'_>) -> Option<String> {
    let Layouts { reads, newest } = facts.layouts;
    // Nodes switch to a new layout one at a time, so others may read from it before the queried node does.
    let newest_hash = newest.hash().to_string();
    let mut statuses = facts.members.iter().filter_map(|member| member.status.as_ref().ok());
    let read = [Some(reads), statuses.any(|status| status.layout.hash == newest_hash).then_some(newest)];
    let without_quorum =
        read.into_iter().flatten().map(|layout| Groups::partitions(layout, live).without_quorum()).max()?;
    let (quorum, full) = (majority(reads.n()), facts.count(|member| member.state == State::Full));
    if without_quorum == 0 {
        return (full > 0 && live.len().saturating_sub(full) < quorum)
            .then(|| ": writes that need more space may be refused; reads and deletes go on".to_owned());
    }
    Some(if facts.count(is_up) < quorum {
        "; too few for a quorum: only requests with a lower quorum, such as r=1 and w=1, succeed".to_owned()
    } else if live.len() < quorum {
        ": too few for a quorum, so reads at quorum fail; writes go on".to_owned()
    } else {
        format!(
            "; {} % of the keys lack a majority of their homes ({without_quorum} of {} partitions): safe buckets refuse what depends on their values; other writes go on",
            (100 * without_quorum).div_ceil(reads.partitions()),
            reads.partitions()
        )
    })
}

/// What may still fail.
struct Margin<'a> {
    nodes: usize,
    /// The zones that may fail entirely, and whether they are all zones, with several nodes in some.
    zones: Vec<&'a str>,
    has_spare_zone: bool,
    /// The setting of a bucket that alone allows no failure.
    limiting_setting: Option<String>,
    /// What is wrong, besides nodes that are absent or full.
    causes: Vec<String>,
}

impl<'a> Margin<'a> {
    fn new(facts: &Facts<'a>, live: &Zones<'a>) -> Margin<'a> {
        let Layouts { reads, newest } = facts.layouts;
        let (reliable, mut causes) = reliable_members(facts, live);
        // A ring change proceeds automatically, so the margin must also hold for its target layout.
        let mut groups = Groups::partitions(reads, &reliable);
        groups.add_partitions(newest, &reliable);
        for voters in facts.strict().iter().flat_map(|strict| &strict.voters) {
            groups.add(&voters.current, majority(voters.count), &reliable);
        }
        let has_cause = !causes.is_empty() || facts.count(|member| !member.state.serves()) > 0;
        causes.extend(strict::cause(facts.strict(), has_cause));
        causes.extend(facts.doubt());
        let is_in_doubt = facts.doubt().is_some() || facts.strict().iter().any(|strict| !strict.serves());
        let limit = if is_in_doubt { Some(0) } else { limit_of_former_layout(facts, &reliable) };

        let at_quorum = groups.spare().min(limit.unwrap_or(usize::MAX));
        let by_design = |layout: &Layout| layout.n() - majority(layout.n());
        if causes.is_empty()
            && !has_cause
            && reliable.len() == live.len()
            && at_quorum == 0
            && by_design(reads).min(by_design(newest)) > 0
        {
            causes.push("the ring change has not finished".to_owned());
        }
        let n = reads.n().max(newest.n());
        let largest = facts.requirements.and_then(|requirements| requirements.largest_quorum(n));
        if let Some(largest) = &largest {
            // Fallbacks count towards R and W, so any member will do.
            groups.add(&Vec::from_iter(reliable.keys().copied()), largest.needed, &reliable);
        }
        let all_zones: BTreeSet<&str> = live.values().copied().collect();
        let zones = Vec::from_iter(
            all_zones.iter().copied().filter(|zone| limit.is_none() && groups.survive_without(zone)),
        );
        Margin {
            nodes: at_quorum.min(groups.spare()),
            has_spare_zone: zones.len() == all_zones.len() && zones.len() < live.len(),
            zones,
            limiting_setting: largest
                .filter(|largest| reliable.len() <= largest.needed)
                .map(|largest| largest.setting),
            causes,
        }
    }
}

/// Returns the live members that can make up for the failure of another, and what is wrong with the rest, unless they are full.
fn reliable_members<'a>(facts: &Facts<'a>, live: &Zones<'a>) -> (Zones<'a>, Vec<String>) {
    let (mut weak, mut unreliable) = (BTreeMap::<Weakness, Vec<&str>>::new(), BTreeSet::new());
    for member in facts.members {
        let weakness = Weakness::find(member, facts.members, facts.timeout);
        if let Some(weakness) = weakness {
            weak.entry(weakness).or_default().push(member.name);
        }
        // A member that answers only as a peer may have any weakness.
        if weakness.is_some() || member.state == State::Full || member.status.is_err() {
            unreliable.insert(&*member.described.id);
        }
    }
    let mut reliable = live.clone();
    reliable.retain(|id, _| !unreliable.contains(&*id.to_string()));
    (reliable, weak.iter().map(|(weakness, names)| weakness.describe(names)).collect())
}

/// At the end of a ring change, requests still need the former layout, which the queried node no longer reads from. Any node that is
/// missing then may be a home in it, including one that has left.
fn limit_of_former_layout(facts: &Facts<'_>, reliable: &Zones<'_>) -> Option<usize> {
    let Layouts { reads, newest } = facts.layouts;
    let change = facts.change.state.as_ref().filter(|state| state.layout.changing)?;
    let is_silent_former_member = |report: &&NodeTransfers| matches!(report, NodeTransfers::Failed { name, .. } if facts.members.iter().all(|member| member.name != name));
    let missing = facts.members.len() - reliable.len()
        + change.transfers.iter().filter(is_silent_former_member).count();
    (reads.hash() == newest.hash() && missing > 0)
        .then(|| (reads.n() - majority(reads.n())).saturating_sub(missing))
}

fn healthy(facts: &Facts<'_>, margin: &Margin<'_>, summary: &str) -> Verdict {
    let (n, spare) = (facts.layouts.reads.n().min(facts.layouts.newest.n()), margin.nodes);
    let claim = match &margin.limiting_setting {
        Some(setting) => format!("with {setting}, no node may fail without failing requests"),
        None if spare == 0 => format!("with N={n} no node may fail without failing requests"),
        None if margin.has_spare_zone => {
            format!("any {spare} may fail without failing a request at quorum, and so may a whole zone")
        }
        None => format!("any {spare} may fail without failing a request at quorum"),
    };
    let newest = facts.layouts.newest;
    let advice = one_copy(newest.n() as u64, newest.members().len() as u64);
    let sentence = Vec::from_iter([summary.to_owned(), claim].into_iter().chain(advice)).join("; ");
    Verdict { level: Level::Healthy, sentence, may_fail: spare as u64 }
}

fn degraded(facts: &Facts<'_>, live: &Zones<'_>, margin: &Margin<'_>, mut summary: String) -> Verdict {
    let (spare, zones) = if facts.is_disturbed { (0, &[][..]) } else { (margin.nodes, &margin.zones[..]) };
    let is_any_absent = facts.count(|member| !member.state.serves()) > 0;
    if !is_any_absent && facts.count(|member| member.state == State::Full) > 0 {
        summary.push_str(": the other nodes take the writes that need more space");
    }
    let mut parts = vec![summary];
    parts.extend(margin.causes.iter().cloned());
    if facts.members.len() - facts.count(is_up) >= 2 {
        let homes = Groups::partitions(facts.layouts.reads, live);
        let fewest = homes.sizes().min().unwrap_or(0);
        let at_least = if homes.sizes().all(|size| size == fewest) { "" } else { "at least " };
        parts.push(format!("every key has {at_least}{fewest} of {} homes", facts.layouts.reads.n()));
    }
    parts.push(match (spare, zones) {
        (0, _) if !is_any_absent => "no node may fail".to_owned(),
        _ if !is_any_absent => format!("any {spare} may fail without failing a request at quorum"),
        (0, [zone]) => format!("requests at quorum go on, but only nodes of zone {zone} may still fail"),
        (0, _) => "requests at quorum go on, but no further node may fail".to_owned(),
        _ => format!("any {spare} more may fail without failing a request at quorum"),
    });
    parts.extend(
        margin.limiting_setting.as_ref().map(|setting| format!("{setting} needs more than a majority")),
    );
    Verdict { level: Level::Degraded, sentence: parts.join("; "), may_fail: spare as u64 }
}

/// Returns the members that count towards quorums, with their zones. A member that was declared lost gets no requests, even if it is
/// running.
fn live_zones<'a>(layouts: Layouts<'_>, members: &[Member<'a>]) -> Zones<'a> {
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
