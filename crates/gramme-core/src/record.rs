//! A record is what a node stores under a key: siblings, and a clock that says what they have replaced.
//! `docs/protocol.md#versions-and-contexts` explains the rules and why they are right; `gramme-core-tests` checks their algebraic laws.
//!
//! Records are dotted version vector sets with interval clocks. Every write has its own dot, and a put drops exactly the siblings that its
//! context covers. [`Record::join`] keeps a sibling if both sides have it, or if the other side's clock does not cover its dot.
//!
//! Invariant: siblings ascend by dot, each dot at most once, and every sibling's dot lies inside the clock.
//!
//! Nodes send whole records, never deltas, so that a record that holds a dot also holds that dot's causal history. Only the elements of a
//! large collection travel separately, and a node has them all before it stores or returns the record.

mod sibling;
mod spent;
mod spent_list;

use crate::clock::Clock;
use crate::collection::{Elements, elements_of};
use crate::context::Context;
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation, RequestId};
use crate::seen::Seen;
use crate::{collection, counter, hyperloglog, lifetime};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
pub use sibling::{Content, Sibling, checksum};
use smallvec::SmallVec;
use spent::{bound_spent, sort_key};
pub use spent_list::SpentList;

/// An overwritten write that the record still remembers. This lets a home recognise a late retry of the write, and drop it instead of
/// storing it as a new sibling (`docs/protocol.md#retries`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spent {
    /// The overwritten write's request id.
    pub request: RequestId,
    pub checksum: u64,
    /// The stamp of the write that overwrote it. Records forget entries that are older than [`SPENT_MS_MAX`](crate::limits::SPENT_MS_MAX). In a
    /// context, where nothing has overwritten the write yet, this is the write's own stamp.
    pub stamp: Stamp,
    /// A sequence number that grows with every overwrite of the key; 0 in a context. It shows which writes were overwritten last, even if
    /// the coordinators' system clocks disagree. The overwriting coordinator chooses a number above all those in its record. The number is
    /// also at least the span of the new record's clock, which accounts for writes that the client has read but the coordinator lacks.
    pub sequence: u64,
    /// Whether the client that overwrote the write had read it. A put without a context in an `lww` bucket overwrites
    /// what its coordinator finds, which the client has not read.
    pub was_read: bool,
}

/// The state of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The dots of everything in the record's past, its own siblings included.
    pub clock: Clock,
    siblings: Vec<Sibling>,
    spent: SpentList,
}

impl Record {
    /// Returns the record of a key that was never written.
    pub const fn new() -> Record {
        Record { clock: Clock::new(), siblings: Vec::new(), spent: SpentList::new() }
    }

    /// Returns a record made of these parts, or `None` if they break the invariant.
    pub fn from_parts(clock: Clock, siblings: Vec<Sibling>, spent: Vec<Spent>) -> Option<Record> {
        Record::from_read(clock, siblings, SpentList::from_entries(spent))
    }

    /// Returns a record with this sibling and no history.
    pub fn with_only(sibling: Sibling) -> Record {
        let mut clock = Clock::new();
        clock.add_dot(sibling.dot);
        Record { clock, siblings: alloc::vec![sibling], spent: SpentList::new() }
    }

    /// Like [`Record::from_parts`], but for parts from a disk or a peer.
    pub(crate) fn from_read(clock: Clock, siblings: Vec<Sibling>, spent: SpentList) -> Option<Record> {
        let ascending = siblings.windows(2).all(|pair| pair[0].dot < pair[1].dot);
        let inside = siblings.iter().all(|s| clock.covers(s.dot));
        (ascending && inside).then_some(Record { clock, siblings, spent })
    }

    /// Returns the siblings in ascending order of dot.
    pub fn siblings(&self) -> &[Sibling] {
        &self.siblings
    }

    /// Returns the overwritten writes that the record still remembers.
    pub fn spent(&self) -> &SpentList {
        &self.spent
    }

    /// Whether the record has neither siblings nor a history.
    pub fn is_empty(&self) -> bool {
        self.siblings.is_empty() && self.clock.is_empty()
    }

    pub fn sibling(&self, dot: Dot) -> Option<&Sibling> {
        self.siblings.binary_search_by_key(&dot, |s| s.dot).ok().map(|at| &self.siblings[at])
    }

    /// Returns the sibling with this request id, if the record still has one.
    pub fn sibling_of(&self, request: RequestId) -> Option<&Sibling> {
        self.siblings.iter().rev().find(|s| s.request == request)
    }

