//! Writes the elements of a collection as JSON: a hash as an object, a sorted set as an object of its scores, sets and
//! lists as arrays, and a stream as an array of ids with their fields and values.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_core::collection::{Elements, Kind, entries};
use serde::{Serialize, Serializer};
use std::fmt::Write as _;

/// A collection as JSON.
#[derive(Clone, Copy)]
pub struct View<'e> {
    pub(super) elements: &'e Elements,
    encoding: Encoding,
}

/// How all strings of one collection are encoded. Each encoding is injective, so distinct fields stay distinct.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Text,
    /// Text, with U+FFFD and two hexadecimal digits for each byte that is not UTF-8 or is part of a U+FFFD.
    Escaped,
    Base64,
}

impl<'e> View<'e> {
    /// Returns the view that a plain GET shows, in which text stays readable.
    pub fn new(elements: &'e Elements) -> View<'e> {
        let is_text = all_strings(elements, |bytes| std::str::from_utf8(bytes).is_ok());
        View { elements, encoding: if is_text { Encoding::Text } else { Encoding::Escaped } }
    }

    /// Returns the view for the exact form. It uses base64 for invalid UTF-8, and also for control characters, since JSON takes six bytes
    /// for each.
    pub fn exact(elements: &'e Elements) -> View<'e> {
        let is_printable = |byte: &u8| *byte >= b' ' || b"\t\n\r".contains(byte);
        let test = |bytes: &[u8]| bytes.iter().all(is_printable) && std::str::from_utf8(bytes).is_ok();
        let is_text = all_strings(elements, test)
            && (elements.kind() != Kind::Stream || super::groups::names(elements).all(|name| test(&name)));
        View { elements, encoding: if is_text { Encoding::Text } else { Encoding::Base64 } }
    }

    pub fn is_escaped(&self) -> bool {
        self.encoding == Encoding::Escaped
    }

    pub fn is_base64(&self) -> bool {
        self.encoding == Encoding::Base64
    }

    pub fn to_bytes(self) -> Bytes {
        serde_json::to_vec(&self).expect("all names in the view are strings").into()
    }

    /// Returns when the fields of a hash expire, unless none does.
    pub fn field_expiries(self) -> Option<FieldExpiries<'e>> {
        self.elements.next_expiry_ms().map(|_| FieldExpiries(self))
    }

    pub(super) fn string(&self, bytes: &[u8]) -> String {
        match self.encoding {
            Encoding::Text => String::from_utf8_lossy(bytes).into_owned(),
            Encoding::Escaped => escaped(bytes),
            Encoding::Base64 => STANDARD.encode(bytes),
        }
    }
}

impl Serialize for View<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let elements = self.elements;
        match elements.kind() {
            Kind::Hash => {
                out.collect_map(elements.iter().map(|(name, value)| (self.string(name), self.string(&value))))
            }
            Kind::Sorted => {
                let ranked = (0..elements.len()).filter_map(|rank| elements.ranked(rank));
                out.collect_map(ranked.map(|(score, member)| (self.string(member), Score(score))))
            }
            Kind::Set => out.collect_seq(elements.names().map(|member| self.string(member))),
            Kind::List => out.collect_seq(elements.iter().map(|(_, item)| self.string(&item))),
            Kind::Stream => out.collect_seq(stream_entries(elements).map(|(id, fields)| {
                (id.to_string(), fields.iter().map(|field| self.string(field)).collect::<Vec<_>>())
            })),
        }
    }
}

/// The fields of a hash that have a TTL, each with its expiry time.
pub struct FieldExpiries<'e>(View<'e>);

impl Serialize for FieldExpiries<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(
            self.0.elements.expiries().map(|(name, at_ms)| (self.0.string(name), crate::time::iso(at_ms))),
        )
    }
}

/// A score. JSON has no number for infinity, so that is the string `inf` or `-inf`.
struct Score(f64);

impl Serialize for Score {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        if self.0.is_finite() { out.serialize_f64(self.0) } else { out.collect_str(&self.0) }
    }
}

fn stream_entries(stream: &Elements) -> impl Iterator<Item = (entries::Id, Vec<Bytes>)> {
    let entry = |(name, value): (&Bytes, Bytes)| {
        Some((entries::Id::from_name(name)?, entries::fields_of(&value).unwrap_or_default()))
    };
    stream.iter_from(entries::position(stream, Some(entries::Id::ZERO))).filter_map(entry)
}

/// Whether `test` holds for all strings that clients have stored in a collection.
fn all_strings(elements: &Elements, test: impl Fn(&[u8]) -> bool) -> bool {
    match elements.kind() {
        Kind::Hash => elements.iter().all(|(name, value)| test(name) && test(&value)),
        Kind::Set | Kind::Sorted => elements.names().all(|name| test(name)),
        Kind::List => elements.iter().all(|(_, item)| test(&item)),
        Kind::Stream => stream_entries(elements).all(|(_, fields)| fields.iter().all(|field| test(field))),
    }
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(&chunk.valid().replace('\u{fffd}', "\u{fffd}ef\u{fffd}bf\u{fffd}bd"));
        for byte in chunk.invalid() {
            let _ = write!(text, "\u{fffd}{byte:02x}");
        }
    }
    text
}
