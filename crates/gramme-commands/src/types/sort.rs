//! SORT and SORT_RO, for lists, sets and sorted sets. The sort weights (BY) and the returned values (GET) may come from other keys, whose
//! names are built from the elements.

use super::collections::error_reply;
use super::lists::{End, push_edits};
use crate::action::{Action, WRONG_TYPE};
use crate::numbers::{double, integer};
use crate::{Access, Draft, ReadMode, word};
use bytes::Bytes;
use gramme_core::collection::{Elements, Kind, elements_of};
use gramme_core::limits::VISIT_BYTES;
use gramme_wire::resp::Reply;
use std::cmp::Ordering;
use std::ops::Range;

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern...] [ASC | DESC] [ALPHA] [STORE destination]`.
pub(crate) fn sort(args: &[Bytes]) -> Result<Action, Reply> {
    let sorting = Sorting::parse(args)?;
    if !sorting.stores {
        return Ok(sort_without_store(sorting));
    }
    let read_mode = sorting.read_mode();
    let run = move |draft: &mut Draft<'_>| {
        let found = sorting.run(draft)?;
        // Redis stores an empty string for a missing value.
        let items: Vec<Bytes> = found.into_iter().map(Option::unwrap_or_default).collect();
        let count = items.len() as i64;
        draft.delete(1);
        if count > 0 {
            let edits = push_edits(&Elements::new(Kind::List), End::Right, &items, draft.random());
            draft.edit_members(1, Kind::List, edits).map_err(error_reply)?;
        }
        Ok(Reply::Integer(count))
    };
    let run = move |draft: &mut Draft<'_>| run(draft).unwrap_or_else(|refusal| refusal);
    Ok(Action::Run { read_mode, access: Access::Write, run: Box::new(run) })
}

/// `SORT_RO`: SORT without STORE.
pub(crate) fn sort_ro(args: &[Bytes]) -> Result<Action, Reply> {
    let sorting = Sorting::parse(args)?;
    if sorting.stores { Err(Reply::err("syntax error")) } else { Ok(sort_without_store(sorting)) }
}

fn sort_without_store(sorting: Sorting) -> Action {
    let read_mode = sorting.read_mode();
    let run = move |draft: &mut Draft<'_>| match sorting.run(draft) {
        Ok(found) => {
            Reply::Array(found.into_iter().map(|value| value.map_or(Reply::Null, Reply::Value)).collect())
        }
        Err(refusal) => refusal,
    };
    Action::Run { read_mode, access: Access::Read, run: Box::new(run) }
}

/// Returns the prefixes of the undeclared keys that a SORT command reads.
pub fn prefixes(args: &[Bytes]) -> Vec<Bytes> {
    let Ok(Sorting { by, gets, .. }) = Sorting::parse(args) else { return Vec::new() };
    let prefix =
        |lookup| if let Lookup::Key { prefix: key_prefix, .. } = lookup { Some(key_prefix) } else { None };
    by.into_iter().chain(gets).filter_map(prefix).collect()
}

struct Sorting {
    /// Where to find the sort weights; `None` to sort by the elements themselves.
    by: Option<Lookup>,
    gets: Vec<Lookup>,
    offset: i64,
    /// The count of LIMIT. A negative count means no limit.
    count: i64,
    descends: bool,
    as_text: bool,
    stores: bool,
}

/// A BY or GET pattern: where to find the value for an element.
enum Lookup {
    /// The element itself: `#`.
    Element,
    /// At the key that results from replacing `*` with the element; in a hash field if the pattern ends with `->field`.
    Key { prefix: Bytes, suffix: Bytes, field: Option<Bytes> },
    /// A pattern without `*` matches nothing.
    Nowhere,
}

