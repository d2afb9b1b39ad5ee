//! Tests Merkle trees and audits: what a home does when another's records differ from its own. The test plays the other home, with its own
//! records and tree.

use crate::world::*;
use bytes::Bytes;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::merkle::{Tree, item, leaf_of};
use gramme_core::record::Content;
use gramme_core::{Clock, Frontier, Incarnation, Key, NodeId, Record};
use gramme_node::request::AdminRequest;
use gramme_node::{DataState, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::{Body, PeerReply, PeerRequest, TreeRoot};
use std::collections::BTreeMap;

/// The other home.
struct OtherHome {
    id: NodeId,
    records: BTreeMap<Key, Record>,
    /// The kinds of the messages that it has received.
    received: Vec<&'static str>,
}

impl OtherHome {
    fn new(id: NodeId, records: &[(&str, Record)]) -> OtherHome {
        let records = records.iter().map(|(name, record)| (key(name), record.clone())).collect();
        OtherHome { id, records, received: Vec::new() }
    }

    fn tree(&self) -> Tree {
        let mut tree = Tree::new(2);
        for (key, record) in &self.records {
            tree.change(key.as_bytes(), 0, item(key, record));
        }
        tree
    }

    fn roots(&self) -> PeerRequest {
        let root = TreeRoot { partition: PARTITION, root: self.tree().root() };
        PeerRequest::TreeRoots { reply: false, roots: vec![root] }
    }

    fn reply_to(&mut self, body: &Body) -> Option<PeerReply> {
        self.received.push(kind_of(body));
        let Body::Request(request) = body else { return None };
        Some(match request {
            PeerRequest::TreeNodes { level, nodes } => {
                let hashes = nodes.iter().flat_map(|node| self.tree().children(*level, *node).unwrap());
                PeerReply::TreeNodes { depth: 2, hashes: hashes.collect() }
            }
            PeerRequest::TreeKeys { depth, leaves, after } => {
                let on_leaf = |key: &&Key| leaves.contains(&leaf_of(key.as_bytes(), *depth));
                let keys = self.records.keys().filter(|key| Some(*key) > after.as_ref()).filter(on_leaf);
                let keys = keys.map(|key| (key.clone(), item(key, &self.records[key])));
                PeerReply::TreeKeys { keys: keys.collect(), next: None, unreadable: 0 }
            }
            PeerRequest::Read { key, .. } => read_reply(self.records.get(key).unwrap_or(&Record::new())),
            PeerRequest::Merge { key, record, .. } => {
                let mine = self.records.entry(key.clone()).or_default();
                *mine = mine.join(&decode_record(record).unwrap());
                mine.collapse_retries();
                PeerReply::Merge
            }
            _ => return None,
        })
    }

    /// Sends its roots, and replies to the node's requests until the audit is over.
    fn run_audit(&mut self, harness: &Harness) {
        harness.receive(self.id, 1, 0, self.roots());
        for _ in 0..200 {
            let me = self.id;
            for sent in harness.take_sent().into_iter().filter(|sent| sent.to == me) {
                if let Some(reply) = self.reply_to(&sent.body) {
                    harness.reply(&sent, reply);
                }
            }
            harness.pass_ms(50);
        }
    }
}

/// Opens the home with the lowest id, which is the one that leads an audit. Also returns the id of the home that the test plays.
fn lowest_home(records: &[(&str, Record)]) -> (Harness, NodeId) {
    let list = Harness::at_home().list;
    let least = (0..3).min_by_key(|&place| list[place]).unwrap();
    let harness = Harness::open(least, MemoryEngine::new(), DataState::Complete);
    let other = list[(least + 1) % 3];
    for (name, record) in records {
        let merge = merge(name, encode_record(record));
        harness.receive(other, 7, 1_000_000, merge);
    }
    harness.pass_ms(2000);
    harness.take_sent();
    (harness, other)
}

fn counted(harness: &Harness, probe: Probe) -> usize {
    harness.world.probes.borrow().iter().filter(|seen| **seen == probe).count()
}

fn stored_record(harness: &Harness, other: NodeId, name: &str) -> Record {
    harness.receive(other, 8, 1_000_000, PeerRequest::read(key(name)));
    match &harness.take_sent().last().unwrap().body {
        Body::Reply(PeerReply::Read { record, .. }) => {
            record.as_ref().map(|record| decode_record(record).unwrap()).unwrap_or_default()
        }
        other => panic!("a record was expected: {other:?}"),
    }
}

#[test]
fn homes_that_hold_the_same_say_nothing_more_to_each_other() {
    let all = [("a", foreign(77, 1, "x")), ("b", foreign(77, 2, "y"))];
    let (harness, other) = lowest_home(&all);
    let mut other = OtherHome::new(other, &all);
    other.run_audit(&harness);
    assert!(other.received.is_empty(), "{:?}", other.received);
    assert_eq!(counted(&harness, Probe::AuditVerified), 1);
}

#[test]
fn what_one_home_lost_in_silence_is_found_and_exchanged_both_ways() {
    let all: Vec<(String, Record)> = (1..=40).map(|n| (format!("k{n}"), foreign(77, n, "v"))).collect();
    let all: Vec<(&str, Record)> = all.iter().map(|(name, record)| (&**name, record.clone())).collect();
    let (harness, other) = lowest_home(&all[1..]);
    let mut other = OtherHome::new(other, &all[..39]);
    other.run_audit(&harness);
    assert_eq!(stored_record(&harness, other.id, "k1"), all[0].1, "what I lacked");
    assert_eq!(other.records[&key("k40")], all[39].1, "what it lacked");
    assert_eq!(counted(&harness, Probe::AuditRepaired), 2);
    assert_eq!(
        other.received.iter().filter(|asked| **asked == "read").count(),
        2,
        "and nothing else is read"
    );
    assert!(other.received.contains(&"audit done"));
    let asked = other.received.len();
    other.run_audit(&harness);
    assert_eq!(other.received.len(), asked, "from then on they are the same");
}

#[test]
fn what_was_only_on_its_way_is_no_difference() {
    let late = foreign(77, 2, "late");
    let (harness, other) = lowest_home(&[("a", foreign(77, 1, "x")), ("b", late.clone())]);
    let mut other = OtherHome::new(other, &[("a", foreign(77, 1, "x"))]);
    harness.receive(other.id, 1, 0, other.roots());
    for _ in 0..2 {
        let sent = harness.take_sent().pop().unwrap();
        let reply = other.reply_to(&sent.body).unwrap();
        harness.reply(&sent, reply);
    }
    // The record arrives at the other home while the node pauses.
    other.records.insert(key("b"), late);
    other.run_audit(&harness);
    assert!(!other.received.contains(&"keys"), "{:?}", other.received);
    assert_eq!(counted(&harness, Probe::AuditDiffered), 0);
    assert!(counted(&harness, Probe::AuditVerified) > 0);
}

#[test]
fn a_difference_that_no_clock_shows_is_made_the_same() {
    let twice = foreign(77, 1, "v").join(&foreign(78, 1, "v"));
    let mut siblings = twice.siblings().to_vec();
    siblings.iter_mut().for_each(|sibling| sibling.request = gramme_core::RequestId(5));
    let clock: Clock = twice.clock.clone();
    let twice = Record::from_parts(clock.clone(), siblings.clone(), vec![]).unwrap();
    let once = Record::from_parts(clock, siblings[1..].to_vec(), vec![]).unwrap();
    let (harness, other) = lowest_home(&[("k", once.clone())]);
    let mut other = OtherHome::new(other, &[("k", twice)]);
    other.run_audit(&harness);
    assert_eq!(other.records[&key("k")].siblings(), once.siblings());
    assert_eq!(stored_record(&harness, other.id, "k").siblings(), once.siblings());
}

/// An audit between only two homes would spread the overwritten sibling to a home that did not have it.
#[test]
fn what_a_third_home_knows_to_be_gone_is_not_taught_by_the_second() {
    let overwritten = foreign(77, 1, "overwritten");
    let left = foreign(78, 1, "left");
    let (harness, other) = lowest_home(&[("k", left.clone())]);
    let third = harness.list[..3].iter().filter(|home| **home != other).max().copied().unwrap();
    let mut knows = left.clone();
    knows.clock.join(&overwritten.clock);
    let mut other = OtherHome::new(other, &[("k", left.join(&overwritten))]);
    let mut third = OtherHome::new(third, &[("k", knows.clone())]);
    harness.receive(other.id, 1, 0, other.roots());
    for _ in 0..200 {
        for sent in harness.take_sent() {
            let asked = [&mut other, &mut third].into_iter().find(|home| home.id == sent.to);
            if let Some(reply) = asked.and_then(|home| home.reply_to(&sent.body)) {
                harness.reply(&sent, reply);
            }
        }
        harness.pass_ms(50);
    }
    assert_eq!(stored_record(&harness, other.id, "k"), knows);
    assert_eq!(other.records[&key("k")], knows);
    assert_eq!(third.records[&key("k")], knows);
    assert!(counted(&harness, Probe::AuditVerified) > 0);
}

#[test]
fn a_corrupt_record_is_not_spread_and_holds_up_nothing() {
    let valid = foreign(77, 2, "sound");
    let mut siblings = foreign(77, 1, "broken").siblings().to_vec();
    siblings[0].content = Content::Value(Bytes::from_static(b"garbled"));
    let broken = Record::from_parts(foreign(77, 1, "broken").clock, siblings, vec![]).unwrap();
    let (harness, other) = lowest_home(&[]);
    let mut other = OtherHome::new(other, &[("a", broken), ("b", valid.clone())]);
    other.run_audit(&harness);
    assert_eq!(stored_record(&harness, other.id, "a"), Record::new());
    assert_eq!(stored_record(&harness, other.id, "b"), valid);
    assert!(counted(&harness, Probe::AuditCorrupt) > 0);
    assert!(!other.received.contains(&"audit done"), "what was left is not called the same");
}

#[test]
fn a_value_that_rotted_is_healed_by_a_copy_of_the_same_write() {
    let good = foreign(77, 1, "good");
    let mut siblings = good.siblings().to_vec();
    siblings[0].content = Content::Value(Bytes::from_static(b"rotten"));
    let mut rotten = Record::from_parts(good.clock.clone(), siblings, vec![]).unwrap();
    assert!(!rotten.clone().heal(&rotten), "a copy that does not verify heals nothing");
    assert!(rotten.heal(&good));
    assert_eq!(rotten, good);
}

#[test]
fn a_home_that_is_not_continuous_compares_with_nobody() {
    let list = Harness::at_home().list;
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Unverified);
    harness.pass_ms(2000);
    let other = OtherHome::new(list[1], &[("a", foreign(77, 1, "x"))]);
    harness.take_sent();
    harness.receive(list[1], 1, 0, other.roots());
    harness.receive(list[1], 2, 1_000_000, PeerRequest::TreeNodes { level: 0, nodes: vec![0] });
    assert_eq!(harness.take_kinds(), [(list[1], "refused")]);
    harness.pass_ms(600_000);
    assert!(!harness.take_kinds().iter().any(|sent| sent.1 == "roots"));
}

