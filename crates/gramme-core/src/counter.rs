//! Counters as CRDTs. Two nodes may increment concurrently, for example during a network partition. Afterwards readers see the sum, and
//! each increment counts once (`docs/protocol/data-types.md#counters`).
//!
//! A counter's value is its decimal text, like any other string. The sibling's metadata also holds *runs*. A run records the sum of one
//! coordinator's consecutive increments, and how much of that sum a later SET or DEL has replaced. A plain total would not work: it
//! includes all earlier increments, so an increment concurrent with a DEL would bring back what the DEL removed.
//!
//! - An increment replaces all siblings that its coordinator finds, keeps their runs, and extends the coordinator's own run. Like EXPIRE,
//!   it keeps the value's stamp, so that it does not hide a concurrent SET.
//! - Every other write keeps the runs too, marked as replaced.
//! - Readers take the value that was written last, and add the increments that only its siblings' runs contain.
//! - A [sloppy SET](sloppy_mark) replaces even the increments that it has not seen.

pub(crate) mod expiry;
mod runs;

use crate::hlc::Stamp;
use crate::id::RequestId;
use crate::lifetime;
use crate::record::{Content, Record, Sibling};
use alloc::string::ToString;
use bytes::Bytes;
use core::fmt;
use runs::{Runs, id_of};

/// What a write does to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Increments the counter. `first` is the expiry to use if this write creates the counter. If `expiry` is `None`, an existing counter
    /// keeps its TTL. `name` is the client's request id, if any. Such a *named* increment is safe to retry: see [`already_applied`].
    Add { by: i64, first: Expiry, expiry: Option<Expiry>, name: Option<RequestId> },
    /// Changes only the TTL of the value with this stamp.
    Extend(Stamp, Expiry),
    /// Replaces the value: SET, DEL and all other writes.
    Replace,
}

/// When a value expires, in milliseconds since 1970; 0 means never.
pub type Expiry = u64;

/// Why an increment failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncrementError {
    NotAnInteger,
    /// The sum would exceed 64 bits.
    Overflow,
    /// So many coordinators have incremented the key that its metadata is full.
    Full,
    /// The key already remembers the maximum number of named increments.
    TooManyNames,
}

impl fmt::Display for IncrementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            IncrementError::NotAnInteger => "value is not an integer or out of range",
            IncrementError::Overflow => "increment or decrement would overflow",
            IncrementError::Full => {
                "too many nodes have incremented this counter: wait until all its homes are up, or SET it"
            }
            IncrementError::TooManyNames => {
                "this counter already remembers the request ids of 200 increments, each for 30 minutes: wait, or increment without a request id"
            }
        })
    }
}

/// The merged state of all siblings of a key.
#[derive(Debug)]
struct Counter {
    value: Value,
    runs: Runs,
    /// The stamp of the sibling written last.
    stamp: Stamp,
    expiry: Expiry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Value {
    None,
    Number(i128),
    /// Anything that is not an integer.
    Other,
}

impl Counter {
    fn from_record(record: &Record, now_ms: u64) -> Counter {
        let Some(last) = record.last_written() else {
            let runs = Runs { increments_only: true, ..Runs::default() };
            return Counter { value: Value::None, runs, stamp: INITIAL_STAMP, expiry: 0 };
        };
        let own = Runs::from_sibling(last).unwrap_or_default();
        let (number, exists) = match &last.content {
            Content::Value(text) => (parse_integer(text).map(i128::from), true),
            Content::Tombstone => (Some(0), false),
            Content::Elements(_) => (None, true),
        };
        let start = number.map(|number| if exists { number - own.live() } else { 0 });
        let increments_only = !exists || own.increments_only;
        let is_sloppy = own.is_sloppy && !increments_only;
        let (mut runs, mut earlier) = (Runs { increments_only, is_sloppy, ..own }, Runs::default());
        // With lifetimes, all values agree on the TTL, and increments keep it even if they survive a later DEL.
        let (mut expiry, is_aligned) = ((0, 0), lifetime::is_stored_in(record));
        for sibling in record.siblings() {
            let theirs = Runs::from_sibling(sibling).unwrap_or_default();
            if (is_aligned || sibling.stamp == last.stamp) && sibling.content != Content::Tombstone {
                expiry = expiry.max((theirs.ttl_version, sibling.expires_ms().unwrap_or(0)));
            }
            if is_sloppy && sibling.stamp != last.stamp { earlier.join(&theirs) } else { runs.join(&theirs) }
        }
        runs.join_as_replaced(earlier);
        runs.ttl_version = expiry.0;
        let mut counter = Counter { value: Value::None, runs, stamp: last.stamp, expiry: expiry.1 };
        if counter.expiry > 0 && counter.expiry <= now_ms {
            // The earlier increments have expired with the value.
            counter.runs.mark_replaced();
            (counter.runs.increments_only, counter.expiry) = (true, 0);
            counter.runs.ttl_version += 1;
        } else if !increments_only || counter.runs.all.iter().any(|(id, run)| counter.runs.is_live(id, run)) {
            let sum = start.map(|start| start + counter.runs.live());
            counter.value = sum.map_or(Value::Other, Value::Number);
        }
        counter
    }

