//! Counts the reads and writes of this node's clients per partition, and derives how evenly the members are loaded.
//!
//! Invariant: a request is counted exactly once, on the node that the client contacted, by the shard that owns the partition. So the counts
//! of several nodes can be summed. Memory use is two counters per partition regardless of the load.

use gramme_core::ring::partition_of;
use gramme_core::{Key, Layout, PartitionId};
use gramme_node::request::{Call, Request};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Reads and writes of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Requests {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
}

impl Requests {
    /// Returns the sum of reads and writes.
    pub(crate) fn all(self) -> u64 {
        self.reads + self.writes
    }
}

/// Request counts since startup, and two earlier snapshots of them.
pub(crate) struct Load {
    partitions: usize,
    /// `[reads, writes]`, indexed by shard and then by partition. Each shard has its own slice, to avoid false sharing.
    counts: Box<[Box<[[AtomicU64; 2]]>]>,
    history: Mutex<History>,
}

/// Two snapshots of the counts, the older first.
struct History {
    snapshots: [(Instant, Vec<Requests>); 2],
}

impl Load {
    /// Starts with all counts at zero.
    pub(crate) fn new(partitions: usize, shards: usize) -> Load {
        let own = partitions.div_ceil(shards.max(1));
        let counts = (0..shards).map(|_| (0..own).map(|_| Default::default()).collect()).collect();
        let empty = (Instant::now(), vec![Requests::default(); partitions]);
        Load { partitions, counts, history: Mutex::new(History { snapshots: [empty.clone(), empty] }) }
    }

    /// Counts a call if it is a read or a write.
    pub(crate) fn count(&self, call: &Call) {
        let is_write = match &call.request {
            Request::Get(_) | Request::GetString(_) => false,
            Request::Put(_) | Request::SetString(_) => true,
            Request::Create(puts) => return puts.iter().for_each(|put| self.count_key(&put.key, true)),
            _ => return,
        };
        call.partition.into_iter().for_each(|partition| self.count_in(partition, is_write));
    }

    pub(crate) fn count_key(&self, key: &Key, is_write: bool) {
        self.count_in(partition_of(key, self.partitions), is_write);
    }

    fn count_in(&self, partition: PartitionId, is_write: bool) {
        self.counts_of(partition)[usize::from(is_write)].fetch_add(1, Ordering::Relaxed);
    }

    fn counts_of(&self, partition: PartitionId) -> &[AtomicU64; 2] {
        let (at, shards) = (partition.0 as usize, self.counts.len());
        &self.counts[at % shards][at / shards]
    }

    fn totals(&self) -> Vec<Requests> {
        let requests = |partition: usize| {
            let [reads, writes] = self.counts_of(PartitionId(partition as u16));
            Requests { reads: reads.load(Ordering::Relaxed), writes: writes.load(Ordering::Relaxed) }
        };
        (0..self.partitions).map(requests).collect()
    }

    /// Returns the length of the measured period, and each partition's reads and writes in it. The period is between one and two times
    /// `WINDOW`, or shorter just after startup.
    pub(crate) fn recent(&self, now: Instant) -> (Duration, Vec<Requests>) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let totals = self.totals();
        if now.duration_since(history.snapshots[1].0) >= WINDOW {
            history.snapshots.swap(0, 1);
            history.snapshots[1] = (now, totals.clone());
        }
        let (since, before) = &history.snapshots[0];
        let requests = totals
            .iter()
            .zip(before)
            .map(|(now, then)| Requests { reads: now.reads - then.reads, writes: now.writes - then.writes });
        (now.duration_since(*since), requests.collect())
    }
}

/// Returns the imbalance ratio from section 6.2 of the paper: the fraction of nodes whose load is more than 15 % off their fair share.
/// Takes each node's load and weight. Returns zero if there was no load.
pub fn imbalance(loads: &[(f64, f64)]) -> f64 {
    let total: f64 = loads.iter().map(|(load, _)| load).sum();
    let weights: f64 = loads.iter().map(|(_, weight)| weight).sum();
    if total <= 0.0 || weights <= 0.0 {
        return 0.0;
    }
    let is_out = |(load, weight): &&(f64, f64)| {
        let fair = total * weight / weights;
        (load - fair).abs() > TOLERANCE * fair
    };
    loads.iter().filter(is_out).count() as f64 / loads.len() as f64
}

