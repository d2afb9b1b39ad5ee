//! Code shared by the commands of all collection types.

pub(crate) mod joins;
mod scan;

use crate::action::{Action, WRONG_TYPE};
use crate::numbers::integer;
use crate::{Access, Draft, ReadMode, word};
use bytes::Bytes;
use gramme_core::collection::{Edit, EditError, EditOp, Elements, Kind};
use gramme_core::limits::VISIT_BYTES;
use gramme_wire::resp::Reply;
pub(crate) use scan::scan;
use std::collections::BTreeSet;

/// Creates the action of a command that only reads collections.
pub(crate) fn read_only(run: impl Fn(&Draft<'_>) -> Result<Reply, Reply> + 'static) -> Action {
    Action::read_only(move |draft| run(draft).unwrap_or_else(|refusal| refusal))
}

/// Creates the action of a command that changes collections.
pub(crate) fn change(run: impl Fn(&mut Draft<'_>) -> Result<Reply, Reply> + 'static) -> Action {
    let run = move |draft: &mut Draft<'_>| run(draft).unwrap_or_else(|refusal| refusal);
    Action::Run { read_mode: ReadMode::Values, access: Access::Write, run: Box::new(run) }
}

/// Returns the error reply for a collection that a command cannot change.
pub(crate) fn error_reply(reason: EditError) -> Reply {
    match reason {
        EditError::WrongKind => Reply::Error(WRONG_TYPE.into()),
        EditError::NoSum(no_sum) => Reply::err(no_sum),
    }
}

/// Removes elements, and returns how many existed.
pub(crate) fn remove(draft: &mut Draft<'_>, kind: Kind, names: &[Bytes]) -> Result<Reply, Reply> {
    let before = draft.members(0, kind).map_err(error_reply)?;
    let existing = names.iter().filter(|name| before.contains(name));
    let list: Vec<Edit> = existing.map(|name| Edit { name: name.clone(), to: EditOp::Remove }).collect();
    if list.is_empty() {
        return Ok(Reply::Integer(0));
    }
    draft.edit_members(0, kind, list).map_err(error_reply)?;
    let left = draft.members(0, kind).map_err(error_reply)?;
    Ok(Reply::Integer((before.len() - left.len()) as i64))
}

/// Parses `key [count [option]]`, the arguments of a command that chooses random elements.
pub(crate) fn parse_random_args(args: &[Bytes], option: &str) -> Result<(Option<i64>, bool), Reply> {
    let count = args.get(2).map(|count| integer(count)).transpose()?;
    if count == Some(i64::MIN) {
        let max = i64::MAX;
        return Err(Reply::err(format_args!("value is out of range, value must between -{max} and {max}")));
    }
    match args.get(3..).unwrap_or_default() {
        [] => Ok((count, false)),
        [given] if word(given) == option => match count {
            Some(count) if count.unsigned_abs() > i64::MAX as u64 / 2 => {
                Err(Reply::err("value is out of range"))
            }
            _ => Ok((count, true)),
        },
        _ => Err(Reply::err("syntax error")),
    }
}

/// Returns the names of `count` random elements. A negative count allows duplicates.
pub(crate) fn sample(draft: &Draft<'_>, members: &Elements, count: i64) -> Result<Vec<Bytes>, Reply> {
    let (all, budget) = (members.len(), &draft.budget);
    let below = |end: usize| (draft.random() % end as u64) as usize;
    let name = |place| members.at(place).map(|(name, _)| name);
    if count < 0 {
        let count = if all == 0 { 0 } else { count.unsigned_abs() as usize };
        budget.check_result(count)?;
        budget.visit(count)?;
        let taken: Vec<Bytes> = (0..count).filter_map(|_| name(below(all))).collect();
        // Also charge for the names' bytes: callers look each name up again, and one long name may appear many times.
        budget.visit(taken.iter().map(|name| name.len() / VISIT_BYTES).sum())?;
        return Ok(taken);
    }
    budget.visit(all.min(count as usize))?;
    let mut chosen = BTreeSet::new();
    // Floyd's sampling algorithm: each step widens the range by one position, and picks that new position if the drawn one was already
    // chosen.
    for last in all - all.min(count as usize)..all {
        let place = below(last + 1);
        chosen.insert(if chosen.contains(&place) { last } else { place });
    }
    let mut taken: Vec<Bytes> = chosen.into_iter().filter_map(name).collect();
    for at in (1..taken.len()).rev() {
        taken.swap(at, below(at + 1));
    }
    Ok(taken)
}

/// Parses `[LIMIT limit]`: the count at which a command stops. 0 means no limit.
pub(crate) fn parse_limit(options: &[Bytes]) -> Result<usize, Reply> {
    let mut max = 0;
    for option in options.chunks(2) {
        let [name, limit] = option else { return Err(Reply::err("syntax error")) };
        if word(name) != "limit" {
            return Err(Reply::err("syntax error"));
        }
        let limit = integer(limit).ok().and_then(|limit| usize::try_from(limit).ok());
        max = limit.ok_or_else(|| Reply::err("LIMIT can't be negative"))?;
    }
    Ok(if max == 0 { usize::MAX } else { max })
}

/// Parses an integer that is at least `min`. Anything else gets the reply `error`.
pub(crate) fn parse_count(text: &[u8], min: usize, error: &str) -> Result<usize, Reply> {
    let count = integer(text).ok().and_then(|count| usize::try_from(count).ok());
    count.filter(|&count| count >= min).ok_or_else(|| Reply::err(error))
}

/// Parses `numkeys key [key...] end [COUNT count]`. `parse_end` parses `end`, which is LEFT, RIGHT, MIN or MAX.
pub(crate) fn parse_mpop_args<E>(
    args: &[Bytes],
    parse_end: impl Fn(&Bytes) -> Result<E, Reply>,
) -> Result<(Vec<Bytes>, E, usize), Reply> {
    let syntax = || Reply::err("syntax error");
    let keys = parse_count(&args[0], 1, "numkeys should be greater than 0")?;
    let (keys, rest) = args[1..].split_at_checked(keys).ok_or_else(syntax)?;
    let (end, options) = rest.split_first().ok_or_else(syntax)?;
    let end = parse_end(end)?;
    let (count, rest) = match options {
        [name, count, rest @ ..] if word(name) == "count" => {
            (parse_count(count, 1, "count should be greater than 0")?, rest)
        }
        rest => (1, rest),
    };
    if !rest.is_empty() {
        return Err(syntax());
    }
    Ok((keys.to_vec(), end, count))
}
