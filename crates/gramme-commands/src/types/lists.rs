//! List commands. Concurrent pushes are all kept. A pop depends on the items that it has read, so each item goes to only one client.

mod pop;

use super::collections::{self, change, error_reply, parse_count};
use crate::action::Action;
use crate::numbers::integer;
use crate::{Draft, word};
use bytes::Bytes;
use gramme_core::collection::{Edit, EditOp, Elements, Kind, items};
use gramme_wire::resp::Reply;
use std::iter::successors;
use std::ops::Range;
use std::sync::Arc;

pub(crate) use pop::*;

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Left,
    Right,
}

impl End {
    pub(crate) fn parse(text: &Bytes) -> Result<End, Reply> {
        match &*word(text) {
            "left" => Ok(End::Left),
            "right" => Ok(End::Right),
            _ => Err(Reply::err("syntax error")),
        }
    }
}

fn read_list(run: impl Fn(&Elements) -> Result<Reply, Reply> + 'static) -> Action {
    Action::read_only(move |draft| {
        list(draft, 0).and_then(|list| run(&list)).unwrap_or_else(|refusal| refusal)
    })
}

fn list(draft: &Draft<'_>, at: usize) -> Result<Arc<Elements>, Reply> {
    draft.members(at, Kind::List).map_err(error_reply)
}

fn edit(draft: &mut Draft<'_>, at: usize, edits: Vec<Edit>) -> Result<(), Reply> {
    if edits.is_empty() { Ok(()) } else { draft.edit_members(at, Kind::List, edits).map_err(error_reply) }
}

fn removal(name: Bytes) -> Edit {
    Edit { name, to: EditOp::Remove }
}

/// `LPUSH` and `RPUSH key element [element...]`: returns the list's new length.
pub(crate) fn lpush(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(push(args, End::Left, false))
}

pub(crate) fn rpush(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(push(args, End::Right, false))
}

/// `LPUSHX` and `RPUSHX key element [element...]`: adds nothing if there is no list.
pub(crate) fn lpushx(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(push(args, End::Left, true))
}

pub(crate) fn rpushx(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(push(args, End::Right, true))
}

fn push(args: &[Bytes], end: End, needs_list: bool) -> Action {
    let values = args[2..].to_vec();
    change(move |draft| {
        let before = list(draft, 0)?;
        if needs_list && before.is_empty() {
            return Ok(Reply::Integer(0));
        }
        edit(draft, 0, push_edits(&before, end, &values, draft.random()))?;
        Ok(Reply::Integer((before.len() + values.len()) as i64))
    })
}

/// Returns the edits that push values at one end, in order. `random` must stay the same if the command reruns. The new items' names (their
/// sort keys) all start with the same position, so the items stay together even if other clients push concurrently.
pub(crate) fn push_edits(list: &Elements, end: End, values: &[Bytes], random: u64) -> Vec<Edit> {
    let edge = match end {
        End::Left => list.at(0),
        End::Right => list.len().checked_sub(1).and_then(|last| list.at(last)),
    };
    let edge = edge.as_ref().map(|(name, _)| &name[..]);
    let name = |step: u64| match end {
        End::Left => items::before(edge, (random | 1 << 63) - step),
        End::Right => items::after(edge, (random >> 1) + step),
    };
    // Steps by 2, because the lowest bit of a name is always set.
    let edit =
        |(at, value): (usize, &Bytes)| Edit { name: name(2 * at as u64), to: EditOp::Value(value.clone()) };
    values.iter().enumerate().map(edit).collect()
}

