//! Encodes ledgers, in messages and in rows. Byte tables: `docs/format/wire.md#ledgers`.

use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use crate::peer::field::{Field, enums, structs};
use crate::peer::source::Source;
use crate::transact::{
    Confirm, Entry, EntryState, Ledger, LedgerMessage, LedgerRow, Question, Step, Transaction,
};

// Homes store these, and the changes in them, so their bytes must stay readable.
structs! {
    LedgerRow { partition, promised, ledger }
    Ledger { term, version, forgotten_through, entries }
    Entry { transaction, bases, changes, applied }
    Transaction { owner, stamp, now_ms, partitions, is_buffered, is_eventual, is_large, work_ms }
}

structs! {
    Confirm { owner, granted, releases, partitions }
    Question { poll, owner, stamp, step, insist, partitions }
}

enums! {
    LedgerMessage {
        1 => Prepare { grant, entries, is_last },
        2 => Ask(question),
        3 => Answer { poll, states },
        4 => Collect { terms },
        5 => Promised { rows },
        6 => Append { ledgers },
        7 => Synced { versions },
        8 => Confirm(confirm),
        9 => Confirmed { owner, has_locks, terms },
        10 => Lacking { versions },
    }
    Step { 0 => Vote, 1 => Commit, 2 => Forget, 3 => Abort, }
    EntryState { 0 => Chosen, 1 => Applied(result), 2 => Missing, 3 => Forgotten, 4 => Moved(to), }
}
