//! XINFO, which describes a stream and its groups, and XSETID, which sets its counters.

use super::groups::{bad_syntax, existing_group};
use super::options::id;
use super::{Stream, edit, id_reply, number, stream};
use crate::action::Action;
use crate::errors::{unknown_subcommand, wrong_arity};
use crate::numbers::integer;
use crate::types::collections::{change, read_only};
use crate::{Budget, Draft, word};
use bytes::Bytes;
use gramme_core::collection::entries::{self, Header, Id};
use gramme_core::collection::groups::{Consumer, Group, Pending};
use gramme_wire::resp::Reply;

/// `XINFO STREAM key [FULL [COUNT count]]`, `XINFO GROUPS key` and `XINFO CONSUMERS key group`.
pub(crate) fn xinfo(args: &[Bytes]) -> Result<Action, Reply> {
    type Subcommand = fn(&Draft<'_>, &Stream, &[Bytes]) -> Result<Reply, Reply>;
    let describe: Subcommand = match (&*word(&args[1]), args.len()) {
        ("stream", 3) => brief,
        ("stream", 4..) => full,
        ("groups", 3) => groups,
        ("consumers", 4) => consumers,
        (name @ ("stream" | "groups" | "consumers"), _) => {
            return Err(wrong_arity(&format!("xinfo|{name}")));
        }
        _ => return Err(unknown_subcommand("XINFO", &args[1])),
    };
    let args = args.to_vec();
    Ok(read_only(move |draft| describe(draft, &existing(draft)?, &args)))
}

fn existing(draft: &Draft<'_>) -> Result<Stream, Reply> {
    if draft.exists(0) { stream(draft, 0) } else { Err(Reply::err("no such key")) }
}

fn brief(_: &Draft<'_>, stream: &Stream, _: &[Bytes]) -> Result<Reply, Reply> {
    let entry = |at: usize| stream.entry(at).unwrap_or(Reply::Null);
    Ok(map(counters(stream).into_iter().chain([
        ("groups", count(Group::count(&stream.0))),
        ("first-entry", entry(stream.start())),
        ("last-entry", entry(stream.0.len() - 1)),
    ])))
}

fn counters(stream: &Stream) -> [(&'static str, Reply); 7] {
    // Gramme has no radix tree, but typed clients require these fields. So report the size that Redis's tree would have with full nodes.
    let (header, nodes) = (Header::read(&stream.0), stream.len().div_ceil(ENTRIES_PER_NODE));
    let first_id = entries::ids_after(&stream.0, Id::ZERO).next().unwrap_or_default();
    [
        ("length", count(stream.len())),
        ("radix-tree-keys", count(nodes)),
        ("radix-tree-nodes", count(nodes + 1)),
        ("last-generated-id", id_reply(header.last_id)),
        ("max-deleted-entry-id", id_reply(header.max_deleted)),
        ("entries-added", number(entries::added(&stream.0))),
        ("recorded-first-entry-id", id_reply(first_id)),
    ]
}

fn full(draft: &Draft<'_>, stream: &Stream, args: &[Bytes]) -> Result<Reply, Reply> {
    let count_max = match &args[3..] {
        [full] if word(full) == "full" => DEFAULT_COUNT,
        [full, option, count] if word(full) == "full" && word(option) == "count" => match integer(count)? {
            ..0 => DEFAULT_COUNT,
            0 => usize::MAX,
            count => count as usize,
        },
        _ => return Err(bad_syntax("XINFO", &args[1])),
    };
    let budget = &draft.budget;
    let entries = stream.between(budget, [Id::ZERO, Id::MAX], count_max, false)?;
    let groups = Group::all(&stream.0).map(|group| full_group(budget, stream, &group, count_max));
    let groups = groups.collect::<Result<_, _>>()?;
    Ok(map(counters(stream)
        .into_iter()
        .chain([("entries", Reply::Array(entries)), ("groups", Reply::Array(groups))])))
}

fn full_group(
    budget: &Budget,
    Stream(stream): &Stream,
    group: &Group,
    count_max: usize,
) -> Result<Reply, Reply> {
    let consumer = |(name, Consumer { seen_ms, active_ms }): (Bytes, Consumer)| {
        budget.visit(1)?;
        let row = |(id, entry): (Id, Pending)| {
            Reply::Array(vec![id_reply(id), number(entry.delivered_ms), number(entry.deliveries)])
        };
        let pending = list(budget, group.pending_at(stream, &name, Id::ZERO).take(count_max).map(row))?;
        Ok(map([
            ("name", Reply::Value(name.clone())),
            ("seen-time", number(seen_ms)),
            ("active-time", active_ms.map_or(Reply::Integer(-1), number)),
            ("pel-count", count(group.count_pending_at(stream, &name))),
            ("pending", pending),
        ]))
    };
    let row = |(id, Pending { consumer, delivered_ms, deliveries }): (Id, Pending)| {
        Reply::Array(vec![id_reply(id), Reply::Value(consumer), number(delivered_ms), number(deliveries)])
    };
    budget.visit(1)?;
    Ok(map([
        ("name", Reply::Value(group.name.clone())),
        ("last-delivered-id", id_reply(group.position)),
        ("entries-read", group.entries_read.map_or(Reply::Null, number)),
        ("lag", group.lag(stream).map_or(Reply::Null, number)),
        ("pel-count", count(group.count_pending(stream))),
        ("pending", list(budget, group.pending_from(stream, Id::ZERO).take(count_max).map(row))?),
        ("consumers", Reply::Array(group.consumers(stream).map(consumer).collect::<Result<_, Reply>>()?)),
    ]))
}

fn groups(draft: &Draft<'_>, Stream(stream): &Stream, _: &[Bytes]) -> Result<Reply, Reply> {
    let describe = |group: Group| {
        map([
            ("name", Reply::Value(group.name.clone())),
            ("consumers", count(group.count_consumers(stream))),
            ("pending", count(group.count_pending(stream))),
            ("last-delivered-id", id_reply(group.position)),
            ("entries-read", group.entries_read.map_or(Reply::Null, number)),
            ("lag", group.lag(stream).map_or(Reply::Null, number)),
        ])
    };
    list(&draft.budget, Group::all(stream).map(describe))
}

fn consumers(draft: &Draft<'_>, Stream(stream): &Stream, args: &[Bytes]) -> Result<Reply, Reply> {
    let (_, group) = existing_group(draft, args)?;
    let since = |ms: u64| number(draft.now_ms().saturating_sub(ms));
    let describe = |(name, consumer): (Bytes, Consumer)| {
        map([
            ("name", Reply::Value(name.clone())),
            ("pending", count(group.count_pending_at(stream, &name))),
            ("idle", since(consumer.seen_ms)),
            ("inactive", consumer.active_ms.map_or(Reply::Integer(-1), since)),
        ])
    };
    list(&draft.budget, group.consumers(stream).map(describe))
}

fn list(budget: &Budget, rows: impl Iterator<Item = Reply>) -> Result<Reply, Reply> {
    let charged = |row: Reply| budget.visit(1).and_then(|()| budget.gather(row.size())).map(|()| row);
    Ok(Reply::Array(rows.map(charged).collect::<Result<_, _>>()?))
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Text(name.to_owned()), value)).collect())
}

