//! Tests restoring a backup's record to its homes, or to the fallbacks of silent homes.

use crate::world::*;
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
    assert_eq!(restored(&pending), Acks { homes: 2, fallbacks: 0 });
    assert_eq!(values_of(&harness.peer_read("k").1), ["old"]);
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
