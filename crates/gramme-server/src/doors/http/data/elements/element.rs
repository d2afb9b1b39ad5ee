//! One element of a collection: its position, its JSON, and the id by which a client refers to it.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use gramme_core::collection::{Elements, Kind, entries};
use gramme_core::record::{Content, checksum};
use gramme_wire::resp::double_text;
use serde::Serialize;

/// An element as clients see it.
pub(super) struct Element {
    /// The name under which the collection stores the element. For lists and streams it is a sort key.
    stored_name: Bytes,
    /// The field, the member, or the id of a stream entry.
    name: Option<Bytes>,
    /// The value of a field, the score, or the list item.
    value: Option<Bytes>,
    /// The alternating fields and values of a stream entry.
    fields: Vec<Bytes>,
    /// When a field of a hash expires.
    expires_ms: Option<u64>,
}

#[derive(Serialize)]
pub(super) struct ElementJson {
    index: usize,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
}

/// Returns how many elements clients see. A stream also stores its header and groups as elements.
pub(super) fn count(elements: &Elements) -> usize {
    if elements.kind() == Kind::Stream { entries::count(elements) } else { elements.len() }
}

impl Element {
    /// Returns the element at an index below `count`, which is the result of [`count`]. A sorted set is ordered by score, a hash and a set
    /// by name.
    pub(super) fn at(elements: &Elements, index: usize, count: usize) -> Option<Element> {
        if elements.kind() == Kind::Sorted {
            return elements.ranked(index).map(|(score, member)| Element::scored(member.clone(), score));
        }
        let (name, value) = elements.at(elements.len() - count + index)?;
        Element::from_stored(elements, name, value)
    }

    /// Returns the element that has this id, unless it has changed or is gone.
    pub(super) fn find(elements: &Elements, id: &Id) -> Option<Element> {
        let element = Element::from_stored(elements, id.stored_name.clone(), elements.get(&id.stored_name)?)?;
        (element.id() == *id).then_some(element)
    }

    fn from_stored(elements: &Elements, stored_name: Bytes, value: Bytes) -> Option<Element> {
        let (name, value, fields) = match elements.kind() {
            Kind::Hash => (Some(stored_name.clone()), Some(value), Vec::new()),
            Kind::Set => (Some(stored_name.clone()), None, Vec::new()),
            Kind::Sorted => {
                return elements.score(&stored_name).map(|score| Element::scored(stored_name, score));
            }
            Kind::List => (None, Some(value), Vec::new()),
            Kind::Stream => {
                let id = entries::Id::from_name(&stored_name)?;
                (Some(id.to_string().into()), None, entries::fields_of(&value).unwrap_or_default())
            }
        };
        let expires_ms = (elements.kind() == Kind::Hash).then(|| elements.expires_ms(&stored_name)).flatten();
        Some(Element { stored_name, name, value, fields, expires_ms })
    }

    fn scored(member: Bytes, score: f64) -> Element {
        let value = Some(double_text(score).into());
        Element {
            stored_name: member.clone(),
            name: Some(member),
            value,
            fields: Vec::new(),
            expires_ms: None,
        }
    }

    pub(super) fn name(&self) -> Option<&Bytes> {
        self.name.as_ref()
    }

    /// Returns everything that clients see of the element.
    pub(super) fn strings(&self) -> impl Iterator<Item = &Bytes> {
        self.name.iter().chain(&self.value).chain(&self.fields)
    }

    pub(super) fn id(&self) -> Id {
        let content = self.value.clone().unwrap_or_else(|| entries::value_of(&self.fields));
        Id { stored_name: self.stored_name.clone(), checksum: checksum(&Content::Value(content)) }
    }

    pub(super) fn to_json(&self, index: usize) -> ElementJson {
        let is_text = self.strings().all(|bytes| std::str::from_utf8(bytes).is_ok());
        let string = |bytes: &Bytes| match is_text {
            true => String::from_utf8_lossy(bytes).into_owned(),
            false => STANDARD.encode(bytes),
        };
        ElementJson {
            index,
            id: self.id().encode(),
            name: self.name.as_ref().map(string),
            value: self.value.as_ref().map(string),
            fields: self.fields.iter().map(string).collect(),
            encoding: (!is_text).then_some(gramme_text::exact::BASE64),
            expires: self.expires_ms.map(gramme_text::time::iso),
        }
    }
}

/// Identifies an element and its content. Unlike an index, it stays valid while other elements come and go.
#[derive(PartialEq, Eq)]
pub(super) struct Id {
    pub(super) stored_name: Bytes,
    checksum: u64,
}

impl Id {
    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode([&self.checksum.to_be_bytes()[..], &self.stored_name].concat())
    }

    pub(super) fn decode(text: &str) -> Option<Id> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (checksum, name) = bytes.split_first_chunk()?;
        Some(Id { stored_name: Bytes::copy_from_slice(name), checksum: u64::from_be_bytes(*checksum) })
    }
}
