//! Tests the changes that must pass the fence, because they have lost their lock or are resent.

use crate::rounds::{accept_term, commit, exchange, find, request_lock, round, wall_ms, wanted};
use crate::world::*;
use gramme_commands::Current;
use gramme_core::bucket::Mode;
use gramme_core::codec::encode_record;
use gramme_core::collection::{self, Edit, EditOp, Edits, Kind};
use gramme_core::locks::{Address, Owner};
use gramme_core::{Context, Dot, Incarnation, Outcome, Record, RequestId, Sibling, Stamp, lww};
use gramme_wire::transact::{Change, ChangeId, Latest, Read, TakeoverPolicy, Transact};
use gramme_wire::{Body, Failure, Op, PeerReply, PeerRequest, Put};
use std::sync::Arc;

/// Resends a commit whose round has read an empty key.
fn resend(harness: &Harness, owner: Owner, edit: impl FnOnce(&mut Change)) {
    let Transact::Commit(mut commit) = commit(harness, harness.list[0], Stamp::from_ms(wall_ms(harness)))
    else {
        unreachable!()
    };
    (commit.owner, commit.again) = (owner, Some(TakeoverPolicy::IfFit));
    let change = Arc::make_mut(&mut commit.changes[0]);
    change.put.context = Some(Context::blind());
    edit(change);
    let request = PeerRequest::Transact { shard: 0, message: Box::new(Transact::Commit(commit)) };
    harness.receive(owner.executor.node, owner.round, 5_000_000, request);
}

/// Plays the other homes, which have `at_homes`, until the node replies to a commit.
fn first_result(harness: &Harness, at_homes: &Record) -> Result<(), Box<Failure>> {
    for _ in 0..100 {
        harness.pass_ms(1);
        let sent = accept_term(harness, Stamp(0));
        for one in &sent {
            match one.body {
                Body::Request(PeerRequest::Read { .. }) => harness.reply(one, read_reply(at_homes)),
                Body::Request(PeerRequest::Merge { .. }) => harness.reply(one, PeerReply::Merge),
                _ => {}
            }
        }
        let result = |message| match message {
            Transact::Committed { mut results, .. } => results.pop(),
            _ => None,
        };
        if let Some((_, (_, result))) = find(&sent, result) {
            return result.map(drop);
        }
    }
    panic!("the commit got no reply")
}

fn stored_values(harness: &Harness) -> Vec<String> {
    values_of(&harness.peer_read("k").1)
}

#[test]
fn a_change_without_its_lock_is_stored_only_if_nobody_has_written_the_key_since() {
    let unchanged = Harness::at_home();
    resend(&unchanged, round(&unchanged), |_| {});
    first_result(&unchanged, &Record::new()).unwrap();
    assert_eq!(stored_values(&unchanged), ["v"]);

    let changed = Harness::at_home();
    resend(&changed, round(&changed), |_| {});
    let failure = first_result(&changed, &foreign(7, 1, "newer")).unwrap_err();
    assert_eq!(failure.outcome, Outcome::MaybeApplied);
    assert_eq!(stored_values(&changed), ["newer"]);
}

#[test]
fn a_resent_blind_set_succeeds_only_if_a_later_blind_set_may_have_hidden_it() {
    // Each write is given as whether it is a blind SET. The round has read the first, and the others are later than its own.
    let result_after = |writes: &[bool]| {
        let (harness, mut history) = (Harness::at_home(), vec![Record::new()]);
        for (n, &is_blind) in (1..).zip(writes) {
            let (before, sibling) = (history.last().unwrap(), foreign(7, n, "other").siblings()[0].clone());
            let request = if is_blind { RequestId::for_blind_set(n) } else { sibling.request };
            let stamp = Stamp::from_ms(if n == 1 { 1 } else { wall_ms(&harness) + n });
            history
                .push(before.put(&Context::from_record(before, None), Sibling { request, stamp, ..sibling }));
        }
        resend(&harness, round(&harness), |change| {
            change.put.request = RequestId::for_blind_set(99);
            change.put.context = Some(Context { clock: history[1].clock.clone(), ..Context::blind() });
        });
        let result = first_result(&harness, history.last().unwrap());
        assert_eq!(stored_values(&harness), ["other"]);
        result
    };
    assert!(result_after(&[false, true]).is_ok());
    assert!(result_after(&[false, true, false]).is_ok());
    assert!(result_after(&[true, false]).is_err(), "that blind SET came before the round");
    assert!(result_after(&[true, false, false]).is_err());
}

