//! Busy keys. If commands rely on what a key holds, only one of several at the same time can write it; the others begin again.
//! After that they wait for each other, and so do all that come to this node for the key meanwhile. Commands that rely on single
//! elements of a collection wait only for those that rely on the same.

use bytes::Bytes;
use gramme_core::Key;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

/// The keys, and parts of them, for which commands wait at this node.
#[derive(Default)]
pub(crate) struct BusyKeys(Mutex<Queues>);

type Queues = BTreeMap<(Key, Part), Arc<Queue<()>>>;

/// What of a key commands compete for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Whole,
    /// The element that has this index, whichever that is.
    Index(i64),
    Element(Bytes),
}

/// The right to use keys alone, among the clients of this node.
pub(super) struct Alone<'b> {
    busy: &'b BusyKeys,
    held: Vec<((Key, Part), OwnedMutexGuard<()>)>,
}

impl BusyKeys {
    /// Waits for those who came before, if one of the keys is busy as a whole.
    pub(super) async fn wait(&self, keys: impl Iterator<Item = Key>) -> Alone<'_> {
        let queues = {
            let busy = self.lock();
            let of = |part| busy.get(&part).cloned().map(|queue| (part, queue));
            if busy.is_empty() {
                BTreeMap::new()
            } else {
                keys.map(|key| (key, Part::Whole)).filter_map(of).collect()
            }
        };
        self.alone(queues).await
    }

    pub(super) fn has(&self, part: &(Key, Part)) -> bool {
        self.lock().contains_key(part)
    }

    /// Makes these parts busy, and waits for those who came before.
    pub(super) async fn queue(&self, parts: impl Iterator<Item = (Key, Part)>) -> Alone<'_> {
        let queues = {
            let mut busy = self.lock();
            parts.map(|part| (part.clone(), busy.entry(part).or_default().clone())).collect()
        };
        self.alone(queues).await
    }

    /// Everybody waits for keys in the same order, so that no two wait for each other.
    async fn alone(&self, queues: Queues) -> Alone<'_> {
        let mut alone = Alone { busy: self, held: Vec::new() };
        for (part, queue) in queues {
            alone.held.push((part, queue.lock_owned().await));
        }
        alone
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Alone<'_> {
    fn drop(&mut self) {
        let mut busy = self.busy.lock();
        for (part, held) in self.held.drain(..) {
            drop(held);
            // A client that waits has the queue too.
            if busy.get(&part).is_some_and(|queue| Arc::strong_count(queue) == 1) {
                busy.remove(&part);
            }
        }
    }
}
