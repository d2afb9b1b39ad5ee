//! Counts what a shard pulls during a ring change, and tracks whether transfers are paused.

use crate::env::Mono;
use gramme_core::paxos::Decree;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::Pulled;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// What one shard has pulled, and whether its transfers are paused.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// Whether an administrator has paused transfers, so that this shard pulls and hands over nothing.
    pub(crate) paused: Cell<bool>,
    /// While N shrinks: for which layout a remaining home of a partition has confirmed that it has this node's writes.
    pub(crate) confirmed: RefCell<BTreeMap<(PartitionId, NodeId), Decree>>,
    counts: RefCell<BTreeMap<PartitionId, PullCounts>>,
    bytes: Cell<u64>,
    window: RefCell<Window>,
}

/// What this shard has pulled of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PullCounts {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

/// The bytes pulled in the current time window, and the rate in the previous one.
#[derive(Debug, Default)]
struct Window {
    began: Mono,
    bytes: u64,
    per_s: u64,
}

impl Window {
    fn add(&mut self, bytes: u64, now: Mono) {
        let span = now.since(self.began);
        if span >= WINDOW {
            let ms = u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
            self.per_s = self.bytes.saturating_mul(1000) / ms;
            (self.began, self.bytes) = (now, 0);
        }
        self.bytes += bytes;
    }
}

impl Transfers {
    /// What this shard has pulled of a partition.
    pub(crate) fn counts_for(&self, partition: PartitionId) -> PullCounts {
        self.counts.borrow().get(&partition).copied().unwrap_or_default()
    }

    /// The bytes that this shard has pulled, and how many it pulls each second.
    pub(crate) fn bytes(&self, now: Mono) -> (u64, u64) {
        self.window.borrow_mut().add(0, now);
        (self.bytes.get(), self.window.borrow().per_s)
    }

    /// Counts a page of a session that pulls everything.
    pub(crate) fn record_page(&self, partition: PartitionId, pulled: &[Pulled], now: Mono) {
        let bytes =
            pulled.iter().map(|item| (item.key.as_bytes().len() + item.record.len()) as u64).sum::<u64>();
        let mut all = self.counts.borrow_mut();
        let counts = all.entry(partition).or_default();
        counts.records += pulled.len() as u64;
        counts.bytes += bytes;
        self.bytes.set(self.bytes.get() + bytes);
        self.window.borrow_mut().add(bytes, now);
    }
}

const WINDOW: Duration = Duration::from_secs(2);
