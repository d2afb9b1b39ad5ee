//! A home's promises and ledgers.

use super::*;
use gramme_core::terms::Term;
use gramme_wire::transact::Step;

pub(super) fn term(harness: &Harness, number: u64) -> Term {
    Term { number, node: harness.list[0], layout: 0 }
}

pub(super) fn append(harness: &Harness, term: Term, entries: Vec<Arc<Entry>>) -> Vec<Sent> {
    let ledger = Ledger { term, version: 2, entries, ..Ledger::default() };
    tell(harness, term.node, LedgerMessage::Append { ledgers: vec![(PARTITION, ledger)] })
}

pub(super) fn collect(harness: &Harness, term: Term) -> Option<LedgerRow> {
    promise_in(&tell(harness, term.node, LedgerMessage::Collect { terms: vec![(PARTITION, term)] }))
}

fn promise_in(sent: &[Sent]) -> Option<LedgerRow> {
    sent.iter().find_map(|one| match about_ledgers(one)? {
        LedgerMessage::Promised { mut rows } => rows.pop(),
        _ => None,
    })
}

pub(super) fn has_synced(sent: &[Sent]) -> bool {
    sent.iter().any(|one| matches!(about_ledgers(one), Some(LedgerMessage::Synced { .. })))
}

#[test]
fn a_home_keeps_its_promise_and_its_entries_over_a_restart() {
    let harness = Harness::at_second_home();
    let entries = vec![entry(&harness, Clock::default())];
    assert!(has_synced(&append(&harness, term(&harness, 1), entries.clone())));
    collect(&harness, term(&harness, 3)).unwrap();
    let harness = harness.restarted();
    assert!(!has_synced(&append(&harness, term(&harness, 2), Vec::new())));
    assert_eq!(collect(&harness, term(&harness, 4)).unwrap().ledger.entries, entries);
}

/// Regression test: a deposed primary stopped while its successor still needed it for a majority, and a script got no reply.
#[test]
fn a_home_that_stops_waits_for_its_entries() {
    let harness = Harness::at_second_home();
    append(&harness, term(&harness, 1), vec![entry(&harness, Clock::default())]);
    let (node, running) = (harness.node.clone(), Arc::new(()));
    let stopping = running.clone();
    harness.world.spawn_task(async move {
        node.drain().await;
        drop(stopping);
    });
    harness.pass_ms(40);
    assert_eq!(Arc::strong_count(&running), 2, "it has stopped too early");
    append(&harness, term(&harness, 2), Vec::new());
    harness.pass_ms(40);
    assert_eq!(Arc::strong_count(&running), 1, "it is still running");
}

#[test]
fn a_home_replies_only_after_its_sync() {
    let harness = Harness::at_second_home();
    harness.world.disk.hold_commits(true);
    assert_eq!(collect(&harness, term(&harness, 1)), None);
    assert!(!has_synced(&append(&harness, term(&harness, 1), vec![entry(&harness, Clock::default())])));
    harness.world.disk.hold_commits(false);
    harness.pass_ms(10);
    assert!(has_synced(&harness.take_sent()));
}

/// Regression test: the primary took the refusal, which had no entries, for the promise of its next term. It voided a chosen entry, and a
/// transaction was torn.
#[test]
fn late_messages_of_an_old_term_get_the_real_ledger_and_only_after_the_sync() {
    let harness = Harness::at_second_home();
    let entries = vec![entry(&harness, Clock::default())];
    append(&harness, term(&harness, 1), entries.clone());
    harness.world.disk.hold_commits(true);
    collect(&harness, term(&harness, 2));
    assert_eq!(collect(&harness, term(&harness, 1)), None);
    assert_eq!(promise_in(&append(&harness, term(&harness, 1), Vec::new())), None);
    harness.world.disk.hold_commits(false);
    harness.pass_ms(10);
    harness.take_sent();
    let refusal = promise_in(&append(&harness, term(&harness, 1), Vec::new())).unwrap();
    assert_eq!((refusal.promised, refusal.ledger.entries), (term(&harness, 2), entries));
}

/// Regression test: with slow disks, the return of any member held up all transactions for three syncs.
#[test]
fn a_primary_that_succeeds_itself_waits_for_no_sync() {
    let harness = Harness::at_second_home();
    collect(&harness, term(&harness, 1)).unwrap();
    harness.world.disk.hold_commits(true);
    append(&harness, term(&harness, 1), vec![entry(&harness, Clock::default())]);
    assert_eq!(collect(&harness, term(&harness, 1)).unwrap().promised, term(&harness, 1));
    assert_eq!(collect(&harness, term(&harness, 2)), None);
}

#[test]
fn a_term_of_a_newer_layout_fences_a_higher_number() {
    let harness = Harness::at_second_home();
    collect(&harness, Term { layout: 1, ..term(&harness, 1) }).unwrap();
    assert!(!has_synced(&append(&harness, term(&harness, 9), Vec::new())));
}

#[test]
fn a_home_accepts_an_entry_only_with_the_writes_that_it_has_read() {
    let (harness, base) = (Harness::at_second_home(), foreign(7, 1, "only at the primary"));
    let sent = append(&harness, term(&harness, 1), vec![entry(&harness, base.clock.clone())]);
    assert!(!has_synced(&sent));
    sent.iter()
        .filter(|one| kind_of(&one.body) == "read")
        .for_each(|read| harness.reply(read, read_reply(&base)));
    harness.pass_ms(1);
    assert!(has_synced(&harness.take_sent()));
}

#[test]
fn a_home_resolves_an_entry_whose_executor_is_lost() {
    let harness = Harness::at_second_home();
    append(&harness, term(&harness, 1), vec![entry(&harness, Clock::default())]);
    let asked_after = |ms| {
        harness.pass_ms(ms);
        let is_vote = |one: &Sent| matches!(about_ledgers(one), Some(LedgerMessage::Ask(asked)) if asked.step == Step::Vote);
        harness.take_sent().into_iter().find(is_vote).map(|one| one.to)
    };
    assert_eq!(asked_after(30), None);
    harness.lose(&[round(&harness).executor.node]);
    assert_eq!(asked_after(150), Some(harness.list[0]));
}
