//! Tests what a node accepts and refuses while its memory is full.

mod large_values;

use crate::world::*;
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::codec::encode_record;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_core::limits::EXCHANGE_MS;
use gramme_core::seen::SeenRow;
use gramme_core::{Content, Context, Frontier, Incarnation, Key, Outcome, Record, RequestId, Seen};
use gramme_node::request::{Get, Request};
use gramme_node::{Memory, MemoryLimits, Pressure};
use gramme_wire::{
    Body, Compared, Difference, Failure, Generation, Op, PeerReply, PeerRequest, PullPage, Pulled, Put,
    Reason,
};

const LIMITS: MemoryLimits = MemoryLimits { limit_bytes: 6 << 20, ceiling_bytes: 8 << 20 };

fn set_pressure(harness: &Harness, pressure: Pressure) {
    harness.world.memory.set(Memory { pressure, limits: LIMITS, ..Memory::UNLIMITED });
}

fn out_of_memory() -> PeerReply {
    refuse(Reason::OutOfMemory("full".to_owned()))
}

/// Replies to every request with `reply`, until the node sends no more.
fn reply_to_all(harness: &Harness, reply: impl Fn(&Sent) -> PeerReply) {
    while let sent = harness.take_sent()
        && !sent.is_empty()
    {
        sent.iter().for_each(|sent| harness.reply(sent, reply(sent)));
    }
}

/// Runs a write that the other nodes refuse to coordinate. They do not have the key, and accept this node's merges.
fn write_here(harness: &Harness, put: Put) -> Pending {
    let pending = harness.request(write(put));
    reply_to_all(harness, |sent| match sent.body {
        Body::Request(PeerRequest::Merge { .. }) => PeerReply::Merge,
        Body::Request(PeerRequest::Read { .. }) => read_reply(&Record::new()),
        _ => out_of_memory(),
    });
    pending
}

fn assert_out_of_memory(failure: Failure, outcome: Outcome) {
    assert!(matches!(failure.reason, Reason::OutOfMemory(_)), "{failure:?}");
    assert_eq!(failure.outcome, outcome);
}

/// Whether the node stores a record that a peer sends.
fn accepts(harness: &Harness, name: &str, record: &Record, hint_for: Option<usize>) -> bool {
    let hint_for = hint_for.map(|home| harness.list[home]);
    let merge = PeerRequest::merge(key(name), encode_record(record), hint_for, Frontier::none());
    harness.receive(harness.list[1], 9, 500_000, merge);
    match harness.take_sent().into_iter().rfind(|sent| sent.correlation == 9).map(|sent| sent.body) {
        Some(Body::Reply(PeerReply::Merge)) => true,
        Some(Body::Reply(PeerReply::Refused { failure })) => {
            assert_out_of_memory(*failure, Outcome::NotApplied);
            false
        }
        other => panic!("it should answer the merge: {other:?}"),
    }
}

fn hash() -> Key {
    Key::new("default", b"hash").unwrap()
}

fn edit(fields: std::ops::Range<u32>, to: EditOp, request: u128) -> Put {
    let list = fields.map(|n| Edit { name: n.to_string().into(), to: to.clone() }).collect();
    let op = Op::edit(Edits { kind: Kind::Hash, clears: false, list });
    let put = Put::with_op(hash(), op, RequestId(request));
    Put { context: Some(Context::blind()), ..put }
}

#[test]
fn full_memory_refuses_growth_and_takes_deletes_until_memory_is_free() {
    let harness = Harness::at_home();
    let written = write_here(&harness, put("old", "value", 1)).done();
    set_pressure(&harness, Pressure::Full);
    assert_out_of_memory(write_here(&harness, put("new", "v", 2)).failure(), Outcome::NotApplied);
    assert!(harness.peer_read("new").1.is_empty());

    write_here(&harness, Put { context: Some(written.context), ..put("old", "small", 3) }).done();
    assert_eq!(values_of(&harness.peer_read("old").1), ["small"]);
    set_pressure(&harness, Pressure::Exhausted);
    assert_out_of_memory(write_here(&harness, delete("old", 4)).failure(), Outcome::NotApplied);
    set_pressure(&harness, Pressure::Critical);
    write_here(&harness, delete("old", 5)).done();

    set_pressure(&harness, Pressure::High);
    write_here(&harness, put("new", "v", 6)).done();
}

#[test]
fn a_write_that_other_homes_have_no_memory_for_may_have_been_applied() {
    let harness = Harness::at_home();
    let pending = harness.request(write(put("k", "v", 1)));
    reply_to_all(&harness, |_| out_of_memory());
    assert_out_of_memory(pending.failure(), Outcome::MaybeApplied);
}

