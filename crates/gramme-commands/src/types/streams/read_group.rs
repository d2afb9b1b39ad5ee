//! XREADGROUP: delivers each entry of a stream to one consumer of a group.

use super::groups::{check_name, commit, find};
use super::options::{self, ReadArgs, id};
use super::{Stream, blocking};
use crate::Draft;
use crate::action::Action;
use crate::types::collections::change;
use bytes::Bytes;
use gramme_core::collection::Edit;
use gramme_core::collection::entries::Id;
use gramme_core::collection::groups::{Group, Pending};
use gramme_wire::resp::Reply;

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] [NOACK] STREAMS key [key...] id [id...]`. The id `>` asks for new entries. Any
/// other id asks for the consumer's pending entries after that id.
pub(crate) fn xreadgroup(args: &[Bytes]) -> Result<Action, Reply> {
    let ReadArgs { keys, ids, count_max, timeout, group, no_ack } = options::streams(&args[1..], true)?;
    let [name, consumer] = group.ok_or_else(|| Reply::err("Missing GROUP option for XREADGROUP"))?.clone();
    check_name("consumer", &consumer)?;
    let (keys, ids) = (keys.to_vec(), ids.iter().map(history_after).collect::<Vec<_>>());
    let reader = Reader { consumer, count_max, no_ack };
    let read = change(move |draft| {
        let find =
            |draft: &Draft<'_>, at| find(draft, at, [&keys[at], &name], " in XREADGROUP with GROUP option");
        // An error for any stream must leave all of them unchanged.
        let check = |(at, after): (usize, &Result<_, Reply>)| find(draft, at).and_then(|_| after.clone());
        let ids: Vec<Option<Id>> = ids.iter().enumerate().map(check).collect::<Result<_, _>>()?;
        let mut found = Vec::new();
        for (at, after) in ids.into_iter().enumerate() {
            let (stream, mut group) = find(draft, at)?;
            let (entries, edits) = match after {
                Some(after) => reader.history(draft, &stream, &group, after)?,
                None => reader.new_entries(draft, at, &stream, &mut group)?,
            };
            let is_active = after.is_none() && !entries.is_empty() && !no_ack;
            commit(draft, at, (&group, &reader.consumer), edits, is_active)?;
            if after.is_some() || !entries.is_empty() {
                found.push((Reply::Value(keys[at].clone()), Reply::Array(entries)));
            }
        }
        Ok(if found.is_empty() { Reply::NoArray } else { Reply::ByKey(found) })
    });
    Ok(blocking(timeout, read))
}

/// Returns the name of the group in a valid XREADGROUP.
pub fn group_among(args: &[Bytes]) -> Option<&Bytes> {
    options::streams(&args[1..], true).ok()?.group.map(|[name, _]| name)
}

/// Parses one of the command's ids; `None` stands for new entries.
fn history_after(text: &Bytes) -> Result<Option<Id>, Reply> {
    match &text[..] {
        b">" => Ok(None),
        b"$" => Err(Reply::err(
            "The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
        )),
        _ => id(text, 0).map(|id| Some(id).filter(|id| *id != Id::MAX)),
    }
}

struct Reader {
    consumer: Bytes,
    count_max: usize,
    no_ack: bool,
}

impl Reader {
    fn new_entries(
        &self,
        draft: &Draft<'_>,
        at: usize,
        stream: &Stream,
        group: &mut Group,
    ) -> Result<(Vec<Reply>, Vec<Edit>), Reply> {
        let (mut ids, mut entries) = (Vec::new(), Vec::new());
        // A full stream delivers as many entries as can be pending, so that a consumer without COUNT can drain it too.
        let name_bytes = group.name.len() + self.consumer.len();
        let room =
            if self.no_ack { usize::MAX } else { draft.pending_entries_max(at, &stream.0, name_bytes) };
        for id in group.unread(&stream.0).take(self.count_max.min(room.max(1))) {
            entries.extend(stream.gather(&draft.budget, id, 2 * group.name.len() + self.consumer.len())?);
            ids.push(id);
        }
        let mut edits = group.deliver(&stream.0, &ids);
        if !self.no_ack {
            let pending =
                Pending { consumer: self.consumer.clone(), delivered_ms: draft.now_ms(), deliveries: 1 };
            edits.extend(ids.into_iter().map(|id| group.set_pending(id, Some(&pending))));
        }
        Ok((entries, edits))
    }

    fn history(
        &self,
        draft: &Draft<'_>,
        stream: &Stream,
        group: &Group,
        after: Id,
    ) -> Result<(Vec<Reply>, Vec<Edit>), Reply> {
        let (mut entries, mut edits) = (Vec::new(), Vec::new());
        let first = after.next().unwrap_or(Id::MAX);
        for (id, pending) in group.pending_at(&stream.0, &self.consumer, first).take(self.count_max) {
            let Some(entry) = stream.gather(&draft.budget, id, group.name.len() + self.consumer.len())?
            else {
                entries.push(Reply::Array(vec![Reply::Text(id.to_string()), Reply::NoArray]));
                continue;
            };
            entries.push(entry);
            let deliveries = pending.deliveries.saturating_add(1);
            edits.push(
                group.set_pending(id, Some(&Pending { delivered_ms: draft.now_ms(), deliveries, ..pending })),
            );
        }
        Ok((entries, edits))
    }
}
