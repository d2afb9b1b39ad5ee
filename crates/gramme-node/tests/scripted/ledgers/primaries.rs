//! A primary's entries, the keys that they hold, and the ledger that it adopts.

use super::*;
use crate::rounds::{accept_only_term, commit, exclusive_lock, find, granted_in, request_lock, wanted};
use gramme_core::locks::Owner;
use gramme_core::terms::Term;
use gramme_core::{Record, RequestId, Sibling};
use gramme_node::Event;
use gramme_wire::PeerReply;
use gramme_wire::transact::{EntryState, Granted, Latest, Question, Read, Step, TakeoverPolicy};

/// Has [`round`] lock `k`. Returns the number of its grant.
pub(super) fn lock(harness: &Harness) -> u64 {
    let sent = request_lock(harness, round(harness), wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    granted_in(&sent).unwrap().number.unwrap()
}

fn prepare(harness: &Harness, grant: u64) -> Vec<Sent> {
    let entries = vec![(PARTITION, entry(harness, Clock::default()))];
    tell(harness, harness.list[3], LedgerMessage::Prepare { grant, entries, is_last: true })
}

pub(super) fn ask(harness: &Harness, step: Step) -> Vec<Sent> {
    let (owner, stamp) = (round(harness), entry(harness, Clock::default()).transaction.stamp);
    let question =
        Question { poll: 1, owner, stamp, step, insist: TakeoverPolicy::No, partitions: vec![PARTITION] };
    tell(harness, harness.list[3], LedgerMessage::Ask(question))
}

pub(super) fn answer_in(sent: &[Sent]) -> Option<EntryState> {
    sent.iter().find_map(|one| match about_ledgers(one)? {
        LedgerMessage::Answer { mut states, .. } => Some(states.pop()?.1),
        _ => None,
    })
}

fn merges_in(sent: &[Sent]) -> Vec<&Sent> {
    sent.iter().filter(|one| kind_of(&one.body) == "merge").collect()
}

/// A later round asks for `k`. Its executor is a home, so that no check is needed.
fn lock_again(harness: &Harness, read: Read) -> (Owner, Vec<Sent>) {
    let owner = Owner { round: 2, executor: Address { node: harness.list[1], shard: 0 }, ..round(harness) };
    let lock = Transact::Lock(exclusive_lock(owner, wanted(read, Latest::Nothing)));
    harness.receive(
        owner.executor.node,
        harness.world.now_ms(),
        10_000_000,
        PeerRequest::Transact { shard: 0, message: Box::new(lock) },
    );
    harness.pass_ms(1);
    (owner, harness.take_sent())
}

/// Commits the entry, and has the homes acknowledge its change. They have yet to hear that it is applied.
fn apply(harness: &Harness) -> Vec<Sent> {
    play_ledger(harness, prepare(harness, lock(harness)));
    merges_in(&ask(harness, Step::Commit))
        .into_iter()
        .for_each(|merge| harness.reply(merge, PeerReply::Merge));
    harness.take_sent()
}

#[test]
fn a_change_enters_the_record_only_once_all_entries_are_chosen() {
    let harness = Harness::at_home();
    let sent = prepare(&harness, lock(&harness));
    assert_eq!(answer_in(&sent), None, "only the primary has the entry");
    let sent = play_ledger(&harness, sent);
    assert_eq!((answer_in(&sent), merges_in(&sent).len()), (Some(EntryState::Chosen), 0));
    assert_eq!(merges_in(&ask(&harness, Step::Commit)).len(), 2);
}

#[test]
fn an_entry_holds_its_key_until_it_is_decided() {
    for (step, has_value) in [(Step::Commit, true), (Step::Abort, false)] {
        let harness = Harness::at_home();
        play_ledger(&harness, prepare(&harness, lock(&harness)));
        assert!(granted_in(&lock_again(&harness, Read::Value).1).is_none());
        let (_, grant) = granted_in(&ask(&harness, step)).unwrap().grants.remove(0);
        assert_eq!(grant.unwrap().value.is_some(), has_value);
    }
}

#[test]
fn an_undecided_entry_does_not_keep_a_key_from_being_overwritten() {
    let harness = Harness::at_home();
    prepare(&harness, lock(&harness));
    harness.lose(&harness.list[1..3]);
    let owner = Owner { round: 2, ..round(&harness) };
    let sent = request_lock(&harness, owner, wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    let mut granted = granted_in(&sent).unwrap();
    assert_eq!((granted.number, granted.grants.remove(0).1.unwrap().lacks_majority), (None, true));
}

/// Regression test: the other side applied the entry, and its increment was lost when a later one of the same series arrived.
#[test]
fn a_grant_in_spite_of_an_entry_starts_one_new_series_of_change_ids() {
    let harness = Harness::at_home();
    let grant_to = |number| {
        let owner = Owner { round: number, ..round(&harness) };
        let mut sent = request_lock(&harness, owner, wanted(Read::Value, Latest::Unknown), Stamp(0));
        let granted = (0..500).find_map(|_| {
            for one in sent.iter().filter(|one| matches!(one.body, Body::Request(PeerRequest::Read { .. }))) {
                harness.reply(one, read_reply(&Record::new()));
            }
            let granted = granted_in(&sent);
            harness.pass_ms(1);
            sent = harness.take_sent();
            granted
        });
        granted.unwrap()
    };
    let series = |granted: Granted| granted.grants[0].1.as_ref().unwrap().id.unwrap().dot.incarnation;
    let first = grant_to(round(&harness).round);
    prepare(&harness, first.number.unwrap());
    harness.lose(&harness.list[1..3]);
    let later = [2, 3].map(|number| {
        let granted = grant_to(number);
        exchange(&harness, harness.list[3], Transact::Release { owner: granted.owner });
        series(granted)
    });
    assert!(later[0] != series(first) && later[0] == later[1]);
}

/// Regression test: a node that returned from isolation had promised its own term, and so failed the writes of the others' primary.
#[test]
fn the_promise_of_one_home_fails_no_write_in_flight() {
    let harness = Harness::at_home();
    lock(&harness);
    let sent =
        exchange(&harness, harness.list[3], commit(&harness, harness.list[0], Stamp::from_ms(WALL_MS)));
    let promised = Term { number: 9, node: harness.list[1], layout: 0 };
    let rows = vec![LedgerRow { partition: PARTITION, promised, ledger: Ledger::default() }];
    tell(&harness, harness.list[1], LedgerMessage::Promised { rows });
    merges_in(&sent).into_iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    let results = |reply| if let Transact::Committed { results, .. } = reply { Some(results) } else { None };
    assert!(matches!(find(&harness.take_sent(), results).unwrap().1[..], [(_, Ok(_))]));
}

#[test]
fn a_primary_denies_an_entry_only_in_a_confirmed_term_and_then_never_accepts_it() {
    let harness = Harness::at_home();
    let grant = lock(&harness);
    let sent = ask(&harness, Step::Vote);
    assert_eq!(answer_in(&sent), None, "a successor may have chosen it");
    assert_eq!(answer_in(&play_ledger(&harness, sent)), Some(EntryState::Missing));
    assert_eq!(answer_in(&play_ledger(&harness, prepare(&harness, grant))), Some(EntryState::Missing));
}

#[test]
fn an_entry_needs_the_very_grant_that_its_round_has_read() {
    let harness = Harness::at_home();
    let first = lock(&harness);
    exchange(&harness, harness.list[3], Transact::Release { owner: round(&harness) });
    lock(&harness);
    assert_eq!(answer_in(&play_ledger(&harness, prepare(&harness, first))), Some(EntryState::Missing));
}

#[test]
fn a_late_question_does_not_take_a_removed_entry_for_a_missing_one() {
    let harness = Harness::at_home();
    let applied = answer_in(&apply(&harness));
    assert!(matches!(&applied, Some(EntryState::Applied(Ok(receipts))) if receipts.len() == 1));
    ask(&harness, Step::Forget);
    assert_eq!(answer_in(&play_ledger(&harness, ask(&harness, Step::Vote))), applied);

    let successor = Harness::at_home();
    let forgotten_through = entry(&successor, Clock::default()).transaction.stamp;
    let latest = |_| Ledger { forgotten_through, ..ledger_of_term(&successor, 0, Vec::new()) };
    let sent = accept_only_term(&successor, ask(&successor, Step::Vote), Stamp(0));
    assert_eq!(answer_in(&play_ledger_from(&successor, sent, latest)), Some(EntryState::Forgotten));
}

/// Regression test: it only named its successor, which knew nothing of the entry.
#[test]
fn a_former_primary_tells_of_an_entry_that_it_has_finished() {
    let harness = Harness::at_second_home();
    harness.lose(&harness.list[..1]);
    harness.pass_ms(300);
    let applied = answer_in(&apply(&harness));
    assert!(matches!(applied, Some(EntryState::Applied(Ok(_)))), "{applied:?}");
    let mut appends = ask(&harness, Step::Forget);
    harness.pass_ms(50);
    appends.extend(harness.take_sent());
    let Some(LedgerMessage::Append { ledgers }) = appends.iter().find_map(about_ledgers) else {
        panic!("the ledger is sent")
    };
    play_ledger(&harness, appends);
    harness.world.unreachable.borrow_mut().clear();
    harness.post(Event::PeerUp(harness.list[0]));
    super::successors::propose_next_term(&harness, ledgers[0].1.term);
    assert_eq!(answer_in(&ask(&harness, Step::Vote)), applied);
}

/// Has a write without an entry wait behind one that is applied. Returns the ledgers that would tell the homes of that.
fn write_after_entry(harness: &Harness) -> Vec<Sent> {
    apply(harness);
    let (owner, appends) = lock_again(harness, Read::Nothing);
    let Transact::Commit(mut direct) = commit(harness, harness.list[0], Stamp::from_ms(WALL_MS + 9)) else {
        unreachable!()
    };
    let change = Arc::make_mut(&mut direct.changes[0]);
    (direct.owner, change.put.request, change.needs_majority) = (owner, RequestId(2), false);
    assert!(merges_in(&exchange(harness, owner.executor.node, Transact::Commit(direct))).is_empty());
    appends
}

#[test]
fn a_write_without_an_entry_waits_until_a_majority_knows_that_the_last_entry_is_applied() {
    let harness = Harness::at_home();
    assert_eq!(merges_in(&play_ledger(&harness, write_after_entry(&harness))).len(), 2);
}

/// Regression test: it waited 1.5 s for homes that had stopped meanwhile.
#[test]
fn a_write_behind_an_applied_entry_goes_on_once_the_majority_is_lost() {
    let harness = Harness::at_home();
    write_after_entry(&harness);
    harness.lose(&harness.list[1..3]);
    harness.pass_ms(50);
    assert!(harness.take_kinds().iter().any(|&(_, kind)| kind == "hint"));
}

#[test]
fn a_primary_that_succeeds_itself_keeps_its_ledger() {
    let harness = Harness::at_home();
    play_ledger(&harness, prepare(&harness, lock(&harness)));
    harness.post(Event::PeerDown(harness.list[4]));
    harness.post(Event::PeerUp(harness.list[4]));
    harness.take_sent();
    let sent = accept_only_term(&harness, ask(&harness, Step::Commit), Stamp(0));
    assert_eq!(
        merges_in(&play_ledger(&harness, sent)).len(),
        2,
        "it has not adopted the entry, which would take a read"
    );
}

/// A ledger of a term that is lower than the node's first.
fn ledger_of_term(harness: &Harness, member: usize, entries: Vec<Arc<Entry>>) -> Ledger {
    let node = NodeId(harness.list.iter().map(|id| id.0).min().unwrap() + member as u64);
    Ledger {
        term: Term { number: 0, node, layout: 0 },
        version: 9 - member as u64,
        entries,
        ..Ledger::default()
    }
}

/// The node takes over from homes of which only one has the entry.
fn take_over(harness: &Harness, is_in_latest: bool) -> Vec<Sent> {
    let entries = |is_in: bool| Vec::from_iter(is_in.then(|| entry(harness, Clock::default())));
    let ledger_of = |home| match home == harness.list[1] {
        true => ledger_of_term(harness, 0, entries(!is_in_latest)),
        false => ledger_of_term(harness, 1, entries(is_in_latest)),
    };
    let sent = accept_only_term(harness, lock_again(harness, Read::Value).1, Stamp(0));
    assert!(granted_in(&sent).is_none(), "the ledger comes first");
    play_ledger_from(harness, sent, ledger_of)
}

#[test]
fn a_new_primary_voids_the_entries_that_a_later_term_has_left_out() {
    let (_, grant) = granted_in(&take_over(&Harness::at_home(), false)).unwrap().grants.remove(0);
    assert!(grant.unwrap().value.is_none());
}

#[test]
fn a_new_primary_applies_an_adopted_entry_once_and_before_any_grant() {
    let sibling = foreign(7, 1, "v").siblings()[0].clone();
    let by_predecessor = Sibling { request: RequestId(1), stamp: Stamp::from_ms(WALL_MS + 5), ..sibling };
    for stored in [Record::new(), Record::new().put(&Context::blind(), by_predecessor)] {
        let harness = Harness::at_home();
        let sent = take_over(&harness, true);
        assert!(granted_in(&sent).is_none());
        sent.iter()
            .filter(|one| kind_of(&one.body) == "read")
            .for_each(|read| harness.reply(read, read_reply(&stored)));
        harness.pass_ms(1);
        let sent = harness.take_sent();
        let record = record_in(merges_in(&sent).last().unwrap());
        assert_eq!((values_of(&record), stored.is_empty() || record == stored), (vec!["v".to_owned()], true));
        assert!(granted_in(&sent).unwrap().grants.remove(0).1.unwrap().value.is_some());
    }
}
