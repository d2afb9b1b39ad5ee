//! Reads and writes a stream: its entries in listpacks, its counters, and its consumer groups.

use crate::Dialect;
use crate::Refusal::{self, Malformed};
use crate::packed::{Listpack, Packed, Packing};
use crate::source::Source;
use crate::tag::{STREAM_2, STREAM_3, STREAM_4, STREAM_5};
use crate::write::{length, string};
use bytes::Bytes;
use gramme_core::codec::Writer;
use gramme_core::collection::entries::{self, Header, Id};
use gramme_core::collection::groups::{Consumer, Group, Pending};
use gramme_core::collection::{Edit, EditOp, Elements};
use gramme_core::limits::GROUP_NAME_BYTES_MAX;
use std::collections::BTreeMap;

pub(crate) fn read(source: &mut Source, tag: u8, stream: &mut Elements) -> Result<(), Refusal> {
    for _ in 0..source.length()? {
        read_node(source, stream)?;
    }
    let (count, last_id) = (source.length()?, read_id(source)?);
    let (max_deleted, added) = match tag >= STREAM_2 {
        // The first id follows from the entries.
        true => (read_id(source).and_then(|_| read_id(source))?, source.length()?),
        false => (Id::ZERO, count),
    };
    if count != stream.len() as u64 || last_id < entries::last_id(stream) {
        return Err(Malformed);
    }
    source.add(
        stream,
        Header { last_id, max_deleted, removed: added.checked_sub(count).ok_or(Malformed)? }.put(),
    )?;
    for _ in 0..source.length()? {
        read_group(source, tag, stream)?;
    }
    if tag >= STREAM_4 { skip_producers(source) } else { Ok(()) }
}

/// Reads a listpack of entries. Their ids are relative to that of the node, and most have the fields of its first entry.
fn read_node(source: &mut Source, stream: &mut Elements) -> Result<(), Refusal> {
    let base = Id::from_name(&source.string()?).ok_or(Malformed)?;
    let mut items = Packed::new(Packing::Listpack, source.string()?)?;
    let (_live, _deleted, field_count) = (items.number()?, items.number()?, items.number()?);
    // Every entry reads the names again, which takes no memory however many they are.
    let names = items.clone();
    (0..field_count).try_for_each(|_| items.text().map(drop))?;
    items.number()?;
    while !items.is_empty() {
        let (flags, ms, number) = (items.number()?, items.number()?, items.number()?);
        let id = Id { ms: base.ms.wrapping_add_signed(ms), number: base.number.wrapping_add_signed(number) };
        let (mut names, mut value) = ((flags & SAME_FIELDS != 0).then(|| names.clone()), Writer::new());
        for _ in 0..if names.is_some() { field_count } else { items.number()? } {
            value.slice(&names.as_mut().unwrap_or(&mut items).text()?);
            value.slice(&items.text()?);
            source.check(value.as_slice().len())?;
        }
        items.number()?;
        if flags & DELETED != 0 {
            source.charge(value.as_slice().len())?;
        } else if id <= entries::last_id(stream) || value.as_slice().is_empty() {
            return Err(Malformed);
        } else {
            source.add(stream, Edit { name: id.name(), to: EditOp::Value(value.into_bytes()) })?;
        }
    }
    Ok(())
}

fn read_group(source: &mut Source, tag: u8, stream: &mut Elements) -> Result<(), Refusal> {
    let (name, position) = (read_name(source)?, read_id(source)?);
    let entries_read =
        if tag >= STREAM_2 { Some(source.length()?).filter(|&read| read != UNKNOWN) } else { None };
    let group = Group { name, position, entries_read, epoch: 0 };
    source.add(stream, group.put())?;
    let mut unowned = BTreeMap::new();
    for _ in 0..source.length()? {
        let (id, delivered_ms, deliveries) =
            (read_raw_id(source)?, source.time_ms()?.max(0).cast_unsigned(), source.length()?);
        source.check(unowned.len() * size_of::<(Id, Pending)>())?;
        unowned
            .insert(id, Pending { consumer: Bytes::new(), delivered_ms, deliveries })
            .map_or(Ok(()), |_| Err(Malformed))?;
    }
    for _ in 0..source.length()? {
        let (consumer, seen_ms) = (read_name(source)?, source.time_ms()?);
        let active_ms = u64::try_from(if tag >= STREAM_3 { source.time_ms()? } else { seen_ms }).ok();
        source.add(
            stream,
            group.set_consumer(
                &consumer,
                Some(Consumer { seen_ms: seen_ms.max(0).cast_unsigned(), active_ms }),
            ),
        )?;
        for _ in 0..source.length()? {
            let (id, pending) = unowned.remove_entry(&read_raw_id(source)?).ok_or(Malformed)?;
            source.add(
                stream,
                group.set_pending(id, Some(&Pending { consumer: consumer.clone(), ..pending })),
            )?;
        }
    }
    // Since Redis 8.8, a consumer can release an entry. It stays pending, so that another consumer can claim it.
    for _ in 0..if tag >= STREAM_5 { source.length()? } else { 0 } {
        let (id, pending) = unowned.remove_entry(&read_raw_id(source)?).ok_or(Malformed)?;
        source.add(stream, group.set_pending(id, Some(&pending)))?;
    }
    if unowned.is_empty() { Ok(()) } else { Err(Malformed) }
}

