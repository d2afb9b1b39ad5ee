//! Numbers that clients add to. Two nodes may add at the same time, for example while the network is cut. Afterwards
//! readers see the sum of both, and each addition counts once (`docs/protocol.md#counters`).
//!
//! The value of such a key is its text, as for every other key. In its metadata the sibling also keeps *runs*. A run is
//! what one coordinator has added without a break, and how much of it a later SET or DEL has replaced. A sum alone would
//! not do: it contains its past, so an addition beside a concurrent DEL would bring back what the DEL has removed.
//!
//! * An addition replaces all siblings that its coordinator finds, keeps their runs, and continues the coordinator's
//!   own. It also keeps the stamp of the value, as EXPIRE does, so that it hides no SET that it has not seen.
//! * Every other write keeps the runs too, as replaced.
//! * Readers take the value that was written last, and add what is new in the runs of its siblings.

use crate::codec::{BadBytes, Reader, Writer, seal, unseal};
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation, RequestId};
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
    /// Adds to the number. `first` is when it expires if it begins now. If `expiry` is `None`, the time to live of an
    /// earlier number stays. If the client has named the addition, it may send it again: see [`counted`].
    Add { by: i64, first: Expiry, expiry: Option<Expiry>, name: Option<RequestId> },
    /// Changes only the time to live of the value with this stamp.
    Extend(Stamp, Expiry),
    /// Replaces the value: SET, DEL and all other writes.
    Replace,
}

/// When a value expires, in milliseconds since 1970; 0 means never.
pub type Expiry = u64;

/// Why nobody can add to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSum {
    NoInteger,
    /// The sum would exceed 64 bits.
    Overflow,
    /// So many coordinators have added to the key that its metadata has no room for another.
    Full,
    /// The key remembers so many named additions that it has no room for another.
    Names,
}

impl fmt::Display for NoSum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NoSum::NoInteger => "value is not an integer or out of range",
            NoSum::Overflow => "increment or decrement would overflow",
            NoSum::Full => {
                "too many nodes have added to this number: wait until all its homes are up, or SET it"
            }
            NoSum::Names => {
                "this number remembers 200 additions by name, each for half an hour: wait, or add without a name"
            }
        })
    }
}

/// What one coordinator has added without a break. The dot of its first addition names it. An addition that its client has
/// named is a run of its own, so that two attempts at two coordinators are one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Run {
    /// The last addition, and the sum of all so far.
    n: u64,
    total: i64,
    /// The last addition that a SET or DEL has seen, and the sum until then.
    taken_n: u64,
    taken: i64,
    /// When a named addition was made, in seconds since 1970; 0 for other runs.
    named_s: u64,
}

impl Run {
    /// Whether the client may still send this addition again.
    fn is_name(&self, now_ms: u64) -> bool {
        self.named_s > 0 && self.named_s * 1000 + SPENT_MS_MAX > now_ms
    }
}

/// What a sibling remembers of the additions to its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Runs {
    all: BTreeMap<Dot, Run>,
    /// Whether the number was made by additions alone. Then it goes with them if a DEL has seen them all.
    alone: bool,
    /// How often the time to live was changed. Of two siblings with one stamp, the greater number decides.
    turn: u64,
}

impl Runs {
    fn of(sibling: &Sibling) -> Option<Runs> {
        let (_, bytes) = sibling.meta.iter().find(|(name, _)| name == NAME)?;
        Runs::read(bytes).ok()
    }

