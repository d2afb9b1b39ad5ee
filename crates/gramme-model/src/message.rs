//! What nodes send one another. Every message concerns one partition.

use crate::ledger::{Change, Entry, Position, RunId};
use crate::replica::{Attempt, Replica, Version, Versions};
use crate::ring::{Key, Node, Partition, Term};
use crate::set::Set;
use std::rc::Rc;

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Home(ToHome),
    /// To a candidate. It stands for the home's reply to `Recover`, and for a later pull of its records.
    Promise(Term, Rc<Replica>),
    Primary(ToPrimary),
    Executor(ToExecutor),
    Reply(Reply),
    Repair(Repair),
}

#[derive(Clone, Debug)]
pub(crate) enum ToHome {
    Recover(Term),
    /// The primary's log. Only a `snapshot` also has its ledger, and follows a pull of its records.
    Install {
        term: Term,
        log: Rc<Replica>,
        snapshot: bool,
    },
    Append {
        term: Term,
        after: Position,
        entries: Vec<Entry>,
        chosen: Position,
        probe: u32,
        /// The receiver's count of merges, as of the last records that the primary has from it.
        pulled: u32,
    },
    /// The sender has promised this higher term.
    Refused(Term),
}

#[derive(Clone, Debug)]
pub(crate) enum ToPrimary {
    /// The sender has the term's log on disk up to `end`, and still followed the term when `probe` arrived.
    Synced {
        term: Term,
        end: Position,
        probe: u32,
        /// Its count of merges and its records, if the primary had not pulled that far.
        merged: Option<(u32, Values)>,
    },
    NeedSnapshot(Term),
    Serve(Operation, Option<Confirmation>),
    Propose(Rc<Change>, Grant),
    /// Has the receiver its entry of a round, whose locks it granted in `granted_in`?
    Ask {
        attempt: Attempt,
        asker: Partition,
        granted_in: Term,
    },
    Vote(Attempt, Partition, Vote),
}

/// What a primary does only once a quorum has confirmed its term.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Run(Request),
    Lock(Attempt, Set),
    /// For a round that writes nothing: were its locks still held after its last grant?
    Confirm(Attempt, Grant),
}

/// The term that a door or an executor followed as a home when it sent an operation, and its count of merges.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    pub(crate) home: Node,
    pub(crate) term: Term,
    pub(crate) merges: u32,
}

#[derive(Clone, Debug)]
pub(crate) enum ToExecutor {
    Granted(Attempt, Grant, Values),
    Confirmed(Attempt),
}

#[derive(Clone, Debug)]
pub(crate) enum Repair {
    /// One record, from anti-entropy or a hint.
    Merge(Key, Version),
    Pull {
        session: usize,
        is_refill: bool,
    },
    Pulled {
        session: usize,
        promised: Term,
        records: Values,
    },
}

/// The versions of some keys. The others have the default.
#[derive(Clone)]
pub(crate) struct Values(pub(crate) Rc<Versions>);

impl std::fmt::Debug for Values {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.0.iter().enumerate().filter(|(_, version)| version.value != 0)).finish()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) run: RunId,
    pub(crate) floor: usize,
    pub(crate) is_resent: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Reply {
    pub(crate) run: RunId,
    pub(crate) attempt: Attempt,
    /// Whether the anchor's log has the reply.
    pub(crate) is_logged: bool,
    /// The door is the home that completes the majority, once it has synced this.
    pub(crate) awaits: Option<(Term, Position)>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Grant {
    pub(crate) term: Term,
    pub(crate) number: u32,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Vote {
    /// The entry is chosen, and all that it depends on has committed.
    Prepared,
    /// The entry's `Commit` is chosen too, so this partition will never be in doubt again.
    Committed,
    /// There is no entry and never will be: the round has aborted, or has committed everywhere and is forgotten.
    Missing,
}
