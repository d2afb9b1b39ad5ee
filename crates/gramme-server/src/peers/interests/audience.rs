//! The union of all peers' filters. In a large cluster, it lets any shard see in constant time that no other node wants a message.
//!
//! Invariant: while the union is known, it contains the filter of every connection on which shard 0 publishes.

use super::filter::{Filter, Slot};
use crate::peers::connection::Connection;
use std::rc::Rc;
use std::sync::{PoisonError, RwLock};

#[derive(Default)]
pub(in crate::peers) struct Audience {
    /// `None` while the union is not known.
    union: RwLock<Option<Filter>>,
}

impl Audience {
    /// Whether some peer may have a subscriber in one of these slots; `None` if that is not known.
    pub(in crate::peers) fn wants(&self, slots: &[Slot]) -> Option<bool> {
        let union = self.union.read().unwrap_or_else(PoisonError::into_inner);
        union.as_ref().map(|union| union.contains_any(slots))
    }

    /// Computes the union, unless one of the connections has no filter.
    pub(in crate::peers) fn compute(&self, connections: &[Rc<Connection>]) {
        let filters: Option<Vec<Filter>> =
            connections.iter().map(|connection| connection.interests.peer_filter()).collect();
        let Some(filters) = filters else { return };
        let mut union = Filter::default();
        filters.iter().for_each(|filter| union.add(filter));
        *self.union.write().unwrap_or_else(PoisonError::into_inner) = Some(union);
    }

    /// Adds the filter that has just arrived on a connection. Call this before acknowledging it.
    pub(in crate::peers) fn widen(&self, connection: &Connection) {
        let mut union = self.union.write().unwrap_or_else(PoisonError::into_inner);
        *union = union.take().zip(connection.interests.peer_filter()).map(|(mut union, filter)| {
            union.add(&filter);
            union
        });
    }

    /// Discards the union. Call this when the connections change, and now and then to drop the slots that peers no longer want.
    pub(in crate::peers) fn forget(&self) {
        *self.union.write().unwrap_or_else(PoisonError::into_inner) = None;
    }
}
