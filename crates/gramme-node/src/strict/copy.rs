//! Copies the leader's rows to a replica that needs entries which the leader has purged (`docs/strict-design.md#copies`). The leader goes
//! on writing, so the rows are of different ages. Replaying the log from the copy's index makes them exact.

use super::ranges::{self, SHARED_KINDS};
use super::replica::Parts;
use crate::probe::Probe;
use crate::strict::Strict;
use bytes::Bytes;
use gramme_wire::strict::{CopyPage, ReplicaId, StrictReply, StrictRequest};
use std::rc::Rc;
use std::time::Duration;

/// Where a page of a copy begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    copy: u64,
    kind: u8,
    after: Option<Bytes>,
}

impl Position {
    fn first(copy: u64) -> Position {
        Position { copy, kind: SHARED_KINDS[0], after: None }
    }

    /// Returns `None` after the last page.
    fn following(sent: &CopyPage) -> Option<Position> {
        let (kind, after) = match sent.page.end() {
            Some(end) => (sent.kind, Some(end.clone())),
            None => (SHARED_KINDS.into_iter().find(|&kind| kind > sent.kind)?, None),
        };
        Some(Position { copy: sent.copy, kind, after })
    }
}

/// Sends all rows, of which none is older than the entry `index`. Returns `None` if the copy breaks off.
pub(super) async fn send(node: &Strict, parts: &Parts, to: ReplicaId, index: u64) -> Option<()> {
    let (disk, _sending) = (&parts.disk, Rc::downgrade(&parts.outgoing_copies));
    disk.sync().await;
    let mut position = Position::first(node.env.random());
    loop {
        let Position { copy, kind, after } = position;
        let page =
            ranges::read(parts, disk.row(kind, &[]), after, node.options.upkeep.page_records_max).await?;
        let page = CopyPage { copy, index, kind, page };
        let following = Position::following(&page);
        match parts.ask(node, to, StrictRequest::Copy { to, page }, PAGE_TIMEOUT).await? {
            StrictReply::Copied { is_complete: true } => return Some(()),
            StrictReply::Copied { is_complete: false } => position = following?,
            _ => return None,
        }
    }
}

/// Stores a page, and returns whether the rows have now reached the copy's index. Returns `None` if the page is out of order.
pub(super) async fn receive(parts: &Parts, sent: CopyPage) -> Option<bool> {
    let Parts { disk, state_machine, .. } = parts;
    // An entry that removes rows by prefix takes a while.
    let _paused = state_machine.applying.lock().await;
    if sent.index <= state_machine.content_index() {
        return Some(true);
    }
    let position = Position { copy: sent.copy, kind: sent.kind, after: sent.page.after.clone() };
    if position == Position::first(sent.copy) {
        state_machine.copy.replace(Some(position.clone()));
    }
    // An applied entry, a repair or another copy cancels this one.
    let is_expected = || state_machine.copy.borrow().as_ref() == Some(&position);
    let writer = ranges::replace(parts, &disk.row(sent.kind, &[]), &sent.page, is_expected).await?;
    let following = Position::following(&sent);
    let is_complete = following.is_none();
    state_machine.copy.replace(following);
    if is_complete {
        state_machine.complete_copy(&writer, sent.index);
        disk.env.probe(Probe::StrictCopied);
    }
    Some(is_complete)
}

const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
