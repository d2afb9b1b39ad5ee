//! XDELEX and XACKDEL, which delete entries with regard to the consumer groups.

use super::options::id;
use super::{Stream, edit, stream};
use crate::action::Action;
use crate::types::collections::{change, parse_count};
use crate::{Draft, word};
use bytes::Bytes;
use gramme_core::collection::entries::Id;
use gramme_core::collection::groups::Group;
use gramme_core::notifications::Event;
use gramme_wire::resp::Reply;
use std::collections::BTreeSet;

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS count id [id...]`.
pub(crate) fn xdelex(args: &[Bytes]) -> Result<Action, Reply> {
    let deletion = Deletion::parse(&args[2..]);
    Ok(change(move |draft| {
        let stream = stream(draft, 0)?;
        deletion.as_ref().map_err(Clone::clone)?.run(draft, stream, None)
    }))
}

/// `XACKDEL key group [KEEPREF | DELREF | ACKED] IDS count id [id...]`: deletes only entries that are pending in the group.
pub(crate) fn xackdel(args: &[Bytes]) -> Result<Action, Reply> {
    let (group, deletion) = (args[2].clone(), Deletion::parse(&args[3..]));
    Ok(change(move |draft| {
        let stream = stream(draft, 0)?;
        deletion.as_ref().map_err(Clone::clone)?.run(draft, stream, Some(&group))
    }))
}

/// What happens to an entry that a group has yet to read or to acknowledge.
#[derive(Clone, Copy, PartialEq, Eq)]
enum References {
    /// It is deleted, and stays pending.
    Keep,
    /// It is deleted, and is no longer pending.
    Delete,
    /// It is not deleted.
    Respect,
}

struct Deletion {
    references: References,
    ids: Vec<Result<Id, Reply>>,
}

impl Deletion {
    fn parse(mut args: &[Bytes]) -> Result<Deletion, Reply> {
        let (mut references, mut ids) = (None, None);
        while let [option, rest @ ..] = args {
            args = rest;
            match (&*word(option), references, rest) {
                ("keepref", None, _) => references = Some(References::Keep),
                ("delref", None, _) => references = Some(References::Delete),
                ("acked", None, _) => references = Some(References::Respect),
                ("ids", _, [count, rest @ ..]) => {
                    let count = parse_count(count, 1, "Number of IDs must be a positive integer")?;
                    let mismatch = || Reply::err("The `numids` parameter must match the number of arguments");
                    let (texts, others) = rest.split_at_checked(count).ok_or_else(mismatch)?;
                    (ids, args) = (Some(texts.iter().map(|text| id(text, 0)).collect()), others);
                }
                _ => return Err(Reply::err("syntax error")),
            }
        }
        let ids = ids.ok_or_else(|| Reply::err("IDS option is required"))?;
        Ok(Deletion { references: references.unwrap_or(References::Keep), ids })
    }

    fn run(
        &self,
        draft: &mut Draft<'_>,
        stream: Stream,
        acknowledging: Option<&Bytes>,
    ) -> Result<Reply, Reply> {
        if !draft.exists(0) || acknowledging.is_some_and(|name| Group::find(&stream.0, name).is_none()) {
            return Ok(Reply::Array(vec![Reply::Integer(NOT_FOUND); self.ids.len()]));
        }
        let ids = self.ids.iter().cloned().collect::<Result<Vec<Id>, Reply>>()?;
        let groups: Vec<Group> = Group::all(&stream.0).collect();
        draft.budget.visit(ids.len().saturating_mul(groups.len().max(1)))?;
        let late: BTreeSet<Id> = groups.iter().flat_map(|group| group.late(&stream.0)).collect();
        let (mut seen, mut deleted, mut edits, mut codes) =
            (BTreeSet::new(), BTreeSet::new(), Vec::new(), Vec::new());
        for id in ids {
            let is_first = seen.insert(id);
            let is_own = |group: &&Group| Some(&group.name) == acknowledging;
            let pending: Vec<&Group> =
                groups.iter().filter(|group| group.pending(&stream.0, id).is_some()).collect();
            if acknowledging.is_some() && !(is_first && pending.iter().any(is_own)) {
                codes.push(NOT_FOUND);
                continue;
            }
            let released = pending
                .iter()
                .filter(|group| is_first && (is_own(group) || self.references == References::Delete));
            edits.extend(released.map(|group| group.set_pending(id, None)));
            let is_unread = late.contains(&id) || groups.iter().any(|group| group.position < id);
            codes.push(
                if self.references == References::Respect && (is_unread || !pending.iter().all(is_own)) {
                    STILL_NEEDED
                } else if stream.0.contains(&id.name()) && deleted.insert(id) || acknowledging.is_some() {
                    DELETED
                } else {
                    NOT_FOUND
                },
            );
        }
        edit(draft, 0, edits)?;
        if let Some(&highest) = deleted.last() {
            super::stream(draft, 0)?.remove(draft, deleted.into_iter().map(Id::name).collect(), highest)?;
            draft.raise(0, Event::Xdel);
        }
        Ok(Reply::Array(codes.into_iter().map(Reply::Integer).collect()))
    }
}

/// The reply for each id.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

#[cfg(test)]
mod tests {
    use crate::types::transcript::{call, expect, with_draft};

    #[test]
    fn an_entry_goes_once_the_last_group_has_acknowledged_it() {
        with_draft(|draft| {
            for line in [
                "XADD jobs 1 a 1",
                "XADD jobs 2 a 2",
                "XADD jobs 3 a 3",
                "XGROUP CREATE jobs mail 0",
                "XGROUP CREATE jobs audit 0",
                "XREADGROUP GROUP mail ann STREAMS jobs >",
                "XREADGROUP GROUP audit bob COUNT 2 STREAMS jobs >",
            ] {
                call(draft, line.split(' '));
            }
            expect(
                draft,
                &[
                    ("XACKDEL jobs mail ACKED IDS 3 1 3 9", "[2 2 -1]"),
                    ("XACKDEL jobs audit ACKED IDS 2 1 1", "[1 -1]"),
                    ("XDELEX jobs ACKED IDS 1 2", "[2]"),
                    ("XDELEX jobs DELREF IDS 2 2 2", "[1 -1]"),
                    ("XACK jobs audit 2", "0"),
                    ("XRANGE jobs - +", "[[3-0 [a 3]]]"),
                ],
            );
        });
    }
}
