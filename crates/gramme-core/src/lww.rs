//! Completes the new sibling of a write in an `lww` bucket, and decides what it replaces.
//!
//! A key that is or was a counter, a collection or a HyperLogLog carries metadata for merging. Every write updates that metadata, even a
//! plain SET. It also records the key's lifetime.

use crate::bucket::Mode;
use crate::collection::{self, EditError, Edits, Horizon, Retention};
use crate::context::Context;
use crate::counter::{self, Expiry};
use crate::frontier::Frontier;
use crate::hlc::Stamp;
use crate::hyperloglog::siblings as hyperloglog;
use crate::id::{Dot, RequestId};
use crate::lifetime::{self, Aligned, Expired, Lifetime};
use crate::record::{Content, Record, Sibling};
use crate::watch;
use alloc::vec::Vec;

/// What a write does to its key. `Add` and `Edit` apply their expiry if they create the key, or if `sets_ttl` is true.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'e> {
    /// Stores the sibling's value or tombstone.
    Replace,
    /// Like `Replace`, for a delete whose client has seen a collection.
    DeleteCollection,
    /// Changes only the TTL of the value that has the sibling's stamp.
    SetTtl(Expiry),
    /// Stores a HyperLogLog that includes the registers which its client has read.
    AddRegisters,
    /// Adds to a counter: see [`counter::Change::Add`].
    Add {
        by: i64,
        name: Option<RequestId>,
        expiry: Expiry,
        sets_ttl: bool,
    },
    Edit {
        edits: &'e Edits,
        expiry: Expiry,
        sets_ttl: bool,
    },
}

/// A write that is not stored yet.
#[derive(Debug)]
pub struct Write<'w> {
    pub stored: &'w Record,
    pub retention: Retention<'w>,
    /// The time that decides whether the stored value has expired.
    pub now_ms: u64,
    /// A new stamp, even if the sibling keeps an older one.
    pub stamp: Stamp,
    /// The new sibling, with its final dot. It starts with the client's content and TTL.
    pub sibling: Sibling,
    /// What the write replaces at least.
    pub saw: Context,
}

