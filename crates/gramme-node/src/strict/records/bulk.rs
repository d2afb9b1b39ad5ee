//! Keeps a large round from stalling the other buckets of the leader's shard (`docs/overload.md#large-commands`).

use super::{NO_REQUEST, Records, with_history};
use crate::replica::{events_of, overwrite_alone, rehearses_from};
use crate::store::large::{changed_elements, differ_in};
use crate::store::{LimitCheck, StoredRecord};
use bytes::Bytes;
use gramme_commands::Change;
use gramme_core::bucket::Mode;
use gramme_core::limits::BULK_STEP_KEYS;
use gramme_core::notifications::Event;
use gramme_core::{Clock, Dot, Key, Record};
use gramme_wire::{Put, Reason};

impl Records<'_> {
    pub(super) fn rehearses_from(&self) -> usize {
        rehearses_from(&self.node.env, self.node.options.mixes_paths)
    }

    /// Yields now and then during a pass over many keys.
    pub(super) async fn pause_before(&self, nth: usize) {
        if nth > 0 && nth.is_multiple_of(2 * BULK_STEP_KEYS) {
            self.node.env.yield_now().await;
        }
    }

    /// Like [`Records::write`], for a command's change of many elements.
    pub(super) async fn write_on_thread(
        &mut self,
        key: Key,
        change: Change,
        events: Option<Box<[Event]>>,
        index: u64,
    ) -> Result<(), Reason> {
        let (node, now_ms) = (self.node, self.now_ms);
        let loaded = self.loaded.get_mut(&key).expect("only keys that were read are written");
        let (before, settings) =
            (loaded.before.record().clone(), node.settings(&self.bucket.name).for_strict_bucket());
        let origin = (Dot::new(self.bucket.group.incarnation, index), self.time.value_stamp(node), node.id());
        let write = move || {
            let put = Put { events, ..change.into_put(key, NO_REQUEST, Clock::new()) };
            let sibling = overwrite_alone(&before, &put, (&settings, LimitCheck::Committed), origin, now_ms);
            sibling.map(|sibling| (with_history(&before, sibling), put))
        };
        let (record, put) = node.env.offload(write).await?;
        let events = events_of(&node.env, &put, [loaded.before.record(), &record], Mode::Lww, now_ms);
        loaded.after = Some((record, events));
        node.env.discard(put);
        Ok(())
    }

    /// See [`changed_elements`].
    pub(super) async fn element_rows(
        &self,
        row: &Bytes,
        before: &StoredRecord,
        after: &Record,
    ) -> Vec<(Bytes, Option<Bytes>)> {
        if after.large_collections().next().is_none() || !differ_in(self.rehearses_from(), before, after) {
            return changed_elements(row, before, after);
        }
        let (row, before, after) = (row.clone(), before.record().clone(), after.clone());
        Box::pin(self.node.env.offload(move || changed_elements(&row, &StoredRecord::new(&before), &after)))
            .await
    }
}