    /// Returns how many bytes the contents and metadata of all siblings have.
    pub fn content_bytes(&self) -> usize {
        self.siblings.iter().map(|s| s.content.bytes() + meta_bytes(&s.meta)).sum()
    }

    /// Like [`Record::content_bytes`], without the metadata for merging, which is bounded, and which even a removal can enlarge.
    pub fn client_bytes(&self) -> usize {
        self.siblings.iter().map(|s| s.content.bytes() + meta_bytes(s.client_meta())).sum()
    }

    /// Returns the record that a coordinator stores for a write: it drops the siblings that the context covers, and adds the new one.
    /// `sibling.dot` must have the next number of the coordinator's own counter. If a sibling already has this dot, the process stops,
    /// since one of the two writes would be lost.
    ///
    /// The rules: `docs/protocol.md#versions-and-contexts`, and the paper, 4.4.
    pub fn put(&self, context: &Context, sibling: Sibling) -> Record {
        self.put_inner(context, sibling, true)
    }

    /// Like [`Record::put`], but for a write whose client has read nothing: the write overwrites what its coordinator
    /// has found.
    pub fn put_without_read(&self, local: &Context, sibling: Sibling) -> Record {
        self.put_inner(local, sibling, false)
    }

    fn put_inner(&self, context: &Context, sibling: Sibling, was_read: bool) -> Record {
        let Dot { incarnation, n } = sibling.dot;
        let (dropped, mut siblings): (Vec<Sibling>, Vec<Sibling>) =
            self.siblings.iter().cloned().partition(|s| context.clock.covers(s.dot));
        let mut clock = self.clock.clone();
        clock.join(&context.clock);
        clock.add(incarnation, self.clock.start_of_write(sibling.dot), n);
        // Leaves out entries with the request id and content of the new write: they are earlier attempts at it, and a
        // write does not overwrite itself.
        let overwritten = dropped.iter().map(Sibling::spent).chain(context.requests.iter().copied());
        let others = overwritten.filter(|s| (s.request, s.checksum) != (sibling.request, sibling.checksum));
        let others = others.filter(|s| !sibling.forgets(s.request, s.stamp));
        // A coordinator without the key's record knows no sequence numbers. It uses the span of the clock instead, since the clock includes
        // the client's context.
        let last = self.spent.iter().map(|s| s.sequence).max().unwrap_or(0);
        let sequence = last.saturating_add(1).max(clock.span());
        let mut new: Vec<Spent> =
            others.map(|s| Spent { stamp: sibling.stamp, sequence, was_read, ..s }).collect();
        new.sort_unstable_by_key(sort_key);
        // Most of the dropped siblings also appear in the context's requests.
        new.dedup();
        let at = siblings.partition_point(|s| s.dot < sibling.dot);
        let spent = self.spent.with(&new, sibling.stamp);
        siblings.insert(at, sibling);
        let record = Record { clock, siblings, spent };
        record.assert_invariant();
        record
    }

    /// Returns the merged record of two replicas. Joining is commutative, associative and idempotent.
    pub fn join(&self, other: &Record) -> Record {
        if self == other {
            return self.clone();
        }
        let mut siblings = Vec::with_capacity(self.siblings.len().max(other.siblings.len()));
        let kept_by = |s: &Sibling, elsewhere: &Record| {
            elsewhere.sibling(s.dot).is_some() || !elsewhere.clock.covers(s.dot)
        };
        siblings.extend(self.siblings.iter().filter(|s| kept_by(s, other)).cloned());
        siblings.extend(other.siblings.iter().filter(|s| !self.clock.covers(s.dot)).cloned());
        siblings.sort_unstable_by_key(|s| s.dot);
        let mut clock = self.clock.clone();
        clock.join(&other.clock);
        let record = Record { clock, siblings, spent: self.spent.join(&other.spent) };
        record.assert_invariant();
        record
    }

