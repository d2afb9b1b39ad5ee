//! Tests how a node handles a full disk and unreadable rows.

use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::codec::encode_record;
use gramme_core::limits::{
    CHECK_MS, FULL_RETRY_MS, GATHER_FROM, GATHER_MS, REQUEST_MS, ROW_REPAIR_RETRY_MS, UNKNOWN_KEYS_MS,
};
use gramme_core::{Content, Frontier, Outcome, Record};
use gramme_node::request::{AdminRequest, Get, ListPage, Request};
use gramme_node::{DataState, Probe};
use gramme_storage::EngineError;
use gramme_wire::{Body, Entry, Expect, Op, PeerReply, PeerRequest, PullPage, PullSource, Put, Reason};

fn read_one(name: &str) -> Request {
    Request::Get(Get { r: Some(Level::One), ..get(name) })
}

fn everything() -> ListPage {
    ListPage {
        partition: PARTITION,
        bucket: "b".to_string(),
        prefix: bytes::Bytes::new(),
        after: None,
        keys_max: 10,
        values: false,
        r: None,
    }
}

/// Returns a node that has `k` = "old" on its disk. No other node has it.
fn with_an_old_value() -> Harness {
    let harness = Harness::at_home();
    let put = harness.request(write(Put { w: Some(Level::One), ..put("k", "old", 1) }));
    put.done();
    harness.pass_ms(2 * REQUEST_MS);
    harness.take_sent();
    harness
}

fn merge(record: &Record) -> PeerRequest {
    merge_of("k", record)
}

fn merge_of(name: &str, record: &Record) -> PeerRequest {
    PeerRequest::merge(key(name), encode_record(record), None, Frontier::none())
}

fn count(harness: &Harness, probe: Probe) -> usize {
    harness.world.probes.borrow().iter().filter(|&&seen| seen == probe).count()
}

/// Returns how many commits start immediately after the first, which takes 200 us, when `merges` merges are waiting.
fn commits_after_the_first(merges: usize) -> usize {
    let harness = Harness::at_home();
    let before = harness.world.disk.commits();
    harness.world.disk.hold_commits(true);
    for n in 0..merges {
        let request = merge_of(&n.to_string(), &foreign(77, n as u64 + 1, "v"));
        harness.receive(harness.list[1], n as u64, 1_000_000, request);
    }
    assert_eq!(harness.world.disk.commits(), before + 1, "the first merge need not wait for others");
    harness.pass_us(200);
    harness.world.disk.hold_commits(false);
    harness.world.run();
    let after = harness.world.disk.commits() - before - 1;
    harness.pass_ms(GATHER_MS);
    assert_eq!(harness.take_kinds().len(), merges, "all are durable");
    assert_eq!(harness.world.disk.commits(), before + 2, "the others share a commit");
    after
}

#[test]
fn a_commit_waits_for_company_only_while_many_requests_wait_for_the_disk() {
    assert_eq!(commits_after_the_first(GATHER_FROM - 1), 1);
    assert_eq!(commits_after_the_first(GATHER_FROM), 0);
}

fn corrupt_reads(harness: &Harness) {
    harness.world.disk.break_reads(Some(EngineError::Corrupt("a bad block".to_string())));
}

fn repair_reads(harness: &Harness) -> Vec<Sent> {
    harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "read").collect()
}

#[test]
fn a_full_disk_refuses_writes_while_reads_go_on_and_takes_them_again_when_there_is_room() {
    let harness = with_an_old_value();
    harness.world.disk.fill(true);
    let first = harness.request(write(Put { w: Some(Level::One), ..put("k", "new", 2) }));
    let failure = first.failure();
    assert_eq!(failure.outcome, Outcome::MaybeApplied, "it was on its way to the other homes");
    assert!(failure.to_string().contains("no space left"), "{failure}");
    assert!(harness.node.status().full);
    harness.take_sent();

    let got = harness.request(read_one("k"));
    assert_eq!(
        values_of(&got.got().record),
        ["old"],
        "what is not durable is not shown, and nobody waits for it"
    );
    harness.take_sent();
    let second = harness.request(write(put("other", "v", 3)));
    assert_eq!(harness.take_kinds()[0].1, "forward", "another home coordinates");
    harness.pass_ms(2 * REQUEST_MS);
    second.failure();

    harness.world.disk.fill(false);
    harness.pass_ms(2 * FULL_RETRY_MS);
    assert!(!harness.node.status().full);
    harness.take_sent();
    let got = harness.request(read_one("k"));
    assert_eq!(values_of(&got.got().record), ["new", "old"], "what it had taken is durable after all");
    let third = harness.request(write(Put { w: Some(Level::One), ..put("k", "third", 4) }));
    third.done();
    assert_eq!((count(&harness, Probe::DiskFull), count(&harness, Probe::DiskHasRoom)), (1, 1));
}

