//! Set commands. Sets are add-wins: a member stays unless it is removed by a client that has seen its addition.

use super::collections::joins::{Names, count_common, difference, intersection, union};
use super::collections::{
    change, error_reply, parse_limit, parse_random_args, read_only, remove, sample, scan,
};
use crate::action::Action;
use crate::numbers::integer;
use crate::{Budget, Draft};
use bytes::Bytes;
use gramme_core::collection::{Edit, EditOp, Elements, Kind};
use gramme_wire::resp::Reply;
use std::sync::Arc;

fn members(draft: &Draft<'_>, at: usize) -> Result<Arc<Elements>, Reply> {
    draft.members(at, Kind::Set).map_err(error_reply)
}

/// Builds a reply with RESP3's set type.
fn set_reply(members: impl IntoIterator<Item = Bytes>) -> Reply {
    Reply::Set(members.into_iter().map(Reply::Value).collect())
}

fn added(names: impl Iterator<Item = Bytes>) -> Vec<Edit> {
    names.map(|name| Edit { name, to: EditOp::Value(Bytes::new()) }).collect()
}

/// `SADD key member [member...]`: returns how many are new.
pub(crate) fn sadd(args: &[Bytes]) -> Result<Action, Reply> {
    let names = args[2..].to_vec();
    Ok(change(move |draft| {
        let before = members(draft, 0)?.len();
        // An existing member is added again, so that it survives a concurrent removal.
        draft.add_members(0, Kind::Set, added(names.iter().cloned())).map_err(error_reply)?;
        Ok(Reply::Integer((members(draft, 0)?.len() - before) as i64))
    }))
}

/// `SREM key member [member...]`: returns how many existed.
pub(crate) fn srem(args: &[Bytes]) -> Result<Action, Reply> {
    let names = args[2..].to_vec();
    Ok(change(move |draft| remove(draft, Kind::Set, &names)))
}

/// `SMEMBERS key`.
pub(crate) fn smembers(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_only(|draft| {
        let members = members(draft, 0)?;
        draft.budget.visit(members.len())?;
        Ok(set_reply(members.names().cloned()))
    }))
}

/// `SCARD key`.
pub(crate) fn scard(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_only(|draft| Ok(Reply::Integer(members(draft, 0)?.len() as i64))))
}

/// `SISMEMBER key member`.
pub(crate) fn sismember(args: &[Bytes]) -> Result<Action, Reply> {
    let name = args[2].clone();
    Ok(read_only(move |draft| Ok(Reply::Integer(members(draft, 0)?.contains(&name).into()))))
}

/// `SMISMEMBER key member [member...]`.
pub(crate) fn smismember(args: &[Bytes]) -> Result<Action, Reply> {
    let names = args[2..].to_vec();
    Ok(read_only(move |draft| {
        let members = members(draft, 0)?;
        Ok(Reply::Array(names.iter().map(|name| Reply::Integer(members.contains(name).into())).collect()))
    }))
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`.
pub(crate) fn sscan(args: &[Bytes]) -> Result<Action, Reply> {
    scan(args, Kind::Set)
}

/// `SPOP key [count]`: removes random members, and returns them.
pub(crate) fn spop(args: &[Bytes]) -> Result<Action, Reply> {
    if args.len() > 3 {
        return Err(Reply::err("syntax error"));
    }
    let count = args.get(2).map(|count| integer(count).ok().filter(|&count| count >= 0));
    if count == Some(None) {
        return Err(Reply::err("value is out of range, must be positive"));
    }
    let count = count.flatten();
    Ok(change(move |draft| {
        let taken = sample(draft, &*members(draft, 0)?, count.unwrap_or(1))?;
        let list =
            taken.iter().map(|name| Edit { name: name.clone(), to: EditOp::Remove }).collect::<Vec<_>>();
        if !list.is_empty() {
            draft.edit_members(0, Kind::Set, list).map_err(error_reply)?;
        }
        Ok(if count.is_some() { set_reply(taken) } else { one_or_all(taken, false) })
    }))
}

/// `SRANDMEMBER key [count]`. A negative count allows duplicates.
pub(crate) fn srandmember(args: &[Bytes]) -> Result<Action, Reply> {
    if args.len() > 3 {
        return Err(Reply::err("syntax error"));
    }
    let (count, _) = parse_random_args(args, "")?;
    Ok(read_only(move |draft| {
        Ok(one_or_all(sample(draft, &*members(draft, 0)?, count.unwrap_or(1))?, count.is_some()))
    }))
}

fn one_or_all(mut taken: Vec<Bytes>, all: bool) -> Reply {
    if all {
        return Reply::values(taken);
    }
    taken.pop().map_or(Reply::Null, Reply::Value)
}

/// `SINTER`, `SUNION` and `SDIFF key [key...]`.
pub(crate) fn sinter(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(joined(intersection))
}

pub(crate) fn sunion(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(joined(union))
}

pub(crate) fn sdiff(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(joined(difference))
}

/// `SINTERCARD numkeys key [key...] [LIMIT limit]`: returns the size of the intersection.
pub(crate) fn sintercard(args: &[Bytes]) -> Result<Action, Reply> {
    let counted = integer(&args[1]).ok().filter(|&count| count > 0);
    let count = counted.ok_or_else(|| Reply::err("numkeys should be greater than 0"))?;
    let rest = usize::try_from(count).ok().and_then(|count| args.get(2 + count..));
    let limit =
        parse_limit(rest.ok_or_else(|| Reply::err("Number of keys can't be greater than number of args"))?)?;
    Ok(read_only(move |draft| count_common(&draft.budget, &sets(draft, 0)?, limit)))
}

/// `SINTERSTORE`, `SUNIONSTORE` and `SDIFFSTORE destination key [key...]`.
pub(crate) fn sinterstore(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(store(intersection))
}

pub(crate) fn sunionstore(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(store(union))
}

pub(crate) fn sdiffstore(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(store(difference))
}

fn store(join: Join) -> Action {
    change(move |draft| {
        let result = join(&draft.budget, &sets(draft, 1)?)?;
        let count = result.len() as i64;
        draft.delete(0);
        if count > 0 {
            draft.edit_members(0, Kind::Set, added(result.into_iter())).map_err(error_reply)?;
        }
        Ok(Reply::Integer(count))
    })
}

type Join = fn(&Budget, &[Arc<Elements>]) -> Result<Names, Reply>;

/// Returns the sets at the command's keys, starting at position `from`.
fn sets(draft: &Draft<'_>, from: usize) -> Result<Vec<Arc<Elements>>, Reply> {
    (from..draft.len()).map(|at| members(draft, at)).collect()
}

fn joined(join: Join) -> Action {
    read_only(move |draft| Ok(set_reply(join(&draft.budget, &sets(draft, 0)?)?)))
}

/// `SMOVE source destination member`.
pub(crate) fn smove(args: &[Bytes]) -> Result<Action, Reply> {
    let name = args[3].clone();
    Ok(change(move |draft| {
        if !draft.exists(0) {
            return Ok(Reply::Integer(0));
        }
        let exists = members(draft, 0)?.contains(&name);
        members(draft, 1)?;
        if exists && !draft.is_same(0, 1) {
            draft.add_members(1, Kind::Set, added([name.clone()].into_iter())).map_err(error_reply)?;
            let gone = vec![Edit { name: name.clone(), to: EditOp::Remove }];
            draft.edit_members(0, Kind::Set, gone).map_err(error_reply)?;
        }
        Ok(Reply::Integer(exists.into()))
    }))
}