impl Lookup {
    fn parse(pattern: &Bytes) -> Lookup {
        if &pattern[..] == b"#" {
            return Lookup::Element;
        }
        let Some(star) = pattern.iter().position(|&byte| byte == b'*') else { return Lookup::Nowhere };
        let (prefix, rest) = (pattern.slice(..star), pattern.slice(star + 1..));
        let arrow = rest.windows(2).position(|two| two == b"->").filter(|at| at + 2 < rest.len());
        let suffix = rest.slice(..arrow.unwrap_or(rest.len()));
        Lookup::Key { prefix, suffix, field: arrow.map(|at| rest.slice(at + 2..)) }
    }

    /// Returns the value for an element, and charges the cost of finding and comparing it to the draft's budget.
    fn value(&self, draft: &mut Draft<'_>, element: &Bytes) -> Result<Option<Bytes>, Reply> {
        if let Lookup::Key { prefix, suffix, field } = self {
            // The key's name is charged too, because the node holds in memory the name of each key that it must read.
            let name_bytes =
                prefix.len() + element.len() + suffix.len() + field.as_ref().map_or(0, Bytes::len);
            draft.budget.visit(KEY_VISITS + name_bytes / KEY_VISIT_BYTES)?;
        }
        let value = self.find(draft, element);
        draft.budget.visit(value.as_ref().map_or(0, Bytes::len) / VISIT_BYTES)?;
        Ok(value)
    }

    fn find(&self, draft: &mut Draft<'_>, element: &Bytes) -> Option<Bytes> {
        match self {
            Lookup::Element => Some(element.clone()),
            Lookup::Nowhere => None,
            Lookup::Key { prefix, suffix, field } => {
                let current = draft.other(&[prefix, &element[..], suffix].concat());
                match field {
                    None => current.value().cloned(),
                    Some(field) => {
                        let fields = elements_of(current.sibling()?)
                            .filter(|elements| elements.kind() == Kind::Hash)?;
                        fields.get(field)
                    }
                }
            }
        }
    }
}

impl Sorting {
    fn parse(args: &[Bytes]) -> Result<Sorting, Reply> {
        let mut sorting = Sorting {
            by: None,
            gets: Vec::new(),
            offset: 0,
            count: -1,
            descends: false,
            as_text: false,
            stores: false,
        };
        let mut options = &args[2..];
        while let [option, rest @ ..] = options {
            options = match (&*word(option), rest) {
                ("asc", _) => {
                    sorting.descends = false;
                    rest
                }
                ("desc", _) => {
                    sorting.descends = true;
                    rest
                }
                ("alpha", _) => {
                    sorting.as_text = true;
                    rest
                }
                ("limit", [offset, count, rest @ ..]) => {
                    (sorting.offset, sorting.count) = (integer(offset)?, integer(count)?);
                    rest
                }
                ("by", [pattern, rest @ ..]) => {
                    // As in Redis, any pattern without `*` skips sorting, also `#`, and whatever follows it.
                    let is_unsorted = !pattern.contains(&b'*') || matches!(sorting.by, Some(Lookup::Nowhere));
                    sorting.by = Some(if is_unsorted { Lookup::Nowhere } else { Lookup::parse(pattern) });
                    rest
                }
                ("get", [pattern, rest @ ..]) => {
                    sorting.gets.push(Lookup::parse(pattern));
                    rest
                }
                ("store", [_, rest @ ..]) => {
                    sorting.stores = true;
                    rest
                }
                _ => return Err(Reply::err("syntax error")),
            };
        }
        Ok(sorting)
    }

    fn read_mode(&self) -> ReadMode {
        let is_other_key = |lookup: &Lookup| matches!(lookup, Lookup::Key { .. });
        match self.by.iter().chain(&self.gets).any(is_other_key) {
            true => ReadMode::Anything,
            false => ReadMode::Values,
        }
    }

