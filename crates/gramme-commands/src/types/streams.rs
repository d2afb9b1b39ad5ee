//! Stream commands. The submodules implement consumer groups.

mod claim;
mod delete;
mod groups;
mod info;
mod options;
mod pending;
mod read_group;

pub(crate) use claim::{xautoclaim, xclaim};
pub(crate) use delete::{xackdel, xdelex};
pub(crate) use groups::xgroup;
pub(crate) use info::{xinfo, xsetid};
pub(crate) use pending::{xack, xpending};
pub use read_group::group_among;
pub(crate) use read_group::xreadgroup;

use super::collections::{change, error_reply, read_only};
use crate::action::Action;
use crate::errors::wrong_arity;
use crate::numbers::integer;
use crate::{Budget, Draft, word};
use bytes::Bytes;
use gramme_core::collection::entries::{self, Header, Id};
use gramme_core::collection::groups::exist_in;
use gramme_core::collection::{Edit, EditOp, Elements, Kind};
use gramme_core::limits::{GROUPED_STREAM_BYTES_MAX, GROUPED_STREAM_ELEMENTS_MAX};
use gramme_core::notifications::Event;
use gramme_wire::resp::Reply;
use options::{Keep, Options, ReadArgs, Trim, id};
use std::sync::Arc;
use std::time::Duration;

fn stream(draft: &Draft<'_>, at: usize) -> Result<Stream, Reply> {
    draft.members(at, Kind::Stream).map(Stream).map_err(error_reply)
}

fn edit(draft: &mut Draft<'_>, at: usize, edits: Vec<Edit>) -> Result<(), Reply> {
    if edits.is_empty() {
        return Ok(());
    }
    draft.edit_members(at, Kind::Stream, edits).map_err(error_reply)
}

fn blocking(timeout: Option<Option<Duration>>, read: Action) -> Action {
    match timeout {
        Some(timeout) => Action::Wait(timeout, Box::new(read)),
        None => read,
    }
}

fn id_reply(id: Id) -> Reply {
    Reply::Text(id.to_string())
}

