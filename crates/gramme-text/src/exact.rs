//! The exact, lossless JSON form of a value: its type, bytes, metadata and expiry (`docs/format/entries.md`). Nodes send and accept it with
//! the header `Gramme-Exact`, and `gramme export --format entries` writes it to files.
//!
//! Invariant: encoding a value and then calling [`ExactValue::decode`] gives the same value.

pub mod groups;
mod read;
pub mod write;

use crate::{options, time};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_core::collection::{Edits, Elements, Kind};
use gramme_core::limits::{COLLECTION_BYTES_MAX, META_BYTES_MAX};
use gramme_core::{Dot, Stamp};
use http::{HeaderName, HeaderValue};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A value in the exact form, with its expensive parts left unparsed until they are needed. Values from releases that predate this form are
/// accepted too; they have no `type` field.
#[derive(Deserialize)]
pub struct ExactValue<'j> {
    #[serde(rename = "type")]
    type_name: Option<String>,
    text: Option<String>,
    base64: Option<String>,
    #[serde(borrow)]
    elements: Option<&'j RawValue>,
    encoding: Option<String>,
    last_id: Option<String>,
    max_deleted_id: Option<String>,
    entries_added: Option<u64>,
    #[serde(borrow)]
    groups: Option<&'j RawValue>,
    #[serde(default)]
    content_type: String,
    content_type_base64: Option<String>,
    #[serde(borrow)]
    meta: Option<&'j RawValue>,
    #[serde(borrow)]
    meta_base64: Option<&'j RawValue>,
    expires: Option<String>,
    #[serde(borrow)]
    fields_expire: Option<&'j RawValue>,
}

/// A decoded value.
#[derive(Debug, PartialEq, Eq)]
pub struct Value {
    pub data: Data,
    pub content_type: Bytes,
    pub meta: Vec<(Bytes, Bytes)>,
    /// When the value expires, as Unix time in milliseconds.
    pub expires_ms: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Data {
    String(Bytes),
    /// The edits that replace whatever a key holds with this collection.
    Collection(Edits),
}

impl<'j> ExactValue<'j> {
    pub fn parse(json: &'j [u8]) -> Result<ExactValue<'j>, String> {
        serde_json::from_slice(json).map_err(|error| format!("a value is malformed: {error}"))
    }

    /// Whether the value has a `type` field. Without one, a text that contains JSON may really be a collection.
    pub fn is_typed(&self) -> bool {
        self.type_name.is_some()
    }

    /// Whether the value is a stream with consumer groups or removal counters.
    fn has_groups_or_counters(&self) -> bool {
        self.type_name.as_deref() == Some(Kind::Stream.name())
            && (self.groups.is_some() || self.max_deleted_id.is_some() || self.entries_added.is_some())
    }

    /// Whether the value or one of its fields expires.
    pub fn has_expiry(&self) -> bool {
        self.expires.is_some() || self.fields_expire.is_some()
    }

    pub fn content_type(&self) -> &str {
        &self.content_type
    }

    /// Returns the kind of a collection, and `None` for a string.
    pub fn kind(&self) -> Result<Option<Kind>, String> {
        let Some(name) = self.type_name.as_deref().filter(|name| *name != STRING) else { return Ok(None) };
        let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name);
        kind.map(Some).ok_or_else(|| {
            format!("the type {name:?} is unknown: use string, hash, set, zset, list or stream")
        })
    }

    /// Decodes and validates the whole value.
    pub fn decode(&self) -> Result<Value, String> {
        self.decode_with(&|_| true)
    }

    /// Like [`ExactValue::decode`], but fails as soon as `fits` refuses the number of elements so far.
    pub fn decode_with(&self, fits: &dyn Fn(usize) -> bool) -> Result<Value, String> {
        let data = match self.kind()? {
            Some(kind) => Data::Collection(self.edits(kind, fits)?),
            None => Data::String(self.string()?),
        };
        let content_type = match &self.content_type_base64 {
            Some(encoded) => from_base64(encoded)?,
            None => self.content_type.clone().into(),
        };
        options::check_content_type("content type", &content_type)?;
        check_header_value("content type", &content_type)?;
        let expires_ms = self.expires.as_deref().map(read_time).transpose()?;
        let meta = self.metadata()?;
        if matches!(data, Data::Collection(_)) && !(meta.is_empty() && content_type.is_empty()) {
            return Err("a collection has neither a content type nor metadata".to_owned());
        }
        Ok(Value { data, content_type, meta, expires_ms })
    }

