//! Hashes, sets, sorted sets, lists and streams as CRDTs. After concurrent changes, readers see everything that either side added, except
//! what a side removed after seeing it.
//!
//! A collection is the content of one sibling: all its elements, each with the dot and stamp of the write that added it. The sibling's
//! metadata also records its *history*: the writes to this key that it has seen, per coordinator. Each write has seen all earlier writes of
//! the same coordinator. The history tells an addition from a removal when only one of two siblings has an element. If the other sibling
//! has seen the element's dot, the element was removed; otherwise it is new.
//!
//! The history is never pruned while the key exists. A fallback may still hold an old state as a hint, which would otherwise bring removed
//! elements back. The history grows by about 10 bytes per restart of a home.

mod attempts;
mod changes;
mod edits;
mod elements;
pub mod entries;
mod expected;
pub(crate) mod expiry;
pub mod fetch;
pub mod field_ttls;
pub mod groups;
mod history;
pub mod items;
mod merge;
mod removed;
pub mod rows;
mod sorted;

pub use attempts::Attempt;
pub use changes::Changes;
pub use edits::{Edit, EditOp, Edits};
pub use elements::{Elements, Version, Versions, read_versions, write_versions};
pub use expected::Expected;
pub use history::last_included;
pub(crate) use history::set_dot;

use crate::codec::BadBytes;
use crate::counter::{self, Expiry, IncrementError};
use crate::frontier::Frontier;
use crate::id::Dot;
use crate::lifetime::{self, Aligned};
use crate::record::{Content, Record, Sibling};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use attempts::Attempts;
use bytes::Bytes;
use groups::RaceGuard;
use history::{History, NAME};
use merge::Merged;
use removed::RemovedTotals;
use removed::marks::Mark;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Fields with values.
    Hash,
    /// Members, whose values are empty.
    Set,
    /// Members, whose values are their scores.
    Sorted,
    /// Items in the order of their names: see [`items`].
    List,
    /// Entries in the order of their ids: see [`entries`].
    Stream,
}

impl Kind {
    pub const ALL: [Kind; 5] = [Kind::Hash, Kind::Set, Kind::Sorted, Kind::List, Kind::Stream];

    /// Returns the letter that encodes the kind.
    pub const fn letter(self) -> u8 {
        match self {
            Kind::Hash => b'h',
            Kind::Set => b's',
            Kind::Sorted => b'z',
            Kind::List => b'l',
            Kind::Stream => b'x',
        }
    }

    /// Returns Redis's name for the type.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Hash => "hash",
            Kind::Set => "set",
            Kind::Sorted => "zset",
            Kind::List => "list",
            Kind::Stream => "stream",
        }
    }

    pub fn from_letter(letter: u8) -> Result<Kind, BadBytes> {
        Kind::ALL.into_iter().find(|kind| kind.letter() == letter).ok_or(BadBytes::Malformed)
    }
}

/// What a write does to a key.
#[derive(Clone, Copy, Debug)]
pub enum Change<'e> {
    /// Changes some elements. `first` is the expiry if this write creates the collection. If `expiry` is `None`, an existing collection
    /// keeps its TTL.
    Edit { edits: &'e Edits, first: Expiry, expiry: Option<Expiry> },
    /// Changes only the TTL.
    Extend(Expiry),
    /// Replaces the whole value: SET, DEL and all other writes.
    Replace,
}

/// What a write must keep for concurrent writes that have not arrived yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention<'f> {
    /// How many runs a counter or an incremented element may have before they are folded into one value. It is `None` if some home may not
    /// have seen them all, so that they cannot be folded.
    pub runs: Option<usize>,
    /// `None` leaves out the metadata by which merges respect time.
    pub timed: Option<Horizon<'f>>,
    pub rehearsal: Option<&'f Rehearsal>,
    /// `None` if no other coordinator can store the write under another dot.
    pub attempt: Option<Attempt>,
}

/// The slow parts of a large write, from a run of the same write on the same record. They do not depend on the dot under which the write
/// is stored, provided that it has no increments, and that its edits have a change dot.
#[derive(Clone, Debug)]
pub struct Rehearsal {
    elements: Option<Arc<Elements>>,
    has_removed_totals: bool,
}

impl Rehearsal {
    pub fn from_result(written: &Sibling) -> Rehearsal {
        Rehearsal {
            elements: elements_of(written).cloned(),
            has_removed_totals: RemovedTotals::from_siblings([written]).has_totals(),
        }
    }
}

