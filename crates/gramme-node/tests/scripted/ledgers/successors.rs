//! When a primary yields to the next, and what it may still do then. A takeover costs two syncs, so none must be wasted.

use super::primaries::{answer_in, ask};
use super::*;
use crate::batches::redis_key;
use crate::rounds::{accept_only_term, exclusive_lock, find, granted_in, recover_in, wanted};
use gramme_core::terms::Term;
use gramme_core::{PartitionId, Record};
use gramme_node::Event;
use gramme_wire::transact::{EntryState, Latest, Lock, Read, Recover, Step, TakeoverPolicy, Wanted};
use gramme_wire::{Expect, PeerReply};

fn lock(harness: &Harness, insist: TakeoverPolicy) -> Vec<Sent> {
    let lock = Lock { insist, ..exclusive_lock(round(harness), wanted(Read::Value, Latest::Unknown)) };
    exchange(harness, harness.list[3], Transact::Lock(lock))
}

/// Has the members accept the term that the node has proposed. Also returns its requests for promises.
fn accept(harness: &Harness, sent: Vec<Sent>) -> (Term, Vec<Sent>) {
    (recover_in(&sent).unwrap().1.terms[0].1, accept_only_term(harness, sent, Stamp(0)))
}

/// The first of the other homes proposes the next term.
pub(super) fn propose_next_term(harness: &Harness, own: Term) -> Vec<Sent> {
    let node = *harness.list.iter().find(|&&home| home != own.node).unwrap();
    let terms = vec![(PARTITION, Term { number: own.number + 1, node, ..own })];
    let recover = Recover { terms, lost: Vec::new(), waits_for_lost: false };
    exchange(harness, node, Transact::Recover(recover))
}

fn yields(harness: &Harness, own: Term) -> bool {
    let sent = propose_next_term(harness, own);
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

/// Regression test: its term was accepted just after the first home had returned, whose requests then waited for both takeovers.
#[test]
fn a_primary_that_recovers_its_ledger_yields_at_once_to_a_home_that_has_just_returned() {
    let harness = Harness::at_second_home();
    harness.pass_ms(300);
    let sent = lock(&harness, TakeoverPolicy::IfFit);
    harness.post(Event::PeerDown(harness.list[0]));
    harness.post(Event::PeerUp(harness.list[0]));
    let (own, collects) = accept(&harness, sent);
    harness.pass_ms(200);
    assert!(collects.iter().any(is_about_ledgers) && yields(&harness, own));
}

/// Regression test: two nodes were cut off together. One learned of the successor, and still gave the other the quorum for a stale read.
#[test]
fn a_home_that_learns_of_a_missed_term_passes_it_on_to_the_old_primary() {
    let harness = Harness::at_second_home();
    let (old, successor) = (harness.list[0], harness.list[2]);
    let terms = |number, node| vec![(PARTITION, Term { number, node, layout: 0 })];
    let notice_after = |number| {
        let recover = Recover { terms: terms(number, old), lost: Vec::new(), waits_for_lost: false };
        let notice = |message| if let Transact::Deposed { terms } = message { Some(terms) } else { None };
        find(&exchange(&harness, old, Transact::Recover(recover)), notice).map(|(_, terms)| terms)
    };
    assert_eq!(notice_after(1), None);
    exchange(&harness, successor, Transact::Deposed { terms: terms(2, successor) });
    assert_eq!(notice_after(3), Some(terms(2, successor)));
}

/// Regression test: one old term made a primary start all its terms again.
#[test]
fn a_returned_door_ends_only_the_terms_that_began_before_its_return() {
    use_two_partitions();
    let (harness, other) = (Harness::at_home(), PartitionId(PARTITION.0 + 1));
    let take_over = |partition, returned_doors| {
        let keys = vec![Wanted { partition, ..wanted(Read::Nothing, Latest::Unknown).remove(0) }];
        let lock =
            Lock { insist: TakeoverPolicy::IfFit, returned_doors, ..exclusive_lock(round(&harness), keys) };
        let sent = exchange(&harness, harness.list[3], Transact::Lock(lock));
        let started = recover_in(&sent).map(|(_, recover)| recover.terms);
        play_ledger(&harness, accept_only_term(&harness, sent, Stamp(0)));
        exchange(&harness, harness.list[3], Transact::Release { owner: round(&harness) });
        started
    };
    let terms = take_over(PARTITION, Vec::new()).unwrap();
    assert!(terms.len() == 2 && yields(&harness, terms[0].1));
    harness.pass_ms(1000);
    take_over(PARTITION, Vec::new()).unwrap();
    let renewed = take_over(other, vec![(harness.list[2], 500)]).unwrap();
    assert_eq!(Vec::from_iter(renewed.into_iter().map(|(partition, _)| partition)), [other]);
}

/// Regression test: the key was no longer held once the term had ended, so the condition missed a committed transaction.
#[test]
fn a_condition_that_waits_for_an_entry_does_not_go_on_when_the_term_ends() {
    let harness = Harness::at_home();
    let grant = super::primaries::lock(&harness);
    let mut held = entry(&harness, Clock::default());
    Arc::make_mut(&mut Arc::make_mut(&mut held).changes[0]).put.key = redis_key("k");
    let prepare = LedgerMessage::Prepare { grant, entries: vec![(PARTITION, held)], is_last: true };
    let appends = tell(&harness, harness.list[3], prepare);
    let Some(LedgerMessage::Append { ledgers }) = appends.iter().find_map(about_ledgers) else {
        panic!("the entry is sent")
    };
    play_ledger(&harness, appends);
    let _put = harness.request(write(Put {
        key: redis_key("k"),
        expect: Some(Expect::Absent),
        ..put("k", "mine", 2)
    }));
    assert!(yields(&harness, ledgers[0].1.term));
    let mut has_read = false;
    for _ in 0..100 {
        harness.pass_ms(1);
        for sent in harness.take_sent() {
            assert_ne!(kind_of(&sent.body), "merge");
            match sent.body {
                Body::Request(PeerRequest::Read { .. }) => harness.reply(&sent, read_reply(&Record::new())),
                _ => continue,
            }
            has_read = true;
        }
    }
    assert!(has_read);
}
