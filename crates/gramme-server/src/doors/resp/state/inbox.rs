//! What waits for a client besides replies and pub/sub messages: invalidations, and the lines of MONITOR. Any thread adds to it, and the
//! client's connection takes from it between commands.

use bytes::Bytes;
use gramme_wire::pubsub::KeyChange;
use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Inbox {
    waiting: Mutex<Waiting>,
    has_news: AtomicBool,
    wakeup: Notify,
}

#[derive(Default)]
pub(crate) struct Waiting {
    /// Changes of the keys that this client tracks.
    pub(crate) changes: Bounded<KeyChange>,
    /// Keys that the table has forgotten for lack of room.
    pub(crate) evicted: Bounded<Bytes>,
    /// The invalidations of other connections, which redirect to this one.
    pub(crate) redirected: Bounded<Bytes>,
    pub(crate) monitored: VecDeque<Arc<str>>,
    monitored_bytes: usize,
}

/// Invalidations of single keys, or of everything once they are too many.
pub(crate) struct Bounded<T> {
    /// `None` stands for everything.
    pub(crate) items: Option<Vec<T>>,
    bytes: usize,
}

impl<T> Default for Bounded<T> {
    fn default() -> Self {
        Bounded { items: Some(Vec::new()), bytes: 0 }
    }
}

impl<T> Bounded<T> {
    fn push(&mut self, item: T, key_bytes: usize) {
        self.bytes += size_of::<T>() + key_bytes;
        self.items.take_if(|_| self.bytes > INVALIDATION_BYTES_MAX);
        if let Some(items) = &mut self.items {
            items.push(item);
        }
    }
}

impl Inbox {
    pub(crate) fn invalidate(&self, change: &KeyChange) {
        self.add(|waiting| waiting.changes.push(change.clone(), change.key.as_bytes().len()));
    }

    pub(crate) fn invalidate_all(&self) {
        self.add(|waiting| waiting.changes.items = None);
    }

    pub(crate) fn evict(&self, key: Bytes) {
        let bytes = key.len();
        self.add(|waiting| waiting.evicted.push(key, bytes));
    }

    /// Adds another connection's invalidation; `None` is that of everything.
    pub(crate) fn redirect(&self, keys: Option<Vec<Bytes>>) {
        self.add(|Waiting { redirected, .. }| match keys {
            Some(keys) => keys.into_iter().for_each(|key| redirected.push(key.clone(), key.len())),
            None => redirected.items = None,
        });
    }

    /// Returns `false`, and drops all lines, if the client has fallen too far behind.
    pub(crate) fn monitor(&self, line: &Arc<str>) -> bool {
        self.add(|waiting| {
            waiting.monitored_bytes += line.len() + size_of::<Arc<str>>();
            waiting.monitored.push_back(line.clone());
            let fits = waiting.monitored_bytes <= MONITORED_BYTES_MAX;
            if !fits {
                waiting.monitored = VecDeque::new();
            }
            fits
        })
    }

    fn add<T>(&self, add: impl FnOnce(&mut Waiting) -> T) -> T {
        let result = add(&mut self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        if !self.has_news.swap(true, SeqCst) {
            self.wakeup.notify_one();
        }
        result
    }

    pub(crate) fn take(&self) -> Option<Waiting> {
        self.has_news.load(SeqCst).then(|| {
            self.has_news.store(false, SeqCst);
            std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
        })
    }

    /// Resolves when something has arrived since the last [`Inbox::take`].
    pub(crate) async fn notified(&self) {
        self.wakeup.notified().await;
    }
}

const INVALIDATION_BYTES_MAX: usize = 1 << 20;
const MONITORED_BYTES_MAX: usize = 8 << 20;
