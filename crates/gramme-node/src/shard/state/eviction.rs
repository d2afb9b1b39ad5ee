//! A shard's eviction state.

use crate::env::Mono;
use crate::replica::Policies;
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub(crate) struct Eviction {
    /// The policies that the homes' LRU indexes follow.
    pub(crate) policies: RefCell<Policies>,
    /// Whether a task is adding older keys to the indexes.
    pub(crate) is_scanning: Cell<bool>,
    /// Whether a task is evicting from caches that exceed their quotas.
    pub(crate) is_meeting_quotas: Cell<bool>,
    /// Whether the node had more data than it should at the last check.
    pub(crate) is_short: Cell<bool>,
    /// Until when the node counts as short of space, because it or another home has just evicted.
    pub(crate) short_until: Cell<Mono>,
    /// Whether any shard had keys to evict at the last check.
    pub(crate) has_evictable_keys: Cell<bool>,
}

impl Eviction {
    /// Whether any bucket allows eviction.
    pub(crate) fn is_enabled(&self) -> bool {
        !self.policies.borrow().is_empty()
    }
}
