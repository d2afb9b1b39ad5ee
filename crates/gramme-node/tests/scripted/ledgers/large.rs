//! The entries of large transactions, which arrive in steps, and are sent and stored once.

use super::homes::{append, collect, has_synced, term};
use super::primaries::{answer_in, lock};
use super::*;
use crate::rounds::find;
use gramme_core::PartitionId;
use gramme_core::terms::Term;
use gramme_node::rows::{KIND_LARGE_ENTRY, node_row};
use gramme_wire::transact::{EntryState, Question, Recover, Step, TakeoverPolicy};

fn large_entry(harness: &Harness) -> Arc<Entry> {
    let mut large = entry(harness, Clock::default());
    let transaction = Arc::make_mut(&mut Arc::make_mut(&mut large).transaction);
    (transaction.is_large, transaction.work_ms, transaction.now_ms) = (true, 4000, WALL_MS);
    large
}

fn prepare(harness: &Harness, grant: u64, is_last: bool) -> Vec<Sent> {
    let entries = vec![(PARTITION, large_entry(harness))];
    tell(harness, harness.list[3], LedgerMessage::Prepare { grant, entries, is_last })
}

fn entry_rows(harness: &Harness) -> Vec<(bytes::Bytes, bytes::Bytes)> {
    harness.world.disk.rows(&node_row(KIND_LARGE_ENTRY, &[]))
}

/// Returns the ledgers that go to one home.
fn ledgers_to(home: NodeId, sent: &[Sent]) -> Vec<Ledger> {
    let ledgers = |one: &Sent| match about_ledgers(one)? {
        LedgerMessage::Append { ledgers } => Some(ledgers),
        _ => None,
    };
    sent.iter().filter(|one| one.to == home).filter_map(ledgers).flatten().map(|(_, ledger)| ledger).collect()
}

#[test]
fn a_home_stores_a_large_entry_once_and_for_as_long_as_its_ledger_refers_to_it() {
    let harness = Harness::at_second_home();
    let large = large_entry(&harness);
    assert!(has_synced(&append(&harness, term(&harness, 1), vec![large.clone()])));
    let harness = harness.restarted();
    assert!(has_synced(&append(&harness, term(&harness, 2), vec![large.reference()])));
    let harness = harness.restarted();
    assert_eq!(collect(&harness, term(&harness, 3)).unwrap().ledger.entries, [large]);
    assert_eq!(entry_rows(&harness).len(), 1);
    assert!(has_synced(&append(&harness, term(&harness, 3), Vec::new())));
    assert_eq!(entry_rows(&harness), []);
}

#[test]
fn a_home_accepts_no_reference_to_an_entry_that_it_lacks() {
    let harness = Harness::at_second_home();
    let sent = append(&harness, term(&harness, 1), vec![large_entry(&harness).reference()]);
    let versions = vec![(PARTITION, term(&harness, 1), 2)];
    assert_eq!(Vec::from_iter(sent.iter().filter_map(about_ledgers)), [LedgerMessage::Lacking { versions }]);
}

#[test]
fn a_ledger_with_a_damaged_entry_counts_as_lost() {
    let harness = Harness::at_second_home();
    append(&harness, term(&harness, 2), vec![large_entry(&harness)]);
    harness.world.disk.set_row(entry_rows(&harness).remove(0).0, "damaged".into());
    let harness = harness.restarted();
    let row = collect(&harness, term(&harness, 1)).unwrap();
    assert_eq!((row.promised, row.ledger), (term(&harness, 2), Ledger::default()));
    assert_eq!(entry_rows(&harness), []);
}

#[test]
fn a_home_repeats_a_promise_with_large_entries_only_once_they_should_have_arrived() {
    let harness = Harness::at_second_home();
    append(&harness, term(&harness, 1), vec![large_entry(&harness)]);
    let is_answered_after = |ms| {
        harness.pass_ms(ms);
        collect(&harness, term(&harness, 2)).is_some()
    };
    assert_eq!([0, 100, 900].map(is_answered_after), [true, false, true]);
}

#[test]
fn a_primary_resends_a_large_entry_only_to_a_home_that_lacks_it() {
    let harness = Harness::at_home();
    let (large, [first, second]) = (large_entry(&harness), [harness.list[1], harness.list[2]]);
    let Ledger { term, version, entries, .. } =
        ledgers_to(first, &prepare(&harness, lock(&harness), true)).remove(0);
    assert_eq!(entries, std::slice::from_ref(&large));
    let sent = tell(&harness, first, LedgerMessage::Lacking { versions: vec![(PARTITION, term, version)] });
    let entries = [first, second].map(|home| ledgers_to(home, &sent).remove(0).entries.remove(0));
    assert_eq!(entries, [large.clone(), large.reference()]);
}

#[test]
fn a_repeated_step_appends_nothing() {
    let harness = Harness::at_home();
    let grant = lock(&harness);
    play_ledger(&harness, prepare(&harness, grant, false));
    let sent = prepare(&harness, grant, false);
    assert_eq!(
        (answer_in(&sent), ledgers_to(harness.list[1], &sent)),
        (Some(EntryState::Chosen), Vec::new())
    );
}

#[test]
fn a_home_aborts_a_transaction_between_its_steps_only_if_its_executor_is_lost() {
    use_two_partitions();
    let harness = Harness::at_home();
    let Transaction { owner, stamp, .. } = *large_entry(&harness).transaction;
    let (insist, partitions) = (TakeoverPolicy::IfFit, vec![PartitionId(PARTITION.0 + 1)]);
    let question = Question { poll: 9, owner, stamp, step: Step::Vote, insist, partitions };
    let ask = || tell(&harness, harness.list[1], LedgerMessage::Ask(question.clone()));
    play_ledger(&harness, crate::rounds::accept_only_term(&harness, ask(), Stamp(0)));
    play_ledger(&harness, prepare(&harness, lock(&harness), false));
    assert_eq!(answer_in(&play_ledger(&harness, ask())), None);
    harness.lose(&[owner.executor.node]);
    harness.pass_ms(200);
    play_ledger(&harness, harness.take_sent());
    assert_eq!(answer_in(&play_ledger(&harness, ask())), Some(EntryState::Missing));
}

/// Regression test: the successor waited for the locks, and the transaction for the successor, until it timed out.
#[test]
fn a_transaction_between_its_steps_does_not_hold_up_the_next_primary() {
    let harness = Harness::at_home();
    prepare(&harness, lock(&harness), false);
    let terms = vec![(PARTITION, Term { number: 9, node: harness.list[1], layout: 0 })];
    let recover = Transact::Recover(Recover { terms, lost: Vec::new(), waits_for_lost: false });
    exchange(&harness, harness.list[1], recover.clone());
    let sent = exchange(&harness, harness.list[1], recover);
    assert!(find(&sent, |reply| matches!(reply, Transact::Recovered { .. }).then_some(())).is_some());
}
