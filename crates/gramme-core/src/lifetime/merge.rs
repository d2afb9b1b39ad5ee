//! Decides the TTL of concurrent siblings, and which of them had expired before another was written. The result depends only on the
//! siblings, not on the time of reading.

use super::{Expired, Lifetime, NAME, is_stored_in, remove_from};
use crate::counter::{self, Expiry};
use crate::hlc::Stamp;
use crate::record::{Content, Record, Sibling};
use crate::{collection, hyperloglog};
use alloc::borrow::Cow;
use alloc::vec::Vec;

/// A record whose siblings agree on the TTL, so that each type can merge them without regard to time. Siblings that had expired before
/// another was written have become tombstones. The dots are unchanged, so the record must not be stored.
pub(crate) struct Aligned<'r> {
    pub(crate) record: Cow<'r, Record>,
    /// `None` if the record is as it was.
    merged: Option<Lifetime>,
}

impl<'r> Aligned<'r> {
    pub(crate) fn new(record: &'r Record) -> Aligned<'r> {
        let Some(timeline) = Timeline::if_needed(record) else {
            return Aligned { record: Cow::Borrowed(record), merged: None };
        };
        let (mut aligned, merged) = (record.clone(), timeline.merged());
        aligned.amend(|sibling| {
            timeline.apply_expiries(sibling);
            match merged.as_ref().filter(|_| sibling.content != Content::Tombstone) {
                Some(merged) => {
                    sibling.set_expiry(merged.expiry);
                    merged.store_in(sibling);
                }
                None => remove_from(sibling),
            }
        });
        Aligned { record: Cow::Owned(aligned), merged }
    }

    /// Returns the times of the merged value; `None` if the record holds nothing but deletes.
    pub(crate) fn lifetime(&self) -> Option<Lifetime> {
        match self.record.siblings() {
            _ if self.merged.is_some() => self.merged.clone(),
            [only] => Lifetime::from_sibling(only),
            _ => Timeline::new(&self.record).merged(),
        }
    }
}

/// Returns when all siblings of a record expire together; `None` if they need no alignment.
pub(crate) fn merged_expiry(record: &Record) -> Option<Expiry> {
    Some(Timeline::if_needed(record)?.last_change()?.1.expiry)
}

/// A TTL as a client has set it. Later ones are greater, and of two simultaneous ones, the longer.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Ttl {
    changed: Stamp,
    /// `u64::MAX` means never.
    ends_ms: u64,
}

impl Lifetime {
    fn ttl(&self) -> Ttl {
        Ttl { changed: self.ttl_changed, ends_ms: if self.expiry == 0 { u64::MAX } else { self.expiry } }
    }
}

impl Expired {
    fn ttl(&self) -> Ttl {
        Ttl { changed: self.ttl_changed, ends_ms: self.at_ms }
    }
}

type Part<'r> = (&'r Sibling, Lifetime);

struct Timeline<'r> {
    parts: Vec<Part<'r>>,
    written_ms: u64,
    /// The last TTL that ran out before the last write. The key began anew there.
    cutoff: Ttl,
}

