//! Reads the keys that a round has locked. Granting a lock involves a quorum read, because the primary may have missed writes while it was
//! down, and any home can coordinate an HTTP put.
//!
//! The primary is nearly always up to date, so it starts with a cheap check. It asks each other home for the dots of its latest writes, in
//! one message for all keys, and the home replies from memory. An executor that is a home includes its dots in its lock request, and a door
//! that is one in its run. A full get is needed only for keys that this check does not confirm.

use super::change_id;
use super::refusals::Refusals;
use super::value::{grant_from_string, grant_with_metadata, omit_unread_value, without_metadata};
use crate::coordinate;
use crate::request::Health;
use crate::store::rows::{self, KIND_DATA};
use crate::store::{BatchId, Holding, RowPin, StoredRecord};
use crate::timeouts::REDIAL;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::TICK;
use crate::transact::failover::deposed;
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_core::codec::Writer;
use gramme_core::collection::{Changes, elements_of};
use gramme_core::limits::READ_CHANGES_MAX;
use gramme_core::{Clock, Dot, Key, NodeId, PartitionId, Record};
use gramme_wire::transact::{Grant, Latest, Lock, Read, Wanted};
use gramme_wire::{Failure, Reason};
use std::cell::Cell;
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
struct ReadQuorum {
    r: usize,
    /// How many nodes to read. Before a write, that is at least a majority, or all reachable nodes if there are fewer.
    need: usize,
    /// Whether commands may depend on the value only if a majority of the homes has confirmed it.
    needs_majority: bool,
}

fn quorum(node: &Transactor, lock: &Lock, bucket: &str) -> ReadQuorum {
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

/// A key's value, with the batch that must be durable before a reply shows it.
pub(super) type ReadResult = Result<(Grant, BatchId), Box<Failure>>;

/// Returns a function that completes the grant of the key at a position, with what only the round's executor needs.
fn finisher<'a>(
    node: &'a Transactor,
    lock: &'a Lock,
    keys: &'a [(PartitionId, Wanted)],
) -> impl Fn(usize, Grant, BatchId) -> (Grant, BatchId) {
    let refusals = lock.exclusive.then(|| Refusals::new(node, lock));
    move |at, mut grant, batch| {
        let (partition, wanted) = &keys[at];
        if lock.exclusive && wanted.read != Read::Nothing {
            grant.id = change_id::assign(node, *partition, &wanted.key, &grant);
        }
        let mut grant = without_metadata(grant);
        if let Some(refusals) = &refusals {
            grant.refusal = refusals.for_key(*partition, &wanted.key, &grant).map(Box::new);
        }
        omit_unread_value(node, &wanted.key, &mut grant);
        if lock.owner.executor.node != node.id() && wanted.read == Read::Value {
            grant.changes = share_elements(node, *partition, wanted, &grant);
        }
        (grant, if batch > 0 && node.settings(wanted.key.bucket()).buffered { 0 } else { batch })
    }
}

/// Reads the keys at these positions that are in memory and confirmed. Also returns the positions of the others, for [`read_slowly`].
pub(super) fn read_quickly(
    node: &Transactor,
    lock: &Lock,
    keys: &[(PartitionId, Wanted)],
    positions: impl ExactSizeIterator<Item = usize> + Clone,
    quorum_check: &QuorumCheck,
) -> (Vec<(Key, ReadResult)>, Vec<usize>) {
    let (now_ms, finish) = (node.reading_ms(), finisher(node, lock, keys));
    let (mut results, mut slow) = (Vec::with_capacity(positions.len()), Vec::new());
    let upcoming = positions.clone().map(|at| (keys[at].0, &keys[at].1.key));
    node.store.prefetch(upcoming);
    node.env.with_one_clock_reading(|| {
        for at in positions {
            node.touch(keys[at].0, &keys[at].1.key);
            match read_from_memory(node, lock, at, &keys[at], quorum_check, now_ms) {
                Some((grant, batch)) => {
                    let grant = Grant { lacks_majority: quorum_check.is_in_minority(at), ..grant };
                    results.push((keys[at].1.key.clone(), Ok(finish(at, grant, batch))))
                }
                None => slow.push(at),
            }
        }
    });
    (results, slow)
}

