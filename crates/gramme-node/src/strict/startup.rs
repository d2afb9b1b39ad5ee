//! Keeps a replica that may run on an old copy of its disk from electing a leader that lacks acknowledged writes
//! (`docs/strict-design.md#lost-disks`).
//!
//! After a start, the replica asks the other voters for their last log ids. Until it has caught up with them, it supports no candidate
//! whose log is behind theirs, not even itself.

use super::describe;
use super::replica::Parts;
use crate::strict::Strict;
use futures_util::future::join_all;
use gramme_core::NodeId;
use gramme_wire::strict::LogId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct Startup {
    ahead: RefCell<BTreeMap<NodeId, Ahead>>,
}

/// What is known of a node that may have more of the log.
#[derive(Clone, Copy)]
enum Ahead {
    NoReply,
    At(LogId),
}

impl Startup {
    pub(super) fn new(peers: impl Iterator<Item = NodeId>) -> Startup {
        Startup { ahead: RefCell::new(peers.map(|peer| (peer, Ahead::NoReply)).collect()) }
    }

    pub(super) fn may_support(&self, candidate_last: Option<LogId>) -> bool {
        self.ahead
            .borrow()
            .values()
            .all(|ahead| matches!(*ahead, Ahead::At(last) if candidate_last >= Some(last)))
    }
}

/// Resolves once the replica has caught up with every peer that replies.
pub(super) async fn check(node: &Strict, parts: &Parts) {
    let peers: Vec<NodeId> = parts.startup.ahead.borrow().keys().copied().collect();
    join_all(peers.into_iter().map(|peer| catch_up_with(node, parts, peer))).await;
}

async fn catch_up_with(node: &Strict, parts: &Parts, peer: NodeId) {
    let (env, mut heard_at, mut target) = (&node.env, node.env.now(), None);
    while env.now().since(heard_at) < node.timeouts().scale(SILENCE) {
        if let Some(description) = describe(node, peer, parts.disk.group).await {
            // A learner cannot win an election, so waiting for its log could block all others for good.
            let Some(last) = description.filter(|replica| replica.is_voter).and_then(|replica| replica.last)
            else {
                break;
            };
            // The peer's later entries do not count, and it may truncate some.
            let last = *target.insert(target.map_or(last, |first: LogId| first.min(last)));
            if parts.log.last() >= Some(last) {
                break;
            }
            heard_at = env.now();
            parts.startup.ahead.borrow_mut().insert(peer, Ahead::At(last));
        }
        env.sleep_until(env.now() + PAUSE).await;
    }
    parts.startup.ahead.borrow_mut().remove(&peer);
}

/// A peer that is silent for this long is skipped.
const SILENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);
