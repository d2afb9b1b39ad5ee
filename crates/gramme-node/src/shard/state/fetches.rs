//! Serializes a shard's fetches of large collections, with one queue per key and peer.

use super::Source;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use tokio::sync::Mutex;

#[derive(Default)]
pub(crate) struct Fetches(RefCell<BTreeMap<(Bytes, Source), Weak<Queue>>>);

/// The requests that lack elements of one key, and would fetch them from one peer.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) mutex: Mutex<()>,
    /// How many fetches have failed.
    pub(crate) failures: Cell<u64>,
}

impl Fetches {
    /// Returns the queue of a row and a peer. It exists as long as somebody holds it.
    pub(crate) fn queue(&self, row: &Bytes, peer: Source) -> Rc<Queue> {
        let (mut all, name) = (self.0.borrow_mut(), (row.clone(), peer));
        all.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Rc::default();
            all.retain(|_, queue| queue.strong_count() > 0);
            all.insert(name, Rc::downgrade(&queue));
            queue
        })
    }
}
