//! XGROUP, and code shared by all consumer group commands.

use super::options::{end, id};
use super::{Stream, edit, stream};
use crate::action::Action;
use crate::errors::{SHOWN_BYTES_MAX, unknown_subcommand, wrong_arity};
use crate::numbers::integer;
use crate::types::collections::change;
use crate::{Draft, word};
use bytes::Bytes;
use gramme_core::collection::Edit;
use gramme_core::collection::entries::{Header, Id};
use gramme_core::collection::groups::{Consumer, Group};
use gramme_core::limits::{CONSUMER_SEEN_MS, GROUP_NAME_BYTES_MAX};
use gramme_core::notifications::Event;
use gramme_wire::resp::Reply;

/// `XGROUP CREATE | SETID | DESTROY | CREATECONSUMER | DELCONSUMER key group ...`.
pub(crate) fn xgroup(args: &[Bytes]) -> Result<Action, Reply> {
    type Subcommand = fn(&mut Draft<'_>, &[Bytes]) -> Result<Reply, Reply>;
    let run: Subcommand = match (&*word(&args[1]), args.len()) {
        ("create", 5..) => create,
        ("setid", 5..) => set_id,
        ("destroy", 4) => destroy,
        ("createconsumer", 5) => create_consumer,
        ("delconsumer", 5) => delete_consumer,
        (name @ ("create" | "setid" | "destroy" | "createconsumer" | "delconsumer"), _) => {
            return Err(wrong_arity(&format!("xgroup|{name}")));
        }
        _ => return Err(unknown_subcommand("XGROUP", &args[1])),
    };
    let args = args.to_vec();
    Ok(change(move |draft| run(draft, &args)))
}

/// `XGROUP CREATE key group id | $ [MKSTREAM] [ENTRIESREAD count]`.
fn create(draft: &mut Draft<'_>, args: &[Bytes]) -> Result<Reply, Reply> {
    let (makes_stream, entries_read) = options(args, true)?;
    let stream = if makes_stream { stream(draft, 0)? } else { existing_stream(draft)? };
    if args.len() > 8 {
        return Err(bad_syntax("XGROUP", &args[1]));
    }
    let header = Header::read(&stream.0);
    let position = if args[4] == "$" { header.last_id } else { id(&args[4], 0)? };
    if Group::find(&stream.0, &args[3]).is_some() {
        return Err(Reply::Error("BUSYGROUP Consumer Group name already exists".into()));
    }
    check_name("group", &args[3])?;
    let group = Group { name: args[3].clone(), position, entries_read, epoch: draft.random() as u32 };
    // Clears leftovers first: a write that raced with XGROUP DESTROY may have left elements of an earlier group with this name.
    let edits = group.clear(&stream.0).chain([header.put()]).chain(group.reset());
    edit(draft, 0, edits.collect())?;
    Ok(Reply::Ok)
}

/// `XGROUP SETID key group id | $ [ENTRIESREAD count]`.
fn set_id(draft: &mut Draft<'_>, args: &[Bytes]) -> Result<Reply, Reply> {
    let (_, entries_read) = options(args, false)?;
    let (stream, before) = existing_group(draft, args)?;
    if !matches!(args.len(), 5 | 7) {
        return Err(bad_syntax("XGROUP", &args[1]));
    }
    let header = Header::read(&stream.0);
    let position = if args[4] == "$" { header.last_id } else { end(&args[4], 0)? };
    let unmarked = before.late(&stream.0).map(|id| before.set_late(id, false));
    let group = Group { position, entries_read, epoch: draft.random() as u32, ..before.clone() };
    edit(draft, 0, unmarked.chain([header.put()]).chain(group.reset()).collect())?;
    Ok(Reply::Ok)
}

/// `XGROUP DESTROY key group`.
fn destroy(draft: &mut Draft<'_>, args: &[Bytes]) -> Result<Reply, Reply> {
    let stream = existing_stream(draft)?;
    let Some(group) = Group::find(&stream.0, &args[3]) else { return Ok(Reply::Integer(0)) };
    // Writing the header keeps the stream alive even if it has no entries.
    let edits = [Header::read(&stream.0).put(), group.remove()].into_iter().chain(group.clear(&stream.0));
    edit(draft, 0, edits.collect())?;
    Ok(Reply::Integer(1))
}

/// `XGROUP CREATECONSUMER key group consumer`.
fn create_consumer(draft: &mut Draft<'_>, args: &[Bytes]) -> Result<Reply, Reply> {
    let (stream, group) = existing_group(draft, args)?;
    check_name("consumer", &args[4])?;
    let is_new = group.consumer(&stream.0, &args[4]).is_none();
    if is_new {
        let consumer = Consumer { seen_ms: draft.now_ms(), active_ms: None };
        edit(draft, 0, vec![group.set_consumer(&args[4], Some(consumer))])?;
    }
    Ok(Reply::Integer(is_new.into()))
}

/// `XGROUP DELCONSUMER key group consumer`: returns how many entries were pending for the consumer.
fn delete_consumer(draft: &mut Draft<'_>, args: &[Bytes]) -> Result<Reply, Reply> {
    let ((stream, group), name) = (existing_group(draft, args)?, &args[4]);
    let pending = group.pending_at(&stream.0, name, Id::ZERO);
    let mut edits: Vec<Edit> = pending.map(|(id, _)| group.set_pending(id, None)).collect();
    let count = edits.len();
    edits.extend(group.consumer(&stream.0, name).map(|_| group.set_consumer(name, None)));
    edit(draft, 0, edits)?;
    Ok(Reply::Integer(count as i64))
}

/// Parses MKSTREAM and ENTRIESREAD.
fn options(args: &[Bytes], creates: bool) -> Result<(bool, Option<u64>), Reply> {
    let (mut makes_stream, mut entries_read, mut rest) = (false, None, &args[5..]);
    while let [option, others @ ..] = rest {
        rest = match (&*word(option), others) {
            ("mkstream", _) if creates => {
                makes_stream = true;
                others
            }
            ("entriesread", [count, others @ ..]) => {
                entries_read = match integer(count)? {
                    ..-1 => return Err(Reply::err("value for ENTRIESREAD must be positive or -1")),
                    count => u64::try_from(count).ok(),
                };
                others
            }
            _ => return Err(bad_syntax("XGROUP", &args[1])),
        };
    }
    Ok((makes_stream, entries_read))
}

fn existing_stream(draft: &Draft<'_>) -> Result<Stream, Reply> {
    if !draft.exists(0) {
        return Err(Reply::err(
            "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
        ));
    }
    stream(draft, 0)
}

/// Finds the group for a subcommand of XGROUP or XINFO.
pub(super) fn existing_group(draft: &Draft<'_>, args: &[Bytes]) -> Result<(Stream, Group), Reply> {
    let stream = existing_stream(draft)?;
    let group = Group::find(&stream.0, &args[3]).ok_or_else(|| {
        let [key, name] = [&args[2], &args[3]].map(|text| String::from_utf8_lossy(text));
        Reply::Error(format!("NOGROUP No such consumer group '{name}' for key name '{key}'"))
    })?;
    Ok((stream, group))
}

/// Finds a group in the stream at this position among the command's keys. `context` is appended to the error.
pub(super) fn find(
    draft: &Draft<'_>,
    at: usize,
    [key, name]: [&Bytes; 2],
    context: &str,
) -> Result<(Stream, Group), Reply> {
    let stream = stream(draft, at)?;
    let group = Group::find(&stream.0, name).ok_or_else(|| {
        let [key, name] = [key, name].map(|text| String::from_utf8_lossy(text));
        Reply::Error(format!("NOGROUP No such key '{key}' or consumer group '{name}'{context}"))
    })?;
    Ok((stream, group))
}

/// Stores a consumer's edits, and the time when it was last seen. `is_active` says whether the consumer has received new pending entries.
///
/// A read or claim that finds nothing is recorded at most once per [`CONSUMER_SEEN_MS`]. Otherwise every poll would cost a write, and
/// blocked consumers would wake each other forever.
pub(super) fn commit(
    draft: &mut Draft<'_>,
    at: usize,
    (group, name): (&Group, &Bytes),
    mut edits: Vec<Edit>,
    is_active: bool,
) -> Result<(), Reply> {
    let (before, now_ms) = (group.consumer(&stream(draft, at)?.0, name), draft.now_ms());
    if before.is_none() {
        draft.raise(at, Event::XgroupCreateconsumer);
    }
    if !edits.is_empty()
        || before.is_none_or(|before| now_ms >= before.seen_ms.saturating_add(CONSUMER_SEEN_MS))
    {
        let active_ms = if is_active { Some(now_ms) } else { before.and_then(|before| before.active_ms) };
        edits.push(group.set_consumer(name, Some(Consumer { seen_ms: now_ms, active_ms })));
    }
    edit(draft, at, edits)
}

/// Limits the length of a group's or consumer's name, because each pending entry stores both names.
pub(super) fn check_name(kind: &str, name: &[u8]) -> Result<(), Reply> {
    match name.len() {
        ..=GROUP_NAME_BYTES_MAX => Ok(()),
        len => Err(Reply::Unsupported(format!(
            "the name of a {kind} may have at most {GROUP_NAME_BYTES_MAX} bytes, not {len}"
        ))),
    }
}

pub(super) fn bad_syntax(command: &str, subcommand: &[u8]) -> Reply {
    let shown = String::from_utf8_lossy(&subcommand[..subcommand.len().min(SHOWN_BYTES_MAX)]);
    Reply::err(format_args!(
        "unknown subcommand or wrong number of arguments for '{shown}'. Try {command} HELP."
    ))
}