/// Regression test: a full cluster refused deletes too, so only an administrator could free space.
#[test]
fn a_nearly_full_disk_takes_what_makes_room_and_nothing_else() {
    use_eventual_buckets();
    let harness = Harness::at_only_home();
    for name in ["k", "l", "m"] {
        harness.request(write(put(name, "old", 1))).done();
    }
    harness.world.disk.run_short(true);
    for (name, value) in [("new", ""), ("k", "longer")] {
        let refused = harness.request(write(put(name, value, 2)));
        assert_eq!(harness.take_kinds()[0].1, "forward", "another node may take it");
        harness.pass_ms(2 * REQUEST_MS);
        let failure = refused.failure();
        assert!(failure.to_string().contains("no space left"), "{failure}");
    }
    assert!(harness.node.status().full);
    harness.request(write(Put { op: Op::Delete { collection: None }, ..put("k", "", 3) })).done();
    assert!(
        harness
            .request(read_one("k"))
            .got()
            .record
            .siblings()
            .iter()
            .all(|s| s.content == Content::Tombstone)
    );
    let context = |name| Some(harness.request(read_one(name)).got().context);
    harness.request(write(Put { ttl_ms: Some(60_000), context: context("l"), ..put("l", "old", 4) })).done();
    harness.request(write(Put { context: context("m"), ..put("m", "new", 5) })).done();

    harness.world.disk.run_short(false);
    harness.request(write(put("new", "v", 6))).done();
    assert!(!harness.node.status().full);
    assert_eq!((count(&harness, Probe::DiskFull), count(&harness, Probe::DiskHasRoom)), (1, 1));
}

/// Regression test: the error used to say that too few nodes had replied.
#[test]
fn a_node_on_a_full_disk_names_the_disk_if_nobody_else_answers() {
    let harness = Harness::at_only_home();
    harness.world.disk.fill(true);
    for n in 1..3 {
        let refused = harness.request(write(put("k", "v", n)));
        harness.pass_ms(2 * REQUEST_MS);
        let failure = refused.failure();
        assert!(failure.to_string().contains("this node's disk has no space left"), "{failure}");
        assert!(!failure.to_string().contains("written"), "nobody knows that yet: {failure}");
    }
}

#[test]
fn a_replica_whose_disk_is_full_says_so_at_once_so_that_a_fallback_takes_its_place() {
    let harness = with_an_old_value();
    let peer = harness.list[1];
    harness.world.disk.fill(true);
    for correlation in [5, 6] {
        harness.receive(peer, correlation, 500_000, merge(&foreign(77, correlation, "theirs")));
        let reply = harness.take_sent().pop().expect("it answers at once");
        let Body::Reply(PeerReply::Refused { failure }) = reply.body else { panic!("{reply:?}") };
        assert!(matches!(failure.reason, Reason::Disk(_)), "{failure}");
    }
    harness.receive(peer, 7, 500_000, PeerRequest::read(key("k")));
    assert_eq!(harness.take_kinds(), [(peer, "read reply")]);
}

#[test]
fn a_node_opens_on_a_full_disk_for_reads_alone() {
    let memory = gramme_storage::memory::MemoryEngine::new();
    let harness = Harness::open(0, memory.clone(), DataState::Complete);
    harness.request(write(Put { w: Some(Level::One), ..put("k", "old", 1) })).done();
    let harness = Harness::reopened_full(&harness, memory);
    // It cannot report its seen clock to anyone, but still trusts its data after a timeout.
    harness.pass_ms(CHECK_MS);
    let got = harness.request(read_one("k"));
    assert_eq!(values_of(&got.got().record), ["old"]);
    harness.request(write(put("k", "v", 2)));
    assert!(harness.take_kinds().iter().any(|(_, word)| *word == "forward"), "it mints nothing");
    harness.world.disk.fill(false);
    harness.pass_ms(2 * FULL_RETRY_MS);
    harness.request(write(Put { w: Some(Level::One), ..put("k", "w", 3) })).done();
}

