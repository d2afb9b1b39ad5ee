//! Tests a node's part in a ring change: which layouts it uses for writes and reads, which requests it refuses, what a new home must fetch,
//! and what a former home may drop. The test plays all other nodes.

mod commits;
mod lost;
mod moves;
mod users;

use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::change::{Cause, Link, Progress};
use gramme_core::gossip::{Difference, Entry, Name};
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::{Change, Staged};
use gramme_core::limits::FALLBACK_AFTER_MS_MAX;
use gramme_core::paxos::{Ballot, Certificate, Decree, Proposal, Request as Ask, Says};
use gramme_core::seen::SeenRow;
use gramme_core::{Incarnation, Layout, NodeId, Outcome, Seen, Stamp};
use gramme_node::request::{Get, Request, Response, RingStatus, Wanted};
use gramme_node::{DataState, Event, Fact, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::{Body, Generation, PeerReply, PeerRequest, PullOf, PullPage, Put, Reason, Reconcile};

const FIRST: Decree = Decree { lineage: 0, version: 1 };

const SECOND: Decree = Decree { lineage: 0, version: 2 };

/// The initial layout of every test: five members, and one partition with three replicas.
fn first() -> Layout {
    Story::layout(3)
}

/// Returns the layout in which the last home has handed over its slot, with the leaving home and the new one.
fn second() -> (Layout, NodeId, NodeId) {
    let first = first();
    let goes = first.homes(PARTITION)[2];
    let mut staged = Staged::new();
    staged.stage(&first, goes, Change::Leave, Stamp::from_ms(1), NodeId(1)).expect("staged");
    let next = plan(&first, &staged).expect("a plan").chain()[0].clone();
    let comes = *next.homes(PARTITION).iter().find(|home| !first.is_home(PARTITION, **home)).expect("one");
    (next, goes, comes)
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

fn tells(story: &Story, send: Vec<(Name, Entry)>) {
    let from = story.others()[0];
    let entries = Reconcile::Entries(Difference { send, want: Vec::new() });
    story.peer_says(from, 0, 1_000_000, PeerRequest::Reconcile(entries));
}

/// Gossips this progress for every other member.
fn others_are(story: &Story, at: u64, progress: Progress) {
    let said = story.others().into_iter().map(|id| progress.entry(id, Stamp::from_ms(WALL_MS + at), 7));
    tells(story, said.collect());
}

fn ring(story: &Story) -> RingStatus {
    match story.asks(Request::Ring).response() {
        Response::Ring(ring) => *ring,
        other => panic!("it should say how the ring is: {other:?}"),
    }
}

/// The progress that the node reports for itself.
fn mine(story: &Story) -> Progress {
    let me = story.node.status().node;
    ring(story).progress.into_iter().find(|(id, _)| *id == me).map(|(_, progress)| progress).expect("itself")
}

/// Returns a node that has adopted the second layout, as have all others.
fn changing(place: usize) -> Story {
    let story = Story::open(place, MemoryEngine::new(), DataState::Complete);
    tells(&story, vec![chosen(&second().0).entry()]);
    story.pass_ms(300);
    assert_eq!(mine(&story).adopted, SECOND);
    others_are(&story, 1, Progress { adopted: SECOND, ..Progress::at(FIRST) });
    story.pass_ms(300);
    story.heard();
    story
}

/// Like [`changing`], but all nodes also read from the second layout.
fn changed(place: usize) -> Story {
    let story = changing(place);
    others_are(&story, 2, Progress { adopted: SECOND, filled: SECOND, ..Progress::at(FIRST) });
    story.pass_ms(2_500);
    others_are(&story, 3, Progress::at(SECOND));
    story.pass_ms(500);
    story
}

#[test]
fn a_write_goes_to_the_homes_by_both_layouts_and_is_done_by_each() {
    let (_, goes, comes) = second();
    let story = changing(0);
    let put = story.asks(write(put("k", "v", 1)));
    let merges = story.heard();
    let to = |node: NodeId| merges.iter().find(|said| said.to == node).expect("it was asked");
    assert_eq!(merges.len(), 3, "{merges:?}");
    story.answers(to(goes), PeerReply::Merge);
    assert!(put.is_open(), "by the second layout only this node has it");
    story.answers(to(comes), PeerReply::Merge);
    assert_eq!(put.done().acks.homes, 2);
}

#[test]
fn reads_go_by_the_old_layout_until_everyone_has_filled_the_new_one() {
    let (_, goes, comes) = second();
    let story = changing(0);
    story.asks(Request::Get(Get { r: Some(Level::All), ..get("k") }));
    let asked: Vec<NodeId> = story.heard().iter().map(|said| said.to).collect();
    assert!(asked.contains(&goes) && !asked.contains(&comes), "{asked:?}");
    assert_eq!(mine(&story).reads, FIRST);
    let story = changed(0);
    assert_eq!(mine(&story), Progress { emptied: mine(&story).emptied, ..Progress::at(SECOND) });
    story.heard();
    story.asks(Request::Get(Get { r: Some(Level::All), ..get("k") }));
    let asked: Vec<NodeId> = story.heard().iter().map(|said| said.to).collect();
    assert!(asked.contains(&comes) && !asked.contains(&goes), "{asked:?}");
}

#[test]
fn a_replica_refuses_a_write_by_older_layouts_alone_and_takes_what_is_no_clients_write() {
    let story = changing(0);
    let fenced = |fence| PeerRequest::Merge {
        key: key("k"),
        record: gramme_core::codec::encode_record(&foreign(9, 1, "v")),
        hint_for: None,
        stamp: gramme_core::Frontier::none(),
        buffered: false,
        fence,
        after: None,
        changes: Default::default(),
    };
    let answer = |fence| {
        story.heard();
        story.peer_says(story.list[1], 70, 500_000, fenced(fence));
        story.heard().into_iter().find(|said| said.correlation == 70).map(|said| said.body)
    };
    match answer(1) {
        Some(Body::Reply(PeerReply::Refused { failure })) => assert_eq!(failure.reason, Reason::StaleLayout),
        other => panic!("it is fenced: {other:?}"),
    }
    assert_eq!(answer(2), Some(Body::Reply(PeerReply::Merge)));
    assert_eq!(answer(0), Some(Body::Reply(PeerReply::Merge)), "a repair");
    assert_eq!(answer(3), Some(Body::Reply(PeerReply::Merge)), "its sender is ahead");
}

#[test]
fn a_coordinator_that_was_fenced_asks_again_by_the_layout_that_it_learns_of() {
    let (next, _, comes) = second();
    let story = Story::at_home();
    let put = story.asks(write(Put { w: Some(Level::All), ..put("k", "v", 1) }));
    let merges = story.heard();
    merges.iter().for_each(|merge| story.answers(merge, refuse(Reason::StaleLayout)));
    tells(&story, vec![chosen(&next).entry()]);
    story.pass_ms(15);
    let again = story.heard();
    let to: Vec<NodeId> = again.iter().map(|said| said.to).filter(|to| *to == comes).collect();
    assert_eq!(to, [comes], "{again:?}");
    assert_eq!(again.iter().filter(|said| word(&said.body) == "merge").count(), 3);
    again.iter().for_each(|merge| story.answers(merge, PeerReply::Merge));
    put.done();
    assert_eq!(story.world.probed(Probe::WriteFenced), 2);
}

#[test]
fn a_home_of_one_layout_takes_the_place_of_a_silent_home_of_the_other() {
    let (_, _, comes) = second();
    let story = changing(place_of(comes));
    story.lose(&story.others());
    let put = story.asks(write(Put { w: Some(Level::One), ..put("k", "v", 1) }));
    story.pass_ms(2 * FALLBACK_AFTER_MS_MAX);
    let done = put.done();
    assert_eq!((done.acks.homes, done.acks.fallbacks), (0, 1), "by the layout that is read by it stands in");
}

#[test]
fn a_layout_without_its_proof_is_not_taken() {
    let story = Story::at_home();
    let mut link = chosen(&second().0);
    if let Cause::Chosen(certificate) = &mut link.cause {
        certificate.accepted_by.truncate(2);
    }
    tells(&story, vec![link.entry()]);
    story.pass_ms(300);
    assert_eq!(ring(&story).head.0, FIRST);
    assert_eq!(story.world.probed(Probe::LayoutTaken), 0);
    assert_eq!(story.world.probed(Probe::NodeFactRefused), 1);
}

#[test]
fn one_who_moved_is_told_of_under_its_new_address() {
    let story = Story::at_home();
    let other = story.list[1];
    let fact = gramme_core::gossip::NodeFact {
        name: "n2".to_string(),
        address: "elsewhere:7".to_string(),
        ..Default::default()
    };
    tells(&story, vec![fact.entry(other, Stamp::from_ms(WALL_MS + 1), 3)]);
    story.happens(Event::PeerUp(other));
    let ring = story.world.rings.borrow().last().cloned().expect("the outside was told");
    assert_eq!(ring.peers.get(&other).map(|peer| peer.address.as_str()), Some("elsewhere:7"));
}

#[test]
fn a_node_that_only_its_peers_know_to_be_removed_serves_nobody_until_most_take_it_for_a_member() {
    let story = Story::at_home();
    let try_put = |request| story.asks(write(Put { w: Some(Level::Count(1)), ..put("k", "v", request) }));
    story.happens(Event::Fact(Fact::Removed));
    // A single report against the majority of members.
    try_put(1).done();
    story.lose(&story.others());
    // Isolated, with no report of its removal.
    try_put(2).done();
    story.happens(Event::Fact(Fact::Removed));
    let failure = try_put(3).failure();
    assert_eq!((failure.outcome, failure.reason), (Outcome::NotApplied, Reason::Unsuitable));
    assert!(ring(&story).is_decommissioned, "and says so");
    story.happens(Event::PeerUp(story.list[1]));
    story.happens(Event::PeerUp(story.list[2]));
    try_put(4).failure();
    assert!(ring(&story).is_decommissioned, "those two may have been removed with it");
    story.world.unreachable.borrow_mut().clear();
    story.happens(Event::PeerUp(story.list[3]));
    try_put(5).done();
    assert!(!ring(&story).is_decommissioned);
}