    fn read(bytes: &[u8]) -> Result<Runs, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let (alone, turn, count) = (r.flag()?, r.varint()?, r.count_of(RUN_BYTES_MIN)?);
        let signed = |r: &mut Reader<'_>| r.varint().map(|v| (v >> 1) as i64 ^ -((v & 1) as i64));
        let all = r.list(count, |r| {
            let id = Dot::new(Incarnation(r.u64()?), r.varint()?);
            let (n, total, taken_n, taken) = (r.varint()?, signed(r)?, r.varint()?, signed(r)?);
            Ok((id, Run { n, total, taken_n, taken, named_s: r.varint()? }))
        })?;
        r.end()?;
        Ok(Runs { all: all.into_iter().collect(), alone, turn })
    }

    fn write(&self) -> Bytes {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.u8(self.alone.into());
        w.varint(self.turn);
        w.varint(self.all.len() as u64);
        let signed = |w: &mut Writer, v: i64| w.varint((v << 1 ^ v >> 63) as u64);
        for (id, run) in &self.all {
            w.u64(id.incarnation.0);
            w.varint(id.n);
            w.varint(run.n);
            signed(&mut w, run.total);
            w.varint(run.taken_n);
            signed(&mut w, run.taken);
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
            if theirs.taken_n > mine.taken_n {
                (mine.taken_n, mine.taken) = (theirs.taken_n, theirs.taken);
            }
            mine.named_s = mine.named_s.max(theirs.named_s);
        }
    }

    /// Whether a run has additions that no SET or DEL has replaced. Each addition knows of all earlier ones of its coordinator.
    /// So a SET or DEL that has replaced one has replaced those too, also in other runs.
    fn is_live(&self, id: &Dot, run: &Run) -> bool {
        let of_coordinator = Dot::new(id.incarnation, 0)..=Dot::new(id.incarnation, u64::MAX);
        let others =
            self.all.range(of_coordinator).filter(|(_, other)| run.named_s == 0 && other.named_s == 0);
        run.n > others.map(|(_, other)| other.taken_n).max().unwrap_or(run.taken_n)
    }

    /// Returns what no SET or DEL has replaced.
    fn live(&self) -> i128 {
        let live = self.all.iter().filter(|(id, run)| self.is_live(id, run));
        live.map(|(_, run)| i128::from(run.total) - i128::from(run.taken)).sum()
    }

    /// Drops the replaced runs of each coordinator that has begun a later one, which then says how much is replaced.
    fn fold(&mut self) {
        let ids: Vec<Dot> = self.all.iter().filter(|(_, run)| run.named_s == 0).map(|(id, _)| *id).collect();
        for pair in ids.windows(2).filter(|pair| pair[0].incarnation == pair[1].incarnation) {
            let earlier = self.all[&pair[0]];
            if !self.is_live(&pair[0], &earlier)
                && let Some(later) = self.all.get_mut(&pair[1])
            {
                if earlier.taken_n > later.taken_n {
                    (later.taken_n, later.taken) = (earlier.taken_n, 0);
                }
                self.all.remove(&pair[0]);
            }
        }
    }

    /// Adds to the run of the coordinator whose next dot this is, or begins one. It does not continue a run that was
    /// replaced: after a DEL this home may have forgotten the run, and a late message may have brought back a part of it.
    fn add(&mut self, dot: Dot, by: i64) -> Result<(), NoSum> {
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
        if self.all.len() > RUNS_MAX { Err(NoSum::Full) } else { Ok(()) }
    }

    /// Adds a run for one addition with a name.
    fn add_named(&mut self, name: RequestId, by: i64, now_ms: u64) -> Result<(), NoSum> {
        let run = Run { n: 1, total: by, named_s: now_ms / 1000 + 1, ..Run::default() };
        self.all.insert(id_of(name), run);
        let names = self.all.values().filter(|run| run.named_s > 0).count();
        if names > NAMES_MAX || self.all.len() > RUNS_MAX { Err(NoSum::Names) } else { Ok(()) }
    }

    /// Notes that a write replaces all that was added so far.
    fn take(&mut self) {
        self.all.values_mut().for_each(|run| (run.taken_n, run.taken) = (run.n, run.total));
    }

    /// Drops the additions that no SET or DEL has replaced. A sibling that still has them brings them back.
    fn forget_live(&mut self) {
        self.all.retain(|_, run| run.taken_n > 0);
        self.all.values_mut().for_each(|run| (run.n, run.total) = (run.taken_n, run.taken));
    }
}

/// What all siblings of a key say together.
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
    /// Anything that is no whole number.
    Other,
}

