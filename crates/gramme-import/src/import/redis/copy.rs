//! Converts a Redis value into a record that a Gramme cluster can restore.

use super::report::Difference;
use super::source::RespReply;
use crate::import::record::NewValue;
use bytes::Bytes;
use gramme_cli::clock::now_ms;
use gramme_cli::keys::readable;
use gramme_core::collection::{Edit, EditOp, Elements, Kind, items};
use gramme_core::limits::VALUE_BYTES_MAX;
use gramme_core::record::Content;
use gramme_core::{Dot, Key, Stamp};
use std::sync::Arc;

/// A key's value, as read from the source.
pub(super) struct Value {
    pub(super) content: Content,
    /// When it was read. The TTL counts from then.
    pub(super) read_ms: u64,
    pub(super) ttl_ms: Option<u64>,
    /// What the key has at the source that Gramme cannot preserve.
    pub(super) losses: Vec<Difference>,
}

pub(super) const TOO_LARGE: &str = "it exceeds Gramme's size limit for a key";

pub(super) fn check_type(kind: &[u8]) -> Result<(), String> {
    read_command(kind, b"").map(drop).ok_or_else(|| format!("Gramme has no type {}", readable(kind)))
}

/// Returns the command that reads a whole key of this type, or `None` if Gramme lacks the type.
pub(super) fn read_command<'k>(kind: &[u8], key: &'k [u8]) -> Option<Vec<&'k [u8]>> {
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

/// Builds a key's content from the source's reply. Returns `Ok(None)` if the key no longer exists, or an error that says why it cannot be
/// imported. For a stream, `info` is the reply to XINFO.
pub(super) fn content(kind: &[u8], reply: RespReply, info: &RespReply) -> Result<Option<Content>, String> {
    let malformed = || "the server's reply for it is malformed".to_owned();
    let (kind, edits) = match kind {
        b"string" => {
            return match reply {
                RespReply::Null => Ok(None),
                RespReply::Text(value) => string(value).map(Some),
                _ => Err(malformed()),
            };
        }
        b"stream" => (Kind::Stream, super::stream::edits(info, reply).ok_or_else(malformed)?),
        other => {
            let texts = reply.texts().ok_or_else(malformed)?;
            let (kind, pairs) = match other {
                b"hash" => (Kind::Hash, in_pairs(texts)),
                b"zset" => (Kind::Sorted, in_pairs(texts).into_iter().map(normalize_score).collect()),
                b"set" => (Kind::Set, texts.into_iter().map(|member| (member, Bytes::new())).collect()),
                _ => (Kind::List, list(texts)),
            };
            (kind, pairs.into_iter().map(|(name, value)| Edit { name, to: EditOp::Value(value) }).collect())
        }
    };
    let mut elements = Elements::new(kind);
    for edit in edits {
        elements.edit(&edit, Dot::default(), Stamp::default(), None).map_err(|_| malformed())?;
    }
    elements.check_size()?;
    Ok((!elements.is_empty()).then(|| Content::Elements(Arc::new(elements))))
}

pub(super) fn string(value: Bytes) -> Result<Content, String> {
    match value.len() {
        ..=VALUE_BYTES_MAX => Ok(Content::Value(value)),
        length => Err(format!("it has {length} bytes, and a value may have {VALUE_BYTES_MAX}")),
    }
}

/// Gives fields of a hash their expiry times, in Unix milliseconds.
pub(super) fn expire_fields(content: &mut Content, times: impl IntoIterator<Item = (Bytes, u64)>) {
    let Content::Elements(hash) = content else { return };
    for (name, at_ms) in times {
        let edit = Edit { name, to: EditOp::Expire(at_ms) };
        let hash = Arc::make_mut(hash);
        // The versions of a field must differ in their stamps, and a TTL has the lowest.
        let value =
            hash.get(&edit.name).map(|value| Edit { name: edit.name.clone(), to: EditOp::Value(value) });
        for edit in value.iter().chain([&edit]) {
            hash.edit(edit, Dot::default(), Stamp(1), None).expect("only an increment can fail");
        }
    }
}

fn in_pairs(texts: Vec<Bytes>) -> Vec<(Bytes, Bytes)> {
    texts.as_chunks::<2>().0.iter().cloned().map(Into::into).collect()
}

/// Servers and dumps format the same score differently. Use the shortest form, so that an unchanged set compares equal.
fn normalize_score((member, score): (Bytes, Bytes)) -> (Bytes, Bytes) {
    let number = std::str::from_utf8(&score).ok().and_then(|text| text.parse::<f64>().ok());
    (member, number.map_or(score, |number| format!("{number:?}").trim_end_matches(".0").to_owned().into()))
}

/// Names the items of a list. They get the same names in every import, so that an unchanged list compares equal.
fn list(texts: Vec<Bytes>) -> Vec<(Bytes, Bytes)> {
    let mut last: Option<Bytes> = None;
    let named = |item| {
        let name = items::after(last.as_deref(), 0);
        last = Some(name.clone());
        (name, item)
    };
    texts.into_iter().map(named).collect()
}

/// Encodes a key's row. `number` is unique within an import. Without a value, the cluster deletes the key.
pub(super) fn encode_row(key: &Key, value: Option<Value>, number: u64) -> Bytes {
    let (content, written_ms, ttl_ms) = match value {
        Some(value) => (value.content, value.read_ms, value.ttl_ms.unwrap_or(0)),
        None => (Content::Tombstone, now_ms(), 0),
    };
    NewValue { content, content_type: Bytes::new(), written_ms, ttl_ms }.encode_row(key, number)
}
