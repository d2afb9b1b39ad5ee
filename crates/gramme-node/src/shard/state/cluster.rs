//! Shard 0's gossip state: what it knows about every node, and what this node publishes about itself.

use crate::env::Env;
use crate::probe::Probe;
use crate::request::NodeKnown;
use crate::shard::options::Options;
use crate::signal::Signal;
use crate::store::Store;
use crate::store::rows::{self, KIND_CLUSTER, encode_gossip};
use gramme_core::change::{Link, Progress};
use gramme_core::gossip::user::{User, is_user_name};
use gramme_core::gossip::{Entry, Gossip, Name, NodeFact, entry_bytes, name_bytes};
use gramme_core::layout::staged::Staged;
use gramme_core::limits::{FACT_AHEAD_MS_MAX, GOSSIP_WAITING_BYTES_MAX};
use gramme_core::notifications::Notifications;
use gramme_core::region::Description;
use gramme_core::{Hlc, Layout, NodeId, Stamp};
use gramme_storage::EngineError;
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

/// The gossip that this node knows of the cluster. Only shard 0 has any.
#[derive(Default)]
pub(crate) struct ClusterGossip {
    known: RefCell<Gossip>,
    /// Set when a peer rejects this node as removed. The node's own data directory may not know of the removal, if it is empty or an old
    /// backup. Cleared once the node is connected to a majority of the members: a few connected peers prove nothing, because they may have
    /// been removed too.
    pub(crate) rejected: Cell<bool>,
    /// Entries that have arrived, and are not yet stored.
    waiting: RefCell<Vec<(Name, Entry)>>,
    waiting_bytes: Cell<usize>,
    arrival: Signal,
    /// A random number that distinguishes this process from all others that run or ran under this node's id.
    pub(crate) boot: u64,
    /// The latest stamp of an entry that another process has published under this node's id, if it is later than this
    /// process's own.
    pub(crate) superseded: Cell<Option<Stamp>>,
    /// This node's progress as its peers know it, if that is later than what this process has reported. This happens when the node has lost
    /// its own report along with its disk.
    pub(crate) progress_superseded: Cell<Option<(Stamp, Progress)>>,
    /// Connected peers whose gossip has matched this node's at some point.
    pub(crate) agreeing: RefCell<BTreeSet<NodeId>>,
    /// The peers whose differing digests this node has answered in the current round of gossip.
    pub(crate) reconciling: RefCell<BTreeSet<NodeId>>,
}

impl ClusterGossip {
    /// Starts from the stored gossip, and adds this node's new entry about itself.
    pub(crate) fn open(
        env: &Env,
        options: &Options,
        mut known: Gossip,
        store: &Store,
        hlc: &RefCell<Hlc>,
    ) -> Result<ClusterGossip, EngineError> {
        if options.shard != 0 {
            return Ok(ClusterGossip::default());
        }
        let (wall_ms, boot) = (env.time_ms(), env.random());
        let name = Name::Node(options.id);
        // Forget an entry that this node published while its clock was far ahead, because peers will have refused it. If a peer accepted it
        // after all, gossip brings it back.
        if known.get(&name).is_some_and(|before| is_too_far_ahead(before.stamp, wall_ms)) {
            known.forget(&name);
        }
        let stamp = known.next_stamp(&name, hlc.borrow_mut().next(wall_ms));
        let (name, own) = options.fact.entry(options.id, stamp, boot);
        if NodeFact::read(&own).is_ok() {
            match store.append_raw([row(&name, &own)]) {
                // The node publishes this entry at each start, so nothing is lost if a full disk refuses it.
                Ok(_) | Err(EngineError::Full) => known.merge_one(&name, &own),
                Err(cause) => return Err(cause),
            };
        } else {
            // The node's name or address is too long, so every peer would refuse the entry.
            env.probe(Probe::NodeFactRefused);
        }
        Ok(ClusterGossip { known: RefCell::new(known), boot, ..ClusterGossip::default() })
    }

    /// What each node has published about itself, in order of id.
    pub(crate) fn nodes(&self, wall_ms: u64) -> Vec<NodeKnown> {
        let known = self.known.borrow();
        let to_node = |(name, entry): (&Name, &Entry)| match name {
            Name::Node(node) => NodeFact::read(entry).ok().map(|fact| NodeKnown {
                node: *node,
                fact,
                age: Duration::from_millis(wall_ms.saturating_sub(entry.stamp.ms())),
            }),
            _ => None,
        };
        known.entries().filter_map(to_node).collect()
    }

    /// Members of a layout from which no node has ever heard: they may never have started.
    pub(crate) fn unheard(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let known = self.known.borrow();
        let members = layout.members().iter().map(|member| member.id);
        members.filter(|&id| known.get(&Name::Node(id)).is_none()).collect()
    }

