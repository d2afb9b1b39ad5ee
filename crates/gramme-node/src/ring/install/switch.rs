//! A shard's progress in switching to new layouts.

use crate::live::{NewLayouts, SwitchReport};
use crate::signal::Signal;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// The layouts that shard 0 has handed to one shard, and how far the shard has switched to them.
#[derive(Default)]
pub(crate) struct LayoutSwitch {
    queue: RefCell<VecDeque<Arc<NewLayouts>>>,
    arrived: Signal,
    /// The epoch of the layouts that the shard uses.
    pub(crate) epoch: Cell<u64>,
    /// Older layouts and lists of strict buckets, which requests that began with them may still hold.
    older: RefCell<Vec<Weak<dyn Any>>>,
    reported: Cell<Option<SwitchReport>>,
}

impl LayoutSwitch {
    pub(crate) fn enqueue(&self, installing: Arc<NewLayouts>) {
        self.queue.borrow_mut().push_back(installing);
        self.arrived.notify();
    }

    /// Waits for the next layouts to which the shard must switch.
    pub(crate) async fn next(&self) -> Arc<NewLayouts> {
        loop {
            let installing = self.arrived.wait_for(|| self.queue.borrow_mut().pop_front()).await;
            // Messages between shards may arrive in any order, so this skips older layouts.
            if installing.epoch > self.epoch.get() {
                return installing;
            }
        }
    }

    /// Notes that new requests no longer use these layouts or strict buckets. Older requests may still hold them.
    pub(crate) fn retire(&self, older: Rc<dyn Any>) {
        self.older.borrow_mut().push(Rc::downgrade(&older));
    }

    /// Returns the shard's progress, if that has changed since its last report.
    pub(crate) fn report(&self, shard: usize, filled: bool, empty: bool) -> Option<SwitchReport> {
        self.older.borrow_mut().retain(|older| older.strong_count() > 0);
        let drained = self.older.borrow().is_empty();
        let number = self.reported.get().map_or(0, |report| report.number);
        let report = SwitchReport { shard, number, epoch: self.epoch.get(), drained, filled, empty };
        if self.reported.get() == Some(report) {
            return None;
        }
        let report = SwitchReport { number: number + 1, ..report };
        self.reported.set(Some(report));
        Some(report)
    }
}