#[test]
fn replicated_writes_may_use_more_memory_than_hints_but_not_all() {
    let (home, fallback) = (Harness::at_home(), Harness::at_fallback());
    [&home, &fallback].into_iter().for_each(|harness| set_pressure(harness, Pressure::Full));
    assert!(accepts(&home, "a", &foreign(9, 1, "v"), None));
    assert!(!accepts(&fallback, "a", &foreign(9, 1, "v"), Some(0)));
    set_pressure(&home, Pressure::Critical);
    assert!(!accepts(&home, "b", &foreign(9, 2, "v"), None));
    assert!(home.peer_read("b").1.is_empty());
}

/// The first write after a restart adds a coordinator to the collection's metadata, which is larger than a short field.
#[test]
fn full_memory_lets_a_restarted_node_remove_an_element() {
    let harness = Harness::at_home();
    write_here(&harness, edit(0..3, EditOp::Value(Bytes::new()), 1)).done();
    let harness = harness.restarted();
    set_pressure(&harness, Pressure::Full);
    write_here(&harness, edit(0..1, EditOp::Remove, 2)).done();
    let added = write_here(&harness, edit(5..6, EditOp::Value(Bytes::new()), 3));
    assert_out_of_memory(added.failure(), Outcome::NotApplied);
}

#[test]
fn a_collection_grows_and_loads_only_while_it_fits_into_memory() {
    use_eventual_buckets();
    let harness = Harness::at_only_home();
    set_pressure(&harness, Pressure::Normal);
    let value = EditOp::Value(vec![b'x'; 1000].into());
    write_here(&harness, edit(0..500, value.clone(), 1)).done();
    assert_out_of_memory(write_here(&harness, edit(500..1000, value, 2)).failure(), Outcome::NotApplied);

    let harness = harness.restarted();
    let read = || harness.request(Request::Get(Get { r: Some(Level::One), ..Get::new(hash()) }));
    let used_bytes = LIMITS.ceiling_bytes - 1000;
    harness.world.memory.set(Memory {
        pressure: Pressure::Critical,
        used_bytes,
        limits: LIMITS,
        ..Memory::UNLIMITED
    });
    let refused = read();
    reply_to_all(&harness, |_| read_reply(&Record::new()));
    assert_out_of_memory(refused.failure(), Outcome::NotApplied);
    set_pressure(&harness, Pressure::Critical);
    assert_eq!(read().got().record.large_collections().map(|elements| elements.len()).sum::<usize>(), 500);
}

/// Reports a peer's seen clock to the node, in up to two rounds of digests. Returns the pull that the node starts.
fn pull_after_digests(harness: &Harness, seen: &Seen) -> Option<Sent> {
    (0..2).find_map(|_| {
        harness.pass_ms(EXCHANGE_MS * 5 / 4);
        let digests = harness.digests_to(harness.list[1]).unwrap();
        let difference = Some(Difference { seen: seen.clone(), closed: 0, remembered: None });
        let compared = vec![Compared {
            partition: PARTITION,
            awaits_handoff: false,
            generation: GENERATION,
            difference,
        }];
        harness.reply(&digests, PeerReply::Digests { compared });
        harness.take_sent().into_iter().find(|sent| kind_of(&sent.body) == "pull")
    })
}

const GENERATION: Generation = Generation { number: 5, complete: true };

#[test]
fn anti_entropy_under_full_memory_brings_deletes_at_once_and_values_later() {
    let harness = Harness::at_home();
    let old = foreign(9, 1, "old");
    assert!(accepts(&harness, "deleted", &old, None));
    let mut tombstone = foreign(9, 2, "").siblings()[0].clone();
    (tombstone.checksum, tombstone.content) =
        (gramme_core::record::checksum(&Content::Tombstone), Content::Tombstone);
    let deleted = old.put(&Context::from_record(&old, None), tombstone);
    let mut seen = Seen::new();
    seen.set_row(Incarnation(9), SeenRow::from_ranges([(0, 3)]));
    let pulled = [("deleted", deleted), ("new", foreign(9, 3, "v"))];
    let page = PeerReply::Pull(PullPage {
        session: 4,
        pulled: pulled
            .iter()
            .map(|(name, record)| Pulled { key: key(name), record: encode_record(record) })
            .collect(),
        next: None,
        sender_seen: Some(Box::new(seen.clone())),
        frontier: Frontier::none(),
        generation: GENERATION,
        unreadable: 0,
        purge: None,
        is_sender_idle: false,
        has_same_root: false,
    });

    set_pressure(&harness, Pressure::Critical);
    harness.reply(&pull_after_digests(&harness, &seen).unwrap(), page.clone());
    assert!(gramme_core::reclaim::is_dead(&harness.peer_read("deleted").1, 0));
    assert!(harness.peer_read("new").1.is_empty() && harness.seen().1 != seen);
    assert!(pull_after_digests(&harness, &seen).is_none(), "it would refuse the value again");

    set_pressure(&harness, Pressure::Normal);
    harness.reply(&pull_after_digests(&harness, &seen).unwrap(), page);
    assert_eq!(values_of(&harness.peer_read("new").1), ["v"]);
    assert_eq!(harness.seen().1, seen);
}