    /// Drops replaced runs if there are more than `kept` runs. If that is not enough, the sum becomes a new base value, stamped just after
    /// the old one, and the next write drops the runs. Named increments stay for as long as clients may retry them.
    fn prune(&mut self, kept: usize, now_ms: u64) {
        let too_many =
            |runs: &Runs| runs.all.values().filter(|run| !run.may_be_retried(now_ms)).count() > kept;
        if too_many(&self.runs) {
            let runs = self.runs.clone();
            self.runs.all.retain(|id, run| runs.is_live(id, run) || run.may_be_retried(now_ms));
        }
        if too_many(&self.runs) && self.value != Value::None {
            self.runs.mark_replaced();
            self.runs.increments_only = false;
            self.stamp = Stamp(self.stamp.0 + 1);
        }
    }
}

/// Returns the metadata entry for a value that is set without a majority of its homes, unless it is no number. Such a SET takes effect
/// when it reaches them. The increments that they have answered until then came before it, and must not be added to it.
pub fn sloppy_mark(value: &[u8]) -> Option<(Bytes, Bytes)> {
    let runs = Runs { is_sloppy: true, ..Runs::default() };
    parse_integer(value).map(|_| (Bytes::from_static(NAME), runs.write()))
}

/// Whether a record has counter runs.
pub fn has_runs(record: &Record) -> bool {
    record.siblings().iter().any(|sibling| sibling.meta(NAME).is_some())
}

/// Returns the number of the last increment of a coordinator that a sibling has.
pub fn last_included(sibling: &Sibling, coordinator: crate::Incarnation) -> Option<u64> {
    let runs = Runs::from_sibling(sibling)?;
    runs.all.iter().filter(|(id, _)| id.incarnation == coordinator).map(|(_, run)| run.n).max()
}

/// Parses an integer in Redis's canonical form. Only such values can be incremented.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let is_canonical = text == b"0" || digits.first().is_some_and(|first| (b'1'..=b'9').contains(first));
    core::str::from_utf8(text).ok().filter(|_| is_canonical)?.parse().ok()
}

/// Adds the record's runs to the sibling of a write in an `lww` bucket. Returns `true` if the write replaces all siblings of the record,
/// and `false` if it replaces only those that its client has seen.
///
/// `kept` is how many runs the record may keep, or `None` if some home may not have seen the whole record. The sibling must already have
/// the dot under which the coordinator stores it.
pub fn write(
    record: &Record,
    sibling: &mut Sibling,
    change: Change,
    kept: Option<usize>,
    now_ms: u64,
) -> Result<bool, IncrementError> {
    let mut counter = Counter::from_record(record, now_ms);
    if let Some(kept) = kept.filter(|_| !matches!(change, Change::Extend(..))) {
        // All homes have the SET, and this one has what they stored before it.
        counter.runs.is_sloppy = false;
        counter.prune(kept, now_ms);
    }
    match change {
        Change::Add { by, first, expiry, name } => {
            let before = match counter.value {
                Value::None => {
                    counter.expiry = first;
                    0
                }
                Value::Number(number) => number,
                Value::Other => return Err(IncrementError::NotAnInteger),
            };
            let sum = i64::try_from(before + i128::from(by)).map_err(|_| IncrementError::Overflow)?;
            match name {
                Some(name) => counter.runs.add_named(name, by, now_ms)?,
                None => counter.runs.add(sibling.dot, by)?,
            }
            counter.runs.ttl_version += u64::from(expiry.is_some());
            set(sibling, Value::Number(sum.into()), counter.stamp);
            sibling.set_expiry(expiry.unwrap_or(counter.expiry));
        }
        Change::Extend(stamp, expiry) => {
            if stamp != counter.stamp {
                // The key has been overwritten in the meantime. The value whose TTL changes stays hidden behind the newer one, but its runs
                // still count.
                store_runs(sibling, &counter.runs);
                return Ok(false);
            }
            counter.runs.ttl_version += 1;
            set(sibling, counter.value, stamp);
            sibling.set_expiry(expiry);
        }
        Change::Replace => {
            counter.runs.mark_replaced();
            (counter.runs.increments_only, counter.runs.ttl_version) = (false, 0);
            counter.runs.is_sloppy = Runs::from_sibling(sibling).is_some_and(|own| own.is_sloppy);
        }
    }
    store_runs(sibling, &counter.runs);
    Ok(true)
}

