//! Decides, from a home's frontier, which records it may remove and which delayed copies it refuses (`docs/protocol/deletes.md`). A *state*
//! is a copy of a record as a node sends it.
//!
//! Let F be a replica's frontier: every home has durably seen every dot below F. A sibling is *dead* if it is a tombstone or a value that
//! expired some time ago. There are three rules:
//!
//! * The replica removes a record that holds only dead siblings, if its whole clock lies below F: [`reclaimable`].
//! * When a record whose whole clock lay below F changes, the replica drops the old dots from its clock: [`strip_clock`].
//! * If an incoming state has a sibling below F that the replica lacks, that sibling was overwritten or removed. The state counts as
//!   *late*, unless its sender's frontier reaches F in every incarnation: see [`admit`], and [`fill`] for reads.
//!
//! F applies to all rows as soon as it is durable, even to rows that the home has not yet checked against it. When a home removes a record,
//! it also forgets which writes were overwritten ([`crate::record::Spent`]). A retry that arrives after that can leave one spurious
//! sibling, but cannot cause data loss.
//!
//! Every function that needs to know what is dead takes `past_ms`: values that expired at or before that time are dead. It is 0 while a
//! node is unsure of the time, and then no value is dead. Homes may have slightly different times, so one may remove a record a moment
//! before the others do. That difference is not repaired.
//!
//! No rule here waits for a certain time after a delete: there is no grace period.

use crate::cache::{self, Outline};
use crate::clock::{Clock, Interval};
use crate::frontier::Frontier;
use crate::id::{Dot, Incarnation};
use crate::record::{Content, Record, Sibling};
use alloc::borrow::Cow;
use alloc::vec::Vec;

/// Computes the frontier from the homes' reports: for each incarnation, the lowest number that any home has reported. If some home has not
/// reported, the frontier covers nothing. The reports include the caller's own, which must be durable like the others.
pub fn stable<'a>(reports: impl IntoIterator<Item = Option<&'a Frontier>>) -> Frontier {
    let mut reports = reports.into_iter();
    let Some(first) = reports.next().flatten() else { return Frontier::none() };
    reports.try_fold(first.clone(), |least, report| Some(least.meet(report?))).unwrap_or_default()
}

/// Returns the maximum of the homes' reports: for each incarnation, the highest number that any home has reported as durable.
pub fn furthest<'a>(reports: impl IntoIterator<Item = Option<&'a Frontier>>) -> Frontier {
    Frontier::from_bases(reports.into_iter().flatten().flat_map(|report| report.bases().iter().copied()))
}

/// Delays the frontier by one anti-entropy exchange. Suppose that at some moment all homes have seen X, and at least one has seen Y. A home
/// adopts X as its frontier only once all homes have also seen Y.
///
/// This keeps a tombstone until every home has the writes that were concurrent with it. In an `lww` bucket the tombstone hides such writes
/// if they are older, and they would become visible if it were reclaimed earlier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settling {
    /// What all homes had seen, and the most that any one had seen, when the current wait began.
    waiting: Option<(Frontier, Frontier)>,
}

impl Settling {
    /// `all` is what all homes have seen now, and `any` the most that any one has seen. Returns an earlier `all` once its wait is over.
    pub fn settle(&mut self, all: Frontier, any: Frontier) -> Option<Frontier> {
        // A write that only one home had seen may be lost with its disk. The wait for it would never end, so a new one begins.
        self.waiting.take_if(|(_, any_then)| !any.is_full() && !any.reaches(any_then));
        match &self.waiting {
            // A full frontier omits incarnations, so `all` might never reach `any_then`. In that case, do not wait.
            Some((_, any_then)) if !any.is_full() && !all.reaches(any_then) => None,
            _ => self.waiting.replace((all, any)).map(|(all_then, _)| all_then),
        }
    }
}

/// Whether a record has nothing for readers: it holds only dead siblings, or none. A record has no siblings if all its writes were
/// overwritten and the overwriting one is not here.
pub fn is_dead(record: &Record, past_ms: u64) -> bool {
    !record.is_empty() && record.siblings().iter().all(|sibling| sibling.is_dead(past_ms))
}

