//! Finds broken links: pairs of running nodes of which one cannot reach the other directly. Each member reports its own links, so the result
//! is the same whichever node is queried.

use super::problems::problem;
use super::{Member, State};
use gramme_api::overview::{Level, Problem, Verdict};
use gramme_api::status::Health;
use std::collections::BTreeMap;

/// The names of both ends of each broken link, in order, and of the node that relays between them.
pub(super) struct BrokenLinks<'a>(BTreeMap<[&'a str; 2], Option<&'a str>>);

impl<'a> BrokenLinks<'a> {
    pub(super) fn find(members: &[Member<'a>]) -> BrokenLinks<'a> {
        let running: BTreeMap<&str, &Member<'a>> = members
            .iter()
            .filter(|member| is_running(member))
            .map(|member| (&*member.described.id, member))
            .collect();
        let mut links = BTreeMap::new();
        for member in running.values() {
            let peers = member.status.iter().flat_map(|status| &status.members);
            // A peer without a connection is either down or relayed.
            for peer in peers.filter(|peer| peer.health == Health::Down || peer.relayed_by.is_some()) {
                let Some(other) = running.get(&*peer.id) else { continue };
                let relay: &mut Option<&str> =
                    links.entry([member.name.min(other.name), member.name.max(other.name)]).or_default();
                *relay = relay.or(peer.relayed_by.as_deref());
            }
        }
        BrokenLinks(links)
    }

    /// Adds the links to a verdict, which is then degraded at best. `summary` says how many nodes are up.
    pub(super) fn lower(&self, verdict: Verdict, summary: &str) -> Verdict {
        let Some([first, second]) = self.0.keys().next() else { return verdict };
        let links = match self.0.len() {
            1 => format!("the link between {first} and {second} is broken"),
            count => format!("{count} links are broken, such as that between {first} and {second}"),
        };
        let (level, sentence) = match verdict.level {
            Level::Healthy => (Level::Degraded, format!("{summary}, but {links}")),
            level => (level, format!("{}; {links}", verdict.sentence)),
        };
        Verdict { level, sentence, may_fail: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns one problem for all links whose first end is this node.
    pub(super) fn problem(&self, name: &'a str) -> Option<Problem> {
        let links = self.0.range([name, ""]..).take_while(|([first, _], _)| *first == name);
        let describe = |([_, peer], relay): (&[&str; 2], &Option<&str>)| match relay {
            Some(relay) => format!("{peer} (relayed by {relay})"),
            None => (*peer).to_owned(),
        };
        let named = links.clone().take(NAMED_MAX).map(describe).collect::<Vec<_>>().join(", ");
        let what = match links.count() {
            0 => return None,
            1 => format!("its link to {named} is broken"),
            2..=NAMED_MAX => format!("its links to {named} are broken"),
            count => format!("its links to {named} and {} more are broken", count - NAMED_MAX),
        };
        Some(problem(what, "check the routes and firewalls between their peer addresses, in both directions"))
    }
}

/// Whether a member should have all its links. If its link to the queried node is broken, it may answer only through a relay.
fn is_running(member: &Member<'_>) -> bool {
    match member.status {
        Ok(status) => !status.node.draining && status.node.uptime_ms >= CONNECTING_MS,
        Err(_) => member.state == State::NoAnswer && member.described.health == Health::Up,
    }
}

/// Whether a member has just started, and still lacks a link with one that answers.
pub(super) fn is_connecting(member: &Member<'_>, members: &[Member<'_>]) -> bool {
    let lacks_link = |from: &Member<'_>, to: &Member<'_>| {
        let mut peers = from.status.iter().flat_map(|status| &status.members);
        peers.any(|peer| peer.id == to.described.id && peer.health == Health::Down)
    };
    let mut answering = members.iter().filter(|other| other.status.is_ok());
    member.status.as_ref().is_ok_and(|status| status.node.uptime_ms < CONNECTING_MS)
        && answering.any(|other| lacks_link(member, other) || lacks_link(other, member))
}

/// The time that a node gets to connect to its peers after it has started.
const CONNECTING_MS: u64 = 2_000;
const NAMED_MAX: usize = 3;
