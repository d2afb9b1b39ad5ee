//! Runs KEYS, SCAN, RANDOMKEY, DBSIZE and the flushes inside a transaction, in the way that a script calls them: the door lists the stored
//! keys, and the draft has the transaction's own changes and takes its deletes.

use super::calls::{Calls, Rules};
use super::watchdog::Abort;
use crate::table::Entry;
use crate::{Access, Action, Draft, Interrupt, KeyCommand, ReadMode};
use bytes::Bytes;
use gramme_wire::resp::Reply;
use std::rc::Rc;
use std::sync::Arc;

/// Returns the command for an entry that [spans its database](Entry::spans_database).
pub(crate) fn parse(entry: &Entry, words: Arc<[Bytes]>, bucket: &'static str) -> KeyCommand {
    let rules = Rules { bucket, reads_only: !entry.writes(), source: Bytes::new(), declared_only: None };
    let run = Box::new(move |draft: &mut Draft<'_>| {
        let listed =
            |(_, reply): &(Bytes, Reply)| if let Reply::Array(keys) = reply { keys.len() } else { 0 };
        // This moves the flush of a large database off the shard's thread.
        if let Err(limit) = draft.budget.visit(draft.query_replies.iter().map(listed).sum()) {
            return limit.into();
        }
        Calls::new(&rules).call(draft, &words).unwrap_or_else(|abort| {
            let reason = if let Abort::Unsupported(reason) = abort { reason } else { format!("{abort:?}") };
            draft.interrupt(Interrupt::Failed(reason));
            Reply::Null
        })
    });
    let access = if entry.writes() { Access::Delete } else { Access::Read };
    KeyCommand::new(Rc::default(), Action::Run { read_mode: ReadMode::Anything, access, run })
}