/// Whether a home may remove a record: it holds no live sibling, and all homes have seen its whole causal history. It is not enough that
/// all homes have seen the siblings, because a home may still receive a value that only this record's clock marks as overwritten.
pub fn reclaimable(record: &Record, frontier: &Frontier, past_ms: u64) -> bool {
    if !is_dead(record, past_ms) || frontier.is_none() {
        return false;
    }
    frontier.covers_clock(&record.clock)
}

/// Strips old dots from the clock of a record that a home has changed, if the clock has more than `intervals_max` intervals. `before` is
/// the home's record before the change.
///
/// If all homes have seen the whole history of `before`, no home still has a value that this history overwrote, so the new clock need not
/// cover it. The clock keeps everything above the frontier, and the siblings that the record had before the change, which other homes may
/// still have. Nothing is stripped if the home had no record: it may have reclaimed tombstones that other homes still have.
pub fn strip_clock(after: Record, before: &Record, frontier: &Frontier, intervals_max: usize) -> Record {
    let is_seen = !before.is_empty() && frontier.covers_clock(&before.clock);
    if after.clock.intervals().len() <= intervals_max || frontier.is_none() || !is_seen {
        return after;
    }
    let known = before.siblings().iter().filter(|s| after.clock.covers(s.dot)).chain(after.siblings());
    let clock = Clock::from_intervals(above(&after.clock, frontier).chain(known.map(|s| s.dot.into())));
    after.with_clock(clock)
}

/// Returns what a clock covers beyond the frontier. Some of the intervals may be empty.
fn above<'a>(clock: &'a Clock, frontier: &'a Frontier) -> impl Iterator<Item = Interval> + 'a {
    let new_lo = |interval: &Interval| interval.lo.max(frontier.base(interval.incarnation)).min(interval.hi);
    clock.intervals().iter().map(move |interval| Interval { lo: new_lo(interval), ..*interval })
}

/// Whether this replica has lost data (`docs/protocol/repair.md#refill`). That is the case if a peer's record has events of the replica's
/// current incarnation, `live`, which the replica neither remembers nor can have reclaimed.
pub fn has_lost_data(mine: &Record, theirs: &Record, live: Incarnation, frontier: &Frontier) -> bool {
    let top = theirs.clock.last_of(live).map_or(0, |interval| interval.hi);
    mine.remembers_less_than(theirs, live) && !frontier.covers(Dot::new(live, top))
}

/// What a replica does with a state that arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission<'a> {
    /// The replica joins this part to its own record.
    Join(Cow<'a, Record>),
    /// The replica ignores the state, its clock included: everything in it was overwritten or reclaimed here.
    Stale,
}

/// Decides which part of an incoming state this replica merges: whatever is new or repairs the replica's record, but nothing late.
/// `frontier` is the receiver's frontier, and `sender_frontier` is the sender's.
///
/// Late siblings are left out, and their dots are removed from the incoming clock. If all siblings are late, the whole state is ignored,
/// with one exception: its clock may reveal that a sibling was overwritten, either a local one or one that may still arrive. The replica
/// then merges the state's tombstones, together with that clock. A record that this replica would reclaim at once is ignored too.
///
/// The clock of late *values* is never merged without them. The disk may have silently lost the row of such a value, and then the older
/// value that it overwrote may be the only data left.
pub fn admit<'a>(
    local: &Record,
    incoming: &'a Record,
    frontier: &Frontier,
    sender_frontier: &Frontier,
    past_ms: u64,
) -> Admission<'a> {
    if frontier.is_none() {
        return Admission::Join(Cow::Borrowed(incoming));
    }
    let is_gone = reclaimable(incoming, frontier, past_ms)
        && incoming.siblings().iter().all(|s| local.sibling(s.dot).is_none())
        && !local.siblings().iter().any(|s| incoming.clock.covers(s.dot));
    if is_gone {
        return Admission::Stale;
    }
    let is_trusted = sender_frontier.reaches(frontier);
    let is_late = |dot: Dot| {
        local.sibling(dot).is_none() && !local.clock.covers(dot) && frontier.covers(dot) && !is_trusted
    };
    let stale: Vec<Dot> = incoming.siblings().iter().map(|s| s.dot).filter(|&dot| is_late(dot)).collect();
    if stale.is_empty() {
        Admission::Join(Cow::Borrowed(incoming))
    } else if stale.len() < incoming.siblings().len() {
        Admission::Join(Cow::Owned(without_late(local, incoming, &stale, past_ms)))
    } else {
        let is_news = overwrites(incoming, local.siblings().iter())
            || !local.clock.contains(&Clock::from_intervals(above(&incoming.clock, frontier)));
        let tombstones = if is_news { tombstones_of(incoming, past_ms) } else { None };
        tombstones.map_or(Admission::Stale, Admission::Join)
    }
}

