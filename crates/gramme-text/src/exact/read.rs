//! Parses the elements of a collection from JSON. It builds no JSON tree and stops at the element limit, so a request's memory use is
//! proportional to its size.

use super::{ExactValue, from_base64, groups, read_time};
use bytes::Bytes;
use gramme_core::codec::Writer;
use gramme_core::collection::entries::{Header, Id};
use gramme_core::collection::{Edit, EditOp, Kind, items};
use gramme_core::limits::{COLLECTION_BYTES_MAX, COLLECTION_ELEMENTS_MAX};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;

pub(super) struct Reader {
    pub(super) kind: Kind,
    pub(super) is_base64: bool,
}

impl Reader {
    /// Returns one edit for each element.
    pub(super) fn edits(
        &self,
        json: &RawValue,
        value: &ExactValue<'_>,
        fits: &dyn Fn(usize) -> bool,
    ) -> Result<Vec<Edit>, String> {
        let (mut edits, mut name_bytes) = (Vec::new(), 0);
        let mut add_edit = |edit: Edit| {
            if edits.len() == COLLECTION_ELEMENTS_MAX {
                return Err(format!("a collection may have at most {COLLECTION_ELEMENTS_MAX} elements"));
            }
            if !fits(edits.len() + 1) {
                return Err("it has too many elements".to_owned());
            }
            // A group's name appears once in the JSON, but is stored in each of its elements.
            name_bytes += edit.name.len() as u64;
            if name_bytes > COLLECTION_BYTES_MAX {
                return Err(format!("a collection may have at most {COLLECTION_BYTES_MAX} bytes"));
            }
            edits.push(edit);
            Ok(())
        };
        let mut add = |name: Bytes, value: Bytes| add_edit(Edit { name, to: EditOp::Value(value) });
        match self.kind {
            Kind::Hash => each_member(json, |field, value| add(self.bytes(field)?, self.bytes(value)?))?,
            Kind::Sorted => each_member(json, |member, score| add(self.bytes(member)?, score_text(score)?))?,
            Kind::Set => each_item(json, |member| add(self.bytes(member)?, Bytes::new()))?,
            Kind::List => {
                // Equal lists get equal names, so two copies of a retried or repeated write merge into one.
                let suffix = xxhash_rust::xxh3::xxh3_64(json.get().as_bytes());
                let mut last: Option<Bytes> = None;
                each_item(json, |item| {
                    let name = items::after(last.as_deref(), suffix);
                    add(last.insert(name).clone(), self.bytes(item)?)
                })?;
            }
            Kind::Stream => self.stream(json, value, add_edit)?,
        }
        if let Some(json) = value.fields_expire {
            let ttls = self.field_ttls(json, &edits)?;
            edits.extend(ttls);
        }
        if edits.is_empty() { Err("only a stream may be empty".to_owned()) } else { Ok(edits) }
    }

    fn field_ttls(&self, json: &RawValue, fields: &[Edit]) -> Result<Vec<Edit>, String> {
        if self.kind != Kind::Hash {
            return Err("only a hash can have fields_expire".to_owned());
        }
        let (mut names, mut ttls) = (BTreeSet::from_iter(fields.iter().map(|edit| &edit.name)), Vec::new());
        each_member(json, |field, time: String| {
            let name = self.bytes(field.clone())?;
            if !names.remove(&name) {
                return Err(format!("fields_expire names {field:?} twice, or the hash has no such field"));
            }
            ttls.push(Edit { name, to: EditOp::Expire(read_time(&time)?.max(1)) });
            Ok(())
        })?;
        Ok(ttls)
    }

