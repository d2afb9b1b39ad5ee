//! Tests gossip: how a node learns facts about other nodes, and which it rejects. The test plays a peer.

use crate::world::*;
use bytes::Bytes;
use gramme_core::gossip::{Difference, Entry, Gossip, Name, NodeFact};
use gramme_core::limits::{FACT_AHEAD_MS_MAX, GOSSIP_PUSHES};
use gramme_core::paxos::Decree;
use gramme_core::{LayoutHash, NodeId, Stamp};
use gramme_node::request::{AdminRequest, NodeKnown, Response};
use gramme_node::rows::{KIND_CLUSTER, node_row};
use gramme_node::{DataState, Event, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_storage::{Batch, Engine};
use gramme_wire::{PeerRequest, Reconcile};
use std::collections::BTreeSet;

fn fact(address: &str) -> NodeFact {
    NodeFact { name: "ada".to_string(), address: address.to_string(), ..NodeFact::default() }
}

/// The gossip entry of node 42, which is not in the layout, stamped `ms` after the test's start.
fn entry_at(ms: u64, address: &str) -> (Name, Entry) {
    fact(address).entry(NodeId(42), Stamp::from_ms(WALL_MS + ms), 7)
}

fn entries(send: Vec<(Name, Entry)>) -> PeerRequest {
    PeerRequest::Reconcile(Reconcile::Entries(Difference { send, want: Vec::new() }))
}

fn gossip(harness: &Harness, send: Vec<(Name, Entry)>) {
    harness.receive(harness.list[1], 0, 1_000_000, entries(send));
}

fn known_nodes(harness: &Harness) -> Vec<NodeKnown> {
    match harness.request(AdminRequest::Nodes.into()).response() {
        Response::Nodes(nodes) => nodes,
        other => panic!("it should say what it knows: {other:?}"),
    }
}

/// The address that the node knows for node 42.
fn address_known(harness: &Harness) -> Option<String> {
    known_nodes(harness).into_iter().find(|known| known.node == NodeId(42)).map(|known| known.fact.address)
}

/// Runs a complete gossip exchange with a peer whose state is `theirs`. Returns how many steps the peer took.
fn exchange(harness: &Harness, theirs: &mut Gossip) -> usize {
    let peer = harness.list[1];
    harness.take_gossip();
    let send_step = |step| harness.receive(peer, 0, 1_000_000, PeerRequest::Reconcile(step));
    send_step(Reconcile::Digest { digest: theirs.digest() });
    let mut steps = 1;
    loop {
        let received: Vec<Reconcile> =
            harness.take_gossip().into_iter().filter(|(to, _)| *to == peer).map(|(_, step)| step).collect();
        if received.is_empty() {
            return steps;
        }
        assert!(steps < 20, "it should come to an end: {received:?}");
        for step in received {
            steps += 1;
            match step {
                Reconcile::Digest { .. } => {}
                Reconcile::Sums { sums } => {
                    let parts = theirs.differing(&sums);
                    send_step(Reconcile::Listing { parts, lines: theirs.listing(parts) });
                }
                Reconcile::Listing { parts, lines } => {
                    send_step(Reconcile::Entries(theirs.difference(parts, &lines)));
                }
                Reconcile::Entries(Difference { send, want }) => {
                    send.iter().for_each(|(name, entry)| _ = theirs.merge_one(name, entry));
                    let wanted = theirs.wanted(&want);
                    if !wanted.is_empty() {
                        send_step(Reconcile::Entries(Difference { send: wanted, want: Vec::new() }));
                    }
                }
            }
        }
    }
}

fn own_entry(harness: &Harness, theirs: &Gossip) -> Entry {
    theirs.get(&Name::Node(harness.node.status().node)).cloned().expect("it has said something of itself")
}

#[test]
fn what_differs_is_fetched_both_ways() {
    let harness = Harness::at_home();
    let (name, entry) = entry_at(0, "ada:1");
    let mut theirs = Gossip::new();
    theirs.merge_one(&name, &entry);
    exchange(&harness, &mut theirs);
    assert_eq!(address_known(&harness).as_deref(), Some("ada:1"));
    let own = NodeFact::read(&own_entry(&harness, &theirs)).expect("readable");
    assert_eq!(own.name, format!("n{}", harness.node.status().node.0), "it has told what it is");
    assert_eq!(exchange(&harness, &mut theirs), 1, "a digest that is the same is not answered");
}

#[test]
fn quiet_costs_a_digest_a_second() {
    let harness = Harness::at_home();
    let others = harness.list[1..].iter();
    gossip(&harness, others.map(|&id| fact("ada:1").entry(id, Stamp::from_ms(WALL_MS), 7)).collect());
    harness.take_gossip();
    harness.pass_ms(10_000);
    let sent = harness.take_gossip();
    assert_eq!(sent.len(), 10);
    assert!(sent.iter().all(|(_, step)| matches!(step, Reconcile::Digest { .. })), "{sent:?}");
}

#[test]
fn everybody_is_told_a_digest_a_second_while_a_member_was_never_heard_from() {
    let harness = Harness::at_home();
    harness.take_gossip();
    harness.pass_ms(1000);
    let recipients: BTreeSet<NodeId> = harness.take_gossip().into_iter().map(|(to, _)| to).collect();
    assert_eq!(recipients, harness.list[1..].iter().copied().collect());
}

#[test]
fn a_peer_that_is_back_is_told_a_digest() {
    let harness = Harness::at_home();
    harness.take_gossip();
    harness.post(Event::PeerUp(harness.list[2]));
    let sent = harness.take_gossip();
    assert!(matches!(sent[..], [(to, Reconcile::Digest { .. })] if to == harness.list[2]), "{sent:?}");
}

#[test]
fn news_travels_at_once_and_once_it_is_durable() {
    let harness = Harness::at_home();
    harness.take_gossip();
    harness.world.disk.hold_commits(true);
    gossip(&harness, vec![entry_at(0, "ada:1")]);
    assert_eq!(address_known(&harness), None);
    assert!(harness.take_gossip().is_empty(), "a crash may still take it back");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(address_known(&harness).as_deref(), Some("ada:1"));
    let sent = harness.take_gossip();
    let recipients: BTreeSet<NodeId> = sent.iter().map(|(to, _)| *to).collect();
    assert_eq!(recipients.len(), GOSSIP_PUSHES);
    for (_, step) in &sent {
        let Reconcile::Entries(Difference { send, want }) = step else { panic!("{step:?}") };
        assert_eq!(send, &vec![entry_at(0, "ada:1")]);
        assert!(want.is_empty());
    }
    gossip(&harness, vec![entry_at(0, "ada:1")]);
    assert!(harness.take_gossip().is_empty(), "it is no news any more");
}

#[test]
fn an_older_fact_never_wins() {
    let harness = Harness::at_home();
    gossip(&harness, vec![entry_at(5, "ada:2")]);
    gossip(&harness, vec![entry_at(4, "ada:1")]);
    assert_eq!(address_known(&harness).as_deref(), Some("ada:2"));
    let harness = harness.restarted();
    assert_eq!(address_known(&harness).as_deref(), Some("ada:2"), "nor on the disk");
    gossip(&harness, vec![entry_at(6, "ada:3"), entry_at(5, "ada:2")]);
    assert_eq!(address_known(&harness).as_deref(), Some("ada:3"));
}

#[test]
fn what_cannot_be_read_or_believed_changes_nothing() {
    let harness = Harness::at_home();
    gossip(&harness, vec![entry_at(0, "ada:1")]);
    let (before, commits) = (known_nodes(&harness), harness.world.disk.commits());
    let (name, valid) = entry_at(1, "ada:2");
    let layout = Name::Layout(Decree { lineage: 0, version: 2 }, LayoutHash(5));
    let invalid = vec![
        (name.clone(), Entry { bytes: valid.bytes.slice(..5), ..valid.clone() }),
        (name.clone(), Entry { bytes: Bytes::from_static(b"\xff\xff\xff"), ..valid.clone() }),
        entry_at(2, "ada\u{1b}[2J:1"),
        entry_at(FACT_AHEAD_MS_MAX + 60_000, "ada:3"),
        (layout, valid.clone()),
        (Name::Staged(Bytes::from_static(b"join 9")), valid),
    ];
    let count = invalid.len();
    harness.take_gossip();
    invalid.into_iter().for_each(|entry| gossip(&harness, vec![entry]));
    assert_eq!(known_nodes(&harness), before);
    assert_eq!(harness.world.probed(Probe::NodeFactRefused), count, "each is counted");
    assert_eq!(harness.world.disk.commits(), commits, "and none is kept");
    assert!(harness.take_gossip().is_empty(), "nor passed on");
}

#[test]
fn a_restart_knows_what_it_knew_but_for_a_garbled_row() {
    let memory = MemoryEngine::new();
    let harness = Harness::open(0, memory.clone(), DataState::Complete);
    let other = fact("bob:1").entry(NodeId(43), Stamp::from_ms(WALL_MS), 8);
    gossip(&harness, vec![entry_at(0, "ada:1"), other]);
    let before = known_nodes(&harness);
    let harness = Harness::reopened(&harness, memory.clone());
    assert_eq!(known_nodes(&harness), before);
    let name = gramme_core::gossip::name_bytes(&Name::Node(NodeId(43)));
    let mut batch = Batch::new();
    batch.set(node_row(KIND_CLUSTER, &name), &b"garbled"[..]);
    harness.world.spawn_task({
        let memory = memory.clone();
        async move { memory.commit(batch).await.expect("memory takes it") }
    });
    harness.world.run();
    let harness = Harness::reopened(&harness, memory);
    let left: Vec<NodeId> =
        before.iter().map(|known| known.node).filter(|&node| node != NodeId(43)).collect();
    assert_eq!(known_nodes(&harness).iter().map(|known| known.node).collect::<Vec<_>>(), left);
    assert_eq!(harness.world.probed(Probe::Corrupt), 1);
}

#[test]
fn what_a_node_says_at_its_start_wins_over_what_it_said_before() {
    let harness = Harness::at_home();
    let mut theirs = Gossip::new();
    exchange(&harness, &mut theirs);
    let first = own_entry(&harness, &theirs);
    let harness = harness.restarted();
    exchange(&harness, &mut theirs);
    let second = own_entry(&harness, &theirs);
    assert!(second.stamp > first.stamp && second.tie != first.tie, "{first:?}, then {second:?}");
    // The same with an empty disk and a clock that has gone back: peers still have the node's old entry, with a later stamp.
    let harness = Harness::at_home();
    exchange(&harness, &mut theirs);
    assert_eq!(own_entry(&harness, &theirs), second, "it has only just heard of it");
    harness.pass_ms(1_000);
    exchange(&harness, &mut theirs);
    assert!(own_entry(&harness, &theirs).stamp > second.stamp);
}

#[test]
fn nobody_else_speaks_for_a_node_and_two_under_one_id_answer_each_other_once_a_second() {
    let harness = Harness::at_home();
    let me = harness.node.status().node;
    let before = known_nodes(&harness);
    for ms in 1..50 {
        gossip(&harness, vec![fact("elsewhere:1").entry(me, Stamp::from_ms(WALL_MS + 5_000 + ms), 9)]);
    }
    assert_eq!(known_nodes(&harness), before);
    harness.pass_ms(1_000);
    assert_eq!(harness.world.probed(Probe::NodeFactOutdone), 1);
    let fact_of_me = |known: Vec<NodeKnown>| known.into_iter().find(|known| known.node == me).map(|k| k.fact);
    assert_eq!(fact_of_me(known_nodes(&harness)), fact_of_me(before));
    let mut theirs = Gossip::new();
    exchange(&harness, &mut theirs);
    assert!(own_entry(&harness, &theirs).stamp > Stamp::from_ms(WALL_MS + 5_049), "later than all of that");
    harness.pass_ms(5_000);
    assert_eq!(harness.world.probed(Probe::NodeFactOutdone), 1);
}

#[test]
fn a_full_disk_takes_no_news_and_gets_it_later() {
    let harness = Harness::at_home();
    harness.world.disk.fill(true);
    gossip(&harness, vec![entry_at(0, "ada:1")]);
    assert_eq!(address_known(&harness), None);
    harness.world.disk.fill(false);
    harness.pass_ms(5_000);
    let mut theirs = Gossip::new();
    let (name, entry) = entry_at(0, "ada:1");
    theirs.merge_one(&name, &entry);
    exchange(&harness, &mut theirs);
    assert_eq!(address_known(&harness).as_deref(), Some("ada:1"));
}
