//! Which partitions a shard pulls from other regions, and how fast.

use crate::env::Mono;
use gramme_core::limits::REGION_PULLS_MAX;
use gramme_core::region::catch_up::Pace;
use gramme_core::region::window::{Transfer, Window};
use gramme_core::{PartitionId, RegionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Pulls {
    wanted: RefCell<BTreeSet<(PartitionId, RegionId)>>,
    running: RefCell<BTreeSet<PartitionId>>,
    /// How many pulls the link can take, each with one page in flight. `None` before the first page, and after the last.
    window: RefCell<Option<Window>>,
    next_page_at: Cell<Mono>,
    slow_until: Cell<Mono>,
    catching_up_until: Cell<Mono>,
    pace: RefCell<Pace>,
}

impl Pulls {
    pub(crate) fn enqueue(&self, partition: PartitionId, region: RegionId) {
        self.wanted.borrow_mut().insert((partition, region));
    }

    pub(crate) fn dequeue(&self, partition: PartitionId, region: RegionId) {
        self.wanted.borrow_mut().remove(&(partition, region));
    }

    /// Starts the next queued pull, if fewer than `max` run and the link has room. Drops those that cannot start: the next comparison queues them again. A
    /// partition is pulled from one region at a time, since the next often has the same writes.
    pub(crate) fn start_next(
        &self,
        max: usize,
        may_start: impl Fn(PartitionId) -> bool,
    ) -> Option<(PartitionId, RegionId)> {
        if self.running.borrow().is_empty() && self.wanted.borrow().is_empty() {
            self.window.take();
        }
        let window = self.window.borrow().as_ref().map_or(FIRST_WINDOW.size(), Window::size);
        while self.running.borrow().len() < max.min(window as usize) {
            let (partition, region) = self.wanted.borrow_mut().pop_first()?;
            if may_start(partition) && self.running.borrow_mut().insert(partition) {
                return Some((partition, region));
            }
        }
        None
    }

    /// Adjusts the number of pulls to how long a page has taken.
    pub(crate) fn note_page(&self, transfer: Transfer) {
        if Duration::from_nanos(transfer.ended.saturating_sub(transfer.began)) > SLOW_PAGE {
            self.slow_until.set(Mono(transfer.ended) + SLOW_LINK_FOR);
        }
        let running = self.running.borrow().len() as u64;
        self.window.borrow_mut().get_or_insert(FIRST_WINDOW).adjust(transfer, running);
    }

    /// Whether pages may be queued on the link: one has taken long lately, or is still awaited.
    pub(crate) fn may_be_queued(&self, now: Mono) -> bool {
        now < self.slow_until.get() || !self.running.borrow().is_empty()
    }

    pub(super) fn end(&self, partition: PartitionId) {
        self.running.borrow_mut().remove(&partition);
    }

    pub(crate) fn is_running(&self, partition: PartitionId) -> bool {
        self.running.borrow().contains(&partition)
    }

    /// Counts a page that takes this long at the bandwidth limit. Returns when the limit allows the next one.
    pub(crate) fn charge_page(&self, takes: Duration, now: Mono) -> Mono {
        self.next_page_at.set(self.next_page_at.get().max(now) + takes);
        self.next_page_at.get()
    }

    pub(crate) fn is_catching_up(&self, now: Mono) -> bool {
        now < self.catching_up_until.get()
    }

    pub(crate) fn catch_up_until(&self, until: Mono) {
        self.catching_up_until.set(until);
    }

    /// See [`Pace::next_turn`].
    pub(crate) fn next_turn(&self, now: Mono, writes: u64) -> Option<Mono> {
        self.pace.borrow_mut().next_turn(now.0, writes).map(Mono)
    }
}

const FIRST_WINDOW: Window = Window::new(2, 1..=REGION_PULLS_MAX as u64);
const SLOW_PAGE: Duration = Duration::from_secs(2);
const SLOW_LINK_FOR: Duration = Duration::from_secs(30);
