//! Encodes numbers, strings and the core's types. Many of the latter have their own codecs, since they are also stored.

use super::field::{Field, enums, structs};
use super::source::Source;
use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use bytes::Bytes;
use gramme_core::bucket::{BucketFact, Level, read_bucket_fact, write_bucket_fact};
use gramme_core::cache::{CacheFrontiers, read_cache_frontiers, write_cache_frontiers};
use gramme_core::closed::{Closed, read_closed, write_closed};
use gramme_core::codec::{Mark, read_clock, read_sibling, write_clock, write_sibling};
use gramme_core::collection::{Kind, elements_of};
use gramme_core::frontier::{read_frontier, write_frontier};
use gramme_core::gossip::{Entry, Name, Sums, read_entry, write_entry};
use gramme_core::history::{WriteHistory, read_history, write_history};
use gramme_core::notifications::Event;
use gramme_core::paxos::{self, Acceptor};
use gramme_core::seen::{SeenRow, read_row, read_seen, write_row, write_seen};
use gramme_core::{
    Clock, Content, Dot, Frontier, Incarnation, Key, NodeId, Outcome, PartitionId, RegionId, RequestId, Seen,
    Sibling, Stamp,
};
use std::sync::Arc;

/// Implements [`Field`] for each listed type, given one expression that writes it and one that reads it.
macro_rules! fields {
    ($value:ident, $w:ident, $r:ident; $($name:ty: $write:expr, $read:expr;)*) => {$(
        impl Field for $name {
            fn write(&self, $w: &mut FrameWriter<'_>) {
                let $value = self;
                $write
            }

            fn read($r: &mut Source<'_>) -> Result<Self, WireError> {
                Ok($read)
            }
        }
    )*};
}

fields! { value, w, r;
    bool: w.u8((*value).into()), r.r.flag()?;
    u8: w.u8(*value), r.r.u8()?;
    u16: w.u16(*value), r.u16()?;
    u32: w.varint((*value).into()), r.r.varint()?.try_into().map_err(|_| WireError::Malformed)?;
    u64: w.varint(*value), r.r.varint()?;
    i64: w.varint(value.cast_unsigned()), r.r.varint()?.cast_signed();
    u128: w.u128(*value), r.r.u128()?;
    Bytes: w.bytes(value), r.r.bytes_of(r.buffer)?;
    String: w.slice(value.as_bytes()), r.r.text()?.to_owned();
    Key: w.slice(value.as_bytes()), Key::from_joined(r.r.slice()?)?;
    NodeId: w.u64(value.0), NodeId(r.r.u64()?);
    RegionId: w.u64(value.0), RegionId(r.r.u64()?);
    Incarnation: w.u64(value.0), Incarnation(r.r.u64()?);
    RequestId: w.u128(value.0), RequestId(r.r.u128()?);
    Stamp: w.u64(value.0), Stamp(r.r.u64()?);
    PartitionId: w.u16(value.0), PartitionId(r.u16()?);
    Level: w.u8(value.to_byte()), Level::from_byte(r.r.u8()?)?;
    Kind: w.u8(value.letter()), Kind::from_letter(r.r.u8()?)?;
    Event: w.u8(*value as u8), Event::from_number(r.r.u8()?).ok_or(WireError::Malformed)?;
    Clock: w.core(|w| write_clock(w, value)), read_clock(&mut r.r)?;
    Seen: w.core(|w| write_seen(w, value)), read_seen(&mut r.r)?;
    SeenRow: w.core(|w| write_row(w, value)), read_row(&mut r.r)?;
    WriteHistory: w.core(|w| write_history(w, value)), read_history(&mut r.r)?;
    Closed: w.core(|w| write_closed(w, value)), read_closed(&mut r.r)?;
    Frontier: if value.is_none() { w.varint(0) } else { w.core(|w| write_frontier(w, value)) }, read_frontier(&mut r.r)?;
    CacheFrontiers: w.core(|w| write_cache_frontiers(w, value)), read_cache_frontiers(&mut r.r)?;
    Sibling: write_visible(w, value), read_sibling(&mut r.r, r.buffer)?;
    Mark: { value.dot.write(w); w.u32(value.checksum) }, Mark { dot: read_write_dot(r)?, checksum: r.r.u32()? };
    Sums: value.iter().for_each(|&sum| w.u64(sum)), read_sums(r)?;
    (Name, Entry): w.core(|w| write_entry(w, &value.0, &value.1)), read_entry(&mut r.r)?;
    (String, BucketFact): w.core(|w| write_bucket_fact(w, &value.0, &value.1)), read_bucket_fact(&mut r.r)?;
    paxos::Request: w.core(|w| paxos::write_request(w, value)), paxos::read_request(&mut r.r)?;
    paxos::Reply: w.core(|w| paxos::write_reply(w, value)), paxos::read_reply(&mut r.r)?;
    Acceptor: w.slice(&value.encode()), Acceptor::decode(r.r.slice()?)?;
}

structs! {
    Dot { incarnation, n }
}

enums! {
    Outcome { 0 => NotApplied, 1 => MaybeApplied, 2 => Applied, }
}

/// Reads the dot of a write. Their sequence numbers begin with 1.
pub(super) fn read_write_dot(r: &mut Source<'_>) -> Result<Dot, WireError> {
    Some(Dot::read(r)?).filter(|dot| dot.n > 0).ok_or(WireError::Malformed)
}

fn read_sums(r: &mut Source<'_>) -> Result<Sums, WireError> {
    let mut sums = Sums::default();
    for sum in &mut sums {
        *sum = r.r.u64()?;
    }
    Ok(sums)
}

/// Writes a sibling, with a summary in place of a large collection.
fn write_visible(w: &mut FrameWriter<'_>, sibling: &Sibling) {
    match elements_of(sibling).filter(|elements| elements.is_large()) {
        None => w.core(|w| write_sibling(w, sibling)),
        Some(large) => {
            let content = Content::Elements(Arc::new(large.summary()));
            w.core(|w| write_sibling(w, &Sibling { content, ..sibling.clone() }));
        }
    }
}