/// Decides when the metadata of removals and expiries is dropped: once the frontier covers the write that stored it.
#[derive(Clone, Copy, Debug)]
pub struct Horizon<'f> {
    /// What all homes have seen.
    pub frontier: &'f Frontier,
    /// The dot under which the current write is stored.
    pub dot: Dot,
    /// Whether the marks of additions stay all the same, because a node that was cut off may have another attempt.
    pub keeps_attempts: bool,
    /// Earlier writes of this coordinator whose clients got `maybe_applied` or no reply.
    pub in_doubt: &'f BTreeSet<Dot>,
}

impl<'f> Horizon<'f> {
    pub fn new(frontier: &'f Frontier, dot: Dot) -> Horizon<'f> {
        Horizon { frontier, dot, keeps_attempts: false, in_doubt: const { &BTreeSet::new() } }
    }
}

/// Why a write cannot change a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditError {
    /// The key holds a value of another kind.
    WrongKind,
    NoSum(IncrementError),
}

/// Returns the elements of a sibling that is a collection.
pub fn elements_of(sibling: &Sibling) -> Option<&Arc<Elements>> {
    if let Content::Elements(elements) = &sibling.content { Some(elements) } else { None }
}

/// Whether any sibling has a collection's history, which means that the key holds a collection or once did. Other nodes may still have that
/// collection.
pub fn has_history(record: &Record) -> bool {
    record.siblings().iter().any(|sibling| sibling.meta(NAME).is_some())
}

/// Fills in the new sibling of a write in an `lww` bucket, with its elements and history. The sibling must already have its final dot.
/// Returns whether the write replaces all siblings of the record, rather than only those that its client has seen.
pub fn write(
    record: &Record,
    sibling: &mut Sibling,
    change: Change<'_>,
    retention: Retention<'_>,
    now_ms: u64,
) -> Result<bool, EditError> {
    let mut merged = Merged::from_record(record, now_ms);
    merged.history.add_write(sibling.dot);
    let edited = if let Change::Edit { edits, .. } = change {
        Some(edits).filter(|edits| !edits.clears)
    } else {
        None
    };
    let stored = edited.filter(|_| !merged.is_string).and_then(|_| merged.elements());
    let has_fields_left = stored.as_ref().is_none_or(|stored| !stored.have_all_expired(now_ms));
    let current = stored.filter(|_| has_fields_left);
    // A record remembers fewer request ids than attempts. Repeating one would bring back the elements that were removed since.
    let mut attempts = Attempts::from_siblings(record.siblings());
    let is_repeated = retention.attempt.is_some()
        && edited.is_some_and(|edits| attempts.contains(sibling.request, &edits.list));
    let list = match change {
        Change::Edit { .. } if is_repeated => Default::default(),
        Change::Edit { edits, .. } => {
            field_ttls::with_expired_removed(&edits.list, current.as_deref(), now_ms)
        }
        Change::Extend(_) | Change::Replace => Default::default(),
    };
    let may_have_totals = retention.rehearsal.is_none_or(|rehearsal| rehearsal.has_removed_totals);
    let mut totals = RemovedTotals::default();
    if let Some(horizon) = retention.timed {
        let has_expired_fields = !has_fields_left || edited.is_some_and(|own| list.len() > own.list.len());
        let edits = match change {
            _ if merged.has_expired() || !has_fields_left => None,
            _ if edited.is_some() => Some(&list[..]),
            Change::Extend(_) if !merged.is_string => Some(&[][..]),
            _ => None,
        };
        totals = RemovedTotals::unsettled(record, horizon);
        if may_have_totals {
            let is_expiry = merged.has_expired() || has_expired_fields;
            removed::remember(&mut totals, (record, sibling), (edits, is_expiry), horizon, retention.runs);
        }
        if merged.history.kind == Some(Kind::Hash) {
            mark_removals(&mut totals, change, current.as_deref(), has_expired_fields, horizon.dot);
        }
        totals.store_in(sibling);
        attempts.advance(horizon);
        // A stream may give the attempts different ids.
        if let (Change::Edit { edits, .. }, Some(attempt)) = (change, retention.attempt)
            && edits.kind != Kind::Stream
            && !is_repeated
        {
            attempts.add(sibling.request, &edits.list, attempt, horizon.dot);
        }
        attempts.append_to(sibling);
    }
    let elements = match change {
        Change::Edit { edits: &Edits { kind, clears, .. }, first, expiry } => {
            if merged.is_string && !clears {
                return Err(EditError::WrongKind);
            }
            if current.as_ref().is_some_and(|current| current.kind() != kind) {
                return Err(EditError::WrongKind);
            }
            if current.is_none() {
                merged.expiry = first;
            }
            if let Some(expiry) = expiry {
                (merged.expiry, merged.history.ttl_version) = (expiry, merged.history.ttl_version + 1);
            }
            Some(match retention.rehearsal.filter(|_| !is_repeated) {
                Some(rehearsal) => {
                    rehearsal.elements.clone().unwrap_or_else(|| Arc::new(Elements::new(kind)))
                }
                None => {
                    let elements = current.map_or_else(|| Elements::new(kind), Arc::unwrap_or_clone);
                    let guard = (kind == Kind::Stream && !clears).then(RaceGuard::default);
                    Arc::new(
                        apply_edits(elements, &list, guard, sibling, (retention, &totals))
                            .map_err(EditError::NoSum)?,
                    )
                }
            })
        }
        Change::Extend(expiry) if !merged.is_string => {
            (merged.expiry, merged.history.ttl_version) = (expiry, merged.history.ttl_version + 1);
            merged.elements()
        }
        Change::Extend(_) | Change::Replace => {
            (merged.history.kind, merged.history.ttl_version) = (None, 0);
            merged.history.store_in(sibling);
            // With `Extend`, the key was set to a string after the client read the collection whose TTL it is changing. That string must
            // survive, and the older collection stays hidden.
            return Ok(!matches!(change, Change::Extend(_)));
        }
    };
    merged.store_in(sibling, elements);
    Ok(true)
}