#[test]
fn a_resent_increment_counts_once_when_the_copy_of_the_lost_primary_arrives() {
    let harness = Harness::at_home();
    let stamp = Stamp::from_ms(wall_ms(&harness));
    let id = ChangeId { dot: Dot::new(Incarnation(8), 1), base: 0, previous: 0, may_compact: false };
    resend(&harness, round(&harness), |change| (change.id, change.put.op) = (Some(id), Op::add(1)));
    first_result(&harness, &Record::new()).unwrap();

    let write = lww::Write {
        stored: &Record::new(),
        retention: Default::default(),
        now_ms: stamp.ms(),
        stamp,
        sibling: foreign(7, 1, "").siblings()[0].clone(),
        saw: Context::blind(),
    };
    let increment = lww::Operation::Add { by: 1, name: None, expiry: 0, sets_ttl: false };
    let (copy, _) = write.apply_as(increment, Some(id.dot)).unwrap();
    harness.receive(harness.list[1], 2, 500_000, merge("k", encode_record(&Record::with_only(copy))));
    harness.pass_ms(1);
    harness.take_sent();

    let (_, mut merged) = harness.peer_read("k");
    merged.resolve(wall_ms(&harness));
    assert_eq!(Current::from_record(&merged, Mode::Lww, wall_ms(&harness)).bytes(), b"1");
}

/// Regression test: the id claimed changes that the record lacked, so merging it with them removed them.
#[test]
fn a_resent_increment_is_refused_if_its_base_lacks_the_earlier_changes_of_its_series() {
    let result_after = |previous| {
        let (harness, base) = (Harness::at_home(), foreign(7, 1, "5"));
        let (dot, request) = (Dot::new(Incarnation(8), 3), base.siblings()[0].request);
        resend(&harness, round(&harness), |change| {
            change.id = Some(ChangeId { dot, base: request.0 as u64, previous, may_compact: false });
            change.put.op = Op::add(1);
            // The round has read the base under the dot that the lost primary gave it.
            change.put.context = Some(Context::from_record(&foreign(9, 2, "5"), None));
        });
        first_result(&harness, &base)
    };
    assert!(result_after(0).is_ok());
    assert_eq!(result_after(2).unwrap_err().outcome, Outcome::MaybeApplied);
}

#[test]
fn a_change_that_waits_for_a_lock_does_not_keep_its_holder_from_passing() {
    let harness = Harness::at_home();
    let holder = round(&harness);
    request_lock(&harness, holder, wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    resend(&harness, Owner { round: 2, ..holder }, |change| {
        change.put = Put { context: Some(Context::blind()), ..put("k", "waiting", 2) }
    });
    harness.pass_ms(5);
    resend(&harness, holder, |_| {});
    first_result(&harness, &Record::new()).unwrap();
    assert_eq!(stored_values(&harness), ["v"]);
}

fn edit_field(to: EditOp) -> Op {
    Op::edit(Edits {
        kind: Kind::Hash,
        clears: false,
        list: [Edit { name: "pen".into(), to }].into_iter().collect(),
    })
}

#[test]
fn a_resent_addition_stays_removed_when_the_copy_of_a_fallback_arrives() {
    let add = |change: &mut Change| {
        (change.put.op, change.put.context) = (edit_field(EditOp::Value("1".into())), Some(Context::blind()))
    };
    let has_field = |harness: &Harness| {
        collection::visible(&harness.peer_read("k").1, 0).is_some_and(|fields| fields.contains(b"pen"))
    };

    let fallback = Harness::at_fallback();
    fallback.lose(&fallback.list[..3]);
    let owner = Owner { executor: Address { node: fallback.list[4], shard: 0 }, ..round(&fallback) };
    request_lock(&fallback, owner, wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    // The fallback grants the lock once it has given up on the homes.
    fallback.pass_ms(200);
    let Transact::Commit(mut first) = commit(&fallback, fallback.list[3], Stamp::from_ms(wall_ms(&fallback)))
    else {
        unreachable!()
    };
    first.owner = owner;
    add(Arc::make_mut(&mut first.changes[0]));
    exchange(&fallback, owner.executor.node, Transact::Commit(first));
    fallback.world.unreachable.borrow_mut().clear();
    assert!(has_field(&fallback));

    let home = Harness::at_home();
    resend(&home, round(&home), add);
    first_result(&home, &Record::new()).unwrap();
    assert!(has_field(&home));
    let (_, stored) = home.peer_read("k");
    resend(&home, Owner { round: 2, ..round(&home) }, |change| {
        change.put = Put::with_op(key("k"), edit_field(EditOp::Remove), RequestId(2));
        change.put.context = Some(Context::from_record(&stored, None));
    });
    first_result(&home, &stored).unwrap();
    assert!(!has_field(&home));

    home.receive(home.list[3], 2, 500_000, merge("k", encode_record(&fallback.peer_read("k").1)));
    home.pass_ms(1);
    assert_eq!(home.peer_read("k").1.siblings().len(), 2);
    assert!(!has_field(&home));
}