    fn stream(
        &self,
        json: &RawValue,
        value: &ExactValue<'_>,
        mut add: impl FnMut(Edit) -> Result<(), String>,
    ) -> Result<(), String> {
        let (mut newest, mut count) = (None, 0);
        each_item(json, |(id, fields): (String, &RawValue)| {
            let id = stream_id(&id)?;
            if id <= newest.unwrap_or_default() {
                return Err(format!("the id {id} is not greater than the one before"));
            }
            (newest, count) = (Some(id), count + 1);
            add(Edit { name: id.name(), to: EditOp::Value(self.stream_fields(fields)?) })
        })?;
        let optional_id = |text: &Option<String>| text.as_deref().map(stream_id).transpose();
        let removed = value.entries_added.unwrap_or(count).checked_sub(count);
        let header = Header {
            last_id: optional_id(&value.last_id)?.or(newest).unwrap_or_default(),
            max_deleted: optional_id(&value.max_deleted_id)?.unwrap_or_default(),
            removed: removed.ok_or("entries_added is below the number of entries")?,
        };
        match newest {
            Some(newest) if header.last_id < newest => {
                return Err(format!("last_id is below the id {newest}"));
            }
            Some(newest) if header.last_id == newest && !value.has_groups_or_counters() => {}
            _ => add(header.put())?,
        }
        value.groups.map_or(Ok(()), |json| groups::read(self, json, &mut add))
    }

    /// Encodes the fields like [`gramme_core::collection::entries::value_of`], without collecting them in a list first.
    fn stream_fields(&self, json: &RawValue) -> Result<Bytes, String> {
        let (mut value, mut count) = (Writer::new(), 0_u64);
        each_item(json, |field| {
            value.slice(&self.bytes(field)?);
            count += 1;
            Ok(())
        })?;
        if count == 0 || !count.is_multiple_of(2) {
            return Err("an entry needs field-value pairs".to_owned());
        }
        Ok(value.into_bytes())
    }

    pub(super) fn bytes(&self, text: String) -> Result<Bytes, String> {
        if self.is_base64 { from_base64(&text) } else { Ok(text.into()) }
    }
}

/// Returns a score in the text form that a sorted set stores. This parses the number itself, because serde_json may round its last digit.
fn score_text(json: &RawValue) -> Result<Bytes, String> {
    let score = match json.get() {
        "\"inf\"" => Some(f64::INFINITY),
        "\"-inf\"" => Some(f64::NEG_INFINITY),
        digits => digits.parse::<f64>().ok().filter(|score| score.is_finite()),
    };
    let score = score.ok_or("a score is a number, \"inf\" or \"-inf\"")? + 0.0;
    Ok(format!("{score:?}").trim_end_matches(".0").to_owned().into())
}

pub(super) fn stream_id(text: &str) -> Result<Id, String> {
    let parse = |(ms, number): (&str, &str)| Some(Id { ms: ms.parse().ok()?, number: number.parse().ok()? });
    text.split_once('-').and_then(parse).ok_or_else(|| "an id looks like 1700000000000-0".to_owned())
}

/// Calls `take` with each item of a JSON array.
pub(super) fn each_item<'j, T: Deserialize<'j>>(
    json: &'j RawValue,
    take: impl FnMut(T) -> Result<(), String>,
) -> Result<(), String> {
    let mut parser = serde_json::Deserializer::from_str(json.get());
    parser.deserialize_seq(Items(take, PhantomData)).map_err(|error| error.to_string())
}

/// Calls `take` with each name and value of a JSON object.
fn each_member<'j, T: Deserialize<'j>>(
    json: &'j RawValue,
    take: impl FnMut(String, T) -> Result<(), String>,
) -> Result<(), String> {
    let mut parser = serde_json::Deserializer::from_str(json.get());
    parser.deserialize_map(Members(take, PhantomData)).map_err(|error| error.to_string())
}

struct Items<F, T>(F, PhantomData<T>);

impl<'j, T: Deserialize<'j>, F: FnMut(T) -> Result<(), String>> Visitor<'j> for Items<F, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'j>>(mut self, mut array: A) -> Result<(), A::Error> {
        while let Some(item) = array.next_element()? {
            (self.0)(item).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}

struct Members<F, T>(F, PhantomData<T>);

impl<'j, T: Deserialize<'j>, F: FnMut(String, T) -> Result<(), String>> Visitor<'j> for Members<F, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'j>>(mut self, mut object: A) -> Result<(), A::Error> {
        while let Some((name, value)) = object.next_entry()? {
            (self.0)(name, value).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}