/// Marks why a write removes fields of a hash.
fn mark_removals(
    totals: &mut RemovedTotals,
    change: Change<'_>,
    fields: Option<&Elements>,
    have_expired: bool,
    by: Dot,
) {
    match change {
        Change::Edit { edits, .. } if !edits.clears => totals.mark_deleted(
            &edits.list,
            fields.is_some_and(|fields| fields.next_expiry_ms().is_some()),
            by,
        ),
        Change::Edit { .. } | Change::Replace => totals.mark(Mark::DeletedAll, by),
        Change::Extend(_) => {}
    }
    if have_expired {
        totals.mark(Mark::Expired, by);
    }
}

fn apply_edits(
    mut elements: Elements,
    edits: &[Edit],
    mut guard: Option<RaceGuard>,
    &Sibling { dot, stamp, .. }: &Sibling,
    kept: (Retention<'_>, &RemovedTotals),
) -> Result<Elements, IncrementError> {
    for edit in edits {
        let replacement = guard.as_mut().and_then(|guard| guard.check(&elements, edit));
        elements.apply(&replacement.unwrap_or_else(|| edit.detached()), dot, stamp, kept)?;
    }
    for mark in guard.into_iter().flat_map(RaceGuard::finish) {
        elements.apply(&mark, dot, stamp, kept)?;
    }
    Ok(elements)
}

/// Fills in the history of the tombstone that replaces an expired value. Another home may have extended the TTL, so it removes a
/// collection's elements only if the record has lifetimes, where that can be undone. The elements that an expired string
/// had replaced always stay replaced.
pub(crate) fn tombstone_expired(record: &Record, tombstone: &mut Sibling, timed: Option<Horizon<'_>>) {
    let merged = Merged::from_record(record, 0);
    if merged.is_string || timed.is_some() {
        History { writes: merged.history.writes, ..History::default() }.store_in(tombstone);
    }
    if let Some(horizon) = timed {
        let mut totals = RemovedTotals::unsettled(record, horizon);
        removed::remember(&mut totals, (record, tombstone), (None, true), horizon, None);
        totals.store_in(tombstone);
        let mut attempts = Attempts::from_siblings(record.siblings());
        attempts.advance(horizon);
        attempts.append_to(tombstone);
    }
}

/// Merges the siblings of a collection into one with this dot. The result keeps the stamp of the latest sibling, so last write wins ranks
/// it the same against other writes. Returns `None` if there is only one sibling, if a string was written last, or if the record has
/// counter runs.
pub fn merge_siblings(record: &Record, dot: Dot) -> Option<Sibling> {
    let aligned = Aligned::new(record);
    let (is_timed, record) = (lifetime::is_stored_in(record), &*aligned.record);
    let last = record.last_written().filter(|last| !matches!(last.content, Content::Value(_)))?;
    if record.siblings().len() < 2 || !has_history(record) || counter::has_runs(record) {
        return None;
    }
    // Passes 0 as the time, so that nothing expires here. Readers decide that by their own system clocks.
    let (mut merged, mut sibling) = (Merged::from_record(record, 0), Sibling { dot, ..last.clone() });
    merged.history.add_write(dot);
    let elements = merged.elements();
    merged.store_in(&mut sibling, elements);
    RemovedTotals::from_siblings(record.siblings()).store_in(&mut sibling);
    Attempts::from_siblings(record.siblings()).append_to(&mut sibling);
    let is_empty = sibling.content == Content::Tombstone;
    match aligned.lifetime().filter(|lifetime| is_timed && (!is_empty || lifetime.has_expired(0))) {
        Some(lifetime) => lifetime.store_in(&mut sibling),
        None => lifetime::remove_from(&mut sibling),
    }
    Some(sibling)
}

fn content_of(elements: Option<Arc<Elements>>) -> Content {
    elements.filter(|elements| !elements.is_empty()).map_or(Content::Tombstone, Content::Elements)
}

/// Returns the collection that readers see. `None` if the key has none.
pub fn visible(record: &Record, now_ms: u64) -> Option<Arc<Elements>> {
    has_history(record).then(|| visible_aligned(&Aligned::new(record).record, now_ms))?
}

fn visible_aligned(record: &Record, now_ms: u64) -> Option<Arc<Elements>> {
    has_history(record)
        .then(|| Merged::from_record(record, now_ms))
        .filter(|merged| !merged.is_string)?
        .elements()
        .and_then(|elements| field_ttls::unexpired(elements, now_ms))
}

/// Prepares a record for clients: its latest sibling gets the merged elements, and the other collection siblings become tombstones. The
/// dots are unchanged, and so are the record's tag and context. The result must not be stored.
pub(crate) fn resolve(record: &mut Record, now_ms: u64) {
    if !has_history(record) {
        return;
    }
    let merged = Merged::from_record(record, now_ms);
    let (is_string, expiry) = (merged.is_string, merged.expiry);
    let elements = if is_string { None } else { merged.elements() };
    let mut elements = elements.and_then(|elements| field_ttls::unexpired(elements, now_ms));
    let last = record.last_written().map(|last| last.dot);
    record.amend(|sibling| {
        sibling.set_meta(NAME, None);
        sibling.set_meta(removed::NAME, None);
        if Some(sibling.dot) == last && !is_string {
            sibling.set_content(content_of(elements.take()));
            sibling.set_expiry(expiry);
        } else if elements_of(sibling).is_some() {
            sibling.set_content(Content::Tombstone);
        }
    });
}

/// Puts a draft's elements into a sibling that will not be stored.
pub fn fill(sibling: &mut Sibling, elements: Arc<Elements>) {
    sibling.set_content(content_of(Some(elements)));
}

/// Replaces each collection with its JSON text, for readers that do not support collections.
pub fn render(record: &mut Record, text: impl Fn(&Elements) -> Bytes) {
    record.amend(|sibling| {
        if let Some(elements) = elements_of(sibling) {
            sibling.content = Content::Value(text(elements));
            sibling.content_type = Bytes::from_static(b"application/json");
        }
        sibling.set_meta(NAME, None);
        sibling.set_meta(removed::NAME, None);
        lifetime::remove_from(sibling);
        crate::watch::remove_from(sibling);
    });
}

/// Returns the edits that overwrite a key with this sibling's collection; `None` if the sibling is not a collection.
pub fn to_edits(sibling: &Sibling) -> Option<Edits> {
    elements_of(sibling).map(|elements| Edits::replace_with(elements))
}

/// Returns the edits that turn one collection into another. `None` if they are of different kinds, or neither is a collection.
pub fn difference(from: &Sibling, to: &Sibling) -> Option<Edits> {
    let kind = elements_of(from).or(elements_of(to))?.kind();
    let elements = |sibling: &Sibling| match &sibling.content {
        Content::Elements(elements) if elements.kind() == kind => Some(elements.clone()),
        Content::Tombstone => Some(Arc::new(Elements::new(kind))),
        Content::Elements(_) | Content::Value(_) => None,
    };
    let (from, to) = (elements(from)?, elements(to)?);
    let edit =
        |name: &Bytes| Edit { name: name.clone(), to: to.get(name).map_or(EditOp::Remove, EditOp::Value) };
    let list = to.differences(&from).map(|(name, ..)| edit(name)).collect();
    Some(Edits { kind, clears: false, list })
}

/// Returns when the value of a record with a collection's history expires; 0 means never.
pub fn expires_ms(record: &Record) -> Expiry {
    let merged = Merged::from_record(record, 0);
    match record.last_written() {
        Some(_) if merged.is_string && counter::has_runs(record) => counter::expires_ms(record),
        Some(last) if merged.is_string => last.expires_ms().unwrap_or(0),
        _ => merged.expiry,
    }
}