impl Counter {
    fn of(record: &Record, now_ms: u64) -> Counter {
        let Some(last) = record.last_written() else {
            let runs = Runs { alone: true, ..Runs::default() };
            return Counter { value: Value::None, runs, stamp: BEGINNING, expiry: 0 };
        };
        let own = Runs::of(last).unwrap_or_default();
        let (number, is_there) = match &last.content {
            Content::Value(text) => (whole(text).map(i128::from), true),
            Content::Tombstone => (Some(0), false),
            Content::Elements(_) => (None, true),
        };
        let start = number.map(|number| number - own.live());
        let alone = !is_there || own.alone;
        let mut runs = Runs { alone, ..own };
        let mut expiry = (0, 0);
        for sibling in record.siblings() {
            let theirs = Runs::of(sibling).unwrap_or_default();
            if sibling.stamp == last.stamp && sibling.content != Content::Tombstone {
                expiry = expiry.max((theirs.turn, sibling.expires_ms().unwrap_or(0)));
            }
            runs.join(&theirs);
        }
        runs.turn = expiry.0;
        let mut counter = Counter { value: Value::None, runs, stamp: last.stamp, expiry: expiry.1 };
        if counter.expiry > 0 && counter.expiry <= now_ms {
            // What was added before has expired with the value.
            counter.runs.take();
            (counter.runs.alone, counter.expiry) = (true, 0);
            counter.runs.turn += 1;
        } else if !alone || counter.runs.all.iter().any(|(id, run)| counter.runs.is_live(id, run)) {
            let sum = start.map(|start| start + counter.runs.live());
            counter.value = sum.map_or(Value::Other, Value::Number);
        }
        counter
    }

    /// Forgets what was replaced, if there are more than `kept` runs. If that is not enough, the number becomes a new
    /// start, a moment after the old one, and the next write forgets the runs. Names stay for as long as clients may repeat
    /// an addition.
    fn tidy(&mut self, kept: usize, now_ms: u64) {
        let are_many = |runs: &Runs| runs.all.values().filter(|run| !run.is_name(now_ms)).count() > kept;
        if are_many(&self.runs) {
            let runs = self.runs.clone();
            self.runs.all.retain(|id, run| runs.is_live(id, run) || run.is_name(now_ms));
        }
        if are_many(&self.runs) && self.value != Value::None {
            self.runs.take();
            self.runs.alone = false;
            self.stamp = Stamp(self.stamp.0 + 1);
        }
    }
}

/// Whether a record remembers additions.
pub fn has_runs(record: &Record) -> bool {
    record.siblings().iter().any(|sibling| sibling.meta(NAME).is_some())
}

/// Whether a value is a whole number as Redis writes it, to which clients can add.
pub fn whole(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let is_plain = text == b"0" || digits.first().is_some_and(|first| (b'1'..=b'9').contains(first));
    core::str::from_utf8(text).ok().filter(|_| is_plain)?.parse().ok()
}

/// Completes the sibling of a write in an `lww` bucket with what the record remembers of additions. Returns whether the
/// write replaces all siblings of the record. Otherwise it replaces what its client has seen.
///
/// `kept` is how many runs the record may keep, or `None` if some home may not have seen all of it.
/// The dot of the sibling must be the one under which the coordinator stores it.
pub fn write(
    record: &Record,
    sibling: &mut Sibling,
    change: Change,
    kept: Option<usize>,
    now_ms: u64,
) -> Result<bool, NoSum> {
    let mut counter = Counter::of(record, now_ms);
    if let Some(kept) = kept.filter(|_| !matches!(change, Change::Extend(..))) {
        counter.tidy(kept, now_ms);
    }
    match change {
        Change::Add { by, first, expiry, name } => {
            let before = match counter.value {
                Value::None => {
                    counter.expiry = first;
                    0
                }
                Value::Number(number) => number,
                Value::Other => return Err(NoSum::NoInteger),
            };
            let sum = i64::try_from(before + i128::from(by)).map_err(|_| NoSum::Overflow)?;
            match name {
                Some(name) => counter.runs.add_named(name, by, now_ms)?,
                None => counter.runs.add(sibling.dot, by)?,
            }
            counter.runs.turn += u64::from(expiry.is_some());
            set(sibling, Value::Number(sum.into()), counter.stamp);
            sibling.live_until(expiry.unwrap_or(counter.expiry));
        }
        Change::Extend(stamp, expiry) => {
            if stamp != counter.stamp {
                // Somebody has set the key meanwhile. The extended value stays hidden, but its runs count.
                keep(sibling, &counter.runs);
                return Ok(false);
            }
            counter.runs.turn += 1;
            set(sibling, counter.value, stamp);
            sibling.live_until(expiry);
        }
        Change::Replace => {
            counter.runs.take();
            (counter.runs.alone, counter.runs.turn) = (false, 0);
        }
    }
    keep(sibling, &counter.runs);
    Ok(true)
}