/// Reads the keys at these positions concurrently, from the disk or from other homes. Also returns the size of the largest record.
pub(super) async fn read_slowly(
    node: &Transactor,
    lock: &Lock,
    keys: &[(PartitionId, Wanted)],
    positions: &[usize],
    quorum_check: &QuorumCheck,
    holding: Holding,
) -> (Vec<(Key, ReadResult)>, usize) {
    let (now_ms, finish, largest_bytes) = (node.reading_ms(), finisher(node, lock, keys), Cell::new(0));
    let read_key = async |&at: &usize| {
        let (partition, wanted) = &keys[at];
        let pin = node.store.pin(rows::key_row(*partition, KIND_DATA, &wanted.key), None);
        let result = read_with_quorum(node, lock, at, &keys[at], quorum_check, &pin, holding).await;
        let grant = result.map(|((record, batch), lacks_majority)| {
            largest_bytes.set(largest_bytes.get().max(record.content_bytes()));
            keep_snapshot(node, lock, wanted, &record, || (Rc::new(StoredRecord::new(&record)), pin));
            let grant = grant_with_metadata(node, &wanted.key, &record, wanted.read, now_ms);
            finish(at, Grant { lacks_majority, ..grant }, batch)
        });
        (wanted.key.clone(), grant)
    };
    (join_all(positions.iter().map(read_key)).await, largest_bytes.get())
}

/// Builds the grant of a key whose record is in memory, if the other homes have confirmed that record.
fn read_from_memory(
    node: &Transactor,
    lock: &Lock,
    position: usize,
    (partition, wanted): &(PartitionId, Wanted),
    quorum_check: &QuorumCheck,
    now_ms: u64,
) -> Option<(Grant, BatchId)> {
    let home = node.home(*partition).filter(|home| node.is_complete(home))?;
    let (encoded, batch) = node.store.cached_bytes_for_read(*partition, &wanted.key)?;
    if let Some(grant) = grant_from_string(&encoded, wanted.read, now_ms)
        && !(lock.exclusive && node.keeps_siblings(wanted.key.bucket()))
    {
        return quorum_check.covers(position, &grant.clock).then_some((grant, batch));
    }
    let row = home.row(&wanted.key);
    let (stored, batch) = node.store.cached_for_read(&row)?;
    let record = stored.record();
    keep_snapshot(node, lock, wanted, record, || (stored.clone(), node.store.pin(row, Some(&stored))));
    quorum_check
        .confirms(position, record)
        .then(|| (grant_with_metadata(node, &wanted.key, record, wanted.read, now_ms), batch))
}

/// Has the home remember a counter or collection that a round may change, for as long as the round holds its locks.
fn keep_snapshot(
    node: &Transactor,
    lock: &Lock,
    wanted: &Wanted,
    record: &Record,
    snapshot: impl FnOnce() -> (Rc<StoredRecord>, RowPin),
) {
    if lock.exclusive
        && wanted.read != Read::Nothing
        && record.is_crdt()
        && let Some(home) = node.home(wanted.partition)
        && let Some(lease) = node.locks.leases.borrow_mut().get_mut(&lock.owner)
    {
        let (stored, pin) = snapshot();
        lease.snapshots.push(home.keep_snapshot(&wanted.key, stored, pin));
    }
}

impl QuorumCheck {
    fn is_in_minority(&self, position: usize) -> bool {
        self.in_minority.binary_search(&position).is_ok() || self.is_in_doubt(position)
    }

    fn is_in_doubt(&self, position: usize) -> bool {
        self.in_doubt.binary_search(&position).is_ok()
    }

    /// Whether `record` is intact, and enough homes have confirmed that they have no write beyond it for the key at `position`.
    fn confirms(&self, position: usize, record: &Record) -> bool {
        self.covers(position, &record.clock) && record.siblings().iter().all(|sibling| sibling.verifies())
    }

    fn covers(&self, position: usize, clock: &Clock) -> bool {
        let from = self.dots.partition_point(|(other, _)| *other < position);
        let mut dots = self.dots[from..].iter().take_while(|(other, _)| *other == position);
        self.missing[position] == 0 && dots.all(|(_, dot)| clock.covers(*dot))
    }
}