/// Returns the part of a state that is not late; `late` lists the dots of its late siblings.
///
/// The disk may have silently lost the row of a late value, and then the older value that it overwrote may be the only data left. So the
/// returned part does not mark that older value as overwritten, unless a new sibling may have overwritten it too.
fn without_late(local: &Record, incoming: &Record, late: &[Dot], past_ms: u64) -> Record {
    let rest = incoming.without(late);
    let is_late_value = |s: &&Sibling| late.binary_search(&s.dot).is_ok() && !s.is_dead(past_ms);
    let late_values: Vec<&Sibling> = incoming.siblings().iter().filter(is_late_value).collect();
    let has_new = rest.siblings().iter().any(|s| local.sibling(s.dot).is_none());
    let overwritten = incoming.overwritten_by(&late_values);
    let is_spared = |s: &&Sibling| match has_new {
        true => overwritten.iter().any(|p| s.is_attempt_at(p.request, p.checksum)),
        false => !late_values.is_empty(),
    };
    rest.sparing(local.siblings().iter().filter(is_spared))
}

/// Like [`admit`], but for a home that is being refilled. `filling` holds the frontiers of the refill's source homes.
///
/// Each source has every live value below its own frontier. So if another node sends a sibling that lies below a source's frontier and that
/// this home lacks, the sibling is late, unless the sender's frontier reaches as far. The home must refuse the sibling now: if the refill
/// has already passed this key, no later page would remove it.
pub fn admit_while_filling<'a>(
    local: &Record,
    incoming: &'a Record,
    frontier: &Frontier,
    filling: &[Frontier],
    sender_frontier: &Frontier,
    past_ms: u64,
) -> Admission<'a> {
    let mut admitted = match admit(local, incoming, frontier, sender_frontier, past_ms) {
        Admission::Join(admitted) => admitted,
        Admission::Stale => return Admission::Stale,
    };
    for source in filling.iter().filter(|source| !sender_frontier.reaches(source)) {
        let reduced = match admit(local, &admitted, source, sender_frontier, past_ms) {
            Admission::Join(Cow::Borrowed(_)) => None,
            Admission::Join(Cow::Owned(reduced)) => Some(reduced),
            Admission::Stale => return Admission::Stale,
        };
        admitted = reduced.map_or(admitted, Cow::Owned);
    }
    Admission::Join(admitted)
}

/// Whether a state's clock says that one of the `known` siblings was overwritten.
fn overwrites<'k>(state: &Record, mut known: impl Iterator<Item = &'k Sibling>) -> bool {
    known.any(|s| state.sibling(s.dot).is_none() && state.clock.covers(s.dot))
}

/// Returns only the dead siblings of a state whose siblings are all late, or `None` if it has no dead ones. The result carries the state's
/// clock, which stays valid however late the state arrives.
fn tombstones_of(late: &Record, past_ms: u64) -> Option<Cow<'_, Record>> {
    let values: Vec<Dot> = late.siblings().iter().filter(|s| !s.is_dead(past_ms)).map(|s| s.dot).collect();
    match values.len() {
        0 => Some(Cow::Borrowed(late)),
        all if all == late.siblings().len() => None,
        _ => Some(Cow::Owned(late.without(&values))),
    }
}