fn number(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

struct Stream(Arc<Elements>);

impl Stream {
    /// Returns the position of the first entry among the elements.
    fn start(&self) -> usize {
        self.position(Some(Id::ZERO))
    }

    fn len(&self) -> usize {
        self.0.len() - self.start()
    }

    /// Returns the position of the first entry that has this id or a higher one.
    fn position(&self, id: Option<Id>) -> usize {
        entries::position(&self.0, id)
    }

    fn entry(&self, at: usize) -> Option<Reply> {
        let (name, value) = self.0.at(at)?;
        Some(entry_reply(Id::from_name(&name)?, &value))
    }

    /// Returns the entry with this id. Charges the budget for the entry, and for `bytes` more that the command will write along with it.
    fn gather(&self, budget: &Budget, id: Id, bytes: usize) -> Result<Option<Reply>, Reply> {
        let entry = self.0.get(&id.name()).map(|value| entry_reply(id, &value));
        budget.visit(1)?;
        budget.gather(entry.as_ref().map_or(0, Reply::size) + bytes)?;
        Ok(entry)
    }

    /// Returns up to `count` entries, from the first id to the last.
    fn between(
        &self,
        budget: &Budget,
        [first, last]: [Id; 2],
        count: usize,
        is_reversed: bool,
    ) -> Result<Vec<Reply>, Reply> {
        let (low, high) = (self.position(Some(first)), self.position(last.next()));
        let count = high.saturating_sub(low).min(count);
        let place = |at| if is_reversed { high - 1 - at } else { low + at };
        budget.visit(count)?;
        let gathered = |entry: Reply| budget.gather(entry.size()).map(|()| entry);
        Ok((0..count).filter_map(|at| self.entry(place(at))).map(gathered).collect::<Result<_, _>>()?)
    }

    /// Returns the names of the entries that a trim removes.
    fn trimmed(&self, budget: &Budget, trim: &Trim) -> Result<Vec<Bytes>, Reply> {
        let end = match trim.keep {
            Keep::Last(count) => self.0.len() - count.min(self.len()),
            Keep::From(id) => self.position(Some(id)),
        };
        let positions = (self.start()..end).take(trim.count_max);
        budget.visit(positions.len())?;
        Ok(positions.filter_map(|at| self.0.at(at)).map(|(name, _)| name).collect())
    }

    /// Removes entries. For XDEL, `max_deleted` is the highest id among them.
    fn remove(&self, draft: &mut Draft<'_>, names: Vec<Bytes>, max_deleted: Id) -> Result<(), Reply> {
        let (before, mut header) = (Header::read(&self.0), Header::read(&self.0));
        header.removed = header.removed.saturating_add(names.len() as u64);
        header.max_deleted = header.max_deleted.max(max_deleted);
        let header = (header != before || names.last() == Some(&header.last_id.name())).then(|| header.put());
        edit(
            draft,
            0,
            names.into_iter().map(|name| Edit { name, to: EditOp::Remove }).chain(header).collect(),
        )
    }

    /// Refuses a new entry if it would use the space that is reserved for the groups' pending entries. Without that reserve, consumers
    /// could not drain a full stream.
    fn check_capacity(&self, trim: Option<&Trim>) -> Result<(), Reply> {
        let is_full =
            self.0.len() >= GROUPED_STREAM_ELEMENTS_MAX || self.0.bytes() >= GROUPED_STREAM_BYTES_MAX;
        let frees_space = |trim: &Trim| match trim.keep {
            Keep::Last(count) => self.len() >= count,
            Keep::From(id) => self.position(Some(id)) > self.start(),
        };
        if is_full && exist_in(&self.0) && !trim.is_some_and(frees_space) {
            return Err(Reply::Unsupported(format!(
                "a stream with consumer groups can hold at most {} MiB or {GROUPED_STREAM_ELEMENTS_MAX} elements: acknowledge and trim some",
                GROUPED_STREAM_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }
}

fn entry_reply(id: Id, value: &Bytes) -> Reply {
    Reply::Array(vec![id_reply(id), Reply::values(entries::fields_of(value).unwrap_or_default())])
}

/// The id argument of XADD.
#[derive(Clone, Copy)]
enum IdSpec {
    Auto,
    /// The next id within this millisecond.
    AutoSequence(u64),
    Exactly(Id),
}

impl IdSpec {
    fn parse(text: &Bytes) -> Result<IdSpec, Reply> {
        if &text[..] == b"*" {
            return Ok(IdSpec::Auto);
        }
        if let Some(ms) = text.strip_suffix(b"-*") {
            return Ok(IdSpec::AutoSequence(id(ms, 0)?.ms));
        }
        id(text, 0).map(IdSpec::Exactly)
    }

    /// Returns the id of the next entry, which must be higher than the last one.
    fn next_after(self, last: Id, now_ms: u64, random: u64) -> Option<Id> {
        match self {
            // A random first sequence number keeps the two sides of a network partition from choosing the same id, so both entries survive.
            IdSpec::Auto if now_ms > last.ms => Some(Id { ms: now_ms, number: (random as u32).into() }),
            // The step is random too, because the last id may be ahead of both sides' clocks, and both would then continue from it.
            IdSpec::Auto => match last.number.checked_add(1 + random % RANDOM_STEP_MAX) {
                Some(number) => Some(Id { number, ..last }),
                None => last.next(),
            },
            IdSpec::AutoSequence(ms) if ms == last.ms => last.next().filter(|id| id.ms == ms),
            IdSpec::AutoSequence(ms) => Some(Id { ms, number: 0 }).filter(|&id| id > last),
            IdSpec::Exactly(id) => Some(id).filter(|&id| id > last),
        }
    }
}

/// `XADD key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field value [field value...]`: returns the id.
pub(crate) fn xadd(args: &[Bytes]) -> Result<Action, Reply> {
    let (Options { only_existing, trim }, rest) = Options::parse_leading(&args[2..], true)?;
    let [id_spec, fields @ ..] = rest else { return Err(wrong_arity("xadd")) };
    let id_spec = IdSpec::parse(id_spec)?;
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(wrong_arity("xadd"));
    }
    if matches!(id_spec, IdSpec::Exactly(id) if id == Id::default()) {
        return Err(Reply::err("The ID specified in XADD must be greater than 0-0"));
    }
    let value = entries::value_of(fields);
    Ok(change(move |draft| {
        let before = stream(draft, 0)?;
        if only_existing && !draft.exists(0) {
            return Ok(Reply::Null);
        }
        let last = entries::last_id(&before.0);
        if last == Id::MAX {
            return Err(Reply::err(
                "The stream has exhausted the last possible ID, unable to add more items",
            ));
        }
        let id = id_spec.next_after(last, draft.now_ms(), draft.random()).ok_or_else(|| {
            Reply::err("The ID specified in XADD is equal or smaller than the target stream top item")
        })?;
        before.check_capacity(trim.as_ref())?;
        edit(draft, 0, vec![Edit { name: id.name(), to: EditOp::Value(value.clone()) }])?;
        if let Some(trim) = &trim {
            let stream = stream(draft, 0)?;
            let gone = stream.trimmed(&draft.budget, trim)?;
            if !gone.is_empty() {
                draft.raise(0, Event::Xtrim);
            }
            stream.remove(draft, gone, Id::ZERO)?;
        }
        Ok(Reply::Text(id.to_string()))
    }))
}

/// `XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count]`: returns how many entries it removed.
pub(crate) fn xtrim(args: &[Bytes]) -> Result<Action, Reply> {
    let (Options { trim, .. }, _) = Options::parse_leading(&args[2..], false)?;
    let trim =
        trim.ok_or_else(|| Reply::err("syntax error, XTRIM must be called with a trimming strategy"))?;
    Ok(change(move |draft| {
        let stream = stream(draft, 0)?;
        let gone = stream.trimmed(&draft.budget, &trim)?;
        let count = gone.len() as i64;
        stream.remove(draft, gone, Id::ZERO)?;
        Ok(Reply::Integer(count))
    }))
}

/// `XDEL key id [id...]`: returns how many entries existed.
pub(crate) fn xdel(args: &[Bytes]) -> Result<Action, Reply> {
    let ids = args[2..].iter().map(|text| id(text, 0)).collect::<Result<Vec<_>, _>>();
    Ok(change(move |draft| {
        let stream = stream(draft, 0)?;
        if !draft.exists(0) {
            return Ok(Reply::Integer(0));
        }
        let mut names: Vec<Bytes> = ids.clone()?.into_iter().map(Id::name).collect();
        names.sort_unstable();
        names.dedup();
        names.retain(|name| stream.0.contains(name));
        let count = names.len() as i64;
        let max_deleted = names.last().and_then(|name| Id::from_name(name)).unwrap_or_default();
        stream.remove(draft, names, max_deleted)?;
        Ok(Reply::Integer(count))
    }))
}

/// `XLEN key`.
pub(crate) fn xlen(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_only(|draft| Ok(Reply::Integer(stream(draft, 0)?.len() as i64))))
}

/// `XRANGE key start end [COUNT count]`.
pub(crate) fn xrange(args: &[Bytes]) -> Result<Action, Reply> {
    range(args, [&args[2], &args[3]], false)
}

/// `XREVRANGE key end start [COUNT count]`.
pub(crate) fn xrevrange(args: &[Bytes]) -> Result<Action, Reply> {
    range(args, [&args[3], &args[2]], true)
}

fn range(args: &[Bytes], [first, last]: [&Bytes; 2], is_reversed: bool) -> Result<Action, Reply> {
    let (first, last) = (options::first(first)?, options::last(last)?);
    let mut count_max = None;
    for option in args[4..].chunks(2) {
        let [name, count] = option else { return Err(Reply::err("syntax error")) };
        if word(name) != "count" {
            return Err(Reply::err("syntax error"));
        }
        count_max = Some(integer(count)?.max(0) as usize);
    }
    Ok(read_only(move |draft| {
        let stream = stream(draft, 0)?;
        Ok(match count_max {
            Some(0) if draft.exists(0) => Reply::NoArray,
            _ => Reply::Array(stream.between(
                &draft.budget,
                [first, last],
                count_max.unwrap_or(usize::MAX),
                is_reversed,
            )?),
        })
    }))
}

/// `XREAD [COUNT count] STREAMS key [key...] id [id...]`: returns the entries after these ids. `$` means the last id; the door replaces it
/// before a client blocks. `+` asks for the last entry.
pub(crate) fn xread(args: &[Bytes]) -> Result<Action, Reply> {
    let ReadArgs { keys, ids, count_max, timeout, .. } = options::streams(&args[1..], false)?;
    let after = |text: &Bytes| match &text[..] {
        b"$" => Ok(After::LastId),
        b"+" => Ok(After::AllButLast),
        b">" => Err(Reply::err(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        _ => id(text, 0).map(After::Id),
    };
    let (keys, ids) = (keys.to_vec(), ids.iter().map(after).collect::<Vec<_>>());
    let read = read_only(move |draft| {
        let mut found = Vec::new();
        for (at, (key, after)) in keys.iter().zip(&ids).enumerate() {
            let stream = stream(draft, at)?;
            let after_id = |id: Id| {
                id.next().map(|first| stream.between(&draft.budget, [first, Id::MAX], count_max, false))
            };
            let list = match after.clone()? {
                After::Id(id) => after_id(id),
                After::LastId => after_id(entries::last_id(&stream.0)),
                After::AllButLast => Some(stream.between(&draft.budget, [Id::ZERO, Id::MAX], 1, true)),
            };
            let list = list.transpose()?;
            if let Some(list) = list.filter(|list| !list.is_empty()) {
                found.push((Reply::Value(key.clone()), Reply::Array(list)));
            }
        }
        Ok(if found.is_empty() { Reply::NoArray } else { Reply::ByKey(found) })
    });
    Ok(blocking(timeout, read))
}

/// Where XREAD begins.
#[derive(Clone, Copy)]
enum After {
    Id(Id),
    LastId,
    AllButLast,
}

/// The largest random step between sequence numbers. It is small enough that a double represents them exactly, for up to half a billion
/// entries in one millisecond.
const RANDOM_STEP_MAX: u64 = 1 << 24;

#[cfg(test)]
mod tests;
