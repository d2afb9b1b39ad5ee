//! The keys that a connection watches.
//!
//! EXEC compares each key with its state at WATCH. A missing key that was created and removed meanwhile may look the same, once a flush
//! or the homes have removed its tombstone. So the connection also observes such keys for as long as it watches them.

use crate::keys::{self, Route, ShardHandle};
use futures_util::future::select_all;
use gramme_core::bucket::Level;
use gramme_core::{Key, Record};
use gramme_node::request::{Call, Get, Request, Response};
use gramme_wire::transact;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

#[derive(Default)]
pub(crate) struct Watched {
    keys: BTreeMap<Key, transact::Watched>,
    observers: Vec<Observer>,
}

/// A task that ends once one of its keys has been written.
struct Observer(JoinHandle<()>);

impl Drop for Observer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Watched {
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.keys.contains_key(key)
    }

    pub(crate) fn clear(&mut self) {
        *self = Watched::default();
    }

    pub(super) fn add(&mut self, shard: &ShardHandle, states: Vec<transact::Watched>) {
        let (shard, missing) =
            (shard.clone(), Vec::from_iter(states.iter().filter(|state| !state.has_value).cloned()));
        if !missing.is_empty() {
            self.observers.push(Observer(spawn_local(async move {
                sleep(OBSERVED_AFTER).await;
                select_all(missing.iter().map(|state| Box::pin(await_write(&shard, state)))).await;
            })));
        }
        self.keys.extend(states.into_iter().map(|state| (state.key.clone(), state)));
    }

    /// Returns the states that EXEC must compare, or `None` if a key is known to have changed.
    pub(super) fn into_states(self) -> Option<Vec<transact::Watched>> {
        let has_changed = self.observers.iter().any(|observer| observer.0.is_finished());
        (!has_changed).then(|| self.keys.into_values().collect())
    }
}

async fn await_write(shard: &ShardHandle, state: &transact::Watched) {
    let no_record = Record::new().tag();
    // No record has the tag 0, so the first call returns at once.
    let (original, mut known, mut may_lag) = (state.tag.unwrap_or(no_record), 0, true);
    loop {
        let watch = Call::new(WATCH_MS, Request::Watch(state.key.clone(), known));
        let Response::Watched(tag @ 1..) = shard.send(watch).await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        // The home may lag, and show a write from before WATCH.
        if ![known, original, no_record].contains(&tag) {
            let get = Get { r: Some(Level::Quorum), ..Get::new(state.key.clone()) };
            let current = keys::get(shard, READ_MS, get).await.map(|got| got.record.tag());
            if current.is_ok_and(|current| if current == no_record { !may_lag } else { current != original })
            {
                return;
            }
        }
        (known, may_lag) = (tag, may_lag && tag != original && tag != no_record);
    }
}

/// Most transactions end sooner, and cost nothing.
const OBSERVED_AFTER: Duration = Duration::from_millis(10);
const WATCH_MS: u64 = 5_000;
const READ_MS: u64 = 1_000;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