/// Removes obsolete siblings from the record of a replica that is being refilled, after the replica has pulled everything from one source.
/// Returns `None` if nothing changes.
///
/// If the source lacks a sibling that lies below its frontier, `source`, the sibling was overwritten or reclaimed there. `own` is the
/// frontier that the replica has from earlier sources. If `source` is not ahead of `own`, a missing sibling is kept, because it only shows
/// that one of the sources has lost data.
///
/// Tombstones stay if the record's clock goes beyond the source's frontier, since a record needs a sibling to keep its clock. Otherwise the
/// replica would forget events that only it knows, such as the removal of a retry's duplicate.
pub fn purge(mine: &Record, at_source: &Record, source: &Frontier, own: &Frontier) -> Option<Record> {
    if own.reaches(source) {
        return None;
    }
    let carries_clock = !source.covers_clock(&mine.clock);
    let is_dead = |s: &&Sibling| {
        let stays = carries_clock && s.content == Content::Tombstone;
        source.covers(s.dot) && at_source.sibling(s.dot).is_none() && !stays
    };
    let dead: Vec<Dot> = mine.siblings().iter().filter(is_dead).map(|s| s.dot).collect();
    match dead.len() {
        0 => None,
        all if all == mine.siblings().len() => Some(Record::new()),
        _ => {
            // Keeps the whole clock, so that it still covers the removed siblings: they were overwritten or deleted
            // everywhere.
            let clock = mine.clock.clone();
            let mut rest = mine.without(&dead);
            rest.clock = clock;
            Some(rest)
        }
    }
}

/// One replica's reply to a read, with the frontier that it had *before reading the record*. A later frontier could cover writes that the
/// record does not show yet.
#[derive(Clone, Copy, Debug)]
pub struct Reply<'a> {
    pub record: &'a Record,
    /// The replica's frontier. It covers nothing for fallbacks, and for homes whose copy is not complete.
    pub frontier: &'a Frontier,
}

/// The joined replies to a read; see [`fill`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filled {
    pub record: Record,
    /// Values that one home has and another lacks although its frontier covers them. Either the second home has silently lost the value, or
    /// the first has resurrected a deleted one. The record keeps the value, and the caller must report the conflict.
    pub conflicts: Vec<Dot>,
}

/// Merges the replies to a read, and omits siblings that another home has reclaimed. A sibling counts as reclaimed if one reply lacks it
/// although that reply's frontier covers it, and the reply that has it comes with an older frontier.
pub fn fill(replies: &[Reply<'_>], past_ms: u64) -> Filled {
    // Nearly always, all homes agree.
    if let [first, others @ ..] = replies
        && others.iter().all(|other| other.record == first.record)
        && !replies.iter().any(|reply| reclaimable(first.record, reply.frontier, past_ms))
    {
        let mut record = first.record.clone();
        record.collapse_retries();
        return Filled { record, conflicts: Vec::new() };
    }
    let no_frontiers = replies.iter().all(|reply| reply.frontier.is_none());
    let mut record = Record::new();
    for reply in replies {
        let remaining = if no_frontiers {
            Cow::Borrowed(reply.record)
        } else {
            without_reclaimed(reply, replies, past_ms)
        };
        record = if record.is_empty() { remaining.into_owned() } else { record.join(&remaining) };
    }
    record.collapse_retries();
    let lacking = |dot: Dot| {
        let lacks = |reply: &Reply<'_>| {
            reply.frontier.covers(dot)
                && reply.record.sibling(dot).is_none()
                && !reply.record.clock.covers(dot)
        };
        replies.iter().any(lacks)
    };
    let values = record.siblings().iter().filter(|s| !s.is_dead(past_ms)).map(|s| s.dot);
    let conflicts: Vec<Dot> = values.filter(|&dot| !no_frontiers && lacking(dot)).collect();
    Filled { record, conflicts }
}

fn without_reclaimed<'a>(reply: &Reply<'a>, replies: &[Reply<'_>], past_ms: u64) -> Cow<'a, Record> {
    if replies.iter().any(|other| reclaimable(reply.record, other.frontier, past_ms)) {
        return Cow::Owned(Record::new());
    }
    let dead = reclaimed_dots(reply, replies, past_ms);
    match dead.len() {
        0 => Cow::Borrowed(reply.record),
        all if all == reply.record.siblings().len() => {
            let overwrites_other = |other: &Reply<'_>| {
                // If a sibling is omitted from the other reply too, no tombstone needs to record that it was overwritten.
                let dead = reclaimed_dots(other, replies, past_ms);
                let left = other.record.siblings().iter().filter(|s| dead.binary_search(&s.dot).is_err());
                overwrites(reply.record, left)
            };
            let tombstones = if replies.iter().any(overwrites_other) {
                tombstones_of(reply.record, past_ms)
            } else {
                None
            };
            tombstones.unwrap_or_default()
        }
        _ => Cow::Owned(reply.record.without(&dead)),
    }
}