/// Completes the tombstone that replaces an expired value. Unlike a DEL it replaces no addition, because another home may have
/// extended the time to live.
pub fn bury(record: &Record, tombstone: &mut Sibling) {
    let mut runs = Runs { all: Counter::of(record, 0).runs.all, ..Runs::default() };
    runs.forget_live();
    keep(tombstone, &runs);
}

/// Returns the present number if the record has this named addition already.
pub fn counted(record: &Record, name: RequestId, now_ms: u64) -> Option<i64> {
    let counter = has_runs(record).then(|| Counter::of(record, now_ms))?;
    let is_there = counter.runs.all.contains_key(&id_of(name));
    is_there.then_some(if let Value::Number(number) = counter.value { near(number) } else { 0 })
}

fn id_of(name: RequestId) -> Dot {
    Dot::new(Incarnation((name.0 >> 64) as u64), name.0 as u64)
}

fn keep(sibling: &mut Sibling, runs: &Runs) {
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
    Content::Value(near(number).to_string().into_bytes().into())
}

/// Additions on two sides of a cut may exceed 64 bits together. Then readers get the nearest number that Redis can read.
fn near(number: i128) -> i64 {
    number.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// Makes a record that was read ready for clients: its last sibling has the number that all siblings make together, and
/// no sibling shows its runs. Its dots stay, and so do its tag and its context. Nobody may store it.
pub fn show(record: &mut Record, now_ms: u64) {
    if !has_runs(record) {
        return;
    }
    let merged = merged(record, now_ms);
    let last = record.last_written().map(|last| last.dot);
    record.amend(|sibling| {
        sibling.set_meta(NAME, None);
        let Some(counter) = &merged else { return };
        // A value with the same stamp would show in place of the tombstone.
        let is_rival = sibling.stamp == counter.stamp && matches!(sibling.content, Content::Value(_));
        if Some(sibling.dot) == last || is_rival && counter.value == Value::None {
            set(sibling, counter.value, counter.stamp);
            sibling.live_until(counter.expiry);
        }
    });
}

/// Returns what several siblings with runs say together. `None` if there is only one, or a collection was written last.
fn merged(record: &Record, now_ms: u64) -> Option<Counter> {
    let is_collection =
        || record.last_written().is_some_and(|last| matches!(last.content, Content::Elements(_)));
    (record.siblings().len() > 1 && has_runs(record) && !is_collection()).then(|| Counter::of(record, now_ms))
}

/// Whether readers of an `lww` bucket see a string or a number.
pub(crate) fn shows_a_string(record: &Record, now_ms: u64) -> bool {
    match merged(record, now_ms) {
        Some(counter) => counter.value != Value::None,
        None => record.last_written().is_some_and(|last| last.live_value(now_ms).is_some()),
    }
}

/// Returns when the value of a record with runs expires; 0 means never.
pub fn expires_ms(record: &Record) -> Expiry {
    Counter::of(record, 0).expiry
}

/// The stamp of a number that began with an addition: any SET is newer.
const BEGINNING: Stamp = Stamp(1);
/// The name of the metadata entry that has the runs. HTTP allows no such name, and no client is shown it.
const NAME: &[u8] = b"\0runs";
const VERSION: u8 = 1;
/// The fewest bytes that a run can take.
const RUN_BYTES_MIN: usize = 14;
/// How many runs a record keeps once all homes have seen it. A key gets another run when its first home changes, and by
/// the first addition after a SET or DEL.
pub const RUNS_KEPT: usize = 16;
/// With more runs than this, no further coordinator can add to a key until all homes have seen its record.
const RUNS_MAX: usize = 256;
/// Other additions have room for the rest.
const NAMES_MAX: usize = 200;
