//! A takeover costs two syncs, so it must neither be wasted, nor begin while the proper primary is returning.

use super::primaries::{answer_in, ask};
use super::*;
use crate::rounds::{accept_only_term, exclusive_lock, find, granted_in, recover_in, wanted};
use gramme_core::terms::Term;
use gramme_node::Event;
use gramme_wire::PeerReply;
use gramme_wire::transact::{EntryState, Latest, Lock, Read, Recover, Step, TakeoverPolicy};

fn lock(harness: &Harness, insist: TakeoverPolicy) -> Vec<Sent> {
    let lock = Lock { insist, ..exclusive_lock(round(harness), wanted(Read::Value, Latest::Unknown)) };
    exchange(harness, harness.list[3], Transact::Lock(lock))
}

/// Has the members accept the term that the node has proposed. Also returns its requests for promises.
fn accept(harness: &Harness, sent: Vec<Sent>) -> (Term, Vec<Sent>) {
    (recover_in(&sent).unwrap().1.terms[0].1, accept_only_term(harness, sent, Stamp(0)))
}

/// The second home proposes the next term.
fn yields(harness: &Harness, own: Term) -> bool {
    let terms = vec![(PARTITION, Term { number: own.number + 1, node: harness.list[1], ..own })];
    let recover = Recover { terms, lost: Vec::new(), waits_for_lost: false };
    let sent = exchange(harness, harness.list[1], Transact::Recover(recover));
    let gives_way = |message| matches!(message, Transact::Wound { .. } | Transact::Recovered { .. });
    find(&sent, |message| gives_way(message).then_some(())).is_some()
}

/// Regression test: two homes with slow disks kept taking a partition from each other, and neither granted a lock for seconds.
#[test]
fn a_primary_that_recovers_its_ledger_serves_the_waiting_rounds_before_it_yields() {
    let harness = Harness::at_home();
    let (own, collects) = accept(&harness, lock(&harness, TakeoverPolicy::No));
    assert!(!yields(&harness, own));
    let checks = play_ledger(&harness, collects);
    assert!(!yields(&harness, own), "the key is still being read");
    for check in checks.iter().filter(|one| matches!(one.body, Body::Request(PeerRequest::Check { .. }))) {
        harness.reply(check, PeerReply::Checked { latest: vec![Latest::Nothing] });
    }
    harness.pass_ms(1);
    assert!(granted_in(&harness.take_sent()).is_some());
    assert!(yields(&harness, own));
}

/// Regression test: two homes that were both asked about an entry replaced each other every 30 ms.
#[test]
fn a_primary_that_recovers_its_ledger_answers_the_waiting_questions_before_it_yields() {
    let harness = Harness::at_home();
    let (own, collects) = accept(&harness, ask(&harness, Step::Vote));
    assert!(!yields(&harness, own));
    assert_eq!(answer_in(&play_ledger(&harness, collects)), Some(EntryState::Missing));
    assert!(yields(&harness, own));
}

/// Regression test: an executor that had yet to reach the first home made the second take over, and then waited for both takeovers.
#[test]
fn a_home_does_not_take_over_from_one_that_has_just_returned() {
    let harness = Harness::at_second_home();
    harness.post(Event::PeerDown(harness.list[0]));
    harness.post(Event::PeerUp(harness.list[0]));
    harness.take_sent();
    let sent = lock(&harness, TakeoverPolicy::IfFit);
    let moved = find(&sent, |message| if let Transact::Moved { to, .. } = message { to } else { None });
    assert_eq!((moved.map(|(_, to)| to), recover_in(&sent).is_some()), (Some(harness.list[0]), false));
    harness.pass_ms(300);
    assert!(recover_in(&lock(&harness, TakeoverPolicy::IfFit)).is_some());
}