    /// Returns what a plain GET shows: the bytes of a string, or the JSON view of a collection. Returns `None` for a
    /// collection with bytes that JSON text cannot hold.
    pub fn view(&self) -> Result<Option<Bytes>, String> {
        let Some(kind) = self.kind()? else { return self.string().map(Some) };
        if let (Some(elements), None) = (self.elements, &self.encoding) {
            return Ok(Some(elements.get().to_owned().into()));
        }
        let mut elements = Elements::new(kind);
        for edit in &self.edits(kind, &|_| true)?.list {
            elements.edit(edit, Dot::default(), Stamp::default(), None).map_err(|error| error.to_string())?;
        }
        let view = write::View::new(&elements);
        Ok((!view.is_escaped()).then(|| view.to_bytes()))
    }

    pub fn metadata(&self) -> Result<Vec<(Bytes, Bytes)>, String> {
        let Some(json) = self.meta_base64.or(self.meta).map(RawValue::get) else { return Ok(Vec::new()) };
        if json.len() > META_JSON_BYTES_MAX {
            return Err(format!("the metadata has more than {META_BYTES_MAX} bytes"));
        }
        let malformed = |error| format!("the metadata is malformed: {error}");
        let meta: Vec<(Bytes, Bytes)> = if self.meta_base64.is_some() {
            let pairs: Vec<(String, String)> = serde_json::from_str(json).map_err(malformed)?;
            let decode = |(name, value): &(String, String)| Ok((from_base64(name)?, from_base64(value)?));
            pairs.iter().map(decode).collect::<Result<_, String>>()?
        } else {
            let pairs: BTreeMap<String, String> = serde_json::from_str(json).map_err(malformed)?;
            pairs.into_iter().map(|(name, value)| (name.to_ascii_lowercase().into(), value.into())).collect()
        };
        for (name, value) in &meta {
            let shown = String::from_utf8_lossy(name);
            if !name.is_empty() && HeaderName::from_bytes(name).is_err() {
                return Err(format!(
                    "{shown:?} is not a valid metadata name: use the characters of HTTP header names"
                ));
            }
            check_header_value(&format!("metadata {shown}"), value)?;
        }
        options::check_meta(meta.len(), meta.iter().map(|(name, value)| name.len() + value.len()).sum())?;
        Ok(meta)
    }

    fn string(&self) -> Result<Bytes, String> {
        match (&self.text, &self.base64, self.elements) {
            (.., Some(_)) => Err("a value with elements needs the type of its collection".to_owned()),
            (Some(text), ..) => Ok(text.clone().into()),
            (None, Some(encoded), _) => from_base64(encoded),
            (None, None, _) => Err("a value has neither text nor base64".to_owned()),
        }
    }

    fn edits(&self, kind: Kind, fits: &dyn Fn(usize) -> bool) -> Result<Edits, String> {
        let elements = self.elements.ok_or_else(|| format!("the {} has no elements", kind.name()))?;
        let is_base64 = match self.encoding.as_deref() {
            None => false,
            Some(BASE64) => true,
            Some(other) => return Err(format!("the encoding {other:?} is unknown: use base64, or none")),
        };
        let reader = read::Reader { kind, is_base64 };
        let list = reader
            .edits(elements, self, fits)
            .map_err(|reason| format!("the {} is malformed: {reason}", kind.name()))?;
        Ok(Edits { kind, clears: true, list })
    }
}

fn read_time(text: &str) -> Result<u64, String> {
    time::parse_iso(text).ok_or_else(|| format!("{text:?} is not a timestamp such as {}", time::iso(0)))
}

/// Rejects a value that a read could not return in a header.
fn check_header_value(label: &str, value: &[u8]) -> Result<(), String> {
    let refusal = |_| format!("the {label} has a line break or another control character");
    HeaderValue::from_bytes(value).map(drop).map_err(refusal)
}

fn from_base64(encoded: &str) -> Result<Bytes, String> {
    STANDARD.decode(encoded).map(Bytes::from).map_err(|error| format!("bad base64: {error}"))
}

/// The type of values that are not collections. Counters are strings too.
pub const STRING: &str = "string";
pub const BASE64: &str = "base64";
/// The size of the largest value in this form. The worst case is a stream of one-byte fields in base64.
pub const JSON_BYTES_MAX: usize = 4 * COLLECTION_BYTES_MAX as usize;
/// The size limit for metadata in JSON. It leaves room for escapes, which take up to six characters per byte, and for indentation.
const META_JSON_BYTES_MAX: usize = 16 * META_BYTES_MAX;

#[cfg(test)]
mod tests;
