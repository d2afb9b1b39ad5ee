//! The keys that have changed on this node lately, for the nodes whose clients cache keys (`docs/client-caches.md#how-it-works`). The list
//! exists only while some node polls it.
//!
//! Invariant: a poll returns all changes after its cursor, in order, or a cursor with another epoch.

use super::ClusterState;
use crate::os::random;
use bytes::Bytes;
use gramme_core::codec::RecordPeek;
use gramme_core::notifications::database_of;
use gramme_core::strict::FIRST_STRICT_PARTITION;
use gramme_core::{Key, PartitionId};
use gramme_node::rows::{KIND_DATA, KIND_HINT};
use gramme_wire::pubsub::{ChangeCursor, KeyChange};
use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

#[derive(Default)]
pub(crate) struct RecentChanges {
    is_polled: AtomicBool,
    list: Mutex<Option<List>>,
    grown: Notify,
}

struct List {
    /// The position of the first change.
    first: ChangeCursor,
    changes: VecDeque<KeyChange>,
    bytes: usize,
    polled_at: Instant,
}

impl RecentChanges {
    pub(crate) fn is_polled(&self) -> bool {
        self.is_polled.load(SeqCst)
    }

    fn add(&self, change: KeyChange) {
        if let Some(list) = &mut *self.lock() {
            list.bytes += bytes_of(&change);
            list.changes.push_back(change);
            while list.bytes > LIST_BYTES_MAX
                && let Some(oldest) = list.changes.pop_front()
            {
                (list.bytes, list.first.position) = (list.bytes - bytes_of(&oldest), list.first.position + 1);
            }
        }
        self.grown.notify_waiters();
    }

    /// Returns the changes after a cursor, and the next cursor. If there are none, it waits a while for some.
    pub(crate) async fn poll(&self, after: ChangeCursor) -> (ChangeCursor, Vec<KeyChange>) {
        let grown = self.grown.notified();
        let page = self.page(after);
        if page.0 != after || timeout(POLL_WAIT, grown).await.is_err() { page } else { self.page(after) }
    }

    fn page(&self, after: ChangeCursor) -> (ChangeCursor, Vec<KeyChange>) {
        let (mut list, now) = (self.lock(), Instant::now());
        let first = ChangeCursor { epoch: random::word(), position: 0 };
        let list =
            list.get_or_insert_with(|| List { first, changes: VecDeque::new(), bytes: 0, polled_at: now });
        list.polled_at = now;
        self.is_polled.store(true, SeqCst);
        // Each skip gives a reader the next epoch, so the list's own is in the upper half.
        let is_known = after.epoch >> 32 == list.first.epoch >> 32;
        let start =
            after.position.checked_sub(list.first.position).and_then(|start| usize::try_from(start).ok());
        let Some(start) = start.filter(|&start| is_known && start <= list.changes.len()) else {
            let skips = (after.epoch as u32).wrapping_add(1);
            let epoch = list.first.epoch >> 32 << 32 | u64::from(skips);
            return (
                ChangeCursor { epoch, position: list.first.position + list.changes.len() as u64 },
                Vec::new(),
            );
        };
        let mut bytes = 0;
        let fits = |change: &&KeyChange| {
            bytes += bytes_of(change);
            bytes <= PAGE_BYTES_MAX
        };
        let page: Vec<KeyChange> = list.changes.range(start..).take_while(fits).cloned().collect();
        (ChangeCursor { position: after.position + page.len() as u64, ..after }, page)
    }

    /// Drops the list if no node has polled it lately. Called once a second.
    pub(crate) fn drop_if_unused(&self) {
        let mut list = self.lock();
        if list.take_if(|list| list.polled_at.elapsed() > UNUSED_AFTER).is_some() {
            self.is_polled.store(false, SeqCst);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<List>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClusterState {
    /// Notes the change of a row, if it holds a key of a Redis database.
    pub(crate) fn report_change(&self, row: &[u8], value: Option<&Bytes>) {
        let [high, low, kind @ (KIND_DATA | KIND_HINT), joined @ ..] = row else { return };
        let Ok(mut key) = Key::from_joined(Bytes::copy_from_slice(joined)) else { return };
        let partition = u16::from_be_bytes([*high, *low]);
        if partition >= FIRST_STRICT_PARTITION {
            let ring = self.ring();
            let bucket = ring.strict.in_partition(PartitionId(partition));
            let Some(named) = bucket.and_then(|bucket| Key::new(&bucket.name, key.key()).ok()) else {
                return;
            };
            key = named;
        }
        if database_of(&key).is_some() {
            let record = value.filter(|_| *kind == KIND_DATA).and_then(|value| RecordPeek::parse(value));
            self.changes.add(KeyChange { key, dot: record.map(|record| record.dot).unwrap_or_default() });
        }
    }
}

fn bytes_of(change: &KeyChange) -> usize {
    size_of::<KeyChange>() + change.key.as_bytes().len()
}

/// How long a poll waits for a change.
const POLL_WAIT: Duration = Duration::from_millis(200);
const UNUSED_AFTER: Duration = Duration::from_secs(5);
const LIST_BYTES_MAX: usize = 4 << 20;
const PAGE_BYTES_MAX: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn change(number: usize) -> KeyChange {
        KeyChange {
            key: Key::new("default", format!("{number:01000}").as_bytes()).unwrap(),
            dot: Default::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_gets_every_change_or_another_epoch() {
        let recent = RecentChanges::default();
        recent.add(change(0));
        assert!(!recent.is_polled() && recent.lock().is_none(), "nothing is kept for nobody");
        let (first, _) = recent.poll(ChangeCursor::default()).await;
        assert_eq!(recent.poll(first).await, (first, Vec::new()));
        (1..3).for_each(|number| recent.add(change(number)));
        let (second, changes) = recent.poll(first).await;
        assert_eq!((second.epoch, changes), (first.epoch, vec![change(1), change(2)]));

        (0..5000).for_each(|number| recent.add(change(number)));
        let (behind, _) = recent.poll(second).await;
        assert_ne!(behind.epoch, second.epoch);
        recent.add(change(7));
        assert_eq!(recent.poll(behind).await.1, [change(7)]);

        tokio::time::sleep(2 * UNUSED_AFTER).await;
        recent.drop_if_unused();
        assert!(!recent.is_polled());
        assert_ne!(recent.poll(behind).await.0.epoch, behind.epoch);
    }
}