    /// All gossip that this node knows.
    pub(crate) fn known(&self) -> Ref<'_, Gossip> {
        self.known.borrow()
    }

    /// Publishes this node's progress in the ring change, unless the same report is already stored or queued.
    pub(crate) fn publish_progress(&self, me: NodeId, progress: Progress, now: Stamp) {
        let name = Name::Progress(me);
        let stamp = self.known.borrow().next_stamp(&name, now);
        let (name, entry) = progress.entry(me, stamp, self.boot);
        let is_same = |other: &Entry| other.bytes == entry.bytes;
        let is_queued = self.waiting.borrow().iter().any(|(other, entry)| *other == name && is_same(entry));
        if !is_queued && !self.known.borrow().get(&name).is_some_and(is_same) {
            self.enqueue(name, entry);
        }
    }

    /// Queues an entry for the task that stores it. Returns `false` if the queue is full.
    pub(crate) fn enqueue(&self, name: Name, entry: Entry) -> bool {
        let bytes = self.waiting_bytes.get() + entry_bytes(&name, &entry);
        let mut waiting = self.waiting.borrow_mut();
        if bytes > GOSSIP_WAITING_BYTES_MAX && !waiting.is_empty() {
            return false;
        }
        self.waiting_bytes.set(bytes);
        waiting.push((name, entry));
        drop(waiting);
        self.arrival.notify();
        true
    }

    /// Waits until entries have arrived, and takes them out of the queue.
    pub(crate) async fn dequeue_all(&self) -> Vec<(Name, Entry)> {
        let take_all = || Some(self.waiting.take()).filter(|arrived| !arrived.is_empty());
        let arrived = self.arrival.wait_for(take_all).await;
        self.waiting_bytes.set(0);
        arrived
    }

    /// Replaces all gossip that this node knows.
    pub(crate) fn set_known(&self, known: Gossip) {
        *self.known.borrow_mut() = known;
    }

    /// Notes that a peer knows an entry about this node that is later than the node's own: from an earlier start,
    /// or from another node with the same id.
    pub(crate) fn superseded_at(&self, stamp: Stamp) {
        self.superseded.set(self.superseded.get().max(Some(stamp)));
    }

    /// Notes that other nodes have a later report of this node's progress than this process has made.
    pub(crate) fn progress_superseded_by(&self, entry: &Entry) {
        if let Ok(progress) = Progress::read(entry) {
            let before = self.progress_superseded.get();
            let stamp = before.map_or(entry.stamp, |(stamp, _)| stamp.max(entry.stamp));
            let progress = before.map_or(progress, |(_, before)| before.join(progress));
            self.progress_superseded.set(Some((stamp, progress)));
        }
    }

    /// Forgets what this node published while its clock was far ahead. Peers refused it, so the node publishes it
    /// again.
    pub(crate) fn drop_future_entries(&self, me: NodeId, time_ms: u64) {
        let mut known = self.known.borrow_mut();
        for name in [Name::Node(me), Name::Progress(me)] {
            let Some(entry) =
                known.get(&name).filter(|entry| is_too_far_ahead(entry.stamp, time_ms)).cloned()
            else {
                continue;
            };
            known.forget(&name);
            match Progress::read(&entry) {
                Ok(progress) if name == Name::Progress(me) => {
                    self.progress_superseded.set(Some((Stamp::default(), progress)));
                }
                _ => self.superseded_at(Stamp::default()),
            }
        }
    }

    /// Whether to accept an entry: it must be readable, and its stamp must not be far ahead of both the current time and the known entry's
    /// stamp. Comparing with the known entry lets a node publish again after its clock was far ahead and has been corrected.
    pub(crate) fn is_acceptable(&self, name: &Name, entry: &Entry, wall_ms: u64) -> bool {
        let before = self.known.borrow().get(name).map_or(0, |known| known.stamp.ms());
        let is_readable = match name {
            Name::Node(_) => NodeFact::read(entry).is_ok(),
            Name::Progress(_) => Progress::read(entry).is_ok(),
            Name::Staged(_) => is_valid_staged(name, entry),
            Name::Region(region) => {
                Description::decode(&entry.bytes).is_ok_and(|description| description.id == *region)
            }
            Name::Notifications => Notifications::read(entry).is_ok(),
            Name::User(user) => {
                std::str::from_utf8(user).is_ok_and(is_user_name) && User::read(entry).is_ok()
            }
            // The task that stores a layout checks its proof, because the layout before it may have arrived
            // together with it.
            Name::Layout(..) => return Link::read(name, entry).is_ok(),
        };
        is_readable && !is_too_far_ahead(entry.stamp, wall_ms.max(before))
    }
}

pub(crate) fn row(name: &Name, entry: &Entry) -> (bytes::Bytes, bytes::Bytes) {
    (rows::node_row(KIND_CLUSTER, &name_bytes(name)), encode_gossip(name, entry))
}

/// Whether a gossip entry holds exactly one staged change, under the right name.
fn is_valid_staged(name: &Name, entry: &Entry) -> bool {
    let Name::Staged(key) = name else { return false };
    let Ok(staged) = Staged::decode(&entry.bytes) else { return false };
    let named = staged.singles().next().is_some_and(|(own, _)| own == key[..]);
    named && staged.single() == Some((entry.stamp, NodeId(entry.tie)))
}

pub(crate) fn is_too_far_ahead(stamp: Stamp, wall_ms: u64) -> bool {
    stamp.ms() > wall_ms.saturating_add(FACT_AHEAD_MS_MAX)
}
