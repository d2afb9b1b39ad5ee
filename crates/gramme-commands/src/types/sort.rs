//! SORT and SORT_RO, for lists, sets and sorted sets. The sort weights (BY) and the returned values (GET) may come from other keys, whose
//! names are built from the elements.

use super::collections::unchanged;
use super::lists::{End, added};
use crate::Access;
use crate::action::{Action, WRONG_TYPE};
use crate::numbers::{double, integer};
use crate::word;
use crate::{Draft, Looks, ReliesOn};
use bytes::Bytes;
use gramme_core::collection::{Elements, Kind, elements_of};
use gramme_core::limits::VISIT_BYTES;
use gramme_wire::resp::Reply;
use std::cmp::Ordering;
use std::ops::Range;

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern...] [ASC | DESC] [ALPHA] [STORE destination]`.
pub(crate) fn sort(args: &[Bytes]) -> Result<Action, Reply> {
    let sorting = Sorting::read(args)?;
    if !sorting.stores {
        return Ok(look(sorting));
    }
    let looks = sorting.looks();
    let run = move |draft: &mut Draft<'_>| {
        let found = sorting.run(draft)?;
        // Redis stores an empty string for a missing value.
        let items: Vec<Bytes> = found.into_iter().map(Option::unwrap_or_default).collect();
        let count = items.len() as i64;
        draft.delete(1);
        if count > 0 {
            let edits = added(&Elements::new(Kind::List), End::Right, &items, draft.random());
            draft.edit_members(1, Kind::List, edits, ReliesOn::All).map_err(unchanged)?;
        }
        Ok(Reply::Integer(count))
    };
    let run = move |draft: &mut Draft<'_>| run(draft).unwrap_or_else(|refusal| refusal);
    Ok(Action::Run { looks, access: Access::Write, run: Box::new(run) })
}

/// `SORT_RO`: SORT without STORE.
pub(crate) fn sort_ro(args: &[Bytes]) -> Result<Action, Reply> {
    let sorting = Sorting::read(args)?;
    if sorting.stores { Err(Reply::err("syntax error")) } else { Ok(look(sorting)) }
}

fn look(sorting: Sorting) -> Action {
    let looks = sorting.looks();
    let run = move |draft: &mut Draft<'_>| match sorting.run(draft) {
        Ok(found) => {
            Reply::Array(found.into_iter().map(|value| value.map_or(Reply::Null, Reply::Value)).collect())
        }
        Err(refusal) => refusal,
    };
    Action::Run { looks, access: Access::Read, run: Box::new(run) }
}

/// Returns the prefixes of the undeclared keys that a SORT command reads.
pub fn prefixes(args: &[Bytes]) -> Vec<Bytes> {
    let Ok(Sorting { by, gets, .. }) = Sorting::read(args) else { return Vec::new() };
    let prefix = |place| if let Place::Key { before, .. } = place { Some(before) } else { None };
    by.into_iter().chain(gets).filter_map(prefix).collect()
}

struct Sorting {
    /// Where to find the sort weights; `None` to sort by the elements themselves.
    by: Option<Place>,
    gets: Vec<Place>,
    offset: i64,
    /// Negative for all.
    count: i64,
    descends: bool,
    as_text: bool,
    stores: bool,
}

/// A BY or GET pattern: where to find the value for an element.
enum Place {
    /// The element itself: `#`.
    Here,
    /// At the key that results from replacing `*` with the element; in a hash field if the pattern ends with `->field`.
    Key { before: Bytes, behind: Bytes, field: Option<Bytes> },
    /// A pattern without `*` matches nothing.
    Nowhere,
}

impl Place {
    fn read(pattern: &Bytes) -> Place {
        if &pattern[..] == b"#" {
            return Place::Here;
        }
        let Some(star) = pattern.iter().position(|&byte| byte == b'*') else { return Place::Nowhere };
        let (before, rest) = (pattern.slice(..star), pattern.slice(star + 1..));
        let arrow = rest.windows(2).position(|two| two == b"->").filter(|at| at + 2 < rest.len());
        let behind = rest.slice(..arrow.unwrap_or(rest.len()));
        Place::Key { before, behind, field: arrow.map(|at| rest.slice(at + 2..)) }
    }

    /// Returns the value for an element, and charges for finding and comparing it.
    fn value(&self, draft: &mut Draft<'_>, element: &Bytes) -> Result<Option<Bytes>, Reply> {
        if let Place::Key { before, behind, field } = self {
            // The node keeps the name of each key that it must read.
            let name_bytes =
                before.len() + element.len() + behind.len() + field.as_ref().map_or(0, Bytes::len);
            draft.budget.visit(KEY_VISITS + name_bytes / KEY_VISIT_BYTES)?;
        }
        let value = self.find(draft, element);
        draft.budget.visit(value.as_ref().map_or(0, Bytes::len) / VISIT_BYTES)?;
        Ok(value)
    }