/// Iterates over a list from one end, yielding each item's position, name and value.
fn iter_from_end(list: &Elements, end: End) -> Box<dyn Iterator<Item = (usize, Bytes, Bytes)> + '_> {
    let part =
        |from: usize| (from..).zip(list.iter_from(from)).map(|(at, (name, item))| (at, name.clone(), item));
    match end {
        End::Left => Box::new(part(0)),
        End::Right => {
            // Most callers need only the last item, so the chunks begin small.
            let before = |end: usize, length: usize| (end > 0).then(|| end.saturating_sub(length)..end);
            let chunks = successors(before(list.len(), 1), move |chunk| {
                before(chunk.start, CHUNK_ITEMS.min(2 * chunk.len()))
            });
            Box::new(chunks.flat_map(move |chunk| {
                part(chunk.start).take(chunk.len()).collect::<Vec<_>>().into_iter().rev()
            }))
        }
    }
}

/// `LLEN key`.
pub(crate) fn llen(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_list(|list| Ok(Reply::Integer(list.len() as i64))))
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`: finds matching items. A negative rank counts from the right.
pub(crate) fn lpos(args: &[Bytes]) -> Result<Action, Reply> {
    let (value, mut rank, mut count, mut scan_max) = (args[2].clone(), 1, None, usize::MAX);
    let mut options = args[3..].iter();
    while let Some(option) = options.next() {
        let text = options.next().ok_or_else(|| Reply::err("syntax error"))?;
        match &*word(option) {
            "rank" => rank = parse_rank(text)?,
            "count" => count = Some(all_if_0(parse_count(text, 0, "COUNT can't be negative")?)),
            "maxlen" => scan_max = all_if_0(parse_count(text, 0, "MAXLEN can't be negative")?),
            _ => return Err(Reply::err("syntax error")),
        }
    }
    let (end, before) = (if rank < 0 { End::Right } else { End::Left }, rank.unsigned_abs() as usize - 1);
    Ok(collections::read_only(move |draft| {
        let list = list(draft, 0)?;
        let equal = iter_from_end(&list, end).take(scan_max).filter(|(_, _, item)| *item == value);
        let mut positions = equal.map(|(at, ..)| Reply::Integer(at as i64)).skip(before);
        Ok(match count {
            Some(count) => {
                let visited = |place| draft.budget.visit(1).map(|()| place);
                Reply::Array(positions.take(count).map(visited).collect::<Result<_, _>>()?)
            }
            None => positions.next().unwrap_or(Reply::Null),
        })
    }))
}

fn parse_rank(text: &[u8]) -> Result<i64, Reply> {
    match integer(text)? {
        0 => Err(Reply::err(
            "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
        )),
        i64::MIN => {
            Err(Reply::err(format_args!("value is out of range, value must between -{0} and {0}", i64::MAX)))
        }
        rank => Ok(rank),
    }
}

fn all_if_0(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

/// `LRANGE key start stop`.
pub(crate) fn lrange(args: &[Bytes]) -> Result<Action, Reply> {
    let (start, stop) = (integer(&args[2])?, integer(&args[3])?);
    Ok(collections::read_only(move |draft| {
        let list = list(draft, 0)?;
        let range = within(list.len(), start, stop);
        draft.budget.visit(range.len())?;
        Ok(Reply::Array(
            list.iter_from(range.start).take(range.len()).map(|(_, item)| Reply::Value(item)).collect(),
        ))
    }))
}

/// Returns the positions from `start` to `stop`. Negative ones count from the end.
fn within(len: usize, start: i64, stop: i64) -> Range<usize> {
    let place = |at: i64| if at < 0 { at.saturating_add(len as i64).max(-1) } else { at };
    let (start, end) = (place(start).max(0) as usize, (place(stop).saturating_add(1) as usize).min(len));
    start.min(end)..end
}

/// `LINDEX key index`.
pub(crate) fn lindex(args: &[Bytes]) -> Result<Action, Reply> {
    let index = integer(&args[2]);
    Ok(read_list(move |list| {
        if list.is_empty() {
            return Ok(Reply::Null);
        }
        let found = resolve_index(list, index.clone()?).and_then(|at| list.at(at));
        Ok(found.map_or(Reply::Null, |(_, item)| Reply::Value(item)))
    }))
}

/// Converts an index, which may be negative, to a position; `None` if it is out of range.
fn resolve_index(list: &Elements, index: i64) -> Option<usize> {
    let at = if index < 0 { index + list.len() as i64 } else { index };
    usize::try_from(at).ok().filter(|&at| at < list.len())
}

/// `LSET key index element`.
pub(crate) fn lset(args: &[Bytes]) -> Result<Action, Reply> {
    let (index, value) = (integer(&args[2]), args[3].clone());
    Ok(change(move |draft| {
        let list = list(draft, 0)?;
        if list.is_empty() {
            return Err(Reply::err("no such key"));
        }
        let index = index.clone()?;
        let found = resolve_index(&list, index).and_then(|at| list.at(at));
        let (name, _) = found.ok_or_else(|| Reply::err("index out of range"))?;
        edit(draft, 0, vec![Edit { name, to: EditOp::Value(value.clone()) }])?;
        Ok(Reply::Ok)
    }))
}

/// `LINSERT key BEFORE|AFTER pivot element`: returns the list's new length, or -1 if the pivot is not found.
pub(crate) fn linsert(args: &[Bytes]) -> Result<Action, Reply> {
    let offset = match &*word(&args[2]) {
        "before" => 0,
        "after" => 1,
        _ => return Err(Reply::err("syntax error")),
    };
    let (pivot, value) = (args[3].clone(), args[4].clone());
    Ok(change(move |draft| {
        let list = list(draft, 0)?;
        if list.is_empty() {
            return Ok(Reply::Integer(0));
        }
        let Some((at, ..)) = iter_from_end(&list, End::Left).find(|(_, _, item)| *item == pivot) else {
            return Ok(Reply::Integer(-1));
        };
        let at = at + offset;
        let name = match (at.checked_sub(1).and_then(|at| list.at(at)), list.at(at)) {
            (Some((low, _)), Some((high, _))) => items::between(&low, &high, draft.random()),
            (Some((last, _)), None) => items::after(Some(&last), draft.random()),
            (None, first) => items::before(first.as_ref().map(|(name, _)| &name[..]), draft.random()),
        };
        edit(draft, 0, vec![Edit { name, to: EditOp::Value(value.clone()) }])?;
        Ok(Reply::Integer(list.len() as i64 + 1))
    }))
}

/// `LREM key count element`: removes `count` matching items, from the right if it is negative, and all if it is 0.
pub(crate) fn lrem(args: &[Bytes]) -> Result<Action, Reply> {
    let (count, value) = (integer(&args[2])?, args[3].clone());
    let end = if count < 0 { End::Right } else { End::Left };
    let count = all_if_0(count.unsigned_abs() as usize);
    Ok(change(move |draft| {
        let list = list(draft, 0)?;
        let equal = iter_from_end(&list, end).filter(|(_, _, item)| *item == value).take(count);
        let visited = |(_, name, _)| draft.budget.visit(1).map(|()| removal(name));
        let edits: Vec<Edit> = equal.map(visited).collect::<Result<_, _>>()?;
        let removed = edits.len();
        edit(draft, 0, edits)?;
        Ok(Reply::Integer(removed as i64))
    }))
}

/// `LTRIM key start stop`: removes the items outside the range.
pub(crate) fn ltrim(args: &[Bytes]) -> Result<Action, Reply> {
    let (start, stop) = (integer(&args[2])?, integer(&args[3])?);
    Ok(change(move |draft| {
        let list = list(draft, 0)?;
        let stays = within(list.len(), start, stop);
        draft.budget.visit(list.len() - stays.len())?;
        let names = |from: usize, count: usize| {
            list.iter_from(from).take(count).map(|(name, _)| removal(name.clone()))
        };
        let edits = names(0, stays.start).chain(names(stays.end, list.len() - stays.end)).collect();
        edit(draft, 0, edits)?;
        Ok(Reply::Ok)
    }))
}

/// The most items that are read at a time when iterating from the right end.
const CHUNK_ITEMS: usize = 256;
