//! One message of every kind about ledgers, and the row of one.

use super::*;
use gramme_wire::transact::{
    ChangeId, Confirm, Entry, EntryState, Ledger, LedgerMessage, LedgerRow, Proposal, Question, Step,
    Transaction,
};

const PARTITION: PartitionId = PartitionId(9);
const TERM: Term = Term { number: 4, node: NodeId(3), layout: 2 };

/// Has an open entry with every kind of change, a reference, and two entries that are applied.
pub(crate) fn ledger_row() -> LedgerRow {
    let Transact::Commit(Commit { mut changes, .. }) = about_commits().remove(0).1 else { unreachable!() };
    Arc::make_mut(&mut changes[3]).id = Some(ChangeId { dot: DOT, base: 7, previous: 1, may_compact: true });
    let partitions = vec![PARTITION, PartitionId(258)];
    let transaction = Transaction {
        owner: OWNER,
        stamp: STAMP,
        now_ms: 2000,
        partitions,
        is_buffered: false,
        is_eventual: true,
        is_large: true,
        work_ms: 400,
    };
    let open = Entry {
        transaction: Arc::new(transaction),
        bases: vec![(key("a"), clock())],
        changes,
        applied: None,
    };
    let applied =
        |result| Entry { bases: Vec::new(), changes: Vec::new(), applied: Some(result), ..open.clone() };
    let entries =
        [open.clone(), (*open.reference()).clone(), applied(Ok(vec![RECEIPT])), applied(Err(failure()))]
            .map(Arc::new)
            .into();
    let ledger = Ledger { term: TERM, version: 300, forgotten_through: STAMP, entries };
    LedgerRow { partition: PARTITION, promised: Term { number: 5, ..TERM }, ledger }
}

/// The golden file `ledgers.txt`.
pub(crate) fn one_of_each_for_ledgers() -> Vec<(String, Message)> {
    let row = ledger_row();
    let entry = row.ledger.entries[0].clone();
    let ask = |step| {
        let (insist, partitions) = (TakeoverPolicy::IfFit, vec![PARTITION]);
        LedgerMessage::Ask(Question { poll: 9, owner: OWNER, stamp: STAMP, step, insist, partitions })
    };
    let states = [
        EntryState::Chosen,
        EntryState::Applied(Ok(vec![RECEIPT])),
        EntryState::Missing,
        EntryState::Forgotten,
        EntryState::Moved(Some(NodeId(3))),
    ];
    let proposal = Arc::new(Proposal {
        commit: commit_of([]),
        transaction: Some(entry.transaction.clone()),
        voters: Vec::new(),
        unsynced_reads: Vec::new(),
        publishers: Vec::new(),
    });
    let all = [
        ("prepare", LedgerMessage::Prepare { grant: 70, entries: vec![(PARTITION, entry)], is_last: true }),
        ("ask_vote", ask(Step::Vote)),
        ("ask_commit", ask(Step::Commit)),
        ("ask_forget", ask(Step::Forget)),
        ("ask_abort", ask(Step::Abort)),
        ("answer", LedgerMessage::Answer { poll: 9, states: states.map(|state| (PARTITION, state)).into() }),
        ("collect", LedgerMessage::Collect { terms: vec![(PARTITION, TERM)] }),
        ("append", LedgerMessage::Append { ledgers: vec![(PARTITION, row.ledger.clone())] }),
        ("promised", LedgerMessage::Promised { rows: vec![row] }),
        ("synced", LedgerMessage::Synced { versions: vec![(PARTITION, TERM, 300)] }),
        ("lacking", LedgerMessage::Lacking { versions: vec![(PARTITION, TERM, 300)] }),
        (
            "confirm",
            LedgerMessage::Confirm(Confirm {
                owner: OWNER,
                granted: Some((70, vec![PARTITION])),
                releases: true,
                partitions: vec![PartitionId(258)],
            }),
        ),
        (
            "confirmed",
            LedgerMessage::Confirmed { owner: OWNER, has_locks: true, terms: vec![(PARTITION, TERM)] },
        ),
    ];
    let propose = ("propose_transaction", Transact::Propose { proposal, runs: Vec::new() });
    let all = all.into_iter().map(|(name, about_ledgers)| (name, about_ledgers.into())).chain([propose]);
    all.map(|(name, transact)| (name.to_owned(), message(transact))).collect()
}
