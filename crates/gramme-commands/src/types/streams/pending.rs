//! XACK and XPENDING: the entries that a group has delivered, until their consumers acknowledge them.

use super::groups::find;
use super::options::{self, id};
use super::{Stream, edit, id_reply, number, stream};
use crate::action::Action;
use crate::numbers::integer;
use crate::types::collections::{change, read_only};
use crate::{Budget, Draft, word};
use bytes::Bytes;
use gramme_core::collection::entries::Id;
use gramme_core::collection::groups::{Group, Pending};
use gramme_wire::resp::Reply;
use std::collections::BTreeSet;

/// `XACK key group id [id...]`: returns how many entries were pending.
pub(crate) fn xack(args: &[Bytes]) -> Result<Action, Reply> {
    let name = args[2].clone();
    let ids: Result<BTreeSet<Id>, Reply> = args[3..].iter().map(|text| id(text, 0)).collect();
    Ok(change(move |draft| {
        let stream = stream(draft, 0)?;
        let Some(group) = Group::find(&stream.0, &name) else { return Ok(Reply::Integer(0)) };
        let pending = ids.as_ref().map_err(Clone::clone)?.iter();
        let pending = pending.filter(|id| group.pending(&stream.0, **id).is_some());
        let edits: Vec<_> = pending.map(|id| group.set_pending(*id, None)).collect();
        let count = edits.len();
        edit(draft, 0, edits)?;
        Ok(Reply::Integer(count as i64))
    }))
}

/// `XPENDING key group [[IDLE ms] start end count [consumer]]`.
pub(crate) fn xpending(args: &[Bytes]) -> Result<Action, Reply> {
    let filter = match args.len() {
        3 => None,
        6..=9 => Some(Filter::parse(&args[3..])?),
        _ => return Err(Reply::err("syntax error")),
    };
    let (key, name) = (args[1].clone(), args[2].clone());
    Ok(read_only(move |draft| {
        let (stream, group) = find(draft, 0, [&key, &name], "")?;
        match &filter {
            None => summary(&draft.budget, &stream, &group),
            Some(filter) => match &filter.consumer {
                None => filter.list(draft, group.pending_from(&stream.0, filter.first)),
                Some(consumer) => filter.list(draft, group.pending_at(&stream.0, consumer, filter.first)),
            },
        }
    }))
}

fn summary(budget: &Budget, Stream(stream): &Stream, group: &Group) -> Result<Reply, Reply> {
    let ends = [group.pending_from(stream, Id::ZERO).next().map(|(id, _)| id), group.last_pending(stream)];
    let [first, last] = ends.map(|id| id.map_or(Reply::Null, id_reply));
    let owner = |(name, count): (Bytes, usize)| Reply::values([name, count.to_string().into()]);
    let owners: Vec<Reply> = group.owners(stream).map(owner).collect();
    budget.visit(owners.len())?;
    let owners = if owners.is_empty() { Reply::NoArray } else { Reply::Array(owners) };
    Ok(Reply::Array(vec![Reply::Integer(group.count_pending(stream) as i64), first, last, owners]))
}

struct Filter {
    min_idle_ms: u64,
    first: Id,
    last: Id,
    count: usize,
    consumer: Option<Bytes>,
}

impl Filter {
    fn parse(args: &[Bytes]) -> Result<Filter, Reply> {
        let (min_idle_ms, rest) = match args {
            [option, ms, rest @ ..] if word(option) == "idle" => (integer(ms)?.max(0) as u64, rest),
            rest => (0, rest),
        };
        let [first, last, count, consumer @ ..] = rest else { return Err(Reply::err("syntax error")) };
        let count = integer(count)?.max(0) as usize;
        let (first, last) = (options::first(first)?, options::last(last)?);
        Ok(Filter { min_idle_ms, first, last, count, consumer: consumer.first().cloned() })
    }

    fn list(&self, draft: &Draft<'_>, all: impl Iterator<Item = (Id, Pending)>) -> Result<Reply, Reply> {
        let mut rows = Vec::new();
        for (id, Pending { consumer, delivered_ms, deliveries }) in all.take_while(|(id, _)| *id <= self.last)
        {
            if rows.len() == self.count {
                break;
            }
            draft.budget.visit(1)?;
            let idle_ms = draft.now_ms().saturating_sub(delivered_ms);
            if idle_ms >= self.min_idle_ms {
                let row = Reply::Array(vec![
                    id_reply(id),
                    Reply::Value(consumer),
                    number(idle_ms),
                    number(deliveries),
                ]);
                draft.budget.gather(row.size())?;
                rows.push(row);
            }
        }
        Ok(Reply::Array(rows))
    }
}
