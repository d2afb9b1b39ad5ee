//! A home asks the fallbacks that may have hints whether they still do, since its frontier waits for them
//! (`docs/protocol/repair.md#hints`).

use crate::env::Mono;
use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::replica::Replica;
use futures_util::future::join_all;
use gramme_core::NodeId;
use gramme_core::limits::HANDOFF_MS;
use gramme_wire::{PeerReply, PeerRequest};
use std::time::Duration;

/// Releases the holders that have handed off their hints, forever.
pub(crate) async fn run_loop(node: Healer) {
    let step = async || {
        let mut homes = node.homes();
        // No fallback drops its hints while a home is down.
        homes.retain(|(partition, home)| {
            home.awaits_handoff() && node.co_homes(*partition).into_iter().all(|other| node.reaches(other))
        });
        let holders = homes
            .iter()
            .flat_map(|(_, home)| home.hint_holders().into_iter().map(move |holder| (home, holder)));
        for some in Vec::from_iter(holders).chunks(SURVEYS_MAX) {
            join_all(some.iter().map(|&(home, (holder, at))| release_if_empty(&node, home, holder, at)))
                .await;
        }
        Step::DONE
    };
    Task::new("hint holders").every(&node, HANDOFF_MS, step).await;
}

async fn release_if_empty(node: &Healer, home: &Replica, holder: NodeId, noted_at: Mono) {
    // A node that has become a home reports for itself, and one that has left coordinates nothing.
    let is_fallback = node.live().fallbacks(home.partition()).contains(&holder);
    let may_ask = node.reaches(holder) && node.env.now().since(noted_at) >= HINT_IN_FLIGHT;
    if !is_fallback || may_ask && is_empty(node, home, holder).await {
        home.release_hint_holder(holder, noted_at);
    }
}

/// Whether a fallback replies that it has no hint store, and so no incarnation, for the partition.
async fn is_empty(node: &Healer, home: &Replica, fallback: NodeId) -> bool {
    let (survey, timeout) =
        (PeerRequest::Survey { about: Vec::new(), layout_version: 0 }, Duration::from_millis(HANDOFF_MS));
    let reply = node.routes.ask(fallback, home.partition(), survey, timeout).await;
    matches!(reply, Some(PeerReply::Survey { live: None, .. }))
}

/// How long a fallback may take to receive and store a hint.
const HINT_IN_FLIGHT: Duration = Duration::from_secs(2);
const SURVEYS_MAX: usize = 32;