impl Write<'_> {
    /// Returns the completed sibling, and the context of what it replaces.
    pub fn apply(self, operation: Operation<'_>) -> Result<(Sibling, Context), EditError> {
        self.apply_as(operation, None)
    }

    /// Like [`Write::apply`]. A counter or collection records the write under `change_dot`, if there is one, so that two coordinators can
    /// apply it and it still counts once.
    pub fn apply_as(
        mut self,
        operation: Operation<'_>,
        change_dot: Option<Dot>,
    ) -> Result<(Sibling, Context), EditError> {
        let aligned = Aligned::new(self.stored);
        let is_hyperloglog = match (operation, &self.sibling.content) {
            (Operation::SetTtl(_), Content::Value(value)) => hyperloglog::continues(self.stored, value),
            _ => matches!(operation, Operation::AddRegisters),
        };
        let own_dot = change_dot.map(|dot| core::mem::replace(&mut self.sibling.dot, dot));
        let replaces_all = self.update_crdts(&aligned.record, operation)?;
        own_dot.into_iter().for_each(|dot| collection::set_dot(&mut self.sibling, dot));
        if is_hyperloglog {
            // Siblings that the client has not read must stay, because they may hold other register values.
            let sets_ttl = matches!(operation, Operation::SetTtl(_));
            hyperloglog::write(&aligned.record, &self.saw.clock, &mut self.sibling, sets_ttl, self.now_ms);
        } else if replaces_all {
            let all = Context::from_record(self.stored, None);
            self.saw.clock.join(&all.clock);
            self.saw.requests.extend(all.requests);
        }
        watch::inherit_tag(self.stored, &mut self.sibling);
        if let Some(Horizon { frontier, .. }) = self.retention.timed {
            self.store_lifetime(&aligned, operation, frontier);
        }
        Ok((self.sibling, self.saw))
    }

    /// Updates the runs of a counter and the history of a collection. Returns whether the write replaces all siblings.
    fn update_crdts(&mut self, record: &Record, operation: Operation<'_>) -> Result<bool, EditError> {
        let counter_change = match operation {
            Operation::Add { .. } if collection::visible(self.stored, self.now_ms).is_some() => {
                return Err(EditError::WrongKind);
            }
            Operation::Add { by, name, expiry, sets_ttl } => {
                Some(counter::Change::Add { by, first: expiry, expiry: sets_ttl.then_some(expiry), name })
            }
            _ if !counter::has_runs(record) => None,
            Operation::SetTtl(expiry) => Some(counter::Change::Extend(self.sibling.stamp, expiry)),
            _ => Some(counter::Change::Replace),
        };
        let collection_change = match operation {
            Operation::Edit { edits, expiry, sets_ttl } => {
                Some(collection::Change::Edit { edits, first: expiry, expiry: sets_ttl.then_some(expiry) })
            }
            Operation::DeleteCollection => Some(collection::Change::Replace),
            _ if !collection::has_history(record) => None,
            Operation::SetTtl(expiry) => Some(collection::Change::Extend(expiry)),
            _ => Some(collection::Change::Replace),
        };
        let (sibling, mut replaces_all) = (&mut self.sibling, false);
        if let Some(change) = counter_change {
            replaces_all |= counter::write(record, sibling, change, self.retention.runs, self.now_ms)
                .map_err(EditError::NoSum)?;
        }
        if let Some(change) = collection_change {
            replaces_all |= collection::write(record, sibling, change, self.retention, self.now_ms)?;
        }
        Ok(replaces_all)
    }

    fn store_lifetime(&mut self, aligned: &Aligned<'_>, operation: Operation<'_>, frontier: &Frontier) {
        let is_plain = matches!(operation, Operation::Replace)
            && (self.sibling.ttl_ms == 0 || self.sibling.request.is_blind_set());
        if is_plain || self.sibling.content == Content::Tombstone {
            return;
        }
        // The siblings that stay keep their own times.
        let dots = self.stored.siblings().iter().map(|sibling| sibling.dot);
        let unseen: Vec<Dot> = dots.filter(|&dot| !self.saw.clock.covers(dot)).collect();
        let lifetime = match unseen.is_empty() {
            true => self.next_lifetime(aligned, operation, frontier),
            false => self.next_lifetime(&Aligned::new(&self.stored.without(&unseen)), operation, frontier),
        };
        lifetime.iter().for_each(|lifetime| lifetime.store_in(&mut self.sibling));
    }

    /// Returns the times of the new value; `None` if its stamp says it all.
    fn next_lifetime(
        &self,
        replaced: &Aligned<'_>,
        operation: Operation<'_>,
        frontier: &Frontier,
    ) -> Option<Lifetime> {
        let (before, expiry) =
            (unsettled_lifetime(replaced, frontier), self.sibling.expires_ms().unwrap_or(0));
        let exists = || replaced.record.has_visible_value(Mode::Lww, self.now_ms);
        let mut lifetime = match (operation, before) {
            // APPEND and its like rewrite the whole value, but leave its TTL alone.
            (Operation::Replace, before) => {
                Lifetime { expired: None, ..before.filter(|old| old.expiry == expiry)? }
            }
            (Operation::SetTtl(_), before) => before.unwrap_or_else(|| Lifetime::implied_by(&self.sibling)),
            (Operation::Edit { edits, .. }, before) if edits.clears => self.created_after_delete(before),
            (_, Some(before)) if exists() => before,
            (_, Some(before)) if before.has_expired(self.now_ms) => {
                self.created_after_expiry(&replaced.record, before)
            }
            (_, None) if replaced.record.siblings().is_empty() => self.created(),
            (_, before) => self.created_after_delete(before),
        };
        let sets_ttl = match operation {
            Operation::SetTtl(_) => true,
            Operation::Add { sets_ttl, .. } | Operation::Edit { sets_ttl, .. } => sets_ttl,
            Operation::AddRegisters => expiry != lifetime.expiry,
            Operation::Replace | Operation::DeleteCollection => false,
        };
        if sets_ttl {
            lifetime.change_ttl(self.stamp);
        }
        if !matches!(operation, Operation::SetTtl(_)) {
            lifetime.written_ms = lifetime.written_ms.max(lifetime.created_ms).max(self.now_ms);
        }
        lifetime.expired.take_if(|expired| lifetime.created_ms < expired.at_ms);
        Some(lifetime)
    }

    /// Creating a key is no TTL change: the key may exist elsewhere, with a TTL that this node has not heard of.
    fn created(&self) -> Lifetime {
        let ttl_changed = Stamp(u64::from(self.sibling.ttl_ms > 0));
        Lifetime { created_ms: self.now_ms, ttl_changed, ..Lifetime::default() }
    }

    /// A delete has removed the TTL along with the value.
    fn created_after_delete(&self, before: Option<Lifetime>) -> Lifetime {
        let mut lifetime = Lifetime { ttl_changed: before.unwrap_or_default().ttl_changed, ..self.created() };
        lifetime.change_ttl(self.stamp);
        lifetime
    }

    /// The new key yields to every TTL change that would have prevented the expiry.
    fn created_after_expiry(&self, record: &Record, mut before: Lifetime) -> Lifetime {
        let expired = Some(Expired::new(record, &before));
        before.change_ttl(Stamp::default());
        Lifetime { created_ms: self.now_ms.max(before.expiry), expiry: 0, expired, ..before }
    }
}

/// Returns a record's times, without an expiry that all homes have seen. No TTL change can undo that one any more.
fn unsettled_lifetime(aligned: &Aligned<'_>, frontier: &Frontier) -> Option<Lifetime> {
    let mut lifetime = aligned.lifetime()?;
    lifetime.expired.take_if(|expired| expired.stored_by.is_some_and(|dot| frontier.covers(dot)));
    Some(lifetime)
}

/// Whether a sibling includes the write that was [applied as](Write::apply_as) this dot.
pub fn includes(sibling: &Sibling, change_dot: Dot) -> bool {
    last_included(sibling, change_dot.incarnation) >= change_dot.n
}

/// Returns the number of the last change of a series that a sibling includes, or 0. Each change includes the earlier ones.
pub fn last_included(sibling: &Sibling, series: crate::Incarnation) -> u64 {
    counter::last_included(sibling, series).max(collection::last_included(sibling, series)).unwrap_or(0)
}

/// Completes the tombstone that replaces a record's expired values. Unlike a DEL, it yields to a concurrent extension of the TTL.
pub fn tombstone_expired(record: &Record, tombstone: &mut Sibling, frontier: &Frontier) {
    let aligned = Aligned::new(record);
    let is_timed = lifetime::is_stored_in(record)
        && (record.siblings().len() == 1 || lifetime::merged_expiry(record).is_some());
    let (lifetime, record) = (unsettled_lifetime(&aligned, frontier).filter(|_| is_timed), &*aligned.record);
    if counter::has_runs(record) {
        counter::tombstone_expired(record, tombstone, is_timed);
    }
    if collection::has_history(record) {
        collection::tombstone_expired(
            record,
            tombstone,
            is_timed.then_some(Horizon::new(frontier, tombstone.dot)),
        );
    }
    if hyperloglog::has_additions(record) {
        hyperloglog::tombstone_expired(record, tombstone);
    }
    if let Some(lifetime) = lifetime {
        Lifetime { expired: Some(Expired::new(record, &lifetime)), ..lifetime }.store_in(tombstone);
    }
}
