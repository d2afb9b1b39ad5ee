//! Keeps a home's LRU index in step with its records. A home has such an index only while some bucket allows eviction.

use crate::replica::Replica;
use crate::replica::lru::{Lru, Policies, Usage};
use gramme_core::codec::RecordPeek;
use gramme_core::limits::REQUEST_MS;
use gramme_core::reclaim::is_dead;
use gramme_core::size::Size;
use gramme_core::{Key, Record};
use gramme_storage::EngineError;

impl Replica {
    /// Creates, updates or drops the index.
    pub(crate) fn set_eviction_policies(&self, policies: &Policies) {
        let mut lru = self.lru.borrow_mut();
        match policies.is_empty() {
            true => *lru = None,
            false => lru.get_or_insert_with(|| Box::new(Lru::new(self.env.random()))).set_policies(policies),
        }
    }

    /// Calls `f` with the index, if there is one.
    pub(crate) fn with_lru<T>(&self, f: impl FnOnce(&mut Lru) -> T) -> Option<T> {
        self.lru.borrow_mut().as_deref_mut().map(f)
    }

    /// Estimates how many tombstones a home with an index has. The index misses those from before it was created, as after a restart, and
    /// the reclaim queue those since its last round.
    pub(crate) fn tombstones(&self) -> u64 {
        self.with_lru(|lru| lru.tombstones().keys.max(self.due().tombstones())).unwrap_or(0)
    }

    /// Records that a client reads a key now.
    pub(crate) fn touch(&self, key: &Key) {
        self.with_lru(|lru| lru.touch(key, self.env.time_ms()));
    }

    /// Updates the index for a changed record. `encoded` is `after` as it will be stored.
    pub(super) fn index_change(&self, key: &Key, before: &Record, after: &Record, encoded: &[u8]) {
        self.with_lru(|lru| {
            let is_tombstone = is_dead(after, 0);
            lru.count_tombstone(key, is_dead(before, 0), is_tombstone);
            let is_removal = after.last_written().is_some_and(|last| last.request.removed_ms().is_some());
            if is_tombstone && is_removal && before.values(0).next().is_some() {
                lru.note_eviction(key.bucket(), before.changed_ms());
            }
        });
        if before.large_collections().next().is_some() && after.large_collections().next().is_none() {
            self.forget_if_idle(key);
        }
        self.index_record(key, after, encoded);
    }

    /// Keeps the store from retaining the last state of a collection that no request in flight has used. Otherwise each eviction would take
    /// more memory at first than it frees, and cause further ones.
    fn forget_if_idle(&self, key: &Key) {
        let used_ms = self.with_lru(|lru| lru.last_used_ms(key)).flatten();
        if used_ms.is_some_and(|used_ms| used_ms + REQUEST_MS < self.env.time_ms()) {
            self.store.forget_cached(&self.row(key));
        }
    }

    /// Like [`Replica::index_change`], for records with a single sibling. `after` must hold a value, not a tombstone.
    pub(super) fn index_overwrite(&self, key: &Key, before: Option<&RecordPeek<'_>>, after: &RecordPeek<'_>) {
        self.with_lru(|lru| {
            lru.count_tombstone(key, before.is_some_and(|before| before.value.is_none()), false);
            match lru.policy(key.bucket()).allows(|| after.ttl_ms > 0) {
                true => {
                    // Any other value may have kept its stamp.
                    let written_ms = if after.is_bare_string() { after.stamp.ms() } else { 0 };
                    lru.insert(key, self.usage_from_write(written_ms, Size::from_peek(key, after), 0));
                }
                false => lru.remove(key),
            }
        });
    }

    /// Adds a key to the index or removes it, according to its record.
    pub(crate) fn index_record(&self, key: &Key, record: &Record, encoded: &[u8]) {
        self.with_lru(|lru| {
            match lru.policy(key.bucket()).applies_to(record) && !record.siblings().is_empty() {
                true => {
                    // The siblings of a collection share nearly all their rows.
                    let elements = record.large_collections().map(|elements| elements.len()).max();
                    let size = Size::from_record(key, record, encoded);
                    lru.insert(key, self.usage_from_write(record.changed_ms(), size, elements.unwrap_or(0)));
                }
                false => lru.remove(key),
            }
        });
    }

    /// Reads a key's latest record, and corrects its entry in the index.
    pub(crate) async fn reindex(&self, key: &Key) -> Result<(), EngineError> {
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let stored = self.store.latest(&row).await?;
        self.index_record(key, stored.record(), &stored.encoded);
        Ok(())
    }

    /// A write counts as a use at its own time, so that a repair or a ring transfer does not make old keys look new. If that time is unknown,
    /// which is 0, it counts as a use now.
    fn usage_from_write(&self, written_ms: u64, size: Size, elements: usize) -> Usage {
        let now_ms = self.env.time_ms();
        Usage {
            used_ms: if written_ms == 0 { now_ms } else { written_ms.min(now_ms) },
            bytes: u32::try_from(size.bytes).unwrap_or(u32::MAX),
            elements: u32::try_from(elements).unwrap_or(u32::MAX),
        }
    }
}