#[test]
fn roots_are_told_every_few_minutes_and_once_to_each_home() {
    let (harness, _) = lowest_home(&[("a", foreign(77, 1, "x"))]);
    harness.pass_ms(600_000);
    let recipients: Vec<NodeId> =
        harness.take_kinds().iter().filter(|s| s.1 == "roots").map(|s| s.0).collect();
    let homes = harness.list[..3].iter().filter(|&&home| home != harness.node.status().node);
    for home in homes {
        let times = recipients.iter().filter(|to| *to == home).count();
        assert!((2..=3).contains(&times), "{times} times in ten minutes");
    }
    assert!(recipients.iter().all(|to| harness.list[..3].contains(to)), "nobody else keeps the partition");
}

/// `gramme repair now` used to wait for the next round, minutes later, if a write was in flight while the roots crossed.
#[test]
fn after_repair_now_roots_are_sent_again_until_the_copies_are_verified() {
    let all = [("a", foreign(77, 1, "x"))];
    let (harness, other) = lowest_home(&all);
    let has_sent_roots_within = |ms| {
        harness.pass_ms(ms);
        harness.take_kinds().contains(&(other, "roots"))
    };
    let _status = harness.request(AdminRequest::RepairNow.into());
    assert!(has_sent_roots_within(500));
    assert!(has_sent_roots_within(1000));

    harness.receive(other, 1, 0, OtherHome::new(other, &all).roots());
    assert!(!has_sent_roots_within(20_000));
}

