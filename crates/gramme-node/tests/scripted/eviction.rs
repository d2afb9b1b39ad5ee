//! Tests which keys a primary evicts, and what a home asks the others before it has keys evicted.

use crate::rounds::{exchange, request_lock, round, wall_ms, wanted};
use crate::world::*;
use gramme_core::bucket::{BucketFact, BucketSettings, Evict, Mode};
use gramme_core::cache::{CacheFrontier, CacheFrontiers};
use gramme_core::codec::encode_record;
use gramme_core::{Content, Frontier, Incarnation, Key, Record, Sibling, Stamp};
use gramme_node::request::{Request, Response, Restore};
use gramme_node::rows::{self, KIND_CACHE_FRONTIERS, KIND_DUE};
use gramme_node::{DataState, Memory, MemoryLimits, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_storage::{Batch, Engine};
use gramme_wire::transact::{CacheRoom, Capacity, Latest, Read, Shortage, Transact};
use gramme_wire::{Body, PeerReply, PeerRequest, Pulled, Put};

/// Gives the bucket a policy, as gossip does. The node has not acted on it yet.
fn receive_policy(harness: &Harness, evict: Evict) {
    let settings = BucketSettings { evict, mode: Mode::Lww, ..BucketSettings::default_for("b") };
    let fact = BucketFact::new(settings, Stamp::from_ms(wall_ms(harness)), harness.list[3]);
    harness.receive(
        harness.list[3],
        0,
        500_000,
        PeerRequest::Buckets { facts: vec![("b".into(), fact)], reply: false },
    );
}

fn set_policy(harness: &Harness, evict: Evict) {
    receive_policy(harness, evict);
    harness.pass_ms(300);
    harness.take_sent();
}

fn store(harness: &Harness, name: &str, record: &Record) {
    harness.receive(harness.list[2], 9, 500_000, merge(name, encode_record(record)));
    harness.take_sent();
}

/// Returns a primary that holds a lock on `k` for another node's round.
fn primary_with_lock(evict: Evict) -> Harness {
    let harness = Harness::at_home();
    set_policy(&harness, evict);
    request_lock(&harness, round(&harness), wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    harness
}

fn primary(evict: Evict) -> Harness {
    let harness = primary_with_lock(evict);
    exchange(&harness, harness.list[3], Transact::Release { owner: round(&harness) });
    harness
}

/// Asks the node to evict a key. Returns the record that it replicates, if it does.
fn evict(harness: &Harness, name: &str, cutoff_ms: u64) -> Option<Record> {
    harness.receive(harness.list[1], 5, 500_000, PeerRequest::Evict { keys: vec![key(name)], cutoff_ms });
    let sent = harness.take_sent();
    let merges: Vec<&Sent> = sent.iter().filter(|one| kind_of(&one.body) == "merge").collect();
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert!(sent.iter().chain(&harness.take_sent()).any(|one| one.body == Body::Reply(PeerReply::Evicted)));
    merges.first().map(|merge| record_in(merge))
}

pub(crate) fn set_used(harness: &Harness, percent: u64) {
    let limits = MemoryLimits { limit_bytes: 100 << 20, ceiling_bytes: 120 << 20 };
    let used_bytes = percent << 20;
    harness.world.memory.set(Memory {
        used_bytes,
        evictable_bytes: used_bytes / 2,
        cache_bytes: used_bytes / 2,
        limits,
        ..Memory::UNLIMITED
    });
}

fn take(harness: &Harness, kind: &str) -> Vec<Sent> {
    harness.take_sent().into_iter().filter(|one| kind_of(&one.body) == kind).collect()
}

fn keys_in(sent: &Sent) -> Vec<Key> {
    match &sent.body {
        Body::Request(PeerRequest::LastUsed { keys } | PeerRequest::Evict { keys, .. }) => keys.clone(),
        other => panic!("{other:?} names no keys"),
    }
}

#[test]
fn a_newer_write_that_the_primary_has_missed_survives_an_eviction() {
    let harness = primary(Evict::Lru);
    store(&harness, "k", &foreign(7, 1, "old"));
    let evicted = evict(&harness, "k", u64::MAX).expect("the key is evicted");
    assert_eq!((values_of(&evicted).len(), harness.world.probed(Probe::Evicted)), (1, 1));
    let visible = |record: Record| record.last_written().map(|last| last.content.clone());
    assert_eq!(visible(evicted.join(&foreign(7, 1, "old"))), Some(Content::Tombstone));
    assert_eq!(visible(evicted.join(&foreign(8, 2, "new"))), Some(Content::Value("new".into())));
}

/// Replies to the questions before a restore. Only one home has evicted anything.
fn report_newest_evicted(harness: &Harness, written_ms: Option<u64>) {
    for (question, written_ms) in take(harness, "newest evicted").iter().zip([None, written_ms]) {
        harness.reply(question, PeerReply::NewestEvicted { written_ms });
    }
}

/// Regression test: a client's write since the loss was evicted, and then a restore brought back the value before it.
#[test]
fn a_restore_skips_the_values_that_are_no_newer_than_an_evicted_one() {
    let written_ms = |n| foreign(7, n, "").changed_ms();
    let is_restored = |policy, n, at_other_home: Option<u64>| {
        let harness = primary(Evict::Lru);
        store(&harness, "k", &foreign(7, 5, "since the loss"));
        evict(&harness, "k", u64::MAX).expect("the key is evicted");
        set_policy(&harness, policy);
        let saved = Restore { key: key("saved"), record: foreign(8, n, "saved") };
        let _pending = harness.request(Request::Restore(Box::new(saved)));
        if policy == Evict::Lru {
            report_newest_evicted(&harness, at_other_home.map(written_ms));
        }
        !take(&harness, "merge").is_empty()
    };
    assert_eq!([4, 5, 6].map(|n| is_restored(Evict::Lru, n, None)), [false, false, true]);
    assert_eq!([6, 8].map(|n| is_restored(Evict::Lru, n, Some(7))), [false, true]);
    assert!(is_restored(Evict::VolatileLru, 4, None), "the policy protects a value without a TTL");
}

#[test]
fn a_batch_of_a_restore_skips_them_too() {
    let harness = primary(Evict::Lru);
    let pulled = |(name, n)| Pulled { key: key(name), record: encode_record(&foreign(8, n, "saved")) };
    let pending = harness.request(Request::RestoreNew([("old", 4), ("new", 6)].map(pulled).into()));
    report_newest_evicted(&harness, Some(foreign(7, 5, "").changed_ms()));
    let checks = take(&harness, "check");
    assert_eq!(checks[0].body, Body::Request(PeerRequest::Check { keys: vec![key("new")] }));
    harness.pass_ms(2_000);
    let Response::RestoredNew(outcomes) = pending.response() else { panic!("it should list the results") };
    assert_eq!(outcomes[0], gramme_core::Outcome::NotApplied);
}

#[test]
fn a_tombstone_from_a_backup_counts_as_no_eviction() {
    let harness = primary(Evict::Lru);
    let newest_evicted = |correlation| {
        harness.receive(
            harness.list[1],
            correlation,
            500_000,
            PeerRequest::NewestEvicted { bucket: "b".into() },
        );
        take(&harness, "newest evicted").remove(0).body
    };
    let other = primary(Evict::Lru);
    store(&other, "k", &foreign(7, 5, "value"));
    let tombstone = evict(&other, "k", u64::MAX).unwrap();
    store(&harness, "never had", &tombstone);
    assert_eq!(newest_evicted(20), Body::Reply(PeerReply::NewestEvicted { written_ms: None }));
    store(&harness, "k", &foreign(7, 5, "value"));
    store(&harness, "k", &tombstone);
    let written_ms = Some(foreign(7, 5, "").changed_ms());
    assert_eq!(newest_evicted(21), Body::Reply(PeerReply::NewestEvicted { written_ms }));
}

#[test]
fn a_primary_checks_the_policy_itself_whatever_the_other_home_believes() {
    let expiring = |n| {
        Record::new().put(
            &Default::default(),
            Sibling { ttl_ms: 10 * WALL_MS, ..foreign(7, n, "session").siblings()[0].clone() },
        )
    };
    let evicted = |policy| {
        let harness = primary(Evict::Lru);
        store(&harness, "lasting", &foreign(7, 1, "order"));
        store(&harness, "expiring", &expiring(2));
        store(&harness, "both", &expiring(3).join(&foreign(8, 4, "order")));
        receive_policy(&harness, policy);
        ["lasting", "expiring", "both"].map(|name| evict(&harness, name, u64::MAX).is_some())
    };
    assert_eq!(Evict::ALL.map(evicted), [[false, false, false], [true, true, true], [false, true, false]]);
}

#[test]
fn a_key_that_is_locked_or_was_just_read_stays() {
    let harness = primary_with_lock(Evict::Lru);
    store(&harness, "k", &foreign(7, 1, "locked"));
    assert!(evict(&harness, "k", u64::MAX).is_none());
    store(&harness, "read", &foreign(7, 2, "hot"));
    harness.peer_read("read");
    assert!(evict(&harness, "read", wall_ms(&harness) - 1).is_none());
    assert!(evict(&harness, "read", wall_ms(&harness)).is_some());
}

#[test]
fn a_home_that_is_short_spares_what_another_home_has_seen_used() {
    let harness = Harness::at_second_home();
    store(&harness, "hot", &foreign(7, 1, "written before the policy was set"));
    set_policy(&harness, Evict::Lru);
    store(&harness, "cold", &foreign(8, 1, "as old, and never read"));
    set_used(&harness, 79);
    harness.pass_ms(500);
    assert!(take(&harness, "last used").is_empty());

    set_used(&harness, 86);
    harness.pass_ms(100);
    let questions = take(&harness, "last used");
    assert_eq!(questions.len(), 2);
    for question in &questions {
        let was_read = |key: Key| question.to == harness.list[2] && key.key() == b"hot";
        let times_ms = keys_in(question)
            .into_iter()
            .map(|key| if was_read(key) { wall_ms(&harness) } else { 0 })
            .collect();
        harness.reply(question, PeerReply::LastUsed { times_ms });
    }
    let requests = take(&harness, "evict");
    assert_eq!(
        Vec::from_iter(requests.iter().map(|one| (one.to, keys_in(one)))),
        [(harness.list[0], vec![key("cold")])]
    );
}

/// A new counter has the lowest stamp, so it used to be the first key to go.
#[test]
fn the_first_increment_of_a_counter_is_a_use() {
    let harness = primary(Evict::Lru);
    let counter = Sibling { stamp: Stamp(1), ..foreign(7, 1, "1").siblings()[0].clone() };
    store(&harness, "k", &Record::with_only(counter));
    assert_eq!(evict(&harness, "k", wall_ms(&harness) - 1000), None);
    assert!(evict(&harness, "k", u64::MAX).is_some());
}

/// Such entries used to stay for the whole TTL, and crowded out the cache's keys.
#[test]
fn an_evicted_key_leaves_no_entry_for_its_expiry() {
    let harness = primary(Evict::VolatileLru);
    let far_entries = || {
        harness.pass_ms(50);
        let entries = harness.world.disk.rows(&rows::row(PARTITION.0, KIND_DUE, &[]));
        let soon = rows::due_row(PARTITION, (wall_ms(&harness) / 1000) as u32 + 100, &[]);
        entries.iter().filter(|(row, _)| *row > soon).count()
    };
    let mut record = Record::new();
    for n in 1..=2 {
        let (stamp, ttl_ms) = (Stamp::from_ms(wall_ms(&harness)), n * 3_600_000);
        let renewed = Sibling { stamp, ttl_ms, ..foreign(7, n, "session").siblings()[0].clone() };
        record = record.put(&gramme_core::Context::from_record(&record, None), renewed);
        store(&harness, "k", &record);
        assert_eq!(far_entries(), 1);
    }
    evict(&harness, "k", u64::MAX).expect("the key is evicted");
    assert_eq!(far_entries(), 0);
}

/// The primary may have a value whose tombstone this home has removed. Only a read shows it the frontier.
#[test]
fn a_home_confirms_no_copy_of_a_primary_that_has_yet_to_purge() {
    let check = |harness: &Harness| {
        harness.peer_read("k");
        harness.receive(harness.list[0], 1, 500_000, PeerRequest::Check { keys: vec![key("k")] });
        harness.take_sent().pop().expect("the home replies").body
    };
    let checked = |latest| Body::Reply(PeerReply::Checked { latest: vec![latest] });
    let memory = MemoryEngine::new();
    let harness = Harness::open(1, memory.clone(), DataState::Complete);
    assert_eq!(check(&harness), checked(Latest::Nothing));

    let (mut frontiers, mut batch) = (CacheFrontiers::default(), Batch::new());
    frontiers
        .advance("b", &CacheFrontier { frontier: Frontier::from_bases([(Incarnation(7), 5)]), cutoff_ms: 0 });
    batch.set(rows::row(PARTITION.0, KIND_CACHE_FRONTIERS, &[]), rows::encode_cache_frontiers(&frontiers));
    drop(memory.commit(batch));
    assert_eq!(check(&harness.restarted()), checked(Latest::Unknown));
}

#[test]
fn a_write_waits_while_eviction_is_behind_but_not_for_ever() {
    let harness = Harness::at_home();
    set_policy(&harness, Evict::Lru);
    let is_sent_after = |ms| {
        harness.pass_ms(ms);
        !take(&harness, "merge").is_empty()
    };
    set_used(&harness, 91);
    let _first = harness.request(write(put("a", "1", 1)));
    assert!(!is_sent_after(100));
    set_used(&harness, 79);
    assert!(is_sent_after(20));
    set_used(&harness, 91);
    let _second = harness.request(write(put("b", "2", 2)));
    assert!(!is_sent_after(100));
    assert!(is_sent_after(450));
}

#[test]
fn a_cache_that_is_full_at_any_home_refuses_its_own_writes_and_no_others() {
    let here = |harness: &Harness| {
        set_used(harness, 91);
        harness.world.memory.set(Memory { evictable_bytes: 0, ..harness.world.memory.get() });
    };
    let elsewhere = |harness: &Harness| {
        let capacity =
            Capacity { collection_bytes_max: 1 << 20, shortage: Shortage::None, caches: CacheRoom::Full };
        exchange(harness, harness.list[2], Transact::Capacity(capacity));
    };
    for fill in [here, elsewhere] {
        let harness = Harness::at_home();
        set_policy(&harness, Evict::Lru);
        fill(&harness);
        let _to_cache = harness.request(write(put("a", "1", 1)));
        harness.pass_ms(600);
        assert!(take(&harness, "merge").is_empty(), "it is not stored");
        let _lasting =
            harness.request(write(Put { key: Key::new("orders", b"a").unwrap(), ..put("a", "1", 2) }));
        assert_eq!(take(&harness, "merge").len(), 2, "it neither waits nor fails");
    }
}
