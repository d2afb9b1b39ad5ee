//! The settings and counters of the connections to other regions.

use super::DESTINATIONS_MAX;
use gramme_core::NodeId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// What all shards share about the connections to other regions.
#[derive(Default)]
pub(crate) struct RegionTraffic {
    /// The HTTP proxy through which these connections go, as `host:port`.
    pub(super) proxy: OnceLock<String>,
    pub(super) compresses: AtomicBool,
    destinations: Mutex<BTreeMap<String, Arc<Destination>>>,
    /// How many bytes of large messages have arrived from each node.
    bulk_bytes: Mutex<BTreeMap<NodeId, Arc<AtomicU64>>>,
}

/// One address in another region.
#[derive(Default)]
pub(super) struct Destination {
    /// The id of the node that last answered there.
    pub(super) node: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    /// Why the last attempt to connect has failed; `None` if it has succeeded.
    error: Mutex<Option<String>>,
}

impl Destination {
    pub(super) fn error(&self) -> MutexGuard<'_, Option<String>> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RegionTraffic {
    pub(crate) fn configure(&self, proxy: Option<String>, compresses: bool) {
        if let Some(proxy) = proxy {
            self.proxy.get_or_init(|| proxy);
        }
        self.compresses.store(compresses, Ordering::Relaxed);
    }

    /// Returns how many bytes this process has sent to these addresses, and why it cannot connect to some of them.
    pub(crate) fn to<'a>(&self, addresses: impl IntoIterator<Item = &'a String>) -> (u64, Vec<String>) {
        let destinations = self.destinations.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut sent_bytes, mut errors) = (0, Vec::new());
        for (address, destination) in
            addresses.into_iter().filter_map(|address| destinations.get_key_value(address))
        {
            sent_bytes += destination.sent_bytes.load(Ordering::Relaxed);
            errors.extend(destination.error().as_ref().map(|error| format!("{address}: {error}")));
        }
        (sent_bytes, errors)
    }

    /// Returns how many bytes of large messages have arrived from the node at this address.
    pub(super) fn bulk_bytes_from(&self, address: &str) -> u64 {
        let node = NodeId(self.destination(address).node.load(Ordering::Relaxed));
        let counters = self.bulk_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        counters.get(&node).map_or(0, |bytes| bytes.load(Ordering::Relaxed))
    }

    /// Returns the counter for [`RegionTraffic::bulk_bytes_from`].
    pub(super) fn bulk_counter(&self, node: NodeId) -> Arc<AtomicU64> {
        let mut counters = self.bulk_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        if counters.len() >= DESTINATIONS_MAX {
            counters.retain(|_, counter| Arc::strong_count(counter) > 1);
        }
        counters.entry(node).or_default().clone()
    }

    pub(super) fn destination(&self, address: &str) -> Arc<Destination> {
        let mut destinations = self.destinations.lock().unwrap_or_else(PoisonError::into_inner);
        if destinations.len() >= DESTINATIONS_MAX {
            destinations.retain(|_, destination| Arc::strong_count(destination) > 1);
        }
        destinations.entry(address.to_owned()).or_default().clone()
    }
}
