//! Parses a line of `gramme export --format entries`: a key with all its values, as nodes list it over HTTP (`docs/format/entries.md`).

use super::{Exact, RowValue, object};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_text::exact::{Data, ExactValue};
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Entry<'j> {
    key: Option<String>,
    key_base64: Option<String>,
    mode: Option<String>,
    #[serde(borrow)]
    values: Vec<&'j RawValue>,
}

impl Entry<'_> {
    fn parse(line: &[u8]) -> Result<Entry<'_>, String> {
        serde_json::from_slice(line).map_err(|error| {
            format!("{}: {error}", if error.is_data() { "it is not an entry" } else { object::NOT_JSON })
        })
    }
}

/// Returns the key and its values.
pub(super) fn entry(text: &str) -> Result<(Vec<u8>, Vec<RowValue>), String> {
    let entry = Entry::parse(text.as_bytes())?;
    let key = entry.key.map(String::into_bytes).or_else(|| STANDARD.decode(entry.key_base64?).ok());
    let key = key.ok_or("it has no key")?;
    let values = entry.values.into_iter().map(parse_value).collect::<Result<Vec<_>, _>>()?;
    match values.len() {
        0 => Err("it has no value".to_string()),
        2.. if values.iter().any(RowValue::is_collection) => Err("a collection has no siblings".to_string()),
        _ => Ok((key, values)),
    }
}

/// Returns the values of a line without decoding them.
pub(crate) fn entry_values(line: &[u8]) -> Result<Vec<ExactValue<'_>>, String> {
    Entry::parse(line)?.values.into_iter().map(|json| ExactValue::parse(json.get().as_bytes())).collect()
}

/// Returns whether a value may be the JSON text that earlier releases listed in place of a collection.
fn may_be_collection(value: &ExactValue<'_>) -> bool {
    let is_compound = |text: Bytes| matches!(text.first(), Some(b'{' | b'['));
    !value.is_typed()
        && value.content_type() == "application/json"
        && value.metadata().is_ok_and(|meta| meta.is_empty())
        && value.view().is_ok_and(|text| text.is_some_and(is_compound))
}

/// Returns whether a line of JSON has all the fields of an entry. An ordinary row is unlikely to have them by accident.
pub(super) fn is_entry(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    let names = ["siblings", "context", "values"];
    object::object(&text).is_ok_and(|entry| {
        let has = |name: &&str| entry.contains_key(*name);
        names.iter().all(has) && ["key", "key_base64"].iter().any(has)
    })
}

/// Returns whether a line is an entry from a bucket of mode `lww`.
pub(super) fn is_from_lww(line: &[u8]) -> bool {
    Entry::parse(line).is_ok_and(|entry| entry.mode.as_deref() == Some("lww"))
}

fn parse_value(json: &RawValue) -> Result<RowValue, String> {
    let parsed = ExactValue::parse(json.get().as_bytes())?;
    let value = parsed.decode()?;
    let is_collection = matches!(value.data, Data::Collection(_));
    let exact =
        Exact { is_collection, may_be_collection: may_be_collection(&parsed), expires_ms: value.expires_ms };
    Ok(RowValue { bytes: json.get().into(), exact: Some(exact) })
}
