//! Converts the reply to XINFO STREAM into a stream's elements: the header, the entries, and with FULL the consumer groups.

use super::source::RespReply;
use bytes::Bytes;
use gramme_core::collection::entries::{self, Header, Id};
use gramme_core::collection::groups::{self, Consumer, Group, Pending};
use gramme_core::collection::{Edit, EditOp, Elements, Kind};
use gramme_core::{Dot, Stamp};
use std::sync::Arc;

/// Returns the elements of a stream with these entries. Servers before Redis 7 omit the counters.
pub(super) fn edits(info: &RespReply, entries: RespReply) -> Option<Vec<Edit>> {
    let entry = |entry: RespReply| {
        let [id, fields] = <[RespReply; 2]>::try_from(entry.list()?).ok()?;
        Some(Edit { name: parse_id(&id)?.name(), to: EditOp::Value(entries::value_of(&fields.texts()?)) })
    };
    let mut edits: Vec<Edit> = entries.list()?.into_iter().map(entry).collect::<Option<_>>()?;
    let header = Header {
        last_id: parse_id(info.field("last-generated-id")?)?,
        max_deleted: info.field("max-deleted-entry-id").and_then(parse_id).unwrap_or_default(),
        removed: non_negative(info.field("entries-added")).unwrap_or(0).saturating_sub(edits.len() as u64),
    };
    let groups = items(info.field("groups")?).unwrap_or_default();
    let ends_with_last_id = edits.last().is_some_and(|last| last.name == header.last_id.name());
    if !ends_with_last_id || header.has_counters() || !groups.is_empty() {
        edits.push(header.put());
    }
    groups.iter().try_for_each(|group| add_group(group, &mut edits))?;
    Some(edits)
}

/// Leaves out a stream's header where [`edits`] does, so that a dump and its server give equal values.
pub(super) fn without_needless_header(mut stream: Arc<Elements>) -> Arc<Elements> {
    if stream.kind() == Kind::Stream && !Header::read(&stream).has_counters() && !groups::exist_in(&stream) {
        stream = only_entries(&stream).into();
    }
    stream
}

/// Returns whether a reply without FULL says that the stream has groups.
pub(super) fn omits_groups(info: &RespReply) -> bool {
    non_negative(info.field("groups")).is_some_and(|count| count > 0)
}

fn add_group(info: &RespReply, edits: &mut Vec<Edit>) -> Option<()> {
    let (name, position) = (text(info.field("name")?)?, parse_id(info.field("last-delivered-id")?)?);
    let group = Group { name, position, entries_read: non_negative(info.field("entries-read")), epoch: 0 };
    edits.push(group.put());
    for consumer in items(info.field("consumers")?)? {
        // Before Redis 7.2 a consumer has only one timestamp, and its dump reports that for both.
        let seen = consumer.field("seen-time");
        let [seen_ms, active_ms] = [seen, consumer.field("active-time").or(seen)].map(non_negative);
        let times = Consumer { seen_ms: seen_ms.unwrap_or(0), active_ms };
        edits.push(group.set_consumer(&text(consumer.field("name")?)?, Some(times)));
    }
    for pending in items(info.field("pending")?)? {
        let [id, consumer, delivered_ms, deliveries] = items(pending)? else { return None };
        let [delivered_ms, deliveries] =
            [delivered_ms, deliveries].map(|field| non_negative(Some(field)).unwrap_or(0));
        let pending = Pending { consumer: text(consumer)?, delivered_ms, deliveries };
        edits.push(group.set_pending(parse_id(id)?, Some(&pending)));
    }
    Some(())
}

/// Returns the entries of a stream, and a header only if they do not end with its last id.
fn only_entries(stream: &Elements) -> Elements {
    let header = Header { last_id: entries::last_id(stream), ..Header::default() };
    let edits = stream.iter_from(entries::position(stream, Some(Id::ZERO)));
    let edits = edits.map(|(name, value)| Edit { name: name.clone(), to: EditOp::Value(value) });
    let mut stripped = Elements::new(Kind::Stream);
    for edit in edits.chain((!stream.contains(&header.last_id.name())).then(|| header.put())) {
        stripped.edit(&edit, Dot::default(), Stamp::default(), None).expect("only additions can fail");
    }
    stripped
}

fn items(reply: &RespReply) -> Option<&[RespReply]> {
    if let RespReply::List(items) = reply { Some(items) } else { None }
}

fn text(reply: &RespReply) -> Option<Bytes> {
    reply.clone().text()
}

/// Redis reports an unknown number as -1 or null.
fn non_negative(reply: Option<&RespReply>) -> Option<u64> {
    reply?.number()?.try_into().ok()
}

fn parse_id(reply: &RespReply) -> Option<Id> {
    let id = text(reply)?;
    let (ms, number) = std::str::from_utf8(&id).ok()?.split_once('-')?;
    Some(Id { ms: ms.parse().ok()?, number: number.parse().ok()? })
}
