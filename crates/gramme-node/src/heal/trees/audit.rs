//! Audits: compares this node's Merkle trees with those of the other homes, and repairs the keys that differ (the paper, 4.7;
//! `docs/protocol/repair.md#anti-entropy`).
//!
//! ```text
//! roots     every few minutes, each shard sends each peer the root hashes of their shared partitions, in one small
//!           message. If two roots are equal, the receiver marks the partition as verified
//! nodes     if they differ, the home with the lower id runs the audit: it requests the hashes below the root, level by
//!           level, down to the leaves
//! recheck   after a pause, which lets writes in flight arrive, it compares the differing leaves again
//! keys      it requests the keys and hashes of the leaves that still differ, a page at a time
//! exchange  for each key that differs, it reads the records of all other homes, merges them, and sends the result to
//!           the homes that lack some of it
//! ```
//!
//! A home verifies every record before it stores or sends it. Each record travels with its sender's frontier, so that
//! no reclaimed value comes back. A key that cannot be read, verified or sent is counted and skipped.
//!
//! Invariant: a partition counts as verified with a peer only when all differences that were found are repaired.
//!
//! Incomplete copies are not compared: a refill repairs them, not an audit.

use crate::heal::Healer;
use crate::heal::regions::pace;
use crate::heal::runner::{Step, Task};
use crate::heal::trees::roots::{resend_unverified, send_roots, verified};
use crate::heal::trees::scan;
use crate::probe::{Probe, Work};
use crate::replica::Replica;
use crate::request::Health;
use crate::shard::fetch;
use crate::shard::local::read_home;
use crate::store::LimitCheck::Requested;
use crate::store::StoredRecord;
use crate::store::rows::{self, KIND_DATA};
use gramme_core::codec::decode_record;
use gramme_core::limits::{AUDIT_LEAVES_MAX, AUDIT_PAUSE_MS, TREE_NODES_MAX, TREE_PAGE_BYTES};
use gramme_core::merkle::{FAN_OUT, Item, item, leaf_of};
use gramme_core::reclaim::Reply;
use gramme_core::{Frontier, Key, NodeId, PartitionId, Record, Sibling};
use gramme_wire::{PeerReply, PeerRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Sends the roots every few minutes and audits whatever differs, forever.
pub(crate) async fn run_loop(node: Healer) {
    let (env, audits) = (&node.env, &node.audits);
    let interval_ms = node.options.upkeep.audit_ms.max(4);
    // The pause is random, so that nodes that were started together do not all compare at once.
    let pause = || Duration::from_millis(interval_ms / 4 * 3 + env.random() % (interval_ms / 2));
    let mut round_at = env.now() + pause() / 2;
    let mut resend_times = Vec::new();
    let wait = async || {
        let is_wanted = || (audits.now.get() || audits.waiting() > 0).then_some(());
        let until = resend_times.last().map_or(round_at, |&at| round_at.min(at));
        node.wait_until(until, &audits.changed, is_wanted).await;
        let now = audits.now.take();
        if now {
            resend_times = RESEND_AFTER_S.iter().rev().map(|&s| env.now() + Duration::from_secs(s)).collect();
        } else if resend_times.pop_if(|at| env.now() >= *at).is_some() {
            resend_unverified(&node);
        }
        if now || env.now() >= round_at {
            round_at = env.now() + pause();
            node.peers().collect::<Vec<_>>().into_iter().for_each(|peer| send_roots(&node, peer, now));
        }
    };
    let step = async |()| {
        if let Some((partition, peer)) = audits.next() {
            audit(&node, partition, peer).await;
        }
        Step::DONE
    };
    Task::new("audit").run(&node, wait, step).await;
}

/// The audit of one partition with one peer.
struct Audit<'a> {
    node: &'a Healer,
    replica: Rc<Replica>,
    partition: PartitionId,
    peer: NodeId,
    /// The partition's homes besides this node and the peer. A home that does not reply is removed.
    others: Vec<NodeId>,
    /// The depth of the shallower of the two trees.
    depth: u8,
    /// Whether some differences are left for the next audit.
    is_partial: bool,
}