impl<'r> Timeline<'r> {
    fn new(record: &'r Record) -> Timeline<'r> {
        let part = |sibling| Some((sibling, Lifetime::from_sibling(sibling)?));
        let parts: Vec<Part<'r>> = record.siblings().iter().filter_map(part).collect();
        let written_ms = parts.iter().map(|(_, lifetime)| lifetime.written_ms).max().unwrap_or(0);
        let mut timeline = Timeline { parts, written_ms, cutoff: Ttl::default() };
        while let Some(cutoff) = timeline.next_cutoff() {
            timeline.cutoff = cutoff;
        }
        timeline
    }

    /// Records in older formats keep their older rules, on which all releases agree. Strings stay as they are if a plain write came last: it
    /// hides the others anyway, unless the bucket has been switched to `siblings`, where each value has its own TTL.
    fn if_needed(record: &'r Record) -> Option<Timeline<'r>> {
        if record.siblings().len() < 2 || !is_stored_in(record) {
            return None;
        }
        let timeline = Timeline::new(record);
        let (sibling, lifetime) = timeline.last_change()?;
        let is_plain = sibling.meta(NAME).is_none() && lifetime.written_ms == timeline.written_ms;
        let merges = counter::has_runs(record)
            || collection::has_history(record)
            || hyperloglog::siblings::has_additions(record);
        (merges || !is_plain).then_some(timeline)
    }

    fn next_cutoff(&self) -> Option<Ttl> {
        let ttls =
            |(_, lifetime): &Part<'r>| [Some(lifetime.ttl()), lifetime.expired.as_ref().map(Expired::ttl)];
        let has_run_out = |ttl: &Ttl| self.cutoff.ends_ms < ttl.ends_ms && ttl.ends_ms <= self.written_ms;
        let candidates = self.survivors().flat_map(ttls).flatten().filter(has_run_out);
        candidates.filter(|&ttl| !self.is_superseded(ttl)).min_by_key(|ttl| ttl.ends_ms)
    }

    fn survives(&self, lifetime: &Lifetime) -> bool {
        lifetime.written_ms >= self.cutoff.ends_ms
    }

    fn survivors(&self) -> impl Iterator<Item = &Part<'r>> {
        self.parts.iter().filter(|(_, lifetime)| self.survives(lifetime))
    }

    /// Whether a later change has replaced this TTL. The TTL of a key that was created after the expiry does not.
    fn is_superseded(&self, ttl: Ttl) -> bool {
        let supersedes = |other: &Lifetime| other.ttl() > ttl && other.created_ms < ttl.ends_ms;
        self.cutoff.ends_ms < ttl.ends_ms && self.survivors().any(|(_, other)| supersedes(other))
    }

    fn last_change(&self) -> Option<&Part<'r>> {
        self.survivors().max_by_key(|(_, lifetime)| lifetime.ttl())
    }

    fn merged(&self) -> Option<Lifetime> {
        let &(_, Lifetime { ttl_changed, expiry, .. }) = self.last_change()?;
        let created_ms =
            self.survivors().map(|(_, lifetime)| lifetime.created_ms).min()?.max(self.cutoff.ends_ms);
        let expired = self.parts.iter().filter_map(|part| self.expiry_in_effect(part)).reduce(Expired::join);
        Some(Lifetime { created_ms, written_ms: self.written_ms, ttl_changed, expiry, expired })
    }

    fn expiry_in_effect(&self, (sibling, lifetime): &Part<'r>) -> Option<Expired> {
        if self.survives(lifetime) {
            return lifetime.expired.clone().filter(|expired| !self.is_superseded(expired.ttl()));
        }
        let Ttl { changed: ttl_changed, ends_ms: expiry } = self.cutoff;
        let record = Record::with_only(Sibling::clone(sibling));
        Some(Expired::new(&record, &Lifetime { ttl_changed, expiry, ..lifetime.clone() }))
    }

    /// Removes from a sibling what has expired at the cutoff, and undoes an expiry whose TTL was superseded.
    fn apply_expiries(&self, sibling: &mut Sibling) {
        let Some((_, lifetime)) = self.parts.iter().find(|(part, _)| part.dot == sibling.dot) else { return };
        if !self.survives(lifetime) {
            collection::expiry::remove_elements(sibling);
            counter::expiry::replace_runs(sibling);
            sibling.set_content(Content::Tombstone);
            return sibling.set_expiry(0);
        }
        if lifetime.created_ms.max(sibling.stamp.ms()) < self.cutoff.ends_ms {
            counter::expiry::remove_base(sibling);
        }
        if let Some(expired) = lifetime.expired.as_ref().filter(|expired| self.is_superseded(expired.ttl())) {
            let has_older_value = self.survivors().any(|(other, lifetime)| {
                matches!(other.content, Content::Value(_)) && lifetime.created_ms < expired.at_ms
            });
            expired.undo(sibling, has_older_value);
        }
    }
}
