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

pub(crate) mod expiry;

use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation, RequestId};
use crate::lifetime;
use crate::limits::SPENT_MS_MAX;
use crate::record::{Content, Record, Sibling};
use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;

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

/// One coordinator's consecutive increments, identified by the dot of the first. A named increment gets its own run, identified by its
/// request id, so that it counts once even if it is retried at another coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Run {
    /// The sequence number of the last increment, and the sum so far.
    n: u64,
    total: i64,
    /// The last increment that a SET or DEL has replaced, and the sum up to it.
    replaced_n: u64,
    replaced: i64,
    /// When a named increment was made, in seconds since 1970; 0 for other runs.
    named_s: u64,
}

impl Run {
    /// Whether the client may still retry this increment.
    fn may_be_retried(&self, now_ms: u64) -> bool {
        self.named_s > 0 && self.named_s * 1000 + SPENT_MS_MAX > now_ms
    }
}

/// What a sibling remembers about the increments of its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Runs {
    all: BTreeMap<Dot, Run>,
    /// Whether the counter was created by increments alone. If so, it disappears once a DEL has replaced all of its increments.
    increments_only: bool,
    /// How often the TTL was changed. In a record without lifetimes, the higher version decides the TTL of two siblings with the same stamp.
    ttl_version: u64,
}

impl Runs {
    fn from_sibling(sibling: &Sibling) -> Option<Runs> {
        let (_, bytes) = sibling.meta.iter().find(|(name, _)| name == NAME)?;
        Runs::read(bytes).ok()
    }