/// The error that ends an audit early, because the peer did not reply as expected or this home has no tree for the partition.
struct Aborted;

async fn audit(node: &Healer, partition: PartitionId, peer: NodeId) {
    let Some(replica) = node.home(partition) else { return };
    let is_other =
        |&home: &NodeId| home != peer && node.health(home) != Health::Down && !node.is_silent(home);
    let others = node.co_homes(partition).into_iter().filter(is_other).collect();
    let mut audit = Audit { node, replica, partition, peer, others, depth: u8::MAX, is_partial: false };
    let finished = audit.run().await;
    if finished.is_ok() && !audit.is_partial {
        verified(node, partition, peer);
        // If this message is lost, the peer notes the partition as verified when it next compares roots.
        let _ = node.routes.send(peer, partition, PeerRequest::AuditDone, node.env.now() + AUDIT_TIMEOUT);
    } else {
        let now = node.env.now();
        node.trees.with(partition, |watched| {
            watched.audits.entry(peer).or_default().differs_since.get_or_insert(now);
        });
    }
}

impl Audit<'_> {
    async fn run(&mut self) -> Result<(), Aborted> {
        let mut leaves = self.differing_leaves().await?;
        if !leaves.is_empty() {
            let env = &self.node.env;
            env.sleep_until(env.now() + Duration::from_millis(AUDIT_PAUSE_MS)).await;
            leaves = self.still_differing(leaves).await?;
        }
        if leaves.is_empty() {
            return Ok(());
        }
        self.node.env.probe(Probe::AuditDiffered);
        self.exchange(leaves).await
    }

    /// Finds the leaves that differ, level by level from the root down.
    async fn differing_leaves(&mut self) -> Result<BTreeSet<u32>, Aborted> {
        let mut nodes = vec![0];
        let mut level = 0;
        self.depth = self.tree(|tree| tree.depth())?;
        while level < self.depth && !nodes.is_empty() {
            nodes = self.differing_children(level, &nodes).await?;
            level += 1;
            // The next audit finds the leaves beyond this limit.
            self.is_partial |= nodes.len() > AUDIT_LEAVES_MAX;
            nodes.truncate(AUDIT_LEAVES_MAX);
        }
        Ok(nodes.into_iter().collect())
    }

    /// Compares these leaves once more, and returns those that still differ.
    async fn still_differing(&mut self, leaves: BTreeSet<u32>) -> Result<BTreeSet<u32>, Aborted> {
        let parents: BTreeSet<u32> = leaves.iter().map(|leaf| leaf / FAN_OUT as u32).collect();
        let parents: Vec<u32> = parents.into_iter().collect();
        let again = self.differing_children(self.depth - 1, &parents).await?;
        Ok(again.into_iter().filter(|leaf| leaves.contains(leaf)).collect())
    }

    async fn differing_children(&mut self, level: u8, nodes: &[u32]) -> Result<Vec<u32>, Aborted> {
        let mut differing = Vec::new();
        for nodes in nodes.chunks(TREE_NODES_MAX) {
            self.slice((nodes.len() * FAN_OUT * size_of::<Item>()) as u64).await;
            let request = PeerRequest::TreeNodes { level, nodes: nodes.to_vec() };
            let PeerReply::TreeNodes { depth, hashes } = self.ask(request).await? else {
                return Err(Aborted);
            };
            // The peer's tree may have fewer levels than the one here.
            self.depth = self.depth.min(depth);
            if level >= self.depth {
                return Err(Aborted);
            }
            differing.extend(self.tree(|tree| tree.differing(level, nodes, &hashes))?.ok_or(Aborted)?);
        }
        Ok(differing)
    }

    /// Lists the keys in these leaves on both sides, and repairs every key that differs. Works through the peer's keys one page at a time.
    async fn exchange(&mut self, leaves: BTreeSet<u32>) -> Result<(), Aborted> {
        let mut after: Option<Key> = None;
        loop {
            self.slice(TREE_PAGE_BYTES as u64 / 4).await;
            let request = PeerRequest::TreeKeys {
                depth: self.depth,
                leaves: leaves.iter().copied().collect(),
                after: after.clone(),
            };
            let PeerReply::TreeKeys { keys, next, unreadable } = self.ask(request).await? else {
                return Err(Aborted);
            };
            if next.is_some() && next <= after {
                return Err(Aborted);
            }
            for _ in 0..unreadable {
                self.skip();
            }
            let differing = self.compare_keys(&leaves, after, next.as_ref(), keys).await?;
            for key in differing {
                pace::wait_for_record(self.node).await;
                match self.exchange_key(&key).await {
                    Some(()) => self.node.env.probe(Probe::AuditRepaired),
                    None => self.skip(),
                }
            }
            let Some(next) = next else { return Ok(()) };
            after = Some(next);
        }
    }

    /// Returns the keys in the range (`after`, `last`] whose local hash differs from that in `theirs`, or that one side lacks.
    async fn compare_keys(
        &self,
        leaves: &BTreeSet<u32>,
        after: Option<Key>,
        last: Option<&Key>,
        theirs: Vec<(Key, Item)>,
    ) -> Result<BTreeSet<Key>, Aborted> {
        let mut theirs: BTreeMap<Key, Item> = theirs.into_iter().collect();
        let mut differing = BTreeSet::new();
        let mut after = after.map(|key| rows::key_row(self.partition, KIND_DATA, &key));
        loop {
            let page = scan::page(self.node, self.partition, after.take()).await.map_err(|_| Aborted)?;
            self.slice(page.cost).await;
            let is_past = |key: &Key| last.is_some_and(|last| key > last);
            let mut ended = false;
            for (key, record) in page.rows {
                ended |= is_past(&key);
                if ended || !leaves.contains(&leaf_of(key.as_bytes(), self.depth)) {
                    continue;
                }
                let mine = item(&key, &record);
                if theirs.remove(&key).unwrap_or(0) != mine {
                    differing.insert(key);
                }
            }
            match page.next {
                Some(next) if !ended => after = Some(next),
                _ => break,
            }
        }
        differing.extend(theirs.into_keys());
        Ok(differing)
    }

    /// Synchronizes one key across all homes: merges the records of the peer and every other home, and sends the result to those that lack
    /// some of it. If only two homes took part, one could give the other a value that a third home knows to be deleted.
    async fn exchange_key(&mut self, key: &Key) -> Option<()> {
        // The replicas of a busy collection always differ, and rereading it from disk would stall its clients.
        if !self.node.store.is_changing(&self.replica.row(key)) {
            self.node.store.forget_cached(&self.replica.row(key));
        }
        let theirs = self.pull_record(self.peer, key).await?;
        let mut others = BTreeMap::new();
        for home in std::mem::take(&mut self.others) {
            if let Some(record) = self.pull_record(home, key).await {
                others.insert(home, record);
            }
        }
        // A home that has failed to reply is not asked again.
        self.others.extend(others.keys());
        let (mine, frontier) = read_home(self.node, &self.replica, key).await.ok()?;
        if !is_intact(mine.record()) {
            return None;
        }
        for (home, record) in others {
            // If this fails, the next audit with that home checks the key again.
            let _ = self.push_record(home, key, &record, &mine, &frontier).await;
        }
        self.push_record(self.peer, key, &theirs, &mine, &frontier).await
    }

    /// Asks a home for its record of a key, and merges the record here if all its values pass their checksums.
    async fn pull_record(&self, home: NodeId, key: &Key) -> Option<Record> {
        let reply = self.ask_home(home, PeerRequest::read(key.clone())).await.ok()?;
        let PeerReply::Read { complete: true, record, frontier } = reply else {
            return None;
        };
        let encoded = record.unwrap_or_default();
        self.slice(encoded.len() as u64).await;
        let theirs = if encoded.is_empty() { Record::new() } else { decode_record(&encoded).ok()? };
        let (mine, own) = read_home(self.node, &self.replica, key).await.ok()?;
        self.report(
            Reply { record: mine.record(), frontier: &own },
            Reply { record: &theirs, frontier: &frontier },
        );
        if is_intact(&theirs) && !theirs.is_empty() {
            let incoming =
                fetch::receive(Requested, self.node, home, self.partition, key, &encoded, &[]).await.ok()?;
            let merged =
                self.replica.merge(Requested, key, incoming, &frontier, &[], || Ok(())).await.ok()?;
            self.node.store.wait(merged.batch).await.ok()?;
        }
        Some(theirs)
    }

    /// Sends the local record of a key to `home`, if that home lacks some of it.
    async fn push_record(
        &self,
        home: NodeId,
        key: &Key,
        theirs: &Record,
        mine: &StoredRecord,
        frontier: &Frontier,
    ) -> Option<()> {
        if is_intact(theirs) && !theirs.lacks(mine.record()) {
            return Some(());
        }
        if mine.record().is_empty() {
            return None;
        }
        let (key, record) = (key.clone(), mine.encoded.clone());
        let body = PeerRequest::merge(key, record, None, frontier.clone());
        matches!(self.ask_home(home, body).await, Ok(PeerReply::Merge)).then_some(())
    }

    /// Counts differences that cannot occur between intact replicas: a value that fails its checksum, and a value that one home has lost.
    fn report(&self, mine: Reply<'_>, theirs: Reply<'_>) {
        let env = &self.node.env;
        let both = mine.record.siblings().iter().filter_map(|s| Some((s, theirs.record.sibling(s.dot)?)));
        if both.into_iter().any(|(here, there)| here.checksum != there.checksum)
            || !is_intact(mine.record)
            || !is_intact(theirs.record)
        {
            env.probe(Probe::AuditCorrupt);
        }
        // One home may reclaim a tombstone or an expired value before another. That is not data loss.
        let is_value = |s: &&Sibling| s.is_live(env.time_ms());
        let lost = |holder: &Record, other: &Record| {
            let mut values = holder.siblings().iter().filter(is_value);
            values.any(|s| mine.frontier.covers(s.dot) && !other.clock.covers(s.dot))
        };
        let same_frontier = mine.frontier == theirs.frontier;
        if same_frontier && (lost(mine.record, theirs.record) || lost(theirs.record, mine.record)) {
            env.probe(Probe::AuditConflict);
        }
    }

    fn skip(&mut self) {
        self.is_partial = true;
        self.node.env.probe(Probe::AuditSkipped);
    }

    fn tree<T>(&self, read: impl FnOnce(&gramme_core::merkle::Tree) -> T) -> Result<T, Aborted> {
        self.node.trees.tree(self.partition, read).ok_or(Aborted)
    }

    async fn slice(&self, bytes: u64) {
        self.node.admission().slice(Work::Rebuild, bytes).await;
    }

    async fn ask(&self, request: PeerRequest) -> Result<PeerReply, Aborted> {
        self.ask_home(self.peer, request).await
    }

    async fn ask_home(&self, home: NodeId, request: PeerRequest) -> Result<PeerReply, Aborted> {
        self.node.routes.ask(home, self.partition, request, AUDIT_TIMEOUT).await.ok_or(Aborted)
    }
}

fn is_intact(record: &Record) -> bool {
    record.siblings().iter().all(|sibling| sibling.verifies())
}

/// How many seconds after an administrator's request the roots that are still unverified are sent again.
const RESEND_AFTER_S: [u64; 9] = [1, 2, 4, 8, 15, 25, 40, 55, 90];
/// The timeout for each request. It can be long, because no client waits for an audit.
pub(crate) const AUDIT_TIMEOUT: Duration = Duration::from_secs(5);
