//! Hash commands. Concurrent changes to different fields are all kept.

pub(crate) mod ttls;

use super::collections::{self, change, error_reply, parse_random_args, remove, sample, scan};
use crate::Draft;
use crate::action::Action;
use crate::decimal::{Decimal, INFINITE};
use crate::errors::wrong_arity;
use crate::numbers::integer;
use bytes::Bytes;
use gramme_core::collection::{Edit, EditOp, Elements, Kind};
use gramme_wire::resp::Reply;
use std::sync::Arc;

/// Creates the action of a command that only reads a hash.
fn read_hash(run: impl Fn(&Elements) -> Reply + 'static) -> Action {
    Action::read_only(move |draft| fields(draft).map_or_else(|refusal| refusal, |fields| run(&fields)))
}

/// Creates the action of a command that reads all fields of a hash.
fn read_all_fields(run: impl Fn(&Elements) -> Reply + 'static) -> Action {
    collections::read_only(move |draft| {
        let fields = fields(draft)?;
        draft.budget.visit(fields.len())?;
        Ok(run(&fields))
    })
}

fn fields(draft: &Draft<'_>) -> Result<Arc<Elements>, Reply> {
    draft.members(0, Kind::Hash).map_err(error_reply)
}

fn field_reply(fields: &Elements, field: &Bytes) -> Reply {
    fields.get(field).map_or(Reply::Null, Reply::Value)
}

/// Parses `field value [field value...]`.
fn pairs(command: &str, args: &[Bytes]) -> Result<Vec<Edit>, Reply> {
    if !args.len().is_multiple_of(2) {
        return Err(wrong_arity(command));
    }
    let edit = |pair: &[Bytes]| Edit { name: pair[0].clone(), to: EditOp::Value(pair[1].clone()) };
    Ok(args.chunks(2).map(edit).collect())
}

/// `HSET key field value [field value...]`: returns how many fields are new.
pub(crate) fn hset(args: &[Bytes]) -> Result<Action, Reply> {
    let list = pairs("hset", &args[2..])?;
    Ok(change(move |draft| {
        let before = fields(draft)?.len();
        draft.edit_members(0, Kind::Hash, list.clone()).map_err(error_reply)?;
        Ok(Reply::Integer((fields(draft)?.len() - before) as i64))
    }))
}

/// `HMSET key field value [field value...]`.
pub(crate) fn hmset(args: &[Bytes]) -> Result<Action, Reply> {
    let list = pairs("hmset", &args[2..])?;
    Ok(change(move |draft| {
        draft.edit_members(0, Kind::Hash, list.clone()).map_err(error_reply)?;
        Ok(Reply::Ok)
    }))
}

/// `HSETNX key field value`.
pub(crate) fn hsetnx(args: &[Bytes]) -> Result<Action, Reply> {
    let list = pairs("hsetnx", &args[2..])?;
    Ok(change(move |draft| {
        let is_free = !fields(draft)?.contains(&list[0].name);
        if is_free {
            draft.edit_members(0, Kind::Hash, list.clone()).map_err(error_reply)?;
        }
        Ok(Reply::Integer(is_free.into()))
    }))
}

/// `HDEL key field [field...]`: returns how many fields existed.
pub(crate) fn hdel(args: &[Bytes]) -> Result<Action, Reply> {
    let names = args[2..].to_vec();
    Ok(change(move |draft| remove(draft, Kind::Hash, &names)))
}

/// `HINCRBY key field increment`.
pub(crate) fn hincrby(args: &[Bytes]) -> Result<Action, Reply> {
    let (field, by) = (args[2].clone(), integer(&args[3])?);
    Ok(change(move |draft| {
        let current = fields(draft)?.get(&field).map_or(Ok(0), |value| integer(&value));
        let current = current.map_err(|_| Reply::err("hash value is not an integer"))?;
        set_one(draft, &field, EditOp::Sum(by))?;
        Ok(Reply::Integer(current + by))
    }))
}