#[test]
fn a_tree_is_kept_over_a_clean_restart_and_over_a_write_and_a_crash() {
    let memory = MemoryEngine::new();
    let harness = Harness::open(0, memory.clone(), DataState::Complete);
    let peer = harness.list[1];
    let merge = |harness: &Harness, name: &str, n| {
        let record = encode_record(&foreign(77, n, "v"));
        let (key, stamp) = (key(name), Frontier::none());
        harness.receive(peer, 7, 1_000_000, PeerRequest::merge(key, record, None, stamp));
        harness.take_sent();
    };
    let root = |harness: &Harness| {
        harness.take_sent();
        harness.receive(peer, 2, 1_000_000, PeerRequest::TreeNodes { level: 0, nodes: vec![0] });
        match harness.take_sent().pop().unwrap().body {
            Body::Reply(PeerReply::TreeNodes { hashes, .. }) => hashes,
            other => panic!("a tree was expected: {other:?}"),
        }
    };
    merge(&harness, "a", 1);
    harness.pass_ms(2000);
    let before = root(&harness);
    let node = harness.node.clone();
    harness.world.spawn_task(async move { node.drain().await });
    harness.world.run();

    let again = Harness::reopened(&harness, memory.clone());
    assert_eq!(root(&again), before);
    again.pass_ms(2000);
    assert_eq!(counted(&again, Probe::PartitionScanned), 0, "the checkpoint was true");
    merge(&again, "b", 2);
    let after = root(&again);
    assert_ne!(after, before);

    let crashed = Harness::reopened(&again, memory);
    crashed.pass_ms(2000);
    assert_eq!(counted(&crashed, Probe::PartitionScanned), 0, "the journal had the write");
    assert_eq!(root(&crashed), after);
}

#[test]
fn every_node_that_is_asked_lists_its_leaves() {
    let harness = Harness::at_home();
    let peer = harness.list[1];
    let record = foreign(Incarnation(77).0, 1, "v");
    let stamp = Frontier::none();
    let body = PeerRequest::merge(key("a"), encode_record(&record), None, stamp);
    harness.receive(peer, 7, 1_000_000, body);
    harness.pass_ms(2000);
    harness.take_sent();
    let on = leaf_of(key("a").as_bytes(), 2);
    for (leaf, expected) in [(on, 1), (on ^ 1, 0)] {
        let request = PeerRequest::TreeKeys { depth: 2, leaves: vec![leaf], after: None };
        harness.receive(peer, 8, 1_000_000, request);
        match harness.take_sent().pop().unwrap().body {
            Body::Reply(PeerReply::TreeKeys { keys, next: None, unreadable: 0 }) => {
                assert_eq!(keys.len(), expected)
            }
            other => panic!("a list was expected: {other:?}"),
        }
    }
    for depth in [0, 5, 200] {
        harness.receive(peer, 9, 1_000_000, PeerRequest::TreeKeys { depth, leaves: vec![0], after: None });
        assert_eq!(harness.take_kinds(), [(peer, "refused")]);
    }
}
