//! Prevents skipped entries when a stream changes between a command's read and its write. Locks do not block replication, so writes from
//! the other side of a network partition can arrive in between.

use super::Group;
use super::names::{self, Section};
use crate::collection::entries::{self, HEADER_NAME, Header, Id};
use crate::collection::{Edit, EditOp, Elements};
use alloc::collections::BTreeSet;
use bytes::Bytes;

/// Tracks the edits of one write. If the stream is unchanged since the command read it, the guard does nothing.
#[derive(Default)]
pub(in crate::collection) struct RaceGuard {
    /// The late marks to add: those for entries that are now behind a group's position, and that no edit so far reports as delivered.
    marks: BTreeSet<Bytes>,
    /// The element that the previous edit removed. A removal followed by a put means that a client is setting a position or the header
    /// explicitly.
    removed: Option<Bytes>,
}

impl RaceGuard {
    /// Checks an edit before it is applied, and returns a replacement if one is needed.
    pub(in crate::collection) fn check(&mut self, stream: &Elements, edit: &Edit) -> Option<Edit> {
        let is_reset = self.removed.take().is_some_and(|name| name == edit.name);
        match &edit.to {
            EditOp::Remove => {
                self.marks.remove(&edit.name);
                self.removed = Some(edit.name.clone());
            }
            EditOp::Value(_) if is_reset => {}
            EditOp::Value(value) if edit.name == HEADER_NAME => {
                return Some(Header::decode(value).join(Header::read(stream)).put());
            }
            EditOp::Value(value) => match (Id::from_name(&edit.name), names::parse(&edit.name)) {
                (Some(id), _) if names::exist_in(stream) && id <= entries::last_id(stream) => {
                    let passed = Group::all(stream).filter(|group| id <= group.position);
                    self.marks.extend(passed.map(|group| group.late_mark(id)));
                }
                (_, Some((Section::Group, name, _))) => {
                    let from = Group::find(stream, name).map_or(Id::ZERO, |before| before.position);
                    let group = Group::decode(edit.name.slice_ref(name), value);
                    let passed = entries::ids_after(stream, from).take_while(|id| *id <= group.position);
                    self.marks.extend(passed.map(|id| group.late_mark(id)));
                }
                _ => {}
            },
            EditOp::Sum(_) | EditOp::Expire(_) => {}
        }
        None
    }

    /// Returns the edits that add the late marks. Apply them after the write's own edits.
    pub(in crate::collection) fn finish(self) -> impl Iterator<Item = Edit> {
        self.marks.into_iter().map(|name| Edit { name, to: EditOp::Value(Bytes::new()) })
    }
}