/// Reads a key from the disk, and from other nodes if they may have newer writes. Also returns whether the read lacks a majority.
async fn read_with_quorum(
    node: &Transactor,
    lock: &Lock,
    position: usize,
    (partition, wanted): &(PartitionId, Wanted),
    quorum_check: &QuorumCheck,
    pin: &RowPin,
    holding: Holding,
) -> Result<((Record, BatchId), bool), Box<Failure>> {
    let (store, key) = (&node.store, &wanted.key);
    let mut own = None;
    if let Some(home) = node.home(*partition) {
        let row = home.row(key);
        own = pin.load(holding).await.ok().map(|stored| (stored.record().clone(), store.batch_of(&row)));
        if let Some(own) = own.take_if(|(record, _)| {
            store.check().is_ok() && node.is_complete(&home) && quorum_check.confirms(position, record)
        }) {
            return Ok((own, quorum_check.is_in_minority(position)));
        }
    }
    let ReadQuorum { r, need, needs_majority } = quorum(node, lock, key.bucket());
    let read = async |need, with_majority| {
        let timeout = node.env.now() + node.timeouts().request();
        let read = |homes| coordinate::read_into_own_copy(node, *partition, key, (need, homes), timeout);
        let result = match with_majority {
            true => Box::pin(node.unless_minority(*partition, read(node.majority(*partition)))).await,
            false => read(0).await,
        };
        (result, node.env.now() >= timeout)
    };
    let (began, mut rereads) = (node.env.now(), 0);
    loop {
        let lacks_majority =
            needs_majority && !node.reaches_majority(*partition) || quorum_check.is_in_doubt(position);
        if lacks_majority && !lock.exclusive {
            return Err(Box::new(Failure::not_applied(Reason::Minority)));
        }
        let is_blind = lacks_majority || wanted.read == Read::Nothing;
        let (mut result, mut has_timed_out) = read(need, needs_majority && !is_blind).await;
        if result.is_err() && r < need {
            (result, has_timed_out) = read(r, needs_majority && !is_blind).await;
        }
        match result {
            // A read that has waited for a silent home may be older than this node's own copy by now.
            Ok((record, _))
                if rereads < REREADS_MAX && has_new_write(node, *partition, key, &own, &record) =>
            {
                rereads += 1;
            }
            // This node has started on an empty or old directory, and has learned of the conversion only since the round began.
            Err(_) if node.live().is_strict_everywhere(key.bucket()) => {
                return Err(Box::new(Failure::not_applied(Reason::StaleLayout)));
            }
            // A write that replaces the whole value can do without a quorum, but must replace what the other homes do have.
            Err(_) if is_blind => {
                for fewer in (1..r).rev() {
                    if let (Ok(found), _) = read(fewer, false).await {
                        return Ok((found, lacks_majority));
                    }
                }
                return Ok((own.unwrap_or_default(), lacks_majority));
            }
            Err(Failure { reason: Reason::Minority, .. }) => {}
            // Homes that still reply to pings are only overloaded, so retry. The round releases its locks at its deadline.
            Err(_)
                if has_timed_out
                    && coordinate::responsive_homes(node, *partition) >= r
                    && node.locks.has(lock.owner) => {}
            // A node that the read has counted on may just have stopped.
            Err(Failure { reason: Reason::Unavailable, .. })
                if node.env.now().since(began) <= REDIAL + 2 * TICK
                    && coordinate::responsive_homes(node, *partition) > 0
                    && 1 + node.peers().filter(|&peer| node.reaches(peer)).count() >= r =>
            {
                node.env.sleep_until(node.env.now() + TICK).await
            }
            // The first copy counts against the read budget, for as long as the round keeps its value.
            Ok((record, batch)) => {
                let record = own.map(|(own, _)| own).filter(|own| *own == record).unwrap_or(record);
                return Ok(((record, batch), lacks_majority));
            }
            Err(failure) => return Err(Box::new(failure)),
        }
    }
}

/// Whether this home has stored a write since `before` that a read's `record` lacks.
fn has_new_write(
    node: &Transactor,
    partition: PartitionId,
    key: &Key,
    before: &Option<(Record, BatchId)>,
    record: &Record,
) -> bool {
    let is_new =
        |dot| !record.clock.covers(dot) && before.as_ref().is_none_or(|(old, _)| !old.clock.covers(dot));
    let own = node.home(partition).and_then(|home| node.store.cached(&home.row(key)));
    own.is_some_and(|own| own.record().siblings().iter().any(|sibling| is_new(sibling.dot)))
}

/// A key that others keep writing must not starve a round.
const REREADS_MAX: usize = 2;

/// Makes a large collection's elements available to a remote executor. Returns their delta from the executor's cached state.
fn share_elements(node: &Transactor, partition: PartitionId, wanted: &Wanted, grant: &Grant) -> Bytes {
    let large = grant.value.as_ref().and_then(elements_of).filter(|elements| elements.is_large());
    let Some(elements) = large.filter(|elements| Some(elements.checksum()) != wanted.base) else {
        return Bytes::new();
    };
    let (store, row, mut changes) =
        (&node.store, rows::key_row(partition, KIND_DATA, &wanted.key), Writer::new());
    store.keep_state(&row, elements);
    if let Some(base) = wanted.base.and_then(|base| store.state(&row, base)) {
        Changes::write(&mut changes, &base, elements, READ_CHANGES_MAX);
    }
    changes.into_bytes()
}