    fn run(&self, draft: &mut Draft<'_>) -> Result<Vec<Option<Bytes>>, Reply> {
        let current = draft.current(0);
        let Some(sibling) = current.sibling() else { return Ok(Vec::new()) };
        let elements = elements_of(sibling).cloned();
        let is_sortable =
            |collection: &_| matches!(Elements::kind(collection), Kind::List | Kind::Set | Kind::Sorted);
        let elements = elements
            .filter(|collection| is_sortable(collection))
            .ok_or_else(|| Reply::Error(WRONG_TYPE.into()))?;
        let part = self.part(elements.len());
        let results = part.len() * self.gets.len().max(1);
        draft.budget.check_result(results)?;
        draft.budget.visit(results)?;
        let found = match &self.by {
            // A BY pattern without `*` skips sorting.
            Some(Lookup::Nowhere) => self.unsorted(&elements, part),
            by => {
                draft.budget.visit(elements.len())?;
                let all = (0..elements.len()).map(|at| element(&elements, at)).collect();
                self.sorted(draft, all, by.as_ref().unwrap_or(&Lookup::Element))?.drain(part).collect()
            }
        };
        if self.gets.is_empty() {
            return Ok(found.into_iter().map(Some).collect());
        }
        let mut values = Vec::with_capacity(found.len() * self.gets.len());
        for element in &found {
            for lookup in &self.gets {
                values.push(lookup.value(draft, element)?);
            }
        }
        Ok(values)
    }

    /// Returns the positions that LIMIT selects.
    fn part(&self, len: usize) -> Range<usize> {
        let start = usize::try_from(self.offset).unwrap_or(0).min(len);
        let count = usize::try_from(self.count).unwrap_or(len);
        start..start.saturating_add(count).min(len)
    }

    fn unsorted(&self, elements: &Elements, part: Range<usize>) -> Vec<Bytes> {
        let place = |at: usize| if self.descends { elements.len() - 1 - at } else { at };
        part.map(|at| element(elements, place(at))).collect()
    }

    fn sorted(&self, draft: &mut Draft<'_>, all: Vec<Bytes>, by: &Lookup) -> Result<Vec<Bytes>, Reply> {
        let weighted = |element| Ok((by.value(draft, &element)?, element));
        let mut all =
            all.into_iter().map(weighted).collect::<Result<Vec<(Option<Bytes>, Bytes)>, Reply>>()?;
        let directed = |order: Ordering| if self.descends { order.reverse() } else { order };
        if self.as_text {
            all.sort_by(|(one, _), (other, _)| directed(one.cmp(other)));
            return Ok(all.into_iter().map(|(_, element)| element).collect());
        }
        let scored = |(value, element): (Option<Bytes>, Bytes)| Ok((score(value.as_deref())?, element));
        let mut all = all.into_iter().map(scored).collect::<Result<Vec<(f64, Bytes)>, Reply>>()?;
        all.sort_by(|(one, a), (other, b)| directed(one.total_cmp(other).then_with(|| a.cmp(b))));
        Ok(all.into_iter().map(|(_, element)| element).collect())
    }
}

/// Returns the element at a position. Lists keep their own order, sorted sets are ordered by score, and sets by their members' bytes.
fn element(elements: &Elements, at: usize) -> Bytes {
    let found = match elements.kind() {
        Kind::Sorted => elements.ranked(at).map(|(_, name)| name.clone()),
        Kind::List => elements.at(at).map(|(_, item)| item),
        _ => elements.at(at).map(|(name, _)| name),
    };
    found.unwrap_or_default()
}

/// Parses a number as C does: parsing stops at a NUL byte, leading spaces are allowed, and an empty string is 0.
fn score(text: Option<&[u8]>) -> Result<f64, Reply> {
    let text = text.and_then(|text| text.split(|&byte| byte == 0).next()).unwrap_or_default();
    let number = if text.is_empty() { Ok(0.0) } else { double(text.trim_ascii_start()) };
    // -0 and 0 are equal.
    number
        .map(|number| number + 0.0)
        .map_err(|_| Reply::err("One or more scores can't be converted into double"))
}

/// Reading another key costs `KEY_VISITS` visits, plus one for every `KEY_VISIT_BYTES` bytes of its name.
const KEY_VISITS: usize = 12;
const KEY_VISIT_BYTES: usize = 16;
