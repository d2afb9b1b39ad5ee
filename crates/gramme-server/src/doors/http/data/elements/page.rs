//! Selects a page of a collection's elements, and summarises a collection. Without a search, the work depends only on the page's size.

use super::element::{Element, ElementJson, count};
use crate::doors::http::input::Parameters;
use crate::doors::http::problem::Problem;
use bytes::Bytes;
use gramme_core::collection::groups::Group;
use gramme_core::collection::{Elements, Kind};
use memchr::memmem::Finder;
use serde::Serialize;
use serde_json::json;

/// Which elements a client wants.
pub(super) struct Query {
    /// How many matching elements to skip.
    offset: usize,
    limit: usize,
    is_reversed: bool,
    /// In lower case. Empty if all elements match.
    search: Vec<u8>,
}

#[derive(Serialize)]
pub(super) struct Page {
    #[serde(rename = "type")]
    kind: &'static str,
    count: usize,
    /// How many elements match the search.
    found: usize,
    elements: Vec<ElementJson>,
}

impl Query {
    pub(super) fn parse(parameters: Parameters) -> Result<Query, Problem> {
        let mut query = Query { offset: 0, limit: LIMIT_DEFAULT, is_reversed: false, search: Vec::new() };
        for (name, value) in parameters {
            let text = String::from_utf8_lossy(&value);
            let invalid = |advice: &str| Problem::bad_request(format!("{name} is {text:?}: use {advice}"));
            match (&*name, &*text) {
                ("offset", _) => {
                    query.offset = text.parse().map_err(|_| invalid("an integer of 0 or more"))?
                }
                ("limit", _) => {
                    let limit = text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
                    query.limit =
                        limit.ok_or_else(|| invalid(&format!("an integer from 1 to {LIMIT_MAX}")))?;
                }
                ("reverse", "1" | "true") => query.is_reversed = true,
                ("reverse", "0" | "false") => query.is_reversed = false,
                ("reverse", _) => return Err(invalid("1 or 0")),
                _ => query.search = value.to_ascii_lowercase(),
            }
        }
        Ok(query)
    }

    pub(super) fn is_search(&self) -> bool {
        !self.search.is_empty()
    }

    pub(super) fn run(&self, elements: &Elements) -> Page {
        let count = count(elements);
        let nth = |nth: usize| {
            let index = if self.is_reversed { count - 1 - nth } else { nth };
            Some((index, Element::at(elements, index, count)?))
        };
        let kind = elements.kind().name();
        if !self.is_search() {
            return Page {
                kind,
                count,
                found: count,
                elements: self.fill((self.offset..count).filter_map(nth)),
            };
        }
        let (finder, mut found, mut lower_case) = (Finder::new(&self.search), 0, Vec::new());
        let mut contains = |bytes: &Bytes| {
            lower_case.clear();
            lower_case.extend(bytes.iter().map(u8::to_ascii_lowercase));
            finder.find(&lower_case).is_some()
        };
        let all = (0..count).filter_map(nth);
        let mut matches =
            all.filter(|(_, element)| element.strings().any(&mut contains)).inspect(|_| found += 1);
        let page = self.fill(matches.by_ref().skip(self.offset));
        // Count the remaining matches.
        matches.for_each(drop);
        Page { kind, count, found, elements: page }
    }

    /// Takes elements until the page is full.
    fn fill(&self, elements: impl Iterator<Item = (usize, Element)>) -> Vec<ElementJson> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        for (index, element) in elements.take(self.limit) {
            page.push(element.to_json(index));
            bytes += element.strings().map(Bytes::len).sum::<usize>();
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        page
    }
}

/// Returns JSON that describes a collection without its elements.
pub(crate) fn summary(elements: &Elements) -> Bytes {
    let mut summary = json!({ "count": count(elements), "bytes": elements.bytes() });
    if elements.kind() == Kind::Stream {
        let describe = |group: Group| {
            json!({
                "name": String::from_utf8_lossy(&group.name),
                "consumers": group.count_consumers(elements),
                "pending": group.count_pending(elements),
                "last_delivered_id": group.position.to_string(),
            })
        };
        summary["groups"] = Group::all(elements).take(SUMMARY_GROUPS_MAX).map(describe).collect();
    }
    summary.to_string().into()
}

pub(crate) const PARAMETERS: [&str; 4] = ["limit", "offset", "reverse", "search"];
const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;
/// A page ends with the element that brings its names and values to this size.
const PAGE_BYTES: usize = 256 << 10;
const SUMMARY_GROUPS_MAX: usize = 100;
