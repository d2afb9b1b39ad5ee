//! The [`Field`] trait, which encodes the types in the messages of rounds and regions. A struct is encoded as its fields in order, and an enum
//! as a tag byte followed by the variant's fields.

use super::client::{read_failure, read_put, read_reason, write_failure, write_put, write_reason};
use super::source::Source;
use super::write::put_frontier;
use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use crate::transact::Receipt;
use crate::{Failure, Purge, Put, Reason, Replicated};
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::cache::{CacheFrontiers, Outline, read_cache_frontiers, write_cache_frontiers};
use gramme_core::closed::{Closed, read_closed, write_closed};
use gramme_core::codec::{Mark, read_clock, read_sibling, write_clock, write_sibling};
use gramme_core::collection::{Kind, elements_of};
use gramme_core::gossip::Entry;
use gramme_core::seen::{SeenRow, read_row, write_row, write_seen};
use gramme_core::{
    Clock, Content, Dot, Frontier, Incarnation, Key, NodeId, Outcome, PartitionId, RegionId, RequestId, Seen,
    Sibling, Stamp,
};
use std::sync::Arc;

pub(super) trait Field: Sized {
    fn write(&self, w: &mut FrameWriter<'_>);
    fn read(r: &mut Source<'_>) -> Result<Self, WireError>;
}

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

/// Implements [`Field`] for structs, from the order of their fields.
macro_rules! structs {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl Field for $name {
            fn write(&self, w: &mut FrameWriter<'_>) {
                $(self.$field.write(w);)*
            }

            fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
                Ok($name { $($field: Field::read(r)?),* })
            }
        }
    )*};
}

/// Implements [`Field`] for enums, given each variant's tag byte and the order of its fields.
macro_rules! enums {
    ($($name:ident { $($tag:literal => $variant:ident $(($($item:ident),*))? $({ $($field:ident),* })?,)* })*) => {$(
        impl Field for $name {
            fn write(&self, w: &mut FrameWriter<'_>) {
                match self {$(
                    $name::$variant $(($($item),*))? $({ $($field),* })? => {
                        w.u8($tag);
                        $($($item.write(w);)*)?
                        $($($field.write(w);)*)?
                    }
                )*}
            }

            fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
                Ok(match r.r.u8()? {
                    $($tag => {
                        $($(let $item = Field::read(r)?;)*)?
                        $($(let $field = Field::read(r)?;)*)?
                        $name::$variant $(($($item),*))? $({ $($field),* })?
                    })*
                    _ => return Err(WireError::Malformed),
                })
            }
        }
    )*};
}

pub(super) use enums;
pub(super) use structs;

fields! { value, w, r;
    bool: w.u8((*value).into()), r.flag()?;
    u8: w.u8(*value), r.r.u8()?;
    u32: w.varint((*value).into()), r.r.varint()?.try_into().map_err(|_| WireError::Malformed)?;
    u64: w.varint(*value), r.r.varint()?;
    i64: w.varint(value.cast_unsigned()), r.r.varint()?.cast_signed();
    u128: w.u128(*value), r.r.u128()?;
    Bytes: w.bytes(value), r.bytes()?;
    String: w.slice(value.as_bytes()), r.r.text()?.to_owned();
    Key: w.slice(value.as_bytes()), r.key()?;
    NodeId: w.u64(value.0), NodeId(r.r.u64()?);
    RegionId: w.u64(value.0), RegionId(r.r.u64()?);
    SeenRow: w.core(|w| write_row(w, value)), read_row(&mut r.r)?;
    Closed: w.core(|w| write_closed(w, value)), read_closed(&mut r.r)?;
    Incarnation: w.u64(value.0), Incarnation(r.r.u64()?);
    RequestId: w.u128(value.0), RequestId(r.r.u128()?);
    Stamp: w.u64(value.0), Stamp(r.r.u64()?);
    PartitionId: w.u16(value.0), PartitionId(r.u16()?);
    Level: w.u8(value.to_byte()), Level::from_byte(r.r.u8()?)?;
    Kind: w.u8(value.letter()), Kind::from_letter(r.r.u8()?)?;
    Clock: w.core(|w| write_clock(w, value)), read_clock(&mut r.r)?;
    Seen: w.core(|w| write_seen(w, value)), r.seen()?;
    Reason: write_reason(w, value), read_reason(r)?;
    Failure: write_failure(w, value), read_failure(r)?;
    Frontier: put_frontier(w, value), r.frontier()?;
    CacheFrontiers: w.core(|w| write_cache_frontiers(w, value)), read_cache_frontiers(&mut r.r)?;
    Sibling: write_visible(w, value), read_sibling(&mut r.r, r.buffer)?;
    // A put ends with optional fields, so it needs a length prefix.
    Put: w.nested(|w| write_put(w, value)), r.nested(read_put)?;
}

structs! {
    Dot { incarnation, n }
    Outline { dots, created_ms }
    Purge { frontiers, kept }
    Receipt { partition, incarnation, first, last, copies, durable }
    Entry { stamp, tie, bytes }
    Replicated { partition, key, record, sender_frontier, buffered, after }
}

enums! {
    Outcome {
        0 => NotApplied,
        1 => MaybeApplied,
        2 => Applied,
    }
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

impl Field for Mark {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.dot.write(w);
        w.u32(self.checksum);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        Ok(Mark { dot: Dot::read(r)?, checksum: r.r.u32()? })
    }
}

impl Field for () {
    fn write(&self, _: &mut FrameWriter<'_>) {}

    fn read(_: &mut Source<'_>) -> Result<Self, WireError> {
        Ok(())
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.is_some().write(w);
        self.iter().for_each(|value| value.write(w));
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        r.flag()?.then(|| T::read(r)).transpose()
    }
}

impl<T: Field, E: Field> Field for Result<T, E> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.is_err().write(w);
        match self {
            Ok(value) => value.write(w),
            Err(error) => error.write(w),
        }
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        Ok(if r.flag()? { Err(E::read(r)?) } else { Ok(T::read(r)?) })
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        w.varint(self.len() as u64);
        self.iter().for_each(|item| item.write(w));
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        read_list(r, T::read)
    }
}

/// Reads a count and that many items. It does not trust the count for preallocation.
pub(super) fn read_list<T>(
    r: &mut Source<'_>,
    mut read: impl FnMut(&mut Source<'_>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let count = r.r.count_of(1)?;
    let mut items = Vec::with_capacity(
        count.min(PREALLOCATED_BYTES_MAX / size_of::<T>().max(1)).min(r.r.remaining() / 16 + 8),
    );
    for _ in 0..count {
        items.push(read(r)?);
    }
    Ok(items)
}

const PREALLOCATED_BYTES_MAX: usize = 32 << 10;

impl<T: Field> Field for Box<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        (**self).write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        T::read(r).map(Box::new)
    }
}

impl<T: Field> Field for Arc<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        (**self).write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        T::read(r).map(Arc::new)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.0.write(w);
        self.1.write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        Ok((A::read(r)?, B::read(r)?))
    }
}

impl<A: Field, B: Field, C: Field> Field for (A, B, C) {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.0.write(w);
        self.1.write(w);
        self.2.write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        Ok((A::read(r)?, B::read(r)?, C::read(r)?))
    }
}