/// Adds the record's runs to the tombstone that replaces an expired value. Another home may have extended the TTL, so it replaces the
/// increments only if that can be undone.
pub(crate) fn tombstone_expired(record: &Record, tombstone: &mut Sibling, can_undo: bool) {
    let mut runs = Runs { all: Counter::from_record(record, 0).runs.all, ..Runs::default() };
    if can_undo {
        runs.mark_replaced();
    } else {
        runs.forget_live();
    }
    store_runs(tombstone, &runs);
}

/// Returns the current value if the record already has this named increment.
pub fn already_applied(record: &Record, name: RequestId, now_ms: u64) -> Option<i64> {
    let counter = has_runs(record).then(|| Counter::from_record(record, now_ms))?;
    let is_applied = counter.runs.all.contains_key(&id_of(name));
    is_applied.then_some(if let Value::Number(number) = counter.value { clamped(number) } else { 0 })
}

fn store_runs(sibling: &mut Sibling, runs: &Runs) {
    sibling.set_meta(NAME, Some(runs).filter(|runs| !runs.all.is_empty() || runs.is_sloppy).map(Runs::write));
}

fn set(sibling: &mut Sibling, value: Value, stamp: Stamp) {
    sibling.stamp = stamp;
    match value {
        Value::None => sibling.set_content(Content::Tombstone),
        Value::Number(number) => sibling.set_content(text_of(number)),
        Value::Other => {}
    }
}

fn text_of(number: i128) -> Content {
    Content::Value(clamped(number).to_string().into_bytes().into())
}

/// Increments on both sides of a network partition may together overflow 64 bits. Readers then get the nearest value that fits.
fn clamped(number: i128) -> i64 {
    number.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// Prepares a record for clients: its latest sibling gets the merged value, and all runs are removed. The dots are unchanged, and so are
/// the record's tag (its ETag) and context. The result must not be stored.
pub fn resolve(record: &mut Record, now_ms: u64) {
    if !has_runs(record) {
        return;
    }
    let merged = merged(record, now_ms);
    let last = record.last_written().map(|last| last.dot);
    record.amend(|sibling| {
        sibling.set_meta(NAME, None);
        let Some(counter) = &merged else { return };
        // A value with the same stamp would win over the tombstone.
        let is_rival = sibling.stamp == counter.stamp && matches!(sibling.content, Content::Value(_));
        if Some(sibling.dot) == last || is_rival && counter.value == Value::None {
            set(sibling, counter.value, counter.stamp);
            sibling.set_expiry(counter.expiry);
        }
    });
}

/// Merges several siblings with runs. `None` if there is only one, or a collection was written last.
fn merged(record: &Record, now_ms: u64) -> Option<Counter> {
    let is_collection =
        || record.last_written().is_some_and(|last| matches!(last.content, Content::Elements(_)));
    (record.siblings().len() > 1 && has_runs(record) && !is_collection())
        .then(|| Counter::from_record(record, now_ms))
}

/// Whether readers of an `lww` bucket see a string or a counter.
pub(crate) fn reads_as_string(record: &Record, now_ms: u64) -> bool {
    match merged(record, now_ms) {
        Some(counter) => counter.value != Value::None,
        None => record.last_written().is_some_and(|last| last.live_value(now_ms).is_some()),
    }
}

/// Returns when the value of a record with runs expires; 0 means never.
pub fn expires_ms(record: &Record) -> Expiry {
    Counter::from_record(record, 0).expiry
}

/// The stamp of a counter that was created by an increment: any SET is newer.
const INITIAL_STAMP: Stamp = Stamp(1);
/// The name of the metadata entry that holds the runs. It is invalid in HTTP, and clients never see it.
const NAME: &[u8] = b"\0runs";
/// How many runs a record keeps once all homes have seen it. A key gains a run when its first home changes, and with the first increment
/// after a SET or DEL.
pub const RUNS_KEPT: usize = 16;