    fn find(&self, draft: &mut Draft<'_>, element: &Bytes) -> Option<Bytes> {
        match self {
            Place::Here => Some(element.clone()),
            Place::Nowhere => None,
            Place::Key { before, behind, field } => {
                let held = draft.other(&[before, &element[..], behind].concat());
                match field {
                    None => held.value().cloned(),
                    Some(field) => {
                        let fields = elements_of(held.sibling()?).filter(|it| it.kind() == Kind::Hash)?;
                        fields.get(field)
                    }
                }
            }
        }
    }
}

impl Sorting {
    fn read(args: &[Bytes]) -> Result<Sorting, Reply> {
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
                    sorting.by = Some(Place::read(pattern));
                    rest
                }
                ("get", [pattern, rest @ ..]) => {
                    sorting.gets.push(Place::read(pattern));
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

    fn looks(&self) -> Looks {
        let is_elsewhere = |place: &Place| matches!(place, Place::Key { .. });
        match self.by.iter().chain(&self.gets).any(is_elsewhere) {
            true => Looks::Anything,
            false => Looks::Values,
        }
    }

    fn run(&self, draft: &mut Draft<'_>) -> Result<Vec<Option<Bytes>>, Reply> {
        let held = draft.current(0);
        let Some(sibling) = held.sibling() else { return Ok(Vec::new()) };
        let elements = elements_of(sibling).cloned();
        let is_sorted = |it: &_| matches!(Elements::kind(it), Kind::List | Kind::Set | Kind::Sorted);
        let elements = elements.filter(|it| is_sorted(it)).ok_or_else(|| Reply::Error(WRONG_TYPE.into()))?;
        let part = self.part(elements.len());
        let results = part.len() * self.gets.len().max(1);
        draft.budget.check_result(results)?;
        draft.budget.visit(results)?;
        let found = match &self.by {
            // A BY pattern without `*` skips sorting.
            Some(Place::Nowhere) => self.as_they_are(&elements, part),
            by => {
                draft.budget.visit(elements.len())?;
                let all = (0..elements.len()).map(|at| element(&elements, at)).collect();
                self.sorted(draft, all, by.as_ref().unwrap_or(&Place::Here))?.drain(part).collect()
            }
        };
        if self.gets.is_empty() {
            return Ok(found.into_iter().map(Some).collect());
        }
        let mut values = Vec::with_capacity(found.len() * self.gets.len());
        for element in &found {
            for place in &self.gets {
                values.push(place.value(draft, element)?);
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

    fn as_they_are(&self, elements: &Elements, part: Range<usize>) -> Vec<Bytes> {
        let place = |at: usize| if self.descends { elements.len() - 1 - at } else { at };
        part.map(|at| element(elements, place(at))).collect()
    }

    fn sorted(&self, draft: &mut Draft<'_>, all: Vec<Bytes>, by: &Place) -> Result<Vec<Bytes>, Reply> {
        let weighted = |element| Ok((by.value(draft, &element)?, element));
        let mut all =
            all.into_iter().map(weighted).collect::<Result<Vec<(Option<Bytes>, Bytes)>, Reply>>()?;
        let turned = |order: Ordering| if self.descends { order.reverse() } else { order };
        if self.as_text {
            all.sort_by(|(one, _), (other, _)| turned(one.cmp(other)));
            return Ok(all.into_iter().map(|(_, element)| element).collect());
        }
        let scored = |(value, element): (Option<Bytes>, Bytes)| Ok((score(value.as_deref())?, element));
        let mut all = all.into_iter().map(scored).collect::<Result<Vec<(f64, Bytes)>, Reply>>()?;
        all.sort_by(|(one, a), (other, b)| turned(one.total_cmp(other).then_with(|| a.cmp(b))));
        Ok(all.into_iter().map(|(_, element)| element).collect())
    }
}

/// Returns the element at a position, in list, score or byte order.
fn element(elements: &Elements, at: usize) -> Bytes {
    let found = match elements.kind() {
        Kind::Sorted => elements.ranked(at).map(|(_, name)| name.clone()),
        Kind::List => elements.at(at).map(|(_, item)| item),
        _ => elements.at(at).map(|(name, _)| name),
    };
    found.unwrap_or_default()
}

/// Parses a number as C does: it ends at a zero byte, leading spaces are allowed, and an empty string is 0.
fn score(text: Option<&[u8]>) -> Result<f64, Reply> {
    let text = text.and_then(|text| text.split(|&byte| byte == 0).next()).unwrap_or_default();
    let number = if text.is_empty() { Ok(0.0) } else { double(text.trim_ascii_start()) };
    // -0 and 0 are equal.
    number
        .map(|number| number + 0.0)
        .map_err(|_| Reply::err("One or more scores can't be converted into double"))
}

/// The cost, in visits, of reading another key, and how many bytes of its name add one more.
const KEY_VISITS: usize = 12;
const KEY_VISIT_BYTES: usize = 16;
