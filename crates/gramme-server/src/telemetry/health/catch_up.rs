//! Finds the nodes that are fetching writes which they have missed. Under load a node always lacks some writes, because they are in flight.
//! Those must not count, or the verdict would flap.

use super::is_filling;
use super::problems::problem;
use gramme_api::overview::Problem;
use gramme_api::status::{Health, Lag, Status};
use gramme_text::figures::{counted, span};

pub(super) fn is_catching_up(status: &Status) -> bool {
    let from_peers_that_are_up = || status.behind.iter().filter(|lag| !is_down(status, &lag.peer));
    let is_overdue = |lag: &Lag| {
        lag.known_for_ms > OVERDUE_MS || lag.known_for_ms > LATE_MS && status.node.unseen >= MANY_WRITES
    };
    // What a new home lacks is on its way, and no read needs it yet.
    from_peers_that_are_up().any(|lag| lag.backlog)
        || !is_filling(status)
            && from_peers_that_are_up().max_by_key(|lag| lag.known_for_ms).is_some_and(is_overdue)
}

pub(super) fn catching_up(status: &Status) -> Problem {
    problem(
        format!("it is catching up on {} that it has missed", counted(status.node.unseen, "write", "writes")),
        "wait, and stop no other node meanwhile; it fetches them by itself, and faster with fewer clients",
    )
}

/// Finds writes that a node cannot fetch, because it does not reach the homes that have them.
pub(super) fn stuck(status: &Status) -> Option<Problem> {
    let stuck =
        status.behind.iter().filter(|lag| lag.known_for_ms > OVERDUE_MS && is_down(status, &lag.peer));
    let Lag { peer, known_for_ms, .. } =
        stuck.max_by_key(|lag| lag.known_for_ms).filter(|_| !is_filling(status))?;
    Some(problem(
        format!(
            "for {} it has lacked writes that {peer} has, which it cannot reach",
            span(known_for_ms / 1000)
        ),
        format!("start {peer}, or check the network between them; it then fetches the writes"),
    ))
}

fn is_down(status: &Status, peer: &str) -> bool {
    status.members.iter().any(|member| member.name == peer && member.health == Health::Down)
}

/// Anti-entropy fetches a few dropped writes well within this time.
const OVERDUE_MS: u64 = 15_000;
/// This many writes are no longer in flight once they have been missing for [`LATE_MS`].
const MANY_WRITES: u64 = 1000;
const LATE_MS: u64 = 1000;
