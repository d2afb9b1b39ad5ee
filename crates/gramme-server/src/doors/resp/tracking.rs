//! Client-side caching: which clients of this node cache which keys, and must hear of their changes (`docs/client-caches.md`).
//!
//! Invariant: a key is in the table before it is read, and leaves it only together with an invalidation for its client.

mod follow;

pub(crate) use follow::follow_changes;

use super::state::clients::Client;
use bytes::Bytes;
use gramme_wire::pubsub::KeyChange;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};

#[derive(Default)]
pub(crate) struct Tracking {
    is_used: AtomicBool,
    table: Mutex<Table>,
    /// Notified when a client begins to track.
    demand: Notify,
    /// Whether this node follows the changes of all nodes that it reaches.
    is_following: watch::Sender<bool>,
}

#[derive(Default)]
struct Table {
    clients: BTreeMap<i64, Arc<Client>>,
    /// Each key that a client has read, in any database, with the client's id. Those of former clients go with the key's next change.
    keys: BTreeSet<(Bytes, i64)>,
    prefixes: BTreeSet<(Bytes, i64)>,
    /// How many prefixes have each length.
    prefix_lengths: BTreeMap<usize, usize>,
    bytes: usize,
}

impl Tracking {
    /// Whether any client of this node tracks keys.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(SeqCst)
    }

    /// Adds a client, or more prefixes of one.
    pub(super) fn add(&self, client: &Arc<Client>, prefixes: &[Bytes]) {
        let mut table = self.lock();
        table.clients.insert(client.id, client.clone());
        for prefix in prefixes {
            if table.prefixes.insert((prefix.clone(), client.id)) {
                *table.prefix_lengths.entry(prefix.len()).or_default() += 1;
            }
        }
        self.is_used.store(true, SeqCst);
        self.demand.notify_one();
    }

    pub(super) fn remove(&self, client: i64, prefixes: &[Bytes]) {
        let mut table = self.lock();
        table.clients.remove(&client);
        for prefix in prefixes {
            if table.prefixes.remove(&(prefix.clone(), client)) {
                table.prefix_lengths.entry(prefix.len()).and_modify(|count| *count -= 1);
            }
        }
        table.prefix_lengths.retain(|_, count| *count > 0);
        if table.clients.is_empty() {
            *table = Table::default();
            self.is_used.store(false, SeqCst);
        }
    }

    /// Resolves once no change can go unnoticed.
    pub(super) async fn wait_until_following(&self) {
        _ = self.is_following.subscribe().wait_for(|&is_following| is_following).await;
    }

    /// Notes that a client is about to read a key. Beyond `bytes_max`, other keys are invalidated to make room; `random` chooses them.
    pub(super) fn track(&self, client: i64, key: &[u8], bytes_max: usize, random: u64) {
        let (mut table, entry) = (self.lock(), (Bytes::copy_from_slice(key), client));
        if table.keys.contains(&entry) {
            return;
        }
        while table.bytes + key.len() + ENTRY_BYTES > bytes_max
            && let Some((victim, client)) = table.victim(&entry, random)
        {
            table.forget(client, &victim);
            table.clients.get(&client).inspect(|client| client.inbox.evict(victim));
        }
        table.bytes += key.len() + ENTRY_BYTES;
        table.keys.insert(entry);
    }

    /// Notes that a client gets invalidations of these keys.
    pub(super) fn untrack<'k>(&self, client: i64, keys: impl Iterator<Item = &'k Bytes>) {
        let mut table = self.lock();
        keys.for_each(|key| table.forget(client, key));
    }

    /// Queues changes for the clients that have read their keys, or that track a prefix of them.
    fn invalidate(&self, changes: &[KeyChange]) {
        let mut table = self.lock();
        for change in changes {
            table.invalidate_readers(change, None);
            let key = change.key.key();
            for (&len, _) in table.prefix_lengths.range(..=key.len()) {
                let clients = clients_of(&table.prefixes, &key[..len]);
                clients
                    .filter_map(|id| table.clients.get(&id))
                    .for_each(|client| client.inbox.invalidate(change));
            }
        }
    }

    /// Invalidates the keys that a client of this node has just written, so that no reader here is behind the writer's reply.
    pub(super) fn invalidate_written(&self, changes: impl Iterator<Item = KeyChange>, except: Option<i64>) {
        let mut table = self.lock();
        changes.for_each(|change| table.invalidate_readers(&change, except));
    }

    /// Tells all clients to drop everything. Their keys stay in the table, since a read may be under way.
    fn invalidate_all(&self) {
        self.lock().clients.values().for_each(|client| client.inbox.invalidate_all());
    }

    /// Returns the numbers of clients, of keys that they have read, and of prefixes.
    pub(super) fn sizes(&self) -> [usize; 3] {
        let table = self.lock();
        [table.clients.len(), table.keys.len(), table.prefixes.len()]
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn invalidate_readers(&mut self, change: &KeyChange, except: Option<i64>) {
        for id in Vec::from_iter(clients_of(&self.keys, change.key.key())) {
            match self.clients.get(&id) {
                Some(_) if Some(id) == except => {}
                Some(client) => client.inbox.invalidate(change),
                None => self.forget(id, &Bytes::copy_from_slice(change.key.key())),
            }
        }
    }

    fn forget(&mut self, client: i64, key: &Bytes) {
        if self.keys.remove(&(key.clone(), client)) {
            self.bytes -= key.len() + ENTRY_BYTES;
        }
    }

    /// Picks one of the entries after a new one.
    fn victim(&self, new: &(Bytes, i64), random: u64) -> Option<(Bytes, i64)> {
        let mut in_turn = self.keys.range(new..).chain(&self.keys);
        in_turn.nth(random as usize % self.keys.len().clamp(1, VICTIM_STEPS_MAX)).cloned()
    }
}

fn clients_of<'t>(entries: &'t BTreeSet<(Bytes, i64)>, name: &[u8]) -> impl Iterator<Item = i64> + 't {
    let name = Bytes::copy_from_slice(name);
    entries.range((name.clone(), i64::MIN)..=(name, i64::MAX)).map(|(_, client)| *client)
}

/// The channel on which a RESP2 client gets the invalidations of another connection.
pub(super) const INVALIDATIONS: &[u8] = b"__redis__:invalidate";
/// The approximate memory of an entry, excluding its key.
const ENTRY_BYTES: usize = 96;
const VICTIM_STEPS_MAX: usize = 32;
