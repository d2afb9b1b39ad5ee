//! The keys that the entries of transactions hold at their primary, after their locks are released (`docs/rounds.md#transactions`).

use crate::env::Mono;
use crate::signal::Signal;
use gramme_core::Key;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Why an entry holds a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Held {
    /// The record lacks its change, so nothing may read or write the key.
    Unapplied,
    /// A successor could still adopt its change. Only other entries may write the key, since they tell a successor that it is applied.
    Unsettled,
}

#[derive(Default)]
pub(crate) struct Holds {
    /// When each hold began, oldest first.
    began: RefCell<[BTreeMap<Key, Vec<Mono>>; 2]>,
    /// Notified when a hold ends, and when a ledger is recovered.
    pub(crate) changed: Signal,
}

/// Holds a key until it is dropped.
pub(crate) struct KeyHold {
    holds: Rc<Holds>,
    key: Key,
    held: Held,
    began: Mono,
}

impl Holds {
    pub(crate) fn hold(self: &Rc<Self>, key: &Key, held: Held, now: Mono) -> KeyHold {
        self.began.borrow_mut()[held as usize].entry(key.clone()).or_default().push(now);
        KeyHold { holds: self.clone(), key: key.clone(), held, began: now }
    }

    /// Returns when the key's oldest hold of this kind began, if it has one.
    pub(crate) fn since(&self, key: &Key, held: Held) -> Option<Mono> {
        self.began.borrow()[held as usize].get(key).map(|began| began[0])
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.began.borrow().iter().all(BTreeMap::is_empty)
    }
}

impl Drop for KeyHold {
    fn drop(&mut self) {
        let keys = &mut self.holds.began.borrow_mut()[self.held as usize];
        let began = keys.get_mut(&self.key).expect("a key stays while it is held");
        began.remove(began.iter().position(|&at| at == self.began).expect("so does each hold"));
        if began.is_empty() {
            keys.remove(&self.key);
        }
        self.holds.changed.notify();
    }
}
