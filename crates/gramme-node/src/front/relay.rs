//! Forwards messages around a broken link, and switches between [paths](crate::paths). The rest of the node sees a peer as connected for
//! as long as some path to it works.

use crate::front::Node;
use crate::paths::{Interruption, envelope};
use crate::probe::Probe;
use crate::shard::Layer;
use crate::timeouts::REDIAL;
use crate::transact;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{Message, Relay, Relayed};
use std::time::Duration;

/// Handles an envelope that has arrived from `hop`.
pub(super) fn receive(node: &Node, hop: NodeId, partition: PartitionId, relay: Relay) {
    if relay.to != node.id() {
        return forward(node, hop, partition, relay);
    }
    let Relay { from, shard, content, .. } = relay;
    // Only a direct sender has passed a handshake. Any other may have been removed from the cluster.
    if from == node.id() || from != hop && !node.live().participants().contains(&from) {
        return;
    }
    match content {
        Relayed::Message(message) => deliver(node, hop, from, message),
        Relayed::Probe { is_suspicious } => {
            let boot = node.env.paths().boot;
            node.send_envelope(hop, from, shard, Relayed::Echo { boot });
            if is_suspicious {
                node.spread_suspicion(from);
            }
        }
        Relayed::Echo { boot } => handle_echo(node, hop, from, boot),
        Relayed::Unreachable => handle_unreachable(node, hop, from),
    }
}

fn forward(node: &Node, hop: NodeId, partition: PartitionId, relay: Relay) {
    let (env, &Relay { from, shard, to, .. }) = (&node.env, &relay);
    if from != hop {
        return;
    }
    if relay.content == (Relayed::Probe { is_suspicious: true }) {
        node.spread_suspicion(to);
    }
    if !env.send_directly(to, &envelope(partition, relay, env.now())) {
        let notice = Relay { from: to, shard, to: from, content: Relayed::Unreachable };
        env.send_directly(from, &envelope(PartitionId(shard.into()), notice, env.now()));
    }
}

fn deliver(node: &Node, relay: NodeId, from: NodeId, message: Message) {
    // The peer has found the direct link broken, so a reply on it would probably be lost.
    let follows = node.env.paths().to(from).follows_peer(node.env.now());
    if follows && relay != from {
        switch(node, from, Some(relay));
        node.test_path(relay, from);
    }
    node.handle_message(from, None, message);
}

fn handle_echo(node: &Node, hop: NodeId, peer: NodeId, boot: u64) {
    let has_restarted = node.env.paths().to(peer).note_boot(boot);
    if has_restarted && node.is_connected(peer) {
        node.peer_down(peer);
    }
    let (mut paths, now) = (node.env.paths(), node.env.now());
    let path = paths.to(peer);
    let is_wanted = if hop == peer { path.is_connected } else { path.is_searching || has_restarted };
    if hop == peer && path.relayed_for(now) >= STALL_MIN {
        node.reach.borrow_mut().link_recovered(now);
    }
    drop(paths);
    if is_wanted {
        switch(node, peer, Some(hop).filter(|&hop| hop != peer));
        node.detector.borrow_mut().heard(peer, now);
        transact::replied(node, peer);
    }
}

fn switch(node: &Node, peer: NodeId, relay: Option<NodeId>) {
    let env = &node.env;
    if relay.is_some() && env.paths().relay(peer) != relay {
        env.probe(Probe::RelayChosen);
    }
    let retained = env.paths().to(peer).switch(relay, env.now());
    retained.into_iter().for_each(|message| _ = env.send(peer, message));
    if !node.is_connected(peer) {
        node.transit.borrow_mut().forget(peer);
        node.peer_up(peer);
    }
}

fn handle_unreachable(node: &Node, relay: NodeId, peer: NodeId) {
    if node.env.paths().relay(peer) == Some(relay) {
        return replace_path(node, peer);
    }
    let is_last = node.env.paths().to(peer).interruption.as_mut().is_some_and(|interruption| {
        interruption.awaited.retain(|&awaited| awaited != relay);
        interruption.awaited.is_empty()
    });
    if is_last {
        give_up(node, peer);
    }
}

/// Called when the direct link has got a connection.
pub(super) fn connected(node: &Node, peer: NodeId) {
    // The peer may be a new process, which knows nothing of the requests in flight.
    give_up(node, peer);
    let mut paths = node.env.paths();
    paths.to(peer).is_connected = true;
    paths.to(peer).boot = None;
    paths.to(peer).switch(None, node.env.now());
    drop(paths);
    node.peer_up(peer);
    node.test_path(peer, peer);
}

/// Called when the direct link has lost its last connection.
pub(super) fn disconnected(node: &Node, peer: NodeId) {
    node.env.paths().to(peer).is_connected = false;
    let relayed = node.env.paths().relayed();
    // Those behind the peer come first: back on their direct links, they can relay to it.
    relayed
        .into_iter()
        .filter(|&(_, relay)| relay == peer)
        .for_each(|(behind, _)| replace_path(node, behind));
    if !node.env.paths().is_indirect(peer) {
        replace_path(node, peer);
    }
}

/// Called when a peer's port refuses connections. Its process has exited, unless a relay still reaches it.
pub(super) fn refused(node: &Node, peer: NodeId) {
    if let Some(interruption) = &mut node.env.paths().to(peer).interruption {
        interruption.is_refused = true;
    }
    transact::stopped(node, peer);
}

/// Searches for another path to a peer. Without a direct connection, the peer is down once all relays have lost it too, which after a
/// crash takes one round trip.
fn replace_path(node: &Node, peer: NodeId) {
    let retained = node.env.paths().to(peer).drop_relay();
    retained.into_iter().for_each(|message| _ = node.env.send(peer, message));
    if node.env.paths().to(peer).is_connected {
        return node.suspect(peer);
    }
    let began = node.env.now();
    let previous = node.env.paths().to(peer).interrupted_at.replace(began);
    // A path that fails as soon as it is chosen must not make the nodes send probes as fast as they can.
    let awaited = match previous.is_some_and(|at| began.since(at) < PROBE_INTERVAL) {
        true => node.choose_relays(peer),
        false => node.search_path(peer, false),
    };
    let has_relays = !awaited.is_empty();
    node.env.paths().to(peer).interruption = Some(Interruption { awaited, is_refused: false });
    if !has_relays {
        return give_up(node, peer);
    }
    node.spawn("search a path", async move |node| {
        let (env, end) = (&node.env, began + REDIAL);
        while env.now() < end {
            // A relay that had not noticed the crash yet has forwarded the probe, and says nothing.
            env.sleep_until(env.now() + PROBE_INTERVAL).await;
            let awaited = env.paths().to(peer).interruption.as_ref().map(|open| open.awaited.clone());
            let Some(awaited) = awaited.filter(|_| env.paths().to(peer).interrupted_at == Some(began)) else {
                return;
            };
            for relay in awaited {
                if !node.search_through(relay, peer, false) {
                    handle_unreachable(&node, relay, peer);
                }
            }
        }
        give_up(&node, peer);
    });
}

/// Reports a peer as down, if the path to it is interrupted.
fn give_up(node: &Node, peer: NodeId) {
    let Some(interruption) = node.env.paths().to(peer).interruption.take() else { return };
    node.env.paths().forget(peer);
    node.peer_down(peer);
    if interruption.is_refused {
        transact::stopped(node, peer);
    }
}

const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// A shorter use of a relay says nothing about the link: after a pause, a peer answers on all paths at once.
const STALL_MIN: Duration = Duration::from_millis(120);
