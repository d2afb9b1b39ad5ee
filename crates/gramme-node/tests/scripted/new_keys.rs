//! Tests how the puts and the restored records of new keys are stored in batches.

use crate::world::*;
use gramme_core::Outcome::{self, Applied, MaybeApplied, NotApplied};
use gramme_core::codec::encode_record;
use gramme_core::{Dot, Incarnation};
use gramme_node::request::{Request, Response};
use gramme_wire::transact::Latest;
use gramme_wire::{Expect, PeerReply, Pulled, Put};

fn create(harness: &Harness, names: &[&str]) -> Pending {
    // This engine has no index that knows which keys are absent, so the cache must.
    names.iter().for_each(|name| _ = harness.peer_read(name));
    let if_absent = |(name, request): (&&str, u128)| Put {
        expect: Some(Expect::Absent),
        retry: true,
        ..put(name, "v", request)
    };
    harness.request_fresh(Request::Create(names.iter().zip(1..).map(if_absent).collect()))
}

fn take(harness: &Harness, kind: &str) -> Vec<Sent> {
    harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == kind).collect()
}

/// Has the two other homes say what they hold of the keys.
fn answer_checks(harness: &Harness, latest: [Vec<Latest>; 2]) {
    let checks = take(harness, "check");
    assert_eq!(checks.len(), 2);
    checks.iter().zip(latest).for_each(|(check, latest)| harness.reply(check, PeerReply::Checked { latest }));
}

fn outcomes(pending: &Pending) -> Vec<Outcome> {
    let Response::Created(outcomes) = pending.response() else { panic!("it should list the outcomes") };
    outcomes
}

#[test]
fn only_keys_of_which_no_home_has_a_record_go_into_the_batch() {
    let harness = Harness::at_home();
    harness.receive(harness.list[2], 9, 500_000, merge("here", encode_record(&foreign(7, 1, "old"))));
    let created = create(&harness, &["a", "here", "there", "unknown", "b", "a"]);
    let (nothing, write) = (Latest::Nothing, Latest::Write(Dot::new(Incarnation(7), 2)));
    answer_checks(
        &harness,
        [
            vec![nothing, write, nothing, nothing, nothing],
            vec![nothing, nothing, Latest::Unknown, nothing, nothing],
        ],
    );
    let batches = take(&harness, "merge batch");
    assert!(batches.len() == 2 && created.is_pending());
    harness.reply(&batches[0], PeerReply::Merge);
    assert_eq!(outcomes(&created), [Applied, NotApplied, NotApplied, NotApplied, Applied, NotApplied]);
}

#[test]
fn a_write_that_arrives_during_the_check_keeps_its_key() {
    let harness = Harness::at_home();
    let created = create(&harness, &["a", "b", "c"]);
    let checks = take(&harness, "check");
    harness.receive(harness.list[2], 9, 500_000, merge("b", encode_record(&foreign(7, 1, "first"))));
    checks
        .iter()
        .for_each(|check| harness.reply(check, PeerReply::Checked { latest: vec![Latest::Nothing; 3] }));
    harness.reply(&take(&harness, "merge batch")[0], PeerReply::Merge);
    assert_eq!(outcomes(&created), [Applied, NotApplied, Applied]);
    assert_eq!(values_of(&harness.peer_read("b").1), ["first"]);
}

#[test]
fn a_batch_without_a_quorum_may_have_been_applied() {
    let harness = Harness::at_home();
    let created = create(&harness, &["a", "b"]);
    answer_checks(&harness, [vec![Latest::Nothing; 2], vec![Latest::Nothing; 2]]);
    harness.pass_ms(2_000);
    assert_eq!(outcomes(&created), [MaybeApplied, MaybeApplied]);
}

fn restore(harness: &Harness, names: &[&str]) -> Pending {
    names.iter().for_each(|name| _ = harness.peer_read(name));
    let pulled =
        |(name, n): (&&str, u64)| Pulled { key: key(name), record: encode_record(&foreign(77, n, "old")) };
    harness.request(Request::RestoreNew(names.iter().zip(1..).map(pulled).collect()))
}

fn restore_outcomes(pending: &Pending) -> Vec<Outcome> {
    let Response::RestoredNew(outcomes) = pending.response() else { panic!("it should list the results") };
    outcomes
}

#[test]
fn a_backups_records_of_new_keys_go_into_one_batch_that_all_homes_acknowledge() {
    let harness = Harness::at_home();
    let restored = restore(&harness, &["a", "there", "b"]);
    let (nothing, write) = (Latest::Nothing, Latest::Write(Dot::new(Incarnation(7), 2)));
    answer_checks(&harness, [vec![nothing, write, nothing], vec![nothing; 3]]);
    let batches = take(&harness, "merge batch");
    harness.reply(&batches[0], PeerReply::Merge);
    assert!(batches.len() == 2 && restored.is_pending());
    harness.reply(&batches[1], PeerReply::Merge);
    answer_checks(&harness, [vec![write; 2], vec![write; 2]]);
    assert_eq!(restore_outcomes(&restored), [Applied, NotApplied, Applied]);
    assert_eq!(values_of(&harness.peer_read("a").1), ["old"]);
    assert!(harness.peer_read("there").1.is_empty());
}

/// The caller then finds the records stored. It used to count them as unchanged, and to report that their values were not restored.
#[test]
fn a_backups_records_are_left_to_the_caller_if_a_home_does_not_acknowledge_them() {
    let harness = Harness::at_home();
    let restored = restore(&harness, &["a", "b"]);
    answer_checks(&harness, [vec![Latest::Nothing; 2], vec![Latest::Nothing; 2]]);
    harness.reply(&take(&harness, "merge batch")[0], PeerReply::Merge);
    harness.pass_ms(2_000);
    assert_eq!(restore_outcomes(&restored), [MaybeApplied, MaybeApplied]);
}