#[test]
fn a_damaged_row_is_refused_until_all_other_homes_were_read_and_then_holds_what_they_hold() {
    let harness = with_an_old_value();
    let harness = harness.restarted();
    corrupt_reads(&harness);
    let peer = harness.list[1];
    harness.receive(peer, 5, 500_000, PeerRequest::read(key("k")));
    let sent = harness.take_sent();
    assert_eq!(kind_of(&sent[0].body), "refused", "never an empty reply");
    let asked: Vec<&Sent> = sent.iter().filter(|sent| kind_of(&sent.body) == "read").collect();
    assert_eq!(asked.iter().map(|sent| sent.to).collect::<Vec<_>>(), harness.list[3..], "who may keep hints");
    assert_eq!(harness.node.status().damaged, 1);

    harness.receive(peer, 6, 500_000, merge(&foreign(88, 1, "late")));
    assert_eq!(harness.take_kinds(), [(peer, "refused")], "a merge must not build on nothing");

    let hint = PeerReply::Read {
        complete: false,
        record: Some(encode_record(&foreign(99, 1, "hinted"))),
        frontier: Frontier::none(),
    };
    harness.reply(asked[0], hint);
    harness.reply(asked[1], unproven_nothing());
    let asked = repair_reads(&harness);
    assert_eq!(asked.iter().map(|sent| sent.to).collect::<Vec<_>>(), harness.list[1..3], "all other homes");
    harness.reply(&asked[0], read_reply(&foreign(77, 1, "theirs")));
    harness.reply(&asked[1], read_reply(&foreign(77, 2, "too")));
    assert_eq!(harness.node.status().damaged, 0);
    harness.world.disk.break_reads(None);
    let got = harness.request(read_one("k")).got();
    assert_eq!(values_of(&got.record), ["hinted", "theirs", "too"]);
    assert_eq!(count(&harness, Probe::RowRepaired), 1);
}

#[test]
fn the_only_copy_of_a_key_is_refused_until_it_is_written_again() {
    use_eventual_buckets();
    let harness = Harness::at_only_home();
    harness.request(write(put("k", "old", 1))).done();
    let old = harness.request(read_one("k")).got().context;
    let harness = harness.restarted();
    corrupt_reads(&harness);

    let refused = harness.request(read_one("k")).failure();
    assert_eq!((refused.reason.clone(), refused.outcome), (Reason::Damaged, Outcome::NotApplied));
    assert!(refused.to_string().contains("write its key again"), "{refused}");
    assert!(!refused.reason.retryable(), "asking again does not help");
    harness.request(read_one("k")).failure();
    assert_eq!(harness.node.status().damaged, 1);
    assert_eq!(
        (count(&harness, Probe::Damaged), count(&harness, Probe::OnlyCopyDamaged)),
        (1, 1),
        "said once"
    );
    harness.world.disk.damage_pages(true);
    let listed = harness.request(Request::List(everything())).failure();
    assert_eq!(listed.reason, Reason::Damaged, "a list does not leave it out in silence");
    harness.world.disk.damage_pages(false);
    harness.pass_ms(2 * ROW_REPAIR_RETRY_MS);
    assert_eq!(count(&harness, Probe::RowRepaired), 0, "an empty row in its place would be a lie");
    let condition = Put { expect: Some(Expect::Absent), ..put("k", "first", 2) };
    assert_eq!(
        harness.request(write(condition)).failure().reason,
        Reason::Damaged,
        "nobody knows what is there"
    );

    let put = harness.request(write(Put { context: Some(old), ..put("k", "new", 3) })).done();
    assert_eq!(put.siblings, 1);
    assert_eq!((harness.node.status().damaged, count(&harness, Probe::RowRepaired)), (0, 1));
    harness.world.disk.break_reads(None);
    let harness = harness.restarted();
    assert_eq!(values_of(&harness.request(read_one("k")).got().record), ["new"]);
}

/// Regression test: the repair waited for the refill, and the refill for the row, forever.
#[test]
fn a_damaged_row_is_repaired_while_a_home_refills_if_another_is_complete() {
    let damaged_after = |replies: [PeerReply; 2]| {
        let harness = with_an_old_value().restarted();
        corrupt_reads(&harness);
        harness.receive(harness.list[1], 5, 500_000, PeerRequest::read(key("k")));
        repair_reads(&harness).iter().for_each(|fallback| harness.reply(fallback, unproven_nothing()));
        repair_reads(&harness).iter().zip(replies).for_each(|(home, reply)| harness.reply(home, reply));
        harness.node.status().damaged
    };
    assert_eq!(damaged_after([unproven_nothing(), read_reply(&foreign(77, 1, "theirs"))]), 0);
    assert_eq!(damaged_after([unproven_nothing(), unproven_nothing()]), 1);
}