fn count(count: usize) -> Reply {
    Reply::Integer(count as i64)
}

/// `XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]`.
pub(crate) fn xsetid(args: &[Bytes]) -> Result<Action, Reply> {
    let too_small =
        |than: &str| Reply::err(format_args!("The ID specified in XSETID is smaller than {than}"));
    let (last_id, mut added, mut max_deleted) = (id(&args[2], 0)?, None, Id::ZERO);
    for option in args[3..].chunks(2) {
        match (&*word(&option[0]), option.get(1)) {
            ("entriesadded", Some(count)) => {
                let count = u64::try_from(integer(count)?);
                added = Some(count.map_err(|_| Reply::err("entries_added must be positive"))?);
            }
            ("maxdeletedid", Some(text)) => {
                max_deleted = id(text, 0)?;
                if last_id < max_deleted {
                    return Err(too_small("the provided max_deleted_entry_id"));
                }
            }
            _ => return Err(Reply::err("syntax error")),
        }
    }
    Ok(change(move |draft| {
        let stream = existing(draft)?;
        let mut header = Header { last_id, ..Header::read(&stream.0) };
        if last_id < header.max_deleted {
            return Err(too_small("current max_deleted_entry_id"));
        }
        if entries::ids_after(&stream.0, last_id).next().is_some() {
            return Err(too_small("the target stream top item"));
        }
        if let Some(added) = added {
            header.removed = added.checked_sub(stream.len() as u64).ok_or_else(|| {
                Reply::err("The entries_added specified in XSETID is smaller than the target stream length")
            })?;
        }
        if max_deleted != Id::ZERO {
            header.max_deleted = max_deleted;
        }
        edit(draft, 0, header.reset().into())?;
        Ok(Reply::Ok)
    }))
}

/// How many entries, and how many pending entries, `XINFO STREAM FULL` lists by default.
const DEFAULT_COUNT: usize = 10;
const ENTRIES_PER_NODE: usize = 100;
