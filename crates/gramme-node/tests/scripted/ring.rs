//! Tests a node's part in a ring change: which layouts it uses for writes and reads, which requests it refuses, what a new home must fetch,
//! and what a former home may drop. The test plays all other nodes.

mod commits;
mod lost;
mod lost_votes;
mod moves;
mod users;

use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::change::{Cause, Link, Progress};
use gramme_core::gossip::{Difference, Entry, Name};
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::{Change, Staged};
use gramme_core::limits::FALLBACK_AFTER_MS_MAX;
use gramme_core::paxos::{Ballot, Certificate, Decree, Proposal, Request as Ask, Vote};
use gramme_core::seen::SeenRow;
use gramme_core::{Incarnation, Layout, NodeId, Outcome, Seen, Stamp};
use gramme_node::request::{AdminRequest, ChangeRequest, Get, Request, Response, RingStatus};
use gramme_node::{DataState, Event, Fact, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::{Body, Generation, PeerReply, PeerRequest, PullPage, PullSource, Put, Reason, Reconcile};

const FIRST: Decree = Decree { lineage: 0, version: 1 };

const SECOND: Decree = Decree { lineage: 0, version: 2 };

/// The initial layout of every test: five members, and one partition with three replicas.
fn first() -> Layout {
    Harness::layout(3)
}

/// Returns the layout in which the last home has handed over its slot, with the leaving home and the new one.
fn second() -> (Layout, NodeId, NodeId) {
    let first = first();
    let leaving_home = first.homes(PARTITION)[2];
    let mut staged = Staged::new();
    staged.stage(&first, leaving_home, Change::Leave, Stamp::from_ms(1), NodeId(1)).expect("staged");
    let next = plan(&first, &staged).expect("a plan").chain()[0].clone();
    let new_home = *next.homes(PARTITION).iter().find(|home| !first.is_home(PARTITION, **home)).expect("one");
    (next, leaving_home, new_home)
}

/// Certifies a layout as if all members of the first had accepted it.
fn chosen(layout: &Layout) -> Link {
    let accepted_by = first().members().iter().map(|member| member.id).collect();
    let ballot = Ballot { round: 1, node: NodeId(1), attempt: 1 };
    let hash = layout.hash();
    let certificate = Certificate { decree: SECOND, parent: first().hash(), hash, ballot, accepted_by };
    Link { decree: SECOND, layout: layout.clone(), cause: Cause::Chosen(certificate) }
}

fn place_of(node: NodeId) -> usize {
    first().preference_list(PARTITION).iter().position(|id| *id == node).expect("a member")
}

fn gossip(harness: &Harness, send: Vec<(Name, Entry)>) {
    let from = harness.others()[0];
    let entries = Reconcile::Entries(Difference { send, want: Vec::new() });
    harness.receive(from, 0, 1_000_000, PeerRequest::Reconcile(entries));
}

/// Gossips this progress for every other member.
fn set_others_progress(harness: &Harness, at: u64, progress: Progress) {
    let sent = harness.others().into_iter().map(|id| progress.entry(id, Stamp::from_ms(WALL_MS + at), 7));
    gossip(harness, sent.collect());
}

fn ring(harness: &Harness) -> RingStatus {
    match harness.request(AdminRequest::Ring.into()).response() {
        Response::Ring(ring) => *ring,
        other => panic!("it should say how the ring is: {other:?}"),
    }
}

/// The progress that the node reports for itself.
fn own_progress(harness: &Harness) -> Progress {
    let me = harness.node.status().node;
    ring(harness)
        .progress
        .into_iter()
        .find(|(id, _)| *id == me)
        .map(|(_, progress)| progress)
        .expect("itself")
}

/// Returns a node that has adopted the second layout, as have all others.
fn changing(place: usize) -> Harness {
    let harness = Harness::open(place, MemoryEngine::new(), DataState::Complete);
    gossip(&harness, vec![chosen(&second().0).entry()]);
    harness.pass_ms(300);
    assert_eq!(own_progress(&harness).adopted, SECOND);
    set_others_progress(&harness, 1, Progress { adopted: SECOND, ..Progress::at(FIRST) });
    harness.pass_ms(300);
    harness.take_sent();
    harness
}

/// Like [`changing`], but all nodes also read from the second layout.
fn changed(place: usize) -> Harness {
    let harness = changing(place);
    set_others_progress(&harness, 2, Progress { adopted: SECOND, filled: SECOND, ..Progress::at(FIRST) });
    harness.pass_ms(2_500);
    set_others_progress(&harness, 3, Progress::at(SECOND));
    harness.pass_ms(500);
    harness
}

#[test]
fn a_write_goes_to_the_homes_by_both_layouts_and_is_done_by_each() {
    let (_, leaving_home, new_home) = second();
    let harness = changing(0);
    let put = harness.request(write(put("k", "v", 1)));
    let merges = harness.take_sent();
    let to = |node: NodeId| merges.iter().find(|sent| sent.to == node).expect("it was asked");
    assert_eq!(merges.len(), 3, "{merges:?}");
    harness.reply(to(leaving_home), PeerReply::Merge);
    assert!(put.is_pending(), "by the second layout only this node has it");
    harness.reply(to(new_home), PeerReply::Merge);
    assert_eq!(put.done().acks.homes, 2);
}

#[test]
fn reads_go_by_the_old_layout_until_everyone_has_filled_the_new_one() {
    use_eventual_buckets();
    let (_, leaving_home, new_home) = second();
    let harness = changing(0);
    harness.request(Request::Get(Get { r: Some(Level::All), ..get("k") }));
    let asked: Vec<NodeId> = harness.take_sent().iter().map(|sent| sent.to).collect();
    assert!(asked.contains(&leaving_home) && !asked.contains(&new_home), "{asked:?}");
    assert_eq!(own_progress(&harness).reads, FIRST);
    let harness = changed(0);
    assert_eq!(
        own_progress(&harness),
        Progress { emptied: own_progress(&harness).emptied, ..Progress::at(SECOND) }
    );
    harness.take_sent();
    harness.request(Request::Get(Get { r: Some(Level::All), ..get("k") }));
    let asked: Vec<NodeId> = harness.take_sent().iter().map(|sent| sent.to).collect();
    assert!(asked.contains(&new_home) && !asked.contains(&leaving_home), "{asked:?}");
}

#[test]
fn a_replica_refuses_a_write_by_older_layouts_alone_and_takes_what_is_no_clients_write() {
    let harness = changing(0);
    let fenced = |layout_version| PeerRequest::Merge {
        key: key("k"),
        record: gramme_core::codec::encode_record(&foreign(9, 1, "v")),
        hint_for: None,
        sender_frontier: gramme_core::Frontier::none(),
        buffered: false,
        layout_version,
        after: None,
        changes: Default::default(),
    };
    let reply_at_fence = |layout_version| {
        harness.take_sent();
        harness.receive(harness.list[1], 70, 500_000, fenced(layout_version));
        harness.take_sent().into_iter().find(|sent| sent.correlation == 70).map(|sent| sent.body)
    };
    match reply_at_fence(1) {
        Some(Body::Reply(PeerReply::Refused { failure })) => assert_eq!(failure.reason, Reason::StaleLayout),
        other => panic!("it is fenced: {other:?}"),
    }
    assert_eq!(reply_at_fence(2), Some(Body::Reply(PeerReply::Merge)));
    assert_eq!(reply_at_fence(0), Some(Body::Reply(PeerReply::Merge)), "a repair");
    assert_eq!(reply_at_fence(3), Some(Body::Reply(PeerReply::Merge)), "its sender is ahead");
}

#[test]
fn a_coordinator_that_was_fenced_asks_again_by_the_layout_that_it_learns_of() {
    let (next, _, new_home) = second();
    let harness = Harness::at_home();
    let put = harness.request(write(Put { w: Some(Level::All), ..put("k", "v", 1) }));
    let merges = harness.take_sent();
    merges.iter().for_each(|merge| harness.reply(merge, refuse(Reason::StaleLayout)));
    gossip(&harness, vec![chosen(&next).entry()]);
    harness.pass_ms(15);
    let again = harness.take_sent();
    let to: Vec<NodeId> = again.iter().map(|sent| sent.to).filter(|to| *to == new_home).collect();
    assert_eq!(to, [new_home], "{again:?}");
    assert_eq!(again.iter().filter(|sent| kind_of(&sent.body) == "merge").count(), 3);
    again.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    put.done();
    assert_eq!(harness.world.probed(Probe::WriteFenced), 2);
}

/// Regression test: such a write failed in a healthy cluster.
#[test]
fn a_new_home_that_refused_a_hint_for_its_old_layout_is_asked_again_as_a_home() {
    for refusal in [Reason::StaleLayout, Reason::WrongNode] {
        let (next, _, new_home) = second();
        let harness = Harness::at_home();
        let put = harness.request(write(Put { w: Some(Level::All), ..put("k", "v", 1) }));
        let take_merges =
            || harness.take_sent().into_iter().filter(|sent| matches!(kind_of(&sent.body), "merge" | "hint"));
        take_merges().for_each(|merge| harness.reply(&merge, refuse(Reason::StaleLayout)));
        harness.pass_ms(FALLBACK_AFTER_MS_MAX);
        let merges: Vec<_> = take_merges().collect();
        assert!(merges.iter().any(|merge| merge.to == new_home), "it is asked as a fallback: {merges:?}");
        merges.iter().for_each(|merge| harness.reply(merge, refuse(refusal.clone())));
        gossip(&harness, vec![chosen(&next).entry()]);
        harness.pass_ms(15);
        take_merges().for_each(|merge| harness.reply(&merge, PeerReply::Merge));
        assert_eq!(put.done().acks.homes, 3);
    }
}

#[test]
fn a_home_of_one_layout_takes_the_place_of_a_silent_home_of_the_other() {
    let (_, _, new_home) = second();
    let harness = changing(place_of(new_home));
    harness.lose(&harness.others());
    let put = harness.request(write(Put { w: Some(Level::One), ..put("k", "v", 1) }));
    harness.pass_ms(2 * FALLBACK_AFTER_MS_MAX);
    let done = put.done();
    assert_eq!((done.acks.homes, done.acks.fallbacks), (0, 1), "by the layout that is read by it stands in");
}

#[test]
fn a_layout_without_its_proof_is_not_taken() {
    let harness = Harness::at_home();
    let mut link = chosen(&second().0);
    if let Cause::Chosen(certificate) = &mut link.cause {
        certificate.accepted_by.truncate(2);
    }
    gossip(&harness, vec![link.entry()]);
    harness.pass_ms(300);
    assert_eq!(ring(&harness).head.0, FIRST);
    assert_eq!(harness.world.probed(Probe::LayoutTaken), 0);
    assert_eq!(harness.world.probed(Probe::NodeFactRefused), 1);
}

#[test]
fn one_who_moved_is_told_of_under_its_new_address() {
    let harness = Harness::at_home();
    let other = harness.list[1];
    let fact = gramme_core::gossip::NodeFact {
        name: "n2".to_string(),
        address: "elsewhere:7".to_string(),
        ..Default::default()
    };
    gossip(&harness, vec![fact.entry(other, Stamp::from_ms(WALL_MS + 1), 3)]);
    harness.post(Event::PeerUp(other));
    let ring = harness.world.rings.borrow().last().cloned().expect("the outside was told");
    assert_eq!(ring.peers.get(&other).map(|peer| peer.address.as_str()), Some("elsewhere:7"));
}

#[test]
fn a_node_that_only_its_peers_know_to_be_removed_serves_nobody_until_most_take_it_for_a_member() {
    let harness = Harness::at_home();
    let try_put =
        |request| harness.request(write(Put { w: Some(Level::Count(1)), ..put("k", "v", request) }));
    harness.post(Event::Fact(Fact::Removed));
    // A single report against the majority of members.
    try_put(1).done();
    harness.lose(&harness.others());
    // Isolated, with no report of its removal.
    try_put(2).done();
    harness.post(Event::Fact(Fact::Removed));
    let failure = try_put(3).failure();
    assert_eq!((failure.outcome, failure.reason), (Outcome::NotApplied, Reason::WrongNode));
    assert!(ring(&harness).is_decommissioned, "and says so");
    harness.post(Event::PeerUp(harness.list[1]));
    harness.post(Event::PeerUp(harness.list[2]));
    try_put(4).failure();
    assert!(ring(&harness).is_decommissioned, "those two may have been removed with it");
    harness.world.unreachable.borrow_mut().clear();
    harness.post(Event::PeerUp(harness.list[3]));
    try_put(5).done();
    assert!(!ring(&harness).is_decommissioned);
}
