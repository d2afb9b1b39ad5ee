//! Turns what Redis holds under a key into the record that a Gramme cluster restores.

use super::source::Answer;
use bytes::Bytes;
use gramme_core::backup::write_row;
use gramme_core::codec::{Writer, encode_record};
use gramme_core::collection::{Edit, Elements, Kind, To, entries, items};
use gramme_core::limits::VALUE_BYTES_MAX;
use gramme_core::record::{Content, Sibling, checksum};
use gramme_core::{Clock, Dot, Incarnation, Key, NodeId, Record, RequestId, Stamp};
use std::sync::Arc;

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

/// Makes the content of a key. `Ok(None)` if the key is gone meanwhile. The error says why it cannot be brought.
pub(super) fn content(kind: &[u8], answer: Answer) -> Result<Option<Content>, String> {
    let changed = || "it has become another type meanwhile: import again".to_owned();
    let (kind, pairs) = match kind {
        b"string" => {
            return match answer {
                Answer::Nothing => Ok(None),
                Answer::Text(value) if value.len() > VALUE_BYTES_MAX => {
                    Err(format!("it has {} bytes, and a value may have {VALUE_BYTES_MAX}", value.len()))
                }
                Answer::Text(value) => Ok(Some(Content::Value(value))),
                _ => Err(changed()),
            };
        }
        b"stream" => (Kind::Stream, stream(answer).ok_or_else(changed)?),
        other => {
            let texts = answer.texts().ok_or_else(changed)?;
            match other {
                b"hash" => (Kind::Hash, in_pairs(texts)),
                b"zset" => (Kind::Sorted, in_pairs(texts).into_iter().map(scored).collect()),
                b"set" => (Kind::Set, texts.into_iter().map(|member| (member, Bytes::new())).collect()),
                _ => (Kind::List, list(texts)),
            }
        }
    };
    let mut elements = Elements::new(kind);
    for (name, value) in pairs {
        let edit = Edit { name, to: To::Value(value) };
        elements.edit(&edit, Dot::default(), Stamp::default(), None).map_err(|_| changed())?;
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

fn stream(answer: Answer) -> Option<Vec<(Bytes, Bytes)>> {
    let entry = |entry: Answer| {
        let [id, fields] = <[Answer; 2]>::try_from(entry.list()?).ok()?;
        let id = id.text()?;
        let (ms, number) = std::str::from_utf8(&id).ok()?.split_once('-')?;
        let id = entries::Id { ms: ms.parse().ok()?, number: number.parse().ok()? };
        Some((id.name(), entries::value_of(&fields.texts()?)))
    };
    answer.list()?.into_iter().map(entry).collect()
}

/// Adds the row of a key. `number` differs for all rows of a run. Without content, the cluster deletes the key.
pub(super) fn add_row(
    rows: &mut Writer,
    key: &Key,
    content: Option<Content>,
    ttl_ms: u64,
    now_ms: u64,
    number: u64,
) {
    let content = content.unwrap_or(Content::Tombstone);
    let dot = Dot { incarnation: Incarnation(1), n: number };
    let sibling = Sibling {
        dot,
        checksum: checksum(&content),
        content,
        stamp: Stamp::from_ms(now_ms),
        request: RequestId::default(),
        author: NodeId::default(),
        ttl_ms,
        content_type: Bytes::new(),
        meta: Vec::new(),
    };
    let mut clock = Clock::new();
    clock.add_dot(dot);
    let record = Record::from_parts(clock, vec![sibling], Vec::new()).expect("the clock covers the only dot");
    write_row(rows, key, &encode_record(&record));
}