    /// Removes the duplicates that retries leave. Of siblings with the same request id and content, only the one with the greatest dot is
    /// kept. A sibling is also removed if another attempt at the same write was overwritten. The clock keeps all dots. [`Record::join`]
    /// does not do this, because one replica may have forgotten the request id by which the other recognises a duplicate; replicas still
    /// converge.
    ///
    /// Blind writes need more care. In an `lww` bucket, a put without a context overwrites whatever its coordinator finds, although its
    /// client has not read that. If two such writes are each tried at two coordinators, each may have overwritten the other, and dropping
    /// both would lose an acknowledged write. So if write A blindly overwrote write B:
    ///
    /// - B is removed only while the record still has A, and A is not known to be overwritten itself.
    /// - A stays as long as the record has no sibling of B.
    ///
    /// Writes whose clients had read what they overwrote cannot overwrite each other: each began after the write that its client had read.
    ///
    /// Returns `true` if a sibling was removed. A replica that stores the result gives the removal its own dot ([`Record::with_event`]).
    /// Otherwise a replica that has forgotten the request id would keep the duplicate forever.
    ///
    /// The siblings of a counter, a collection or a HyperLogLog are kept, since each may have changes that the others lack.
    pub fn collapse_retries(&mut self) -> bool {
        if self.siblings.len() < 2 || self.is_crdt() {
            return false;
        }
        // Siblings ascend by dot, so for each write the map ends up with the attempt that has the greatest dot.
        let greatest: BTreeMap<_, &Sibling> =
            self.siblings.iter().map(|s| ((s.request, s.checksum), s)).collect();
        let spent: Vec<Spent> = self.spent.iter().collect();
        let overwrite_of = |s: &Sibling| {
            let by = spent.iter().filter(|p| s.is_attempt_at(p.request, p.checksum));
            by.max_by_key(|p| (p.was_read, p.stamp))
        };
        let all: Vec<(&Sibling, Option<&Spent>)> = greatest.values().map(|s| (*s, overwrite_of(s))).collect();
        let is_present = |stamp| all.iter().any(|(s, overwrite)| overwrite.is_none() && s.stamp == stamp);
        let replaced = |s: &Sibling| {
            let is_gone = |p: &Spent| !greatest.contains_key(&(p.request, p.checksum));
            spent.iter().any(|p| !p.was_read && p.stamp == s.stamp && is_gone(p))
        };
        let stays = |s: &Sibling, overwrite: Option<&Spent>| {
            overwrite.is_none_or(|by| !by.was_read && !is_present(by.stamp)) || replaced(s)
        };
        let mut kept: Vec<Dot> =
            all.iter().filter(|(s, overwrite)| stays(s, *overwrite)).map(|(s, _)| s.dot).collect();
        if kept.is_empty() {
            let last = all.iter().max_by_key(|(s, overwrite)| (overwrite.map(|by| by.stamp), s.stamp, s.dot));
            kept.extend(last.map(|(s, _)| s.dot));
        }
        kept.sort_unstable();
        let before = self.siblings.len();
        self.siblings.retain(|s| kept.binary_search(&s.dot).is_ok());
        self.siblings.len() < before
    }

    /// Whether the record is a CRDT, whose siblings readers merge into one value.
    pub fn is_crdt(&self) -> bool {
        counter::has_runs(self)
            || collection::has_history(self)
            || hyperloglog::siblings::expires_ms(self).is_some()
    }

    /// Adds the dot of an event that left no sibling, such as the removal of a retry's second copy. Pull sessions and
    /// frontiers treat this dot like that of a write, so the other homes learn of the event.
    #[must_use]
    pub fn with_event(mut self, dot: Dot) -> Record {
        self.clock.add_dot(dot);
        self
    }

    /// Whether joining `other` would change this record.
    pub fn lacks(&self, other: &Record) -> bool {
        !self.clock.contains(&other.clock)
            || self.siblings.iter().any(|s| other.sibling(s.dot).is_none() && other.clock.covers(s.dot))
            || (self.spent != other.spent && self.spent.join(&other.spent) != self.spent)
    }

    /// Whether this record has a sibling or an event that is missing from a replica's seen clock, `seen`.
    ///
    /// Checking siblings is not enough: a replica may overwrite a write that it never merged, because a client's context covers that write.
    /// The replica then does not know the write's request id, and would keep a duplicate left by a retry. But it is enough to check the
    /// last event of each clock interval: that event belongs to this key, and its record includes the effects of the same incarnation's
    /// earlier events.
    pub fn is_new_to(&self, seen: &Seen) -> bool {
        let mut last =
            self.clock.intervals().iter().map(|interval| Dot::new(interval.incarnation, interval.hi));
        last.any(|dot| !seen.has(dot)) || self.siblings.iter().any(|s| !seen.has(s.dot))
    }

    /// Whether `other`, a peer's record of the key, has a later event of this node's current incarnation, `live`, than this record does.
    /// Only this node creates events of `live`, and it stores each of them. So if a peer knows a later one, this node has lost data, and
    /// needs a new incarnation before its next put.
    pub fn remembers_less_than(&self, other: &Record, live: Incarnation) -> bool {
        self.clock.is_behind_on(live, &other.clock)
    }