/// Returns the [`imbalance`] of the members. A member's load is the number of requests for partitions of which it is a
/// home.
pub(crate) fn imbalance_of(layout: &Layout, requests: &[Requests]) -> f64 {
    let members = layout.members();
    let mut loads: Vec<(f64, f64)> = members.iter().map(|member| (0.0, f64::from(member.weight))).collect();
    for (partition, requests) in requests.iter().enumerate().filter(|(_, requests)| requests.all() > 0) {
        for home in layout.homes(PartitionId(partition as u16)) {
            if let Some(at) = members.iter().position(|member| member.id == *home) {
                loads[at].0 += requests.all() as f64;
            }
        }
    }
    imbalance(&loads)
}

/// The interval between snapshots.
const WINDOW: Duration = Duration::from_secs(60);
const TOLERANCE: f64 = 0.15;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::{Member, NodeId};
    use gramme_node::request::{AdminRequest, Get};

    fn get(partition: PartitionId) -> Call {
        let key = Key::new("b", b"k").unwrap_or_else(|e| panic!("{e}"));
        let request = Request::Get(Get::new(key));
        Call { partition: Some(partition), ..Call::new(1, request) }
    }

    #[test]
    fn what_was_asked_for_is_told_by_partition_and_forgotten_after_two_windows() {
        let load = Load::new(16, 3);
        let start =
            load.history.lock().map(|history| history.snapshots[0].0).unwrap_or_else(|e| panic!("{e}"));
        let at = |windows: u32| start + WINDOW * windows;
        let partition = 5;
        load.count(&get(PartitionId(5)));
        load.count(&get(PartitionId(5)));
        load.count(&Call::new(1, AdminRequest::Status.into()));
        let reads = |now: Instant| {
            let (span, by_partition) = load.recent(now);
            assert_eq!(
                by_partition.iter().map(|asked| asked.all()).sum::<u64>(),
                by_partition[partition].reads
            );
            (span, by_partition[partition].reads)
        };
        assert_eq!(reads(start), (Duration::ZERO, 2));
        assert_eq!(reads(at(1)), (WINDOW, 2), "until the next window ends");
        load.count(&get(PartitionId(5)));
        assert_eq!(reads(at(2)), (WINDOW, 1), "what is older than two windows is gone");
        assert_eq!(reads(at(3)), (WINDOW, 0));
    }

    #[test]
    fn a_node_is_out_of_balance_beyond_15_percent_of_its_fair_part() {
        for (loads, part) in [
            (&[(100.0, 1.0), (100.0, 1.0), (100.0, 1.0)][..], 0.0),
            (&[(114.0, 1.0), (86.0, 1.0)], 0.0),
            (&[(120.0, 1.0), (80.0, 1.0)], 1.0),
            (&[(130.0, 1.0), (90.0, 1.0), (90.0, 1.0), (90.0, 1.0)], 0.25),
            (&[(200.0, 2.0), (100.0, 1.0)], 0.0),
            (&[(0.0, 1.0), (0.0, 1.0)], 0.0),
            (&[], 0.0),
        ] {
            assert_eq!(imbalance(loads), part, "{loads:?}");
        }
    }

    #[test]
    fn a_partition_burdens_all_its_homes() {
        let member = |at: u64| Member {
            id: NodeId(at),
            name: format!("n{at}"),
            address: format!("h{at}:1"),
            http: String::new(),
            zone: format!("z{at}"),
            weight: 1,
        };
        let layout = Layout::first((1..=4).map(member).collect(), 2, 16).unwrap_or_else(|e| panic!("{e:?}"));
        let mut requests = vec![Requests::default(); 16];
        requests[3] = Requests { reads: 60, writes: 40 };
        assert_eq!(imbalance_of(&layout, &requests), 1.0, "two carry everything, two nothing");
        assert_eq!(imbalance_of(&layout, &[Requests { reads: 1, writes: 1 }; 16]), 0.0);
    }
}
