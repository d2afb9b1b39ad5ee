//! Commands that pop or move items from the ends of lists. The blocking commands call the same functions.

use super::{End, edit, iter_from_end, list, push_edits, removal};
use crate::Draft;
use crate::action::Action;
use crate::errors::wrong_arity;
use crate::types::collections::{change, parse_count, parse_mpop_args};
use bytes::Bytes;
use gramme_wire::resp::Reply;
use std::ops::Range;

/// `LPOP` and `RPOP key [count]`.
pub(crate) fn lpop(args: &[Bytes]) -> Result<Action, Reply> {
    pop(args, "lpop", End::Left)
}

pub(crate) fn rpop(args: &[Bytes]) -> Result<Action, Reply> {
    pop(args, "rpop", End::Right)
}

fn pop(args: &[Bytes], command: &str, end: End) -> Result<Action, Reply> {
    if args.len() > 3 {
        return Err(wrong_arity(command));
    }
    let count = args.get(2).map(|count| parse_count(count, 0, "value is out of range, must be positive"));
    let count = count.transpose()?;
    Ok(change(move |draft| {
        if count == Some(0) && !list(draft, 0)?.is_empty() {
            return Ok(Reply::Array(Vec::new()));
        }
        Ok(match (pop_first(draft, 0..1, end, count.unwrap_or(1))?, count) {
            (Some((_, items)), Some(_)) => Reply::values(items),
            (Some((_, mut items)), None) => items.pop().map_or(Reply::Null, Reply::Value),
            (None, Some(_)) => Reply::NoArray,
            (None, None) => Reply::Null,
        })
    }))
}

/// Pops up to `count` items from an end of the first non-empty list. Returns the position of its key, and the items; `None` if all lists
/// are empty.
pub(crate) fn pop_first(
    draft: &mut Draft<'_>,
    keys: Range<usize>,
    end: End,
    count: usize,
) -> Result<Option<(usize, Vec<Bytes>)>, Reply> {
    for at in keys {
        let list = list(draft, at)?;
        if !list.is_empty() {
            draft.budget.visit(count.min(list.len()))?;
            let (names, items): (Vec<Bytes>, Vec<Bytes>) =
                iter_from_end(&list, end).take(count).map(|(_, name, item)| (name, item)).unzip();
            edit(draft, at, names.into_iter().map(removal).collect())?;
            return Ok(Some((at, items)));
        }
    }
    Ok(None)
}

/// `LMPOP numkeys key [key...] LEFT|RIGHT [COUNT count]`.
pub(crate) fn lmpop(args: &[Bytes]) -> Result<Action, Reply> {
    let (keys, end, count) = parse_mpop_args(&args[1..], End::parse)?;
    Ok(change(move |draft| {
        let popped = pop_first(draft, 0..keys.len(), end, count)?;
        Ok(popped.map_or(Reply::NoArray, |(at, items)| {
            Reply::Array(vec![Reply::Value(keys[at].clone()), Reply::values(items)])
        }))
    }))
}

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`.
pub(crate) fn lmove(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(moves(End::parse(&args[3])?, End::parse(&args[4])?))
}

/// `RPOPLPUSH source destination`.
pub(crate) fn rpoplpush(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(moves(End::Right, End::Left))
}

fn moves(from: End, to: End) -> Action {
    change(move |draft| Ok(move_one(draft, from, to)?.map_or(Reply::Null, Reply::Value)))
}

/// Moves an item from the first key's list to the second's. Returns `None` if the first is empty.
pub(crate) fn move_one(draft: &mut Draft<'_>, end: End, to: End) -> Result<Option<Bytes>, Reply> {
    let source = list(draft, 0)?;
    let Some((_, name, item)) = iter_from_end(&source, end).next() else { return Ok(None) };
    let push = push_edits(&*list(draft, 1)?, to, std::slice::from_ref(&item), draft.random());
    if draft.is_same(0, 1) {
        edit(draft, 0, [push, vec![removal(name)]].concat())?;
    } else {
        edit(draft, 1, push)?;
        edit(draft, 0, vec![removal(name)])?;
    }
    Ok(Some(item))
}