    /// Returns what a tombstone needs to replace the values that have expired by now: a context that covers exactly
    /// these values, and the latest of their stamps. With that stamp the tombstone wins and loses the same
    /// comparisons as the values did, so readers see no difference. Returns `None` if nothing has expired.
    pub fn expired(&self, now_ms: u64) -> Option<(Context, Stamp)> {
        let is_value = |s: &&Sibling| s.content != Content::Tombstone;
        let is_one_value = self.is_crdt() || lifetime::merged_expiry(self).is_some();
        if is_one_value && self.expires_ms().is_none_or(|at| at > now_ms) {
            return None;
        }
        let has_expired = |s: &&Sibling| is_one_value || s.expired(now_ms);
        let expired: Vec<&Sibling> = self.siblings.iter().filter(is_value).filter(has_expired).collect();
        let stamp = expired.iter().map(|s| s.stamp).max()?;
        let mut context = Context::blind();
        expired.iter().for_each(|s| context.clock.add_dot(s.dot));
        context.requests = expired.iter().map(|s| s.spent()).collect();
        bound_spent(&mut context.requests);
        Some((context, stamp))
    }

    /// Returns when the record's first value expires, in milliseconds since 1970, if any does. The siblings of a counter, a collection or a
    /// HyperLogLog count as one value, and so do strings with concurrent TTL changes.
    pub fn expires_ms(&self) -> Option<u64> {
        if let Some(at) = lifetime::merged_expiry(self) {
            return Some(at).filter(|&at| at > 0 && self.values(0).next().is_some());
        }
        if let Some(at) = hyperloglog::siblings::expires_ms(self) {
            return Some(at).filter(|&at| at > 0);
        }
        if collection::has_history(self) {
            return Some(collection::expires_ms(self)).filter(|&at| at > 0);
        }
        if counter::has_runs(self) {
            return Some(counter::expires_ms(self)).filter(|&at| at > 0);
        }
        let is_value = |s: &&Sibling| s.content != Content::Tombstone;
        self.siblings.iter().filter(is_value).filter_map(Sibling::expires_ms).min()
    }

    /// Replaces each sibling that fails its checksum with the intact sibling of the same dot in `other`, if there is one. Returns whether
    /// any was replaced. Two writes never share a dot, so the intact sibling holds what was written.
    pub fn heal(&mut self, other: &Record) -> bool {
        let mut healed = false;
        for mine in &mut self.siblings {
            let Some(theirs) = other.sibling(mine.dot) else { continue };
            if !mine.verifies() && theirs.verifies() {
                *mine = theirs.clone();
                healed = true;
            }
        }
        healed
    }

    /// Returns the siblings that readers see as values at this time. A concurrent tombstone does not hide a value.
    pub fn values(&self, now_ms: u64) -> impl Iterator<Item = &Sibling> {
        self.siblings.iter().filter(move |s| s.is_live(now_ms))
    }

    /// Returns the last written of the concurrent siblings, tombstones included; `None` if there are no siblings.
    ///
    /// If a value and a tombstone have the same stamp, the value wins. The tombstone that replaces an expired value inherits that value's
    /// stamp. So does the write that extends the value's TTL, and the extended value must win.
    pub fn last_written(&self) -> Option<&Sibling> {
        self.siblings.iter().max_by_key(|s| (s.stamp, s.content != Content::Tombstone, s.dot))
    }

    /// Returns when a client last changed the key, in milliseconds since 1970; 0 for a counter that was only incremented, and has no lifetime.
    pub fn changed_ms(&self) -> u64 {
        self.siblings.iter().map(lifetime::changed_ms).max().unwrap_or(0)
    }

    /// Returns the writes whose siblings a reader of this record sees; only the newest, if not all fit into a context.
    pub fn requests_seen(&self) -> Vec<Spent> {
        let mut seen: Vec<Spent> = self.siblings.iter().map(Sibling::spent).collect();
        bound_spent(&mut seen);
        seen
    }

    /// Returns a tag that changes when the siblings do, and only then: the hash of their dots.
    pub fn tag(&self) -> u64 {
        tag_of(self.siblings.iter().map(|s| s.dot))
    }

    /// Returns the record without the siblings that have these dots, and without the dots in its clock. The dots must
    /// ascend.
    pub fn without(&self, dots: &[Dot]) -> Record {
        let mut rest = self.clone();
        rest.siblings.retain(|s| dots.binary_search(&s.dot).is_err());
        rest.clock.subtract(dots);
        rest.assert_invariant();
        rest
    }

