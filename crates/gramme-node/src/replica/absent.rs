//! A home's cache frontiers, up to which it removes the tombstones of caches while another home is absent, and the purge of a home that was
//! absent itself (`docs/protocol/deletes.md#caches`; [`gramme_core::cache`] has the rules).
//!
//! Invariant: a cache frontier is written in the same batch as the removals that it allows, or in an earlier one.

use crate::probe::Probe;
use crate::replica::Replica;
use crate::store::rows::{self, KIND_CACHE_FRONTIERS};
use crate::store::{StoredRecord, disk};
use bytes::Bytes;
use gramme_core::bucket::Evict;
use gramme_core::cache::{self, Absence, CacheFrontier, CacheFrontiers, Outline, Stale};
use gramme_core::reclaim::reclaimable;
use gramme_core::region::rules::Report;
use gramme_core::{Context, Dot, Frontier, Key, NodeId, Record, Sibling, Stamp};
use gramme_storage::EngineError;
use gramme_wire::Reason;
use std::cell::{Cell, Ref};
use std::rc::{Rc, Weak};

#[derive(Default)]
pub(super) struct Caches {
    pub(super) frontiers: CacheFrontiers,
    absence: Absence,
    /// Whether the node needs the space of the tombstones, so that it no longer waits for absent homes.
    is_short: bool,
    purges: Vec<Weak<PurgeGuard>>,
    /// Below this, a purge may have removed values whose frontier this home has not adopted yet.
    pub(super) purged: Frontier,
    /// No value that a flush has removed was written later than this.
    pub(super) flushed_until: Stamp,
}

/// A pull session that purges this home. It ends when the guard is dropped.
pub(crate) struct PurgeGuard {
    pub(crate) frontiers: CacheFrontiers,
    /// Whether a stale value may have arrived from elsewhere, after the session had passed its key. The session then does not count.
    pub(crate) is_void: Cell<bool>,
}