/// Returns the siblings of `reply` that were reclaimed elsewhere: another reply lacks them, its frontier covers them, and `reply`'s
/// frontier does not reach that one. The values that such a frontier [cuts off](cache::cut_off) count too.
fn reclaimed_dots(reply: &Reply<'_>, replies: &[Reply<'_>], past_ms: u64) -> Vec<Dot> {
    let has_cutoff =
        |other: &&Reply<'_>| cache::has_cutoff(other.frontier) && !reply.frontier.reaches(other.frontier);
    let cut_off_by = |other: &Reply<'_>| {
        cache::cut_off(reply.record, &Outline::from_record(other.record, past_ms), other.frontier)
    };
    let cut_off: Vec<Dot> = replies.iter().filter(has_cutoff).flat_map(cut_off_by).collect();
    let is_dead = |dot: Dot| {
        let is_ahead = |other: &Reply<'_>| !reply.frontier.reaches(other.frontier);
        replies
            .iter()
            .any(|other| other.frontier.covers(dot) && other.record.sibling(dot).is_none() && is_ahead(other))
    };
    reply
        .record
        .siblings()
        .iter()
        .map(|s| s.dot)
        .filter(|&dot| is_dead(dot) || cut_off.contains(&dot))
        .collect()
}

/// Whether a replica needs read repair: compared with the merged replies, it lacks a sibling, or has one that was overwritten. If only the
/// clocks or the remembered request ids differ, it needs no repair, since readers see no difference and homes may differ in these for a
/// long time. A tombstone next to a value counts like any other sibling.
///
/// A repair carries the frontier that its receiver replied with, so the receiver does not refuse the repair as late. This is safe: [`fill`]
/// keeps a sibling that the receiver lacks only if it comes from a replica whose frontier reached the receiver's.
pub fn is_behind(reply: Reply<'_>, filled: &Record) -> bool {
    let unknown = |here: &Record, dot: Dot| here.sibling(dot).is_none() && !here.clock.covers(dot);
    let overwritten = |dot: Dot| filled.sibling(dot).is_none() && filled.clock.covers(dot);
    filled.siblings().iter().any(|s| unknown(reply.record, s.dot))
        || reply.record.siblings().iter().any(|s| overwritten(s.dot))
}

/// Whether the replies to a read include everything that `min` covers, or something that replaced it: each event of `min` lies in a reply's
/// clock or below a replying home's frontier.
pub fn session_holds<'a>(min: &Clock, replies: impl IntoIterator<Item = Reply<'a>>) -> bool {
    let mut known = Clock::new();
    for reply in replies {
        known.join(&reply.record.clock);
        add_frontier(&mut known, reply.frontier);
    }
    known.contains(min)
}

/// Normalizes a record, so that all homes that have reached this frontier must have the same result, whatever each has reclaimed or
/// stripped. The simulator and tests use this to compare homes. The result omits remembered request ids, in which homes may differ.
pub fn canonical(record: &Record, frontier: &Frontier, past_ms: u64) -> Record {
    if reclaimable(record, frontier, past_ms) {
        return Record::new();
    }
    let dots = record.siblings().iter().map(|s| s.dot.into());
    let clock = Clock::from_intervals(above(&record.clock, frontier).chain(dots));
    Record::from_parts(clock, record.siblings().to_vec(), Vec::new()).unwrap_or_default()
}

fn add_frontier(clock: &mut Clock, frontier: &Frontier) {
    let intervals = frontier.bases().iter().map(|&(incarnation, hi)| Interval { incarnation, lo: 0, hi });
    clock.join(&Clock::from_intervals(intervals));
}
