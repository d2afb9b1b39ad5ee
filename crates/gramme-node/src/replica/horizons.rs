//! Keeps the tombstones of buckets with a change feed for a while, and remembers which ones are gone (`docs/feed-design.md#deletes`).
//!
//! Invariant: a horizon is written in the same batch as the removal that it records, or in an earlier one.

use crate::replica::Replica;
use crate::store::rows::{self, KIND_HORIZONS};
use gramme_core::cache::CacheFrontiers;
use gramme_core::feed::{self, Horizons};
use gramme_core::{Frontier, Key, Record};
use gramme_storage::EngineError;
use std::collections::BTreeMap;
use std::rc::Rc;

/// For each bucket with a feed, the seconds for which it keeps tombstones.
pub(crate) type Retentions = Rc<BTreeMap<String, u32>>;

#[derive(Default)]
pub(super) struct Feeds {
    pub(super) horizons: Horizons,
    retentions: Retentions,
}

impl Replica {
    /// Returns the deletes of a bucket whose tombstones this home may lack. Without a record of them, that is all below its frontier.
    pub(crate) fn horizon(&self, bucket: &str) -> Frontier {
        let known = self.feeds.borrow().horizons.0.get(bucket).cloned();
        known.unwrap_or_else(|| {
            let flushed = self.cache_frontiers().get(bucket).map(|cache| cache.frontier.clone());
            self.frontier().join(&flushed.unwrap_or_default())
        })
    }

    /// Begins or ends the horizons of buckets whose feed has been switched on or off. A home that is being filled has none, since it gets
    /// no tombstone that the others have removed.
    pub(crate) fn follow_feeds(&self, retentions: &Retentions, is_complete: bool) -> Result<(), EngineError> {
        self.feeds.borrow_mut().retentions = retentions.clone();
        if !is_complete || self.feeds.borrow().horizons.0.keys().eq(retentions.keys()) {
            return Ok(());
        }
        let wanted = retentions.keys().map(|bucket| (bucket.clone(), self.horizon(bucket))).collect();
        self.change_horizons(|horizons| {
            horizons.0 = wanted;
            true
        })
    }

    pub(super) fn has_feed(&self, bucket: &str) -> bool {
        self.feeds.borrow().retentions.contains_key(bucket)
    }

    /// Returns until when a feed keeps a record that has only tombstones, in seconds since 1970. It keeps none at the cost of writes.
    pub(super) fn retained_until_s(&self, key: &Key, record: &Record) -> Option<u32> {
        let retention_s = *self.feeds.borrow().retentions.get(key.bucket())?;
        let until_s = u32::try_from(
            feed::deleted_ms(record, self.env.time_ms()).div_ceil(1000) + u64::from(retention_s),
        )
        .unwrap_or(u32::MAX);
        (u64::from(until_s) * 1000 > self.env.time_ms() && !self.store.is_short_of_room()).then_some(until_s)
    }

    /// Called before a dead record is removed.
    pub(super) fn note_removal(&self, key: &Key, record: &Record) -> Result<(), EngineError> {
        self.change_horizons(|horizons| horizons.note_removal(key.bucket(), &record.clock))
    }

    /// Called before values are removed without tombstones, by a flush or a purge.
    pub(super) fn note_cache_frontiers(&self, frontiers: &CacheFrontiers) -> Result<(), EngineError> {
        self.change_horizons(|horizons| {
            let buckets = Vec::from_iter(horizons.0.keys().cloned());
            let advances = |bucket: &&String| {
                frontiers.get(bucket).is_some_and(|cache| horizons.advance(bucket, &cache.frontier))
            };
            buckets.iter().filter(advances).count() > 0
        })
    }

    /// `change` returns whether it has changed anything.
    fn change_horizons(&self, change: impl FnOnce(&mut Horizons) -> bool) -> Result<(), EngineError> {
        self.store.check()?;
        let horizons = &mut self.feeds.borrow_mut().horizons;
        if change(horizons) {
            let value = (!horizons.0.is_empty()).then(|| horizons.encode());
            self.store.change_raw([(rows::row(self.partition.0, KIND_HORIZONS, &[]), value)])?;
        }
        Ok(())
    }
}