impl Replica {
    pub(crate) fn cache_frontiers(&self) -> Ref<'_, CacheFrontiers> {
        Ref::map(self.caches.borrow(), |caches| &caches.frontiers)
    }

    /// The frontier that applies to the keys of a bucket.
    pub(crate) fn frontier_in(&self, bucket: &str) -> Frontier {
        self.cache_frontiers().joined_with(bucket, &self.frontier(), || self.policy(bucket))
    }

    pub(crate) fn policy(&self, bucket: &str) -> Evict {
        self.with_lru(|lru| lru.policy(bucket)).unwrap_or_default()
    }

    /// Whether a node may have values of this key whose tombstone this home has removed.
    pub(crate) fn suspects(&self, node: NodeId, key: &Key) -> bool {
        let has_purged = |cache: &CacheFrontier| {
            self.members().get(node).is_some_and(|known| known.bases.reaches(&cache.frontier))
        };
        let frontiers = self.cache_frontiers();
        !frontiers.is_empty() && frontiers.get(key.bucket()).is_some_and(|cache| !has_purged(cache))
    }

    pub(crate) fn is_purging(&self) -> bool {
        self.caches.borrow().purges.iter().any(|purge| purge.strong_count() > 0)
    }

    /// Whether a home or a region of this partition was absent when the caches last needed to know.
    pub(crate) fn has_absent(&self) -> bool {
        self.caches.borrow().absence.has_absent()
    }

    /// See [`Absence::update`]. Once this home has begun to leave the absent ones out, it continues even if it is no longer short.
    pub(crate) fn update_absence(&self, own: &Frontier, others: &[Option<Report>], is_short: bool) {
        let was_forgetting = self.allowed().is_some();
        {
            let caches = &mut *self.caches.borrow_mut();
            caches.absence.update(own, others, &caches.frontiers, self.env.time_ms());
            caches.is_short = is_short || !caches.frontiers.is_empty();
        }
        if !was_forgetting && self.allowed().is_some() {
            self.due.request_recheck();
        }
    }

    fn allowed(&self) -> Option<CacheFrontier> {
        let caches = self.caches.borrow();
        caches.absence.allowed().filter(|_| caches.is_short).cloned()
    }

    /// Whether the tombstones of this bucket do not wait for absent homes.
    pub(super) fn is_forgetting(&self, bucket: &str) -> bool {
        self.allowed().is_some() && self.policy(bucket) != Evict::None
    }

    /// Returns whether a record may be removed although not all homes have seen it. If so, advances its bucket's frontier.
    pub(super) fn forget(&self, bucket: &str, record: &Record, past_ms: u64) -> Result<bool, EngineError> {
        let allowed = self.allowed().filter(|_| self.policy(bucket) != Evict::None);
        let mut frontiers = self.cache_frontiers().clone();
        let has_advanced = allowed.is_some_and(|allowed| frontiers.advance(bucket, &allowed));
        if !reclaimable(record, &frontiers.joined_with(bucket, &self.frontier(), || Evict::None), past_ms) {
            return Ok(false);
        }
        if has_advanced {
            self.store_cache_frontiers(frontiers)?;
        }
        Ok(true)
    }

    /// Drops the cache frontiers that the reclaim frontier has overtaken.
    pub(super) fn retire_cache_frontiers(&self) -> Result<(), EngineError> {
        let needed = self.cache_frontiers().beyond(&self.frontier());
        if needed == *self.cache_frontiers() { Ok(()) } else { self.store_cache_frontiers(needed) }
    }

    /// Takes over the frontiers of a home against which this one has purged.
    pub(crate) fn adopt_cache_frontiers(&self, theirs: &CacheFrontiers) -> Result<(), EngineError> {
        let mut frontiers = self.cache_frontiers().clone();
        frontiers.join(theirs);
        self.store_cache_frontiers(frontiers)?;
        self.note_unknown_flush();
        self.due.request_recheck();
        Ok(())
    }

    pub(super) fn store_cache_frontiers(&self, frontiers: CacheFrontiers) -> Result<(), EngineError> {
        self.note_cache_frontiers(&frontiers)?;
        let value = (!frontiers.is_empty()).then(|| rows::encode_cache_frontiers(&frontiers));
        self.store.change_raw([(rows::row(self.partition.0, KIND_CACHE_FRONTIERS, &[]), value)])?;
        self.caches.borrow_mut().frontiers = frontiers;
        Ok(())
    }

    pub(crate) fn begin_purge(&self, frontiers: CacheFrontiers) -> Rc<PurgeGuard> {
        let guard = Rc::new(PurgeGuard { frontiers, is_void: Cell::new(false) });
        let purges = &mut self.caches.borrow_mut().purges;
        purges.retain(|purge| purge.strong_count() > 0);
        purges.push(Rc::downgrade(&guard));
        guard
    }

    /// Whether a new key of this bucket could be stale, so that it must be merged on the general path.
    pub(super) fn may_get_stale(&self, key: &Key) -> bool {
        let caches = self.caches.borrow();
        !caches.frontiers.is_empty() && caches.frontiers.get(key.bucket()).is_some() || self.is_purging()
    }

    /// Voids the purges that merging `incoming` into `local` may undo.
    pub(super) fn guard_purges(
        &self,
        key: &Key,
        incoming: &Record,
        local: &Record,
        sender_frontier: &Frontier,
    ) {
        for purge in self.caches.borrow().purges.iter().filter_map(Weak::upgrade) {
            if purge
                .frontiers
                .get(key.bucket())
                .is_some_and(|source| source.is_undone_by(incoming, local, sender_frontier, self.past_ms()))
            {
                purge.is_void.set(true);
            }
        }
    }

    /// Returns a record without these values. Their eviction takes this home's next dot.
    pub(super) fn without_cut_off(&self, record: &Record, dots: &[Dot]) -> Option<Record> {
        if dots.is_empty() {
            return None;
        }
        let tombstone =
            Sibling::tombstone(self.next_dot(), Stamp::default(), self.env.new_request_id(), self.node);
        self.env.probe(Probe::CacheCutOff);
        Some(cache::evict(record, dots, tombstone))
    }

    /// Removes the values of a key that another home has removed along with their tombstones. `theirs` returns the outline of that home's
    /// record, given this one's.
    pub(crate) async fn purge(
        &self,
        key: &Key,
        theirs: impl FnOnce(&Record) -> Outline,
        cache: &CacheFrontier,
    ) -> Result<(), Reason> {
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let local = self.store.latest(&row).await.map_err(disk)?;
        let frontier = cache.joined_with(&Frontier::none(), self.policy(key.bucket()));
        // A flush, which has no cutoff, has removed the expired values too.
        let past_ms = if cache.cutoff_ms == 0 { 0 } else { self.past_ms() };
        match cache::stale(local.record(), &theirs(local.record()), &frontier, past_ms) {
            Stale::Nothing => return Ok(()),
            stale => {
                self.record_purge(key.bucket(), &cache.frontier).map_err(disk)?;
                self.note_flushed(local.record(), &cache.frontier);
                self.remove_stale(row, &local, stale)?
            }
        }
        let purged = &mut self.caches.borrow_mut().purged;
        *purged = purged.join(&cache.frontier);
        self.env.probe(Probe::CachePurged);
        Ok(())
    }

    /// Removes the stale values from a row. `local` must be its latest state.
    pub(super) fn remove_stale(&self, row: Bytes, local: &StoredRecord, stale: Stale) -> Result<(), Reason> {
        match stale {
            Stale::Nothing => {}
            Stale::Forgotten(rest) if rest.is_empty() => _ = self.remove(row, local, []).map_err(disk)?,
            Stale::Forgotten(rest) => {
                self.append(row, local, Rc::new(StoredRecord::new(&rest)), &rest, []).map_err(disk)?;
            }
            Stale::CutOff(dots) => {
                let rest = self.without_cut_off(local.record(), &dots).expect("there are values to evict");
                self.mint(row, local, rest, Vec::new(), self.next_dot(), Context::blind())?;
            }
        }
        Ok(())
    }
}
