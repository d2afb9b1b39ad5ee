//! Reads a value in any encoding of Redis and Valkey.

use crate::Refusal::{self, Malformed};
use crate::packed::Packed;
use crate::packed::Packing::{self, Intset, Listpack, Ziplist, Zipmap};
use crate::source::Source;
use crate::tag::*;
use crate::{VALKEY_VERSION, streams};
use bytes::Bytes;
use gramme_core::Content;
use gramme_core::collection::{Edit, EditOp, Elements, Kind, items};
use std::sync::Arc;

pub(crate) fn value(source: &mut Source, tag: u8, version: u16, now_ms: u64) -> Result<Content, Refusal> {
    let is_valkey = version >= VALKEY_VERSION;
    let kind = match tag {
        STRING => return Ok(Content::Value(Bytes::copy_from_slice(&source.string()?))),
        VALKEY_HASH_TTLS if is_valkey => Kind::Hash,
        22.. if is_valkey => return Err(Refusal::UnknownType(tag)),
        LIST | LIST_ZIPLIST | QUICKLIST | QUICKLIST_2 => Kind::List,
        SET | SET_INTSET | SET_LISTPACK => Kind::Set,
        ZSET_TEXT | ZSET | ZSET_ZIPLIST | ZSET_LISTPACK => Kind::Sorted,
        HASH | HASH_ZIPMAP | HASH_ZIPLIST | HASH_LISTPACK | HASH_TTLS_PRERELEASE..=HASH_LISTPACK_TTLS => {
            Kind::Hash
        }
        STREAM_1 | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => Kind::Stream,
        _ => return Err(Refusal::UnknownType(tag)),
    };
    let mut reader =
        Reader { source, elements: Elements::new(kind), tag, last_item: None, now_ms, has_expired: false };
    match tag {
        _ if kind == Kind::Stream => streams::read(reader.source, tag, &mut reader.elements)?,
        VALKEY_HASH_TTLS if is_valkey => reader.valkey_hash()?,
        LIST | SET | ZSET_TEXT | ZSET | HASH | HASH_TTLS | HASH_TTLS_PRERELEASE => reader.plain()?,
        HASH_ZIPMAP => reader.packed(Zipmap)?,
        QUICKLIST | QUICKLIST_2 => reader.quicklist()?,
        LIST_ZIPLIST | ZSET_ZIPLIST | HASH_ZIPLIST => reader.packed(Ziplist)?,
        SET_INTSET => reader.packed(Intset)?,
        _ => reader.packed(Listpack)?,
    }
    match reader.elements.is_empty() {
        false => Ok(Content::Elements(Arc::new(reader.elements))),
        true if reader.has_expired => Ok(Content::Tombstone),
        true => Err(Malformed),
    }
}

struct Reader<'s> {
    source: &'s mut Source,
    elements: Elements,
    tag: u8,
    /// The name of a list's last item.
    last_item: Option<Bytes>,
    now_ms: u64,
    has_expired: bool,
}

impl Reader<'_> {
    fn plain(&mut self) -> Result<(), Refusal> {
        let earliest_ms = if self.tag == HASH_TTLS { self.source.time_ms()?.cast_unsigned() } else { 1 };
        let has_ttls = matches!(self.tag, HASH_TTLS | HASH_TTLS_PRERELEASE);
        for _ in 0..self.source.length()? {
            let later_ms = if has_ttls { self.source.length()?.checked_sub(1) } else { None };
            let name = self.source.string()?;
            let value = match self.tag {
                HASH | HASH_TTLS | HASH_TTLS_PRERELEASE => self.source.string()?,
                ZSET => score(f64::from_le_bytes(self.source.input.array()?))?,
                ZSET_TEXT => match self.source.input.byte()? {
                    254 => score(f64::INFINITY)?,
                    255 => score(f64::NEG_INFINITY)?,
                    length => parse_score(&self.source.input.take(length.into())?)?,
                },
                _ => Bytes::new(),
            };
            self.add(name, value, later_ms.map(|ms| earliest_ms.saturating_add(ms)))?;
        }
        Ok(())
    }

    fn valkey_hash(&mut self) -> Result<(), Refusal> {
        for _ in 0..self.source.length()? {
            let (name, value, at_ms) = (self.source.string()?, self.source.string()?, self.source.time_ms()?);
            self.add(name, value, at_ms.try_into().ok())?;
        }
        Ok(())
    }

    fn quicklist(&mut self) -> Result<(), Refusal> {
        for _ in 0..self.source.length()? {
            match if self.tag == QUICKLIST { None } else { Some(self.source.length()?) } {
                None => self.packed(Ziplist)?,
                Some(PLAIN_NODE) => {
                    self.source.string().and_then(|item| self.add(item, Bytes::new(), None))?
                }
                Some(PACKED_NODE) => self.packed(Listpack)?,
                Some(_) => return Err(Malformed),
            }
        }
        Ok(())
    }

    fn packed(&mut self, packing: Packing) -> Result<(), Refusal> {
        let has_ttls = matches!(self.tag, HASH_LISTPACK_TTLS | HASH_LISTPACK_TTLS_PRERELEASE);
        (self.tag == HASH_LISTPACK_TTLS).then(|| self.source.time_ms()).transpose()?;
        let mut items = Packed::new(packing, self.source.string()?)?;
        while !items.is_empty() {
            let name = items.text()?;
            let value = match self.elements.kind() {
                Kind::Hash => items.text()?,
                Kind::Sorted => parse_score(&items.text()?)?,
                _ => Bytes::new(),
            };
            let expires_ms = has_ttls.then(|| items.number()).transpose()?.filter(|&at_ms| at_ms != 0);
            self.add(name, value, expires_ms.map(i64::cast_unsigned))?;
        }
        Ok(())
    }

    /// Adds a member or a field, or appends the item `name` to a list.
    fn add(&mut self, name: Bytes, value: Bytes, expires_ms: Option<u64>) -> Result<(), Refusal> {
        if expires_ms.is_some_and(|at_ms| at_ms <= self.now_ms) {
            self.has_expired = true;
            return self.source.charge(0);
        }
        let (name, value) = match self.elements.kind() {
            Kind::List => {
                let position = items::after(self.last_item.as_deref(), 0);
                (self.last_item.insert(position).clone(), name)
            }
            _ => (name, value),
        };
        self.source.add(&mut self.elements, Edit { name: name.clone(), to: EditOp::Value(value) })?;
        match expires_ms {
            Some(at_ms) if at_ms > FIELD_EXPIRY_MAX_MS => return Err(Malformed),
            Some(at_ms) => crate::put(&mut self.elements, &Edit { name, to: EditOp::Expire(at_ms) }),
            None => {}
        }
        Ok(())
    }
}

fn parse_score(text: &[u8]) -> Result<Bytes, Refusal> {
    score(str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(Malformed)?)
}

/// Returns a score as a sorted set stores it.
fn score(score: f64) -> Result<Bytes, Refusal> {
    if score.is_nan() {
        Err(Malformed)
    } else {
        Ok(format!("{:?}", score + 0.0).trim_end_matches(".0").to_owned().into())
    }
}

const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;
const FIELD_EXPIRY_MAX_MS: u64 = 1 << 48;
