//! Tests restoring a backup's record to its homes, or to the fallbacks of silent homes.

use crate::world::*;
use gramme_core::record::Content;
use gramme_core::{Dot, Frontier, Incarnation, Record, Sibling};
use gramme_node::request::{Request, Response, Restore};
use gramme_wire::{Acks, Failure, PeerReply, Reason};

fn restore() -> Request {
    let record = foreign(77, 1, "old");
    Request::Restore(Box::new(Restore { key: key("k"), record }))
}

fn restored(pending: &Pending) -> Acks {
    match pending.response() {
        Response::Restored(acks) => acks,
        other => panic!("it should be restored: {other:?}"),
    }
}

#[test]
fn a_record_of_a_backup_goes_to_all_homes_at_once() {
    let harness = Harness::at_home();
    let pending = harness.request(restore());
    let sent = harness.take_sent();
    let to: Vec<_> = sent.iter().map(|sent| (sent.to, kind_of(&sent.body))).collect();
    assert_eq!(to, [(harness.list[1], "merge"), (harness.list[2], "merge")]);
    assert!(pending.is_pending(), "this home alone is not enough");
    harness.reply(&sent[0], PeerReply::Merge);
    harness.take_sent().iter().for_each(|read| harness.reply(read, read_reply(&foreign(77, 1, "old"))));
    assert_eq!(restored(&pending), Acks { homes: 2, fallbacks: 0 });
    assert_eq!(values_of(&harness.peer_read("k").1), ["old"]);
}

/// The key used to be absent or present, depending on which homes a read asked.
#[test]
fn a_tombstone_that_another_home_has_reclaimed_does_not_hide_a_restored_value() {
    let kept_after_restore = |frontier: Frontier, stall_ms| {
        let harness = Harness::at_home();
        let value = foreign(88, 1, "").siblings()[0].clone();
        let tombstone = Sibling::tombstone(value.dot, value.stamp, value.request, value.author);
        let deleted = gramme_core::codec::encode_record(&Record::with_only(tombstone));
        harness.receive(harness.list[1], 1, 500_000, merge("k", deleted));
        let pending = harness.request(restore());
        harness.world.frozen.borrow_mut().extend(harness.others());
        harness.pass_ms(stall_ms);
        harness.world.frozen.take();
        let record = Some(gramme_core::codec::encode_record(&foreign(77, 1, "old")));
        while pending.is_pending() {
            for sent in harness.take_sent() {
                let (record, frontier) = (record.clone(), frontier.clone());
                match kind_of(&sent.body) {
                    "read" => harness.reply(&sent, PeerReply::Read { complete: true, record, frontier }),
                    "merge" => harness.reply(&sent, PeerReply::Merge),
                    _ => {}
                }
            }
            harness.pass_ms(1);
        }
        let record = harness.peer_read("k").1;
        assert!(record.sibling(Dot::new(Incarnation(77), 1)).is_some());
        record.siblings().iter().any(|sibling| sibling.content == Content::Tombstone)
    };
    let reclaimed = || Frontier::from_bases([(Incarnation(88), 1)]);
    assert!(!kept_after_restore(reclaimed(), 0));
    assert!(!kept_after_restore(reclaimed(), 400), "homes that are suspect after a stall count too");
    assert!(kept_after_restore(Frontier::none(), 0), "the other homes have yet to receive this one");
}

#[test]
fn a_silent_home_is_replaced_as_in_a_put() {
    let harness = Harness::at_home();
    let pending = harness.request(restore());
    harness.take_sent();
    harness.pass_ms(500);
    let hints: Vec<Sent> =
        harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "hint").collect();
    assert!(hints.len() >= 2, "both homes are silent: {hints:?}");
    assert!(pending.is_pending());
    harness.reply(&hints[0], PeerReply::Merge);
    harness.pass_ms(500);
    assert_eq!(restored(&pending), Acks { homes: 1, fallbacks: 1 });
}

#[test]
fn a_write_that_only_other_nodes_know_to_be_lost_can_be_retried() {
    let harness = Harness::at_home();
    let pending = harness.request(restore());
    for _ in 0..10 {
        for sent in harness.take_sent().iter().filter(|sent| ["merge", "hint"].contains(&kind_of(&sent.body)))
        {
            harness.reply(sent, PeerReply::Refused { failure: Failure::not_applied(Reason::Void).into() });
        }
    }
    let Response::Failed(failure) = pending.response() else { panic!("it should be refused") };
    assert!(failure.reason.retryable(), "{failure:?}");
}