    /// Returns what the record remembers of the writes that these siblings have overwritten.
    pub(crate) fn overwritten_by(&self, siblings: &[&Sibling]) -> Vec<Spent> {
        self.spent.iter().filter(|p| siblings.iter().any(|by| by.stamp == p.stamp)).collect()
    }

    /// Returns the record without any evidence that `siblings` were overwritten. They belong to another record, and must ascend by dot.
    pub(crate) fn sparing<'s>(&self, siblings: impl Iterator<Item = &'s Sibling>) -> Record {
        let spared: Vec<&Sibling> = siblings.filter(|s| self.sibling(s.dot).is_none()).collect();
        let mut rest = self.clone();
        rest.clock.subtract(&spared.iter().map(|s| s.dot).collect::<Vec<Dot>>());
        let is_spared = |p: &Spent| spared.iter().any(|s| s.is_attempt_at(p.request, p.checksum));
        Record {
            spent: SpentList::from_entries(self.spent.iter().filter(|p| !is_spared(p)).collect()),
            ..rest
        }
    }

    /// Returns the record with another clock, which must cover all siblings. The clock may omit only dots that no home needs any more; see
    /// [`crate::reclaim::strip_clock`].
    pub(crate) fn with_clock(mut self, clock: Clock) -> Record {
        self.clock = clock;
        self.assert_invariant();
        self
    }

    /// Returns the large collections among the siblings, or their summaries. Homes store their elements in rows of their own.
    pub fn large_collections(&self) -> impl Iterator<Item = &Arc<Elements>> {
        self.siblings.iter().filter_map(elements_of).filter(|elements| elements.is_large())
    }

    /// Returns the dots and summaries of the siblings that hold a summary instead of their elements.
    pub fn summaries(&self) -> impl Iterator<Item = (Dot, &Arc<Elements>)> {
        let all = self.siblings.iter().filter_map(|sibling| Some((sibling.dot, elements_of(sibling)?)));
        all.filter(|(_, elements)| elements.is_summary())
    }

    /// Returns the record with a summary in place of each large collection.
    #[must_use]
    pub fn summarized(&self) -> Record {
        let mut record = self.clone();
        record.replace_elements(|elements| elements.is_large().then(|| Arc::new(elements.summary())));
        record
    }

    /// Replaces summaries with the elements that `find` has for them.
    pub fn complete(&mut self, mut find: impl FnMut(&Elements) -> Option<Arc<Elements>>) {
        self.replace_elements(|summary| {
            summary.is_summary().then(|| find(summary)).flatten().filter(|found| **found == *summary)
        });
    }

    fn replace_elements(&mut self, mut replace: impl FnMut(&Elements) -> Option<Arc<Elements>>) {
        for sibling in &mut self.siblings {
            if let Some(other) = elements_of(sibling).and_then(|elements| replace(elements)) {
                sibling.content = Content::Elements(other);
            }
        }
    }

    /// Returns the record with every value emptied: enough to decide which keys are live, small enough to list. Never
    /// store it: its checksums no longer match.
    pub fn without_values(&self) -> Record {
        let mut bare = self.clone();
        for s in &mut bare.siblings {
            match &mut s.content {
                Content::Value(value) => *value = Bytes::new(),
                Content::Elements(elements) => *elements = Arc::new(Elements::placeholder(elements.kind())),
                Content::Tombstone => {}
            }
        }
        bare
    }

    /// Modifies the siblings in place. Their dots must not change.
    pub(crate) fn amend(&mut self, change: impl FnMut(&mut Sibling)) {
        self.siblings.iter_mut().for_each(change);
    }

    fn assert_invariant(&self) {
        assert!(
            self.siblings.iter().all(|s| self.clock.covers(s.dot)),
            "every sibling's dot must lie inside its record's clock"
        );
        assert!(
            self.siblings.windows(2).all(|pair| pair[0].dot < pair[1].dot),
            "no two siblings bear one dot: a coordinator's counter went back"
        );
    }
}

fn meta_bytes<'m>(entries: impl IntoIterator<Item = &'m (Bytes, Bytes)>) -> usize {
    entries.into_iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// Returns the tag of a record whose siblings have these dots, in ascending order; see [`Record::tag`].
pub fn tag_of(dots: impl IntoIterator<Item = Dot>) -> u64 {
    let mut bytes = SmallVec::<u8, 32>::new();
    for dot in dots {
        bytes.extend_from_slice_copy(&dot.incarnation.0.to_be_bytes());
        bytes.extend_from_slice_copy(&dot.n.to_be_bytes());
    }
    xxhash_rust::xxh3::xxh3_64(&bytes)
}
