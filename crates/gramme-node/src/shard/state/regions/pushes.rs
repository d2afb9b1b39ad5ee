//! The pushes from one shard that other regions have not confirmed yet.

use crate::env::Mono;
use gramme_core::RegionId;
use gramme_core::limits::REGION_SILENCE_MS;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Pushes(RefCell<BTreeMap<RegionId, ToRegion>>);

#[derive(Default)]
struct ToRegion {
    /// For each unconfirmed push, by number: when its first write was made, and its size.
    unconfirmed: BTreeMap<u64, (Mono, u64)>,
    unconfirmed_bytes: u64,
    last_number: u64,
    /// When the last push was confirmed, and how long that took.
    last_confirmed: (Mono, Duration),
}

impl Pushes {
    /// Counts a push whose first write was made at `began`, and returns its number.
    pub(crate) fn begin(&self, region: RegionId, began: Mono, bytes: u64) -> u64 {
        let mut all = self.0.borrow_mut();
        let pushes = all.entry(region).or_default();
        pushes.last_number += 1;
        pushes.unconfirmed_bytes += bytes;
        pushes.unconfirmed.insert(pushes.last_number, (began, bytes));
        pushes.last_number
    }

    pub(crate) fn end(&self, region: RegionId, number: u64, confirmed_at: Option<Mono>) {
        let mut all = self.0.borrow_mut();
        let pushes = all.entry(region).or_default();
        let (began, bytes) = pushes.unconfirmed.remove(&number).expect("a push ends once");
        pushes.unconfirmed_bytes -= bytes;
        if let Some(now) = confirmed_at {
            pushes.last_confirmed = (now, now.since(began));
        }
    }

    pub(crate) fn unconfirmed_bytes(&self, region: RegionId) -> u64 {
        self.0.borrow().get(&region).map_or(0, |pushes| pushes.unconfirmed_bytes)
    }

    /// The age of the oldest unconfirmed write, or how long a recent confirmation took if that is longer.
    pub(crate) fn lag(&self, region: RegionId, now: Mono) -> Option<Duration> {
        let all = self.0.borrow();
        let ToRegion { unconfirmed, last_confirmed: (at, took), .. } = all.get(&region)?;
        let recent = (now.since(*at) < Duration::from_millis(REGION_SILENCE_MS)).then_some(*took);
        unconfirmed.values().map(|(began, _)| now.since(*began)).chain(recent).max()
    }
}