    fn read(bytes: &[u8]) -> Result<Runs, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let (increments_only, ttl_version, count) = (r.flag()?, r.varint()?, r.count_of(RUN_BYTES_MIN)?);
        let all = r.list(count, |r| {
            let id = Dot::new(Incarnation(r.u64()?), r.varint()?);
            let (n, total, replaced_n, replaced) = (r.varint()?, r.signed()?, r.varint()?, r.signed()?);
            Ok((id, Run { n, total, replaced_n, replaced, named_s: r.varint()? }))
        })?;
        r.end()?;
        Ok(Runs { all: all.into_iter().collect(), increments_only, ttl_version })
    }

    fn write(&self) -> Bytes {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.u8(self.increments_only.into());
        w.varint(self.ttl_version);
        w.varint(self.all.len() as u64);
        for (id, run) in &self.all {
            w.u64(id.incarnation.0);
            w.varint(id.n);
            w.varint(run.n);
            w.signed(run.total);
            w.varint(run.replaced_n);
            w.signed(run.replaced);
            w.varint(run.named_s);
        }
        seal(&mut w, 0);
        w.into_bytes()
    }

    fn join(&mut self, other: &Runs) {
        for (id, theirs) in &other.all {
            let mine = self.all.entry(*id).or_default();
            if theirs.n > mine.n {
                (mine.n, mine.total) = (theirs.n, theirs.total);
            }
            if theirs.replaced_n > mine.replaced_n {
                (mine.replaced_n, mine.replaced) = (theirs.replaced_n, theirs.replaced);
            }
            mine.named_s = mine.named_s.max(theirs.named_s);
        }
    }

    /// Whether a run has increments that no SET or DEL has replaced. Each increment has seen all earlier ones of its coordinator, so a SET
    /// or DEL that replaced it has replaced those too, even in other runs.
    fn is_live(&self, id: &Dot, run: &Run) -> bool {
        let same_coordinator = Dot::new(id.incarnation, 0)..=Dot::new(id.incarnation, u64::MAX);
        let others =
            self.all.range(same_coordinator).filter(|(_, other)| run.named_s == 0 && other.named_s == 0);
        run.n > others.map(|(_, other)| other.replaced_n).max().unwrap_or(run.replaced_n)
    }

    /// Returns the sum of the increments that no SET or DEL has replaced.
    fn live(&self) -> i128 {
        let live = self.all.iter().filter(|(id, run)| self.is_live(id, run));
        live.map(|(_, run)| i128::from(run.total) - i128::from(run.replaced)).sum()
    }

    /// Drops a replaced run if its coordinator has begun a later run. The later run then records up to which increment the replacement
    /// reached.
    fn fold(&mut self) {
        let ids: Vec<Dot> = self.all.iter().filter(|(_, run)| run.named_s == 0).map(|(id, _)| *id).collect();
        for pair in ids.windows(2).filter(|pair| pair[0].incarnation == pair[1].incarnation) {
            let earlier = self.all[&pair[0]];
            if !self.is_live(&pair[0], &earlier)
                && let Some(later) = self.all.get_mut(&pair[1])
            {
                if earlier.replaced_n > later.replaced_n {
                    (later.replaced_n, later.replaced) = (earlier.replaced_n, 0);
                }
                self.all.remove(&pair[0]);
            }
        }
    }

    /// Adds to the run of the dot's coordinator, or begins a new run. A replaced run is never continued: after a DEL this home may have
    /// forgotten the run, and a late message may have brought back only part of it.
    fn add(&mut self, dot: Dot, by: i64) -> Result<(), IncrementError> {
        let is_own = |(id, run): &(&Dot, &Run)| {
            id.incarnation == dot.incarnation && run.named_s == 0 && self.is_live(id, run)
        };
        let own =
            self.all.iter().rev().find(is_own).and_then(|(id, run)| Some((*id, run.total.checked_add(by)?)));
        // If the sum of a run would exceed 64 bits, another one begins.
        let (id, total) = own.unwrap_or((dot, by));
        let run = self.all.entry(id).or_default();
        (run.n, run.total) = (dot.n, total);
        self.fold();
        if self.all.len() > RUNS_MAX { Err(IncrementError::Full) } else { Ok(()) }
    }

    /// Adds a run for one named increment.
    fn add_named(&mut self, name: RequestId, by: i64, now_ms: u64) -> Result<(), IncrementError> {
        let run = Run { n: 1, total: by, named_s: now_ms / 1000 + 1, ..Run::default() };
        self.all.insert(id_of(name), run);
        let names = self.all.values().filter(|run| run.named_s > 0).count();
        if names > NAMES_MAX || self.all.len() > RUNS_MAX {
            Err(IncrementError::TooManyNames)
        } else {
            Ok(())
        }
    }

    /// Marks all increments so far as replaced.
    fn mark_replaced(&mut self) {
        self.all.values_mut().for_each(|run| (run.replaced_n, run.replaced) = (run.n, run.total));
    }

    /// Drops the increments that no SET or DEL has replaced. A merge with a sibling that still has them restores them.
    fn forget_live(&mut self) {
        self.all.retain(|_, run| run.replaced_n > 0);
        self.all.values_mut().for_each(|run| (run.n, run.total) = (run.replaced_n, run.replaced));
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
        let mut runs = Runs { increments_only, ..own };
        // With lifetimes, all values agree on the TTL, and increments keep it even if they survive a later DEL.
        let (mut expiry, is_aligned) = ((0, 0), lifetime::is_stored_in(record));
        for sibling in record.siblings() {
            let theirs = Runs::from_sibling(sibling).unwrap_or_default();
            if (is_aligned || sibling.stamp == last.stamp) && sibling.content != Content::Tombstone {
                expiry = expiry.max((theirs.ttl_version, sibling.expires_ms().unwrap_or(0)));
            }
            runs.join(&theirs);
        }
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

fn id_of(name: RequestId) -> Dot {
    Dot::new(Incarnation((name.0 >> 64) as u64), name.0 as u64)
}

fn store_runs(sibling: &mut Sibling, runs: &Runs) {
    sibling.set_meta(NAME, Some(runs).filter(|runs| !runs.all.is_empty()).map(Runs::write));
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
const VERSION: u8 = 1;
/// The fewest bytes that a run can take.
const RUN_BYTES_MIN: usize = 14;
/// How many runs a record keeps once all homes have seen it. A key gains a run when its first home changes, and with the first increment
/// after a SET or DEL.
pub const RUNS_KEPT: usize = 16;
/// With more runs than this, no further coordinator can add to a key until all homes have seen its record.
const RUNS_MAX: usize = 256;
/// The limit on named increments, which leaves the rest of [`RUNS_MAX`] to other runs.
const NAMES_MAX: usize = 200;
