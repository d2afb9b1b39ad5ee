//! Confirms a primary's copies of the keys that a round has locked. Granting a lock involves a quorum read, because the primary may have
//! missed writes while it was down, and any home can coordinate an HTTP put.
//!
//! The primary is nearly always up to date, so it starts with a cheap check. It asks each other home for the dots of its latest writes, in
//! one message for all keys, and the home replies from memory. An executor that is a home includes its dots in its lock request, and a door
//! that is one in its run. A full get is needed only for keys that this check does not confirm.

use crate::coordinate;
use crate::request::Health;
use crate::transact::Transactor;
use crate::transact::failover::deposed;
use futures_util::future::join_all;
use gramme_core::{Clock, Dot, Key, NodeId, PartitionId, Record};
use gramme_wire::transact::{Latest, Lock, Read, Wanted};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// What the other homes have reported about the keys of one `Lock`.
pub(super) struct QuorumCheck {
    /// For each key, how many further homes must confirm this node's copy.
    missing: Vec<usize>,
    /// The positions of the keys that need a majority of their homes, while none is in reach. Sorted.
    in_minority: Vec<usize>,
    /// Those of the keys that an undecided entry holds. Sorted.
    in_doubt: Vec<usize>,
    /// The dots of the homes' latest writes, each with the position of its key. Sorted by position.
    dots: Vec<(usize, Dot)>,
    /// Keeps a ring change from advancing while the read uses these layouts.
    _live: Rc<crate::live::LiveLayouts>,
}

impl QuorumCheck {
    pub(super) fn is_in_minority(&self, position: usize) -> bool {
        self.in_minority.binary_search(&position).is_ok() || self.is_in_doubt(position)
    }

    pub(super) fn is_in_doubt(&self, position: usize) -> bool {
        self.in_doubt.binary_search(&position).is_ok()
    }

    /// Whether `record` is intact, and enough homes have confirmed that they have no write beyond it for the key at `position`.
    pub(super) fn confirms(&self, position: usize, record: &Record) -> bool {
        self.covers(position, &record.clock) && record.siblings().iter().all(|sibling| sibling.verifies())
    }

    pub(super) fn covers(&self, position: usize, clock: &Clock) -> bool {
        let from = self.dots.partition_point(|(other, _)| *other < position);
        let mut dots = self.dots[from..].iter().take_while(|(other, _)| *other == position);
        self.missing[position] == 0 && dots.all(|(_, dot)| clock.covers(*dot))
    }
}