/// `HINCRBYFLOAT key field increment`.
pub(crate) fn hincrbyfloat(args: &[Bytes]) -> Result<Action, Reply> {
    let field = args[2].clone();
    let by = Decimal::parse(&args[3]).ok_or_else(|| Reply::err("value is not a valid float"))?;
    if by.is_infinite() {
        return Err(Reply::err("value is NaN or Infinity"));
    }
    Ok(change(move |draft| {
        let current =
            fields(draft)?.get(&field).map_or(Some(Decimal::default()), |value| Decimal::parse(&value));
        let current = current.ok_or_else(|| Reply::err("hash value is not a float"))?;
        let sum = current.plus(by.clone()).ok_or_else(|| Reply::err(INFINITE))?;
        let text = Bytes::from(sum.to_string());
        let expires_ms = fields(draft)?.expires_ms(&field);
        set_one(draft, &field, EditOp::Value(text.clone()))?;
        expires_ms.map(|at_ms| set_one(draft, &field, EditOp::Expire(at_ms))).transpose()?;
        Ok(Reply::Value(text))
    }))
}

fn set_one(draft: &mut Draft<'_>, field: &Bytes, to: EditOp) -> Result<(), Reply> {
    let list = vec![Edit { name: field.clone(), to }];
    draft.edit_members(0, Kind::Hash, list).map_err(error_reply)
}

/// `HGET key field`.
pub(crate) fn hget(args: &[Bytes]) -> Result<Action, Reply> {
    let field = args[2].clone();
    Ok(read_hash(move |fields| field_reply(fields, &field)))
}

/// `HMGET key field [field...]`.
pub(crate) fn hmget(args: &[Bytes]) -> Result<Action, Reply> {
    let names = args[2..].to_vec();
    Ok(read_hash(move |fields| Reply::Array(names.iter().map(|field| field_reply(fields, field)).collect())))
}

/// `HGETALL key`.
pub(crate) fn hgetall(_: &[Bytes]) -> Result<Action, Reply> {
    let pair = |(name, value): (&Bytes, Bytes)| (Reply::Value(name.clone()), Reply::Value(value));
    Ok(read_all_fields(move |fields| Reply::Map(fields.iter().map(pair).collect())))
}

/// `HKEYS key`.
pub(crate) fn hkeys(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_all_fields(|fields| Reply::values(fields.names().cloned())))
}

/// `HVALS key`.
pub(crate) fn hvals(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_all_fields(|fields| Reply::Array(fields.iter().map(|(_, value)| Reply::Value(value)).collect())))
}

/// `HLEN key`.
pub(crate) fn hlen(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_hash(|fields| Reply::Integer(fields.len() as i64)))
}

/// `HEXISTS key field`.
pub(crate) fn hexists(args: &[Bytes]) -> Result<Action, Reply> {
    let field = args[2].clone();
    Ok(read_hash(move |fields| Reply::Integer(fields.contains(&field).into())))
}

/// `HSTRLEN key field`.
pub(crate) fn hstrlen(args: &[Bytes]) -> Result<Action, Reply> {
    let field = args[2].clone();
    Ok(read_hash(move |fields| Reply::Integer(fields.get(&field).map_or(0, |value| value.len()) as i64)))
}

/// `HRANDFIELD key [count [WITHVALUES]]`. A negative count allows duplicates.
pub(crate) fn hrandfield(args: &[Bytes]) -> Result<Action, Reply> {
    let (count, with_values) = parse_random_args(args, "withvalues")?;
    Ok(collections::read_only(move |draft| {
        let fields = fields(draft)?;
        let mut taken = sample(draft, &fields, count.unwrap_or(1))?;
        if count.is_none() {
            return Ok(taken.pop().map_or(Reply::Null, Reply::Value));
        }
        if with_values {
            let pair = |field: Bytes| (Reply::Value(field.clone()), field_reply(&fields, &field));
            return Ok(Reply::Pairs(taken.into_iter().map(pair).collect()));
        }
        Ok(Reply::values(taken))
    }))
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count]`.
pub(crate) fn hscan(args: &[Bytes]) -> Result<Action, Reply> {
    scan(args, Kind::Hash)
}
