//! Tells other nodes which messages this node wants, so that they need not send the rest.
//!
//! A peer that publishes on a connection asks for this node's [`filter`], and so becomes a *watcher*. It sends every message until the
//! first filter arrives, and acknowledges each version ([`exchange`]). A filter applies only to the connection that it came on, so nothing
//! has to be remembered across reconnects, and the nodes' numbers of shards do not matter.
//!
//! Invariant: a subscription begins only when every watcher has applied a filter that contains its slot, or has failed to do so in time.

mod audience;
mod exchange;
mod filter;

pub(super) use audience::Audience;
pub(super) use exchange::Exchange;
pub(super) use filter::Slot;

use super::sentinel_events;
use bytes::Bytes;
use filter::Filter;
use gramme_wire::pubsub::Subject;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The interests of this node's clients, shared by all shards.
pub(crate) struct Interests {
    state: Mutex<State>,
    /// The current filter. It changes only while `state` is locked, as does `applied`.
    latest: watch::Sender<Announcement>,
    /// The oldest version that a watcher may still use; `u64::MAX` without watchers.
    applied: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    slots: BTreeMap<Slot, Usage>,
    /// The version that each watcher has applied, and the number of its connection. Watchers that were too slow are left out until they
    /// reply again.
    watchers: BTreeSet<(u64, u64)>,
}

struct Usage {
    subscriptions: usize,
    /// The version since which the filter contains this slot.
    since: u64,
    /// Whether a subscription has ended since the last sweep.
    was_used: bool,
}

#[derive(Clone)]
struct Announcement {
    version: u64,
    filter: Filter,
}

/// Keeps a subscription's slot in the filter until this is dropped.
pub(crate) struct Interest {
    interests: Arc<Interests>,
    /// `None` for Sentinel events, which each node publishes only to its own clients.
    slot: Option<Slot>,
}

impl Drop for Interest {
    fn drop(&mut self) {
        let Some(slot) = self.slot else { return };
        if let Some(usage) = self.interests.lock().slots.get_mut(&slot) {
            usage.subscriptions -= 1;
            usage.was_used = true;
        }
    }
}

impl Interests {
    pub(super) fn new() -> Arc<Interests> {
        let latest = watch::Sender::new(Announcement { version: 1, filter: Filter::default() });
        Arc::new(Interests { state: Mutex::default(), latest, applied: watch::Sender::new(u64::MAX) })
    }

    /// Adds names to the filter, and waits until the other nodes send their messages. Returns one `Interest` for each name.
    pub(crate) async fn declare(self: &Arc<Self>, subject: Subject, names: &[Bytes]) -> Vec<Interest> {
        let slot = |name: &Bytes| {
            (!sentinel_events::is_public(subject, name)).then(|| Slot::of_subscription(subject, name))
        };
        let slots: Vec<Option<Slot>> = names.iter().map(slot).collect();
        let version = self.add(slots.iter().flatten().copied());
        let declared = slots.into_iter().map(|slot| Interest { interests: self.clone(), slot }).collect();
        let mut applied = self.applied.subscribe();
        if timeout(APPLY_TIMEOUT, applied.wait_for(|&applied| applied >= version)).await.is_err() {
            self.change_watchers(|watchers| watchers.retain(|&(applied, _)| applied >= version));
        }
        declared
    }

    /// Counts a subscription in each slot. Returns the version since which the filter contains them all.
    fn add(&self, slots: impl Iterator<Item = Slot>) -> u64 {
        let mut state = self.lock();
        let next = self.latest.borrow().version + 1;
        let mut version = 0;
        for slot in slots {
            let usage =
                state.slots.entry(slot).or_insert(Usage { subscriptions: 0, since: next, was_used: false });
            usage.subscriptions += 1;
            version = version.max(usage.since);
        }
        if version == next {
            self.announce(&state);
        }
        version
    }

    /// Removes slots from the filter once they have been unused for a whole interval. The delay lets a client that subscribes for every
    /// request do so without a round trip to the other nodes. Runs forever.
    pub(crate) async fn sweep_loop(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            self.sweep();
        }
    }

    fn sweep(&self) {
        let mut state = self.lock();
        let before = state.slots.len();
        state.slots.retain(|_, usage| std::mem::take(&mut usage.was_used) || usage.subscriptions > 0);
        if state.slots.len() < before {
            self.announce(&state);
        }
    }

    /// Makes the next version of the filter.
    fn announce(&self, state: &State) {
        let filter = Filter::new(state.slots.keys().copied());
        self.latest.send_modify(|latest| *latest = Announcement { version: latest.version + 1, filter });
    }

    /// Registers a connection on which the peer has asked for the filter.
    fn watch(self: &Arc<Self>, connection: u64) -> Watcher {
        // The peer sends everything until it has a filter, which is as good as having applied the current one.
        let applied = self.change_watchers(|watchers| {
            let version = self.latest.borrow().version;
            watchers.insert((version, connection));
            version
        });
        Watcher { interests: self.clone(), connection, applied }
    }

    fn change_watchers<T>(&self, change: impl FnOnce(&mut BTreeSet<(u64, u64)>) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state.watchers);
        let oldest = state.watchers.first().map_or(u64::MAX, |&(version, _)| version);
        self.applied.send_if_modified(|applied| std::mem::replace(applied, oldest) != oldest);
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection on which the peer uses this node's filter. New subscriptions wait for it until this is dropped.
struct Watcher {
    interests: Arc<Interests>,
    connection: u64,
    applied: u64,
}

impl Watcher {
    fn record_applied(&mut self, version: u64) {
        self.interests.change_watchers(|watchers| {
            watchers.remove(&(self.applied, self.connection));
            watchers.insert((version, self.connection));
        });
        self.applied = version;
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.interests.change_watchers(|watchers| watchers.remove(&(self.applied, self.connection)));
    }
}

/// How long a new subscription waits for the watchers.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests;
