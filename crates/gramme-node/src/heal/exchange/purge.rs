//! Purges the caches of a home that was absent, during a pull session (`docs/protocol/deletes.md#caches`). Each page lists all of the
//! sender's records of these caches in its range of keys, and the home removes its values that the sender has forgotten.

use super::PullReceiver;
use crate::store::{Detail, Pages, disk, rows};
use gramme_core::cache::Outline;
use gramme_core::{Frontier, Key, Record};
use gramme_wire::{PullPage, Reason};
use std::collections::BTreeMap;

impl PullReceiver<'_> {
    /// Returns the frontier with which a record of this session counts as sent.
    pub(super) fn frontier_of(&self, key: &Key, reclaim: &Frontier) -> Frontier {
        let (Some(purge), bucket) = (&self.purge, key.bucket()) else { return reclaim.clone() };
        purge.frontiers.joined_with(bucket, reclaim, || self.replica.policy(bucket))
    }

    /// Purges the keys from `after` to the end of a page that has been merged. `pulled` are its decoded records.
    pub(super) async fn purge_page(
        &self,
        after: Option<&Key>,
        page: &PullPage,
        pulled: &BTreeMap<Key, Option<Record>>,
    ) -> Result<(), Reason> {
        let Some(purge) = &page.purge else { return Ok(()) };
        // A key may be missing only because it could not be read. Such a session does not count anyway.
        if self.has_unreadable {
            return Ok(());
        }
        let store = &self.node.store;
        let pulled = pulled.iter().filter_map(|(key, record)| {
            Some((key.clone(), Outline::from_record(record.as_ref()?, self.node.past_ms())))
        });
        let theirs: BTreeMap<Key, Outline> = pulled.chain(purge.kept.iter().cloned()).collect();
        // The engine shows only durable rows.
        store.wait_all().await.map_err(disk)?;
        let prefix = rows::row(self.replica.partition().0, rows::KIND_DATA, &[]);
        let mut pages =
            Pages::new(prefix, PAGE_ROWS, PAGE_BYTES).after(after.map(|key| self.replica.row(key)));
        while let Some(own) = pages.next(|scan| store.scan_for(Detail::Outlines, scan)).await.map_err(disk)? {
            if own.damaged {
                return Err(Reason::Damaged);
            }
            for key in own.rows.iter().filter_map(|(row, _)| Key::from_joined(rows::rest(row)).ok()) {
                if page.next.as_ref().is_some_and(|last| key > *last) {
                    return Ok(());
                }
                if let Some(cache) = purge.frontiers.get(key.bucket()) {
                    self.replica
                        .purge(&key, |_| theirs.get(&key).cloned().unwrap_or_default(), cache)
                        .await?;
                }
            }
            self.node.env.yield_now().await;
        }
        Ok(())
    }

    /// Ends the purge after the last page, if there was one. Fails if the session's writes must not count as seen.
    pub(in crate::heal) fn end_purge(&mut self, generation: u64) -> Result<(), Reason> {
        let Some(purge) = self.purge.take() else { return Ok(()) };
        // Other homes will purge against this one, so it must have every record of the sender.
        if purge.is_void.get()
            || self.stats.broken > 0
            || self.node.generation_of(self.replica).number != generation
        {
            return Err(Reason::Stale);
        }
        self.replica.adopt_cache_frontiers(&purge.frontiers).map_err(disk)
    }
}

const PAGE_ROWS: usize = 128;
const PAGE_BYTES: usize = 1 << 20;