/// Skips what Redis 8.6 remembers to deduplicate the entries of producers.
fn skip_producers(source: &mut Source) -> Result<(), Refusal> {
    let (_duration, _capacity) = (source.length()?, source.length()?);
    for _ in 0..source.length()? {
        source.string()?;
        for _ in 0..source.length()? {
            source.string().and_then(|_| read_id(source))?;
        }
    }
    let (_added, _duplicates) = (source.length()?, source.length()?);
    Ok(())
}

fn read_name(source: &mut Source) -> Result<Bytes, Refusal> {
    Some(source.string()?).filter(|name| name.len() <= GROUP_NAME_BYTES_MAX).ok_or(Malformed)
}

fn read_id(source: &mut Source) -> Result<Id, Refusal> {
    Ok(Id { ms: source.length()?, number: source.length()? })
}

fn read_raw_id(source: &mut Source) -> Result<Id, Refusal> {
    Id::from_name(&source.input.array::<16>()?).ok_or(Malformed)
}

/// Returns a stream's entries, each with its fields and values in turn.
pub fn entries(stream: &Elements) -> impl Iterator<Item = (Id, Vec<Bytes>)> {
    let all = stream.iter_from(entries::position(stream, Some(Id::ZERO)));
    all.filter_map(|(name, value)| Some((Id::from_name(name)?, entries::fields_of(&value).ok()?)))
}

pub(crate) fn write(out: &mut Vec<u8>, stream: &Elements, dialect: Dialect) {
    let mut all = entries(stream).peekable();
    let (first_id, mut nodes, mut node_count) = (all.peek().map_or(Id::ZERO, |(id, _)| *id), Vec::new(), 0);
    while let Some((base, fields)) = all.peek().cloned() {
        let (mut items, mut count) = (Listpack::new(dialect), 0);
        while let Some((id, own)) =
            all.next_if(|_| count < NODE_ENTRIES_MAX && items.bytes() < NODE_BYTES_MAX)
        {
            write_entry(&mut items, (base, &fields), (id, &own));
            count += 1;
        }
        let mut head = Listpack::new(dialect);
        [count, 0, fields.len() as i64 / 2].into_iter().for_each(|number| head.number(number));
        fields.iter().step_by(2).for_each(|name| head.text(name));
        head.number(0);
        string(&mut nodes, &base.name());
        string(&mut nodes, &head.finish_with(items));
        node_count += 1;
    }
    length(out, node_count);
    out.append(&mut nodes);
    let Header { last_id, max_deleted, .. } = Header::read(stream);
    length(out, entries::count(stream) as u64);
    [last_id, first_id, max_deleted].into_iter().for_each(|id| write_id(out, id));
    length(out, entries::added(stream));
    length(out, Group::count(stream) as u64);
    Group::all(stream).for_each(|group| write_group(out, stream, &group));
}

fn write_entry(items: &mut Listpack, (base, base_fields): (Id, &[Bytes]), (id, fields): (Id, &[Bytes])) {
    let (is_same, pairs) =
        (fields.iter().step_by(2).eq(base_fields.iter().step_by(2)), fields.len() as i64 / 2);
    items.number(if is_same { SAME_FIELDS } else { 0 });
    items.number(id.ms.wrapping_sub(base.ms).cast_signed());
    items.number(id.number.wrapping_sub(base.number).cast_signed());
    if is_same {
        fields.iter().skip(1).step_by(2).for_each(|value| items.text(value));
    } else {
        items.number(pairs);
        fields.iter().for_each(|text| items.text(text));
    }
    // The number of the entry's items, by which Redis walks backward.
    items.number(if is_same { 3 + pairs } else { 4 + 2 * pairs });
}

fn write_group(out: &mut Vec<u8>, stream: &Elements, group: &Group) {
    // Redis delivers nothing behind a group's position. As pending entries, the late ones can still be claimed.
    let late = group.late(stream).filter(|id| stream.contains(&id.name())).map(|id| (id, Pending::default()));
    let pending: BTreeMap<Id, Pending> = late.chain(group.pending_from(stream, Id::ZERO)).collect();
    let mut consumers: BTreeMap<Bytes, (u64, Vec<Id>)> =
        group.consumers(stream).map(|(name, consumer)| (name, (consumer.seen_ms, Vec::new()))).collect();
    string(out, &group.name);
    write_id(out, group.position);
    length(out, group.entries_read.unwrap_or(UNKNOWN));
    length(out, pending.len() as u64);
    for (id, Pending { consumer, delivered_ms, deliveries }) in pending {
        out.extend(id.name().into_iter().chain(delivered_ms.to_le_bytes()));
        length(out, deliveries);
        consumers.entry(consumer).or_default().1.push(id);
    }
    length(out, consumers.len() as u64);
    for (name, (seen_ms, ids)) in consumers {
        string(out, &name);
        out.extend(seen_ms.to_le_bytes());
        length(out, ids.len() as u64);
        out.extend(ids.into_iter().flat_map(Id::name));
    }
}

fn write_id(out: &mut Vec<u8>, id: Id) {
    length(out, id.ms);
    length(out, id.number);
}

/// The flags of an entry.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;
/// Stands for an unknown number of entries that a group has read.
const UNKNOWN: u64 = u64::MAX;
/// Redis's defaults.
const NODE_ENTRIES_MAX: i64 = 100;
const NODE_BYTES_MAX: usize = 4096;
