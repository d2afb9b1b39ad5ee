//! An expiry removes elements and increments as a DEL does. But another node may have extended the TTL in time, so the sibling that follows
//! an expired value remembers how to undo the removal.

use super::Lifetime;
use crate::clock::Clock;
use crate::codec::{BadBytes, Reader, Writer, read_clock, write_clock};
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation};
use crate::record::{Record, Sibling};
use crate::{collection, counter};
use bytes::Bytes;

/// An expiry that has taken effect.
#[derive(Clone, Debug)]
pub(crate) struct Expired {
    pub(crate) at_ms: u64,
    /// When the TTL that ran out was set.
    pub(super) ttl_changed: Stamp,
    /// The write that first stored the expiry; `None` until there is one.
    pub(crate) stored_by: Option<Dot>,
    /// Covers the writes whose elements have expired, with one interval per coordinator.
    writes: Clock,
    /// The increments of a counter that were replaced before it expired, as encoded runs.
    replaced_runs: Bytes,
}

impl Expired {
    /// Describes the expiry of a record's value. It includes the earlier expiry that the value still remembers.
    pub(crate) fn new(record: &Record, lifetime: &Lifetime) -> Expired {
        let new = Expired {
            at_ms: lifetime.expiry,
            ttl_changed: lifetime.ttl_changed,
            stored_by: None,
            writes: collection::expiry::live_writes(record),
            replaced_runs: counter::expiry::replaced_runs(record),
        };
        lifetime.expired.iter().cloned().fold(new, Expired::join)
    }

    /// Combines two expiries into one with the later time, which undoes both.
    pub(super) fn join(self, other: Expired) -> Expired {
        let (earlier, later) = if self.at_ms < other.at_ms { (self, other) } else { (other, self) };
        let writes = Clock::hull(earlier.writes.intervals().iter().chain(later.writes.intervals()).copied());
        Expired { writes, replaced_runs: earlier.replaced_runs, ..later }
    }

    /// Makes a sibling forget that it has removed what expired, so that the other siblings bring it back.
    pub(super) fn undo(&self, sibling: &mut Sibling, has_older_value: bool) {
        collection::expiry::forget_writes(sibling, &self.writes);
        counter::expiry::restore_runs(sibling, &self.replaced_runs, has_older_value);
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Expired, BadBytes> {
        let (at_ms, ttl_changed) = (r.varint()?, Stamp(r.varint()?));
        let stored_by = Some(Dot::new(Incarnation(r.u64()?), r.varint()?));
        let (writes, replaced_runs) = (read_clock(r)?, Bytes::copy_from_slice(r.slice()?));
        Ok(Expired { at_ms, ttl_changed, stored_by, writes, replaced_runs })
    }

    /// Appends the expiry as part of the write with this dot.
    pub(super) fn write(&self, w: &mut Writer, dot: Dot) {
        let stored_by = self.stored_by.unwrap_or(dot);
        w.varint(self.at_ms);
        w.varint(self.ttl_changed.0);
        w.u64(stored_by.incarnation.0);
        w.varint(stored_by.n);
        write_clock(w, &self.writes);
        w.slice(&self.replaced_runs);
    }
}
