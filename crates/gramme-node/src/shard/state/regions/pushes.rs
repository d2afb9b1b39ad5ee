//! The pushes from one shard that other regions have not confirmed yet. Small pushes and bulk ones each have a congestion window, and
//! leave in order.

use crate::env::Mono;
use crate::signal::Signal;
use gramme_core::RegionId;
use gramme_core::limits::{PUSH_BYTES_MAX, PUSHES_UNCONFIRMED_BYTES_MAX, REGION_SILENCE_MS};
use gramme_core::region::window::{Transfer, Window};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Pushes {
    regions: RefCell<BTreeMap<RegionId, ToRegion>>,
    /// Notified when a waiting push may be able to leave.
    pub(crate) room: Signal,
}

/// A push that has begun.
#[derive(Clone, Copy)]
pub(crate) struct Push {
    region: RegionId,
    number: u64,
    bytes: u64,
    is_bulk: bool,
}

#[derive(Default)]
struct ToRegion {
    /// For each unconfirmed push, by number: when its first write was made.
    unconfirmed: BTreeMap<u64, Mono>,
    unconfirmed_bytes: u64,
    /// For small pushes, and for bulk ones.
    lanes: [Lane; 2],
    last_number: u64,
    /// When the last push was confirmed, and how long that took.
    last_confirmed: (Mono, Duration),
}

struct Lane {
    waiting: BTreeSet<u64>,
    bytes_in_flight: u64,
    window: Window,
}

impl Default for Lane {
    fn default() -> Lane {
        let first = PUSH_BYTES_MAX as u64;
        let window = Window::new(first, first / 4..=PUSHES_UNCONFIRMED_BYTES_MAX);
        Lane { waiting: BTreeSet::new(), bytes_in_flight: 0, window }
    }
}

impl Pushes {
    /// Queues a push whose first write was made at `began`.
    pub(crate) fn begin(&self, region: RegionId, began: Mono, bytes: u64, is_bulk: bool) -> Push {
        let mut all = self.regions.borrow_mut();
        let pushes = all.entry(region).or_default();
        pushes.last_number += 1;
        pushes.unconfirmed_bytes += bytes;
        pushes.unconfirmed.insert(pushes.last_number, began);
        pushes.lanes[usize::from(is_bulk)].waiting.insert(pushes.last_number);
        Push { region, number: pushes.last_number, bytes, is_bulk }
    }

    /// Counts a push as in flight, if it is next and the window has room.
    pub(crate) fn try_send(&self, push: Push) -> bool {
        let mut all = self.regions.borrow_mut();
        let lane = &mut all.entry(push.region).or_default().lanes[usize::from(push.is_bulk)];
        let may_send =
            lane.waiting.first() == Some(&push.number) && lane.bytes_in_flight < lane.window.size();
        if may_send {
            lane.waiting.pop_first();
            lane.bytes_in_flight += push.bytes;
            self.room.notify();
        }
        may_send
    }

    /// Ends a push. `transfer` is `None` if it was never sent.
    pub(crate) fn end(&self, push: Push, transfer: Option<Transfer>, is_confirmed: bool) {
        let mut all = self.regions.borrow_mut();
        let pushes = all.entry(push.region).or_default();
        let began = pushes.unconfirmed.remove(&push.number).expect("a push ends once");
        pushes.unconfirmed_bytes -= push.bytes;
        let lane = &mut pushes.lanes[usize::from(push.is_bulk)];
        lane.waiting.remove(&push.number);
        if let Some(transfer) = transfer {
            lane.window.adjust(transfer, lane.bytes_in_flight);
            lane.bytes_in_flight -= push.bytes;
        }
        if let Some(now) = transfer.filter(|_| is_confirmed).map(|transfer| Mono(transfer.ended)) {
            pushes.last_confirmed = (now, now.since(began));
        }
        self.room.notify();
    }

    pub(crate) fn unconfirmed_bytes(&self, region: RegionId) -> u64 {
        self.regions.borrow().get(&region).map_or(0, |pushes| pushes.unconfirmed_bytes)
    }

    /// The age of the oldest unconfirmed write, or how long a recent confirmation took if that is longer.
    pub(crate) fn lag(&self, region: RegionId, now: Mono) -> Option<Duration> {
        let all = self.regions.borrow();
        let ToRegion { unconfirmed, last_confirmed: (at, took), .. } = all.get(&region)?;
        let recent = (now.since(*at) < Duration::from_millis(REGION_SILENCE_MS)).then_some(*took);
        unconfirmed.values().map(|began| now.since(*began)).chain(recent).max()
    }
}