/// Asks other homes for their latest writes to these keys, as many homes as a quorum needs. Until this node has caught up, it also asks
/// every member that is ahead of it.
pub(super) async fn check(
    node: &Transactor,
    lock: &Lock,
    keys: &[(PartitionId, Wanted)],
    in_doubt: Vec<usize>,
) -> QuorumCheck {
    let (live, now) = (node.live(), node.env.now());
    let mut missing = Vec::with_capacity(keys.len());
    let mut queries: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    let (mut needs, mut peers, mut dots, mut in_minority) = (None, Vec::new(), Vec::new(), Vec::new());
    let executor = lock.owner.executor.node;
    for (position, (partition, wanted)) in keys.iter().enumerate() {
        let bucket = wanted.key.bucket();
        let quorum = needs
            .filter(|(known, _)| *known == bucket)
            .map_or_else(|| quorum(node, lock, bucket), |(_, quorum)| quorum);
        needs = Some((bucket, quorum));
        let ReadQuorum { need, needs_majority, .. } = quorum;
        in_minority.extend((needs_majority && !node.reaches_majority(*partition)).then_some(position));
        let others =
            if wanted.read == Read::Nothing && node.has_caught_up(*partition) { 0 } else { need - 1 };
        missing.push(others);
        // The executor read its copy before it had the lock, and an earlier primary may have written since. So the copy counts only if this
        // node has caught up with earlier primaries.
        // A door's copy counts only if no further home is needed, since that might be the same door.
        let executor_counts = (others == 1 || others > 1 && executor != node.id())
            && wanted.latest != Latest::Unknown
            && live.fast_path_homes(*partition).is_some_and(|homes| homes.contains(&executor))
            && node.has_caught_up(*partition);
        if let (true, Latest::Write(dot)) = (executor_counts, wanted.latest) {
            dots.push((position, dot));
        }
        let others = others - usize::from(executor_counts);
        let ahead = node.members_ahead(*partition);
        ahead.iter().for_each(|member| queries.entry(*member).or_default().push(position));
        let counts = |member: &&NodeId| {
            !needs_majority
                || live.reads().is_home(*partition, **member) && !(**member == executor && executor_counts)
        };
        let others = others.saturating_sub(ahead.iter().filter(counts).count());
        missing[position] = others + ahead.len();
        if others == 0 {
            continue;
        }
        let detector = node.detector.borrow();
        let is_candidate = |home: &NodeId| {
            let is_counted =
                *home == node.id() || *home == executor && executor_counts || ahead.contains(home);
            !is_counted && detector.health(*home, now) == Health::Up && !live.is_lost(*home)
        };
        peers.clear();
        peers.extend(live.reads().homes(*partition).iter().copied().filter(is_candidate));
        // Prefer nodes that get a message anyway: the executor's, and homes that are queried for another key.
        peers.sort_by_key(|home| (*home != executor, !queries.contains_key(home), detector.cost(*home, now)));
        peers.iter().take(others).for_each(|home| queries.entry(*home).or_default().push(position));
    }
    let replies =
        join_all(queries.iter().map(|(home, positions)| query_latest(node, *home, keys, positions))).await;
    for (position, latest) in
        queries.values().zip(replies).flat_map(|(positions, reply)| positions.iter().zip(reply))
    {
        missing[*position] -= usize::from(latest != Latest::Unknown);
        dots.extend(if let Latest::Write(dot) = latest { Some((*position, dot)) } else { None });
    }
    dots.sort_unstable();
    QuorumCheck { missing, in_minority, in_doubt, dots, _live: live }
}

#[derive(Clone, Copy)]
pub(super) struct ReadQuorum {
    pub(super) r: usize,
    /// How many nodes to read. Before a write, that is at least a majority, or all reachable nodes if there are fewer.
    pub(super) need: usize,
    /// Whether commands may depend on the value only if a majority of the homes has confirmed it.
    pub(super) needs_majority: bool,
}

pub(super) fn quorum(node: &Transactor, lock: &Lock, bucket: &str) -> ReadQuorum {
    let (n, settings) = (node.live.borrow().reads().n(), node.settings(bucket));
    let level = lock.r.unwrap_or(settings.r);
    let needs_majority = node.needs_majority(&settings, level)
        || lock.exclusive && node.needs_majority(&settings, lock.w.unwrap_or(settings.w));
    let r = level.count(n);
    let need = match !lock.exclusive || r > n / 2 {
        true => r,
        false => r.max((n / 2 + 1).min(1 + node.peers().filter(|&peer| node.reaches(peer)).count())),
    };
    ReadQuorum { r, need, needs_majority }
}

/// Asks a home for its latest writes to some keys. Returns an empty list on a timeout. The read then takes the general path, which asks
/// other homes.
async fn query_latest(
    node: &Transactor,
    home: NodeId,
    keys: &[(PartitionId, Wanted)],
    positions: &[usize],
) -> Vec<Latest> {
    let asked = positions.iter().map(|&at| keys[at].1.key.clone()).collect();
    let timeout =
        node.detector.borrow().fallback_after(home) + Duration::from_micros(20 * positions.len() as u64);
    coordinate::ask_latest(node, home, keys[positions[0]].0, asked, timeout).await
}

/// Returns this node's latest write of a key, if a primary may count that in place of a reply to its `Check`.
pub(in crate::transact) fn latest_for_primary(
    node: &Transactor,
    primary: NodeId,
    partition: PartitionId,
    key: &Key,
) -> Latest {
    let live = node.live.borrow();
    let may_count = live.fast_path_homes(partition).is_some()
        && !live.is_fenced_out(primary)
        && !deposed::is_unaware(node, primary);
    if may_count { coordinate::latest_in(node, primary, partition, key) } else { Latest::Unknown }
}