#[test]
fn an_unproven_or_silent_home_leaves_a_damaged_row_refused() {
    let harness = with_an_old_value().restarted();
    corrupt_reads(&harness);
    harness.request(read_one("k"));
    let asked = repair_reads(&harness);
    let repairing: Vec<&Sent> =
        asked.iter().filter(|sent| sent.correlation == asked.last().unwrap().correlation).collect();
    harness.reply(repairing[0], read_reply(&foreign(77, 1, "theirs")));
    harness.reply(repairing[1], unproven_nothing());
    assert_eq!(harness.node.status().damaged, 1);
    harness.pass_ms(ROW_REPAIR_RETRY_MS);
    let again = repair_reads(&harness);
    assert!(again.len() >= 2, "it asks again after a pause");
    harness.receive(harness.list[1], 9, 500_000, PeerRequest::read(key("k")));
    assert!(harness.take_kinds().contains(&(harness.list[1], "refused")));
}

/// A scan that hit damage may have missed rows, so the puller must not conclude that it has everything that this home has.
#[test]
fn a_page_with_a_damaged_place_is_told_and_proves_nothing() {
    let harness = with_an_old_value();
    harness.world.disk.damage_pages(true);
    let generation = gramme_wire::Generation { number: 1, complete: false };
    let seen = gramme_core::Seen::new();
    harness.receive(
        harness.list[1],
        5,
        500_000,
        PeerRequest::Pull { generation, seen, source: PullSource::Home, full: true, root: None },
    );
    match &harness.take_sent()[0].body {
        Body::Reply(PeerReply::Pull(PullPage { unreadable, pulled, .. })) => {
            assert_eq!((*unreadable, pulled.len()), (1, 1))
        }
        other => panic!("a page was expected: {other:?}"),
    }
    assert_eq!(harness.node.status().damaged_partitions, 1);
    assert_eq!(count(&harness, Probe::PageDamaged), 1);
    harness.world.disk.damage_pages(false);
    harness.request(AdminRequest::Verify(None).into());
    harness.pass_ms(5000);
    assert_eq!(harness.node.status().damaged_partitions, 0, "all of it could be read");
}

#[test]
fn a_row_that_can_be_read_after_all_is_left_as_it_is() {
    let harness = with_an_old_value().restarted();
    corrupt_reads(&harness);
    harness.receive(harness.list[1], 5, 500_000, PeerRequest::read(key("k")));
    harness.world.disk.break_reads(None);
    for _ in 0..2 {
        let asked = repair_reads(&harness);
        asked.iter().for_each(|sent| harness.reply(sent, read_reply(&foreign(77, 1, "theirs"))));
    }
    assert_eq!(harness.node.status().damaged, 0);
    assert_eq!(values_of(&harness.request(read_one("k")).got().record), ["old"]);
    assert_eq!(count(&harness, Probe::RowRepaired), 0);
}

#[test]
fn the_rows_that_a_damaged_page_hides_are_found_by_the_keys_of_the_other_homes() {
    let harness = with_an_old_value();
    harness.world.disk.damage_pages(true);
    let generation = gramme_wire::Generation { number: 1, complete: false };
    let pull = PeerRequest::Pull {
        generation,
        seen: gramme_core::Seen::new(),
        source: PullSource::Home,
        full: true,
        root: None,
    };
    harness.receive(harness.list[1], 5, 500_000, pull);
    assert_eq!((harness.node.status().damaged_partitions, harness.node.status().damaged), (1, 0));
    corrupt_reads(&harness);
    let mut asked = Vec::new();
    for second in 0..3 * UNKNOWN_KEYS_MS / 1000 {
        assert!(second < 2 || !asked.is_empty(), "the search begins at once, since a refill may wait for it");
        harness.pass_ms(1000);
        for sent in harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "copy") {
            asked.push(sent.to);
            let entries = vec![Entry { key: key("k").joined(), record: encode_record(&foreign(77, 1, "v")) }];
            let (frontier, seen) = (Frontier::none(), 0);
            let complete = true;
            harness.reply(
                &sent,
                PeerReply::Copy {
                    complete,
                    entries,
                    more: false,
                    frontier,
                    seen,
                    caches: Default::default(),
                },
            );
        }
    }
    assert_eq!(asked, harness.list[1..3], "each other home is asked once");
    assert_eq!(harness.node.status().damaged, 1, "and the row is known by name, to be repaired");
}
