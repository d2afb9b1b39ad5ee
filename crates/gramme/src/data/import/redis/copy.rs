//! Turns what Redis holds under a key into the record that a Gramme cluster restores.

use super::report::Difference;
use super::source::Answer;
use crate::data::keys::readable;
use crate::support::clock::now_ms;
use bytes::Bytes;
use gramme_core::backup::write_row;
use gramme_core::codec::{Writer, encode_record};
use gramme_core::collection::{Edit, Elements, Kind, To, items};
use gramme_core::limits::VALUE_BYTES_MAX;
use gramme_core::record::{Content, Sibling, checksum};
use gramme_core::{Clock, Dot, Incarnation, Key, NodeId, Record, RequestId, Stamp};
use std::sync::Arc;

/// A key as the source had it.
pub(super) struct Value {
    pub(super) content: Content,
    /// When it was read. The time to live counts from then.
    pub(super) read_ms: u64,
    pub(super) ttl_ms: Option<u64>,
    /// What the key has at the source and cannot have here.
    pub(super) losses: Vec<Difference>,
}

pub(super) const TOO_LARGE: &str = "it is larger than a key of Gramme can be";

pub(super) fn check_type(kind: &[u8]) -> Result<(), String> {
    reads(kind, b"").map(drop).ok_or_else(|| format!("Gramme has no type {}", readable(kind)))
}

/// The command that reads a key of this type whole. `None` if Gramme has no such type.
pub(super) fn reads<'k>(kind: &[u8], key: &'k [u8]) -> Option<Vec<&'k [u8]>> {
    Some(match kind {
        b"string" => vec![b"GET", key],
        b"hash" => vec![b"HGETALL", key],
        b"set" => vec![b"SMEMBERS", key],
        b"zset" => vec![b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"],
        b"list" => vec![b"LRANGE", key, b"0", b"-1"],
        b"stream" => vec![b"XRANGE", key, b"-", b"+"],
        _ => return None,
    })
}

/// Makes the content of a key. `Ok(None)` if the key is gone meanwhile. The error says why it cannot be brought. `info` is what
/// XINFO says of a stream.
pub(super) fn content(kind: &[u8], answer: Answer, info: &Answer) -> Result<Option<Content>, String> {
    let malformed = || "its value does not come as Redis sends one".to_owned();
    let (kind, edits) = match kind {
        b"string" => {
            return match answer {
                Answer::Nothing => Ok(None),
                Answer::Text(value) if value.len() > VALUE_BYTES_MAX => {
                    Err(format!("it has {} bytes, and a value may have {VALUE_BYTES_MAX}", value.len()))
                }
                Answer::Text(value) => Ok(Some(Content::Value(value))),
                _ => Err(malformed()),
            };
        }
        b"stream" => (Kind::Stream, super::stream::edits(info, answer).ok_or_else(malformed)?),
        other => {
            let texts = answer.texts().ok_or_else(malformed)?;
            let (kind, pairs) = match other {
                b"hash" => (Kind::Hash, in_pairs(texts)),
                b"zset" => (Kind::Sorted, in_pairs(texts).into_iter().map(scored).collect()),
                b"set" => (Kind::Set, texts.into_iter().map(|member| (member, Bytes::new())).collect()),
                _ => (Kind::List, list(texts)),
            };
            (kind, pairs.into_iter().map(|(name, value)| Edit { name, to: To::Value(value) }).collect())
        }
    };
    let mut elements = Elements::new(kind);
    for edit in edits {
        elements.edit(&edit, Dot::default(), Stamp::default(), None).map_err(|_| malformed())?;
    }
    elements.check_size()?;
    Ok((!elements.is_empty()).then(|| Content::Elements(Arc::new(elements))))
}

fn in_pairs(texts: Vec<Bytes>) -> Vec<(Bytes, Bytes)> {
    texts.chunks_exact(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
}

/// Servers and dumps write the same score with different digits. It gets the fewest, so that a set that has not changed is the same.
fn scored((member, score): (Bytes, Bytes)) -> (Bytes, Bytes) {
    let number = std::str::from_utf8(&score).ok().and_then(|text| text.parse::<f64>().ok());
    (member, number.map_or(score, |number| format!("{number:?}").trim_end_matches(".0").to_owned().into()))
}

/// Items get the same names in each run, so that a list that has not changed is the same.
fn list(texts: Vec<Bytes>) -> Vec<(Bytes, Bytes)> {
    let mut last: Option<Bytes> = None;
    let named = |item| {
        let name = items::after(last.as_deref(), 0);
        last = Some(name.clone());
        (name, item)
    };
    texts.into_iter().map(named).collect()
}

/// Returns the row of a key. `number` differs for all rows of a run. Without a value, the cluster deletes the key.
pub(super) fn encode_row(key: &Key, value: Option<Value>, number: u64) -> Bytes {
    let (content, written_ms, ttl_ms) = match value {
        Some(value) => (value.content, value.read_ms, value.ttl_ms.unwrap_or(0)),
        None => (Content::Tombstone, now_ms(), 0),
    };
    let dot = Dot { incarnation: Incarnation(1), n: number };
    let sibling = Sibling {
        dot,
        checksum: checksum(&content),
        content,
        stamp: Stamp::from_ms(written_ms),
        request: RequestId::default(),
        author: NodeId::default(),
        ttl_ms,
        content_type: Bytes::new(),
        meta: Vec::new(),
    };
    let mut clock = Clock::new();
    clock.add_dot(dot);
    let record = Record::from_parts(clock, vec![sibling], Vec::new()).expect("the clock covers the only dot");
    let mut row = Writer::new();
    write_row(&mut row, key, &encode_record(&record));
    row.into_bytes()
}
