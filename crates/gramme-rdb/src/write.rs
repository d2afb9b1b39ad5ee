//! Writes a value in the simplest encoding of its type. Redis chooses a compact one when it loads it.

use crate::{Dialect, VALKEY_VERSION, streams, tag};
use gramme_core::Content;
use gramme_core::collection::{Elements, Kind};

/// Returns a value's type, and the first RDB version that has it.
pub(crate) fn type_and_version(content: &Content, dialect: Dialect) -> (u8, u16) {
    let Content::Elements(elements) = content else { return (tag::STRING, 9) };
    match elements.kind() {
        Kind::List => (tag::LIST, 9),
        Kind::Set => (tag::SET, 9),
        Kind::Sorted => (tag::ZSET, 9),
        Kind::Hash if elements.next_expiry_ms().is_none() => (tag::HASH, 9),
        Kind::Hash if dialect.is_valkey => (tag::VALKEY_HASH_TTLS, VALKEY_VERSION),
        Kind::Hash => (tag::HASH_TTLS, 12),
        Kind::Stream => (tag::STREAM_2, 10),
    }
}

pub(crate) fn value(out: &mut Vec<u8>, content: &Content, dialect: Dialect) {
    match content {
        Content::Value(value) => string(out, value),
        Content::Tombstone => string(out, b""),
        Content::Elements(stream) if stream.kind() == Kind::Stream => streams::write(out, stream, dialect),
        Content::Elements(hash) if dialect.is_valkey && hash.next_expiry_ms().is_some() => {
            valkey_hash(out, hash)
        }
        Content::Elements(elements) => collection(out, elements),
    }
}

fn valkey_hash(out: &mut Vec<u8>, hash: &Elements) {
    length(out, hash.len() as u64);
    for (name, value) in hash.iter() {
        string(out, name);
        string(out, &value);
        out.extend(hash.expires_ms(name).map_or(-1, u64::cast_signed).to_le_bytes());
    }
}

fn collection(out: &mut Vec<u8>, elements: &Elements) {
    let (kind, earliest_ms) = (elements.kind(), elements.next_expiry_ms());
    out.extend(earliest_ms.iter().flat_map(|at_ms| at_ms.to_le_bytes()));
    length(out, elements.len() as u64);
    for (name, value) in elements.iter() {
        if let Some(earliest_ms) = earliest_ms {
            length(out, elements.expires_ms(name).map_or(0, |at_ms| at_ms - earliest_ms + 1));
        }
        string(out, if kind == Kind::List { &value } else { name });
        match kind {
            Kind::Hash => string(out, &value),
            Kind::Sorted => out.extend(elements.score(name).unwrap_or_default().to_le_bytes()),
            _ => {}
        }
    }
}

pub(crate) fn string(out: &mut Vec<u8>, text: &[u8]) {
    length(out, text.len() as u64);
    out.extend_from_slice(text);
}

pub(crate) fn length(out: &mut Vec<u8>, length: u64) {
    match length {
        ..0x40 => out.push(length as u8),
        0x40..0x4000 => out.extend((0x4000 | length as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => out.extend([0x80].into_iter().chain((length as u32).to_be_bytes())),
        _ => out.extend([0x81].into_iter().chain(length.to_be_bytes())),
    }
}
