//! One shard of one node. This file defines its handle, [`Node`], and the state behind it.
//!
//! ```text
//! open       opens the shard from its `options` and its stored state (`load`: the state of the ring)
//! accessors  looks up settings, layouts, replicas and peers
//! local      reads, lists and merges this node's own records, for peers and for local coordinators
//!            (`merge_batch`: several records with one reply)
//! fetch      fetches the missing elements of large collections
//! former     scans and removes the data of partitions of which this node is no longer a home
//! eviction   records the use of keys, and delays writes that have outrun eviction
//! primary    determines the primary of a partition
//! relays     searches for a path around a broken link
//! remote     sends requests to other regions
//! strict_buckets  says which buckets are strict
//! tasks      spawns the shard's tasks, and counts the work in flight
//! intake     admits client requests, and queues those that the shard cannot serve yet
//! monitor    detects silent peers, and stalls of the disk or the event loop
//! time       asks the peers for their clocks
//! sharing    lets shard 0 do both for the whole node, in a large cluster
//! state      the in-memory state of requests and background tasks
//! ```
//!
//! Invariant: a partition's records change only on the shard that owns it, one row at a time. A write is durable
//! before this node acknowledges it, unless it is buffered.

mod accessors;
mod eviction;
pub(crate) mod fetch;
pub(crate) mod former;
mod intake;
pub(crate) mod load;
pub(crate) mod local;
pub(crate) mod merge_batch;
mod monitor;
mod open;
mod options;
mod primary;
mod relays;
mod remote;
mod sharing;
pub(crate) mod state;
mod strict_buckets;
mod tasks;
mod time;

pub use intake::LIMIT_AT_REST;
pub(crate) use intake::{Applicant, Permit};
pub use options::{Options, Upkeep};
pub(crate) use tasks::{now_or_later, within};

use crate::admission::Admission;
use crate::by_partition::ByPartition;
use crate::data_state::DataState;
use crate::env::{Env, Mono};
use crate::live::LiveLayouts;
use crate::peers::{Detector, Once, Pulse, Reach, Routes, SlowDisks};
use crate::replica::{EndedByPartition, HintStores, Replica, Trees};
use crate::request::Verify;
use crate::shard::state::{
    Audits, Capacities, ClusterGossip, Deliveries, Eviction, Exchange, Expiring, FastPath, Fetches,
    FormerHome, Holes, LayoutSwitch, Locks, RegionLinks, Repairs, RingChange, Rounds, Transfers,
};
use crate::signal::Signal;
use crate::store::Store;
use crate::timeouts::Timeouts;
use crate::transit::Transit;
use gramme_core::bucket::Buckets;
use gramme_core::strict::StrictBuckets;
use gramme_core::{Hlc, NodeId, PartitionId};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// A handle to one shard; clones share it.
pub struct Node(pub(crate) Rc<Inner>);

impl Clone for Node {
    fn clone(&self) -> Node {
        Node(self.0.clone())
    }
}

pub(crate) struct Inner {
    pub(crate) env: Env,
    pub(crate) options: Options,
    pub(crate) store: Rc<Store>,
    pub(crate) trees: Rc<Trees>,
    /// The partitions that wait to be compared with peers.
    pub(crate) audits: Audits,
    /// The running verification, or else the most recent one.
    pub(crate) verify: RefCell<Option<Verify>>,
    pub(crate) hlc: Rc<RefCell<Hlc>>,
    /// The layouts that this shard uses.
    pub(crate) live: RefCell<Rc<LiveLayouts>>,
    pub(crate) homes: RefCell<ByPartition<Rc<Replica>>>,
    /// The partitions that this node still keeps although it is no longer a home of them.
    pub(crate) former_homes: RefCell<BTreeMap<PartitionId, Rc<FormerHome>>>,
    pub(crate) layout_switch: LayoutSwitch,
    pub(crate) startup: state::Startup,
    pub(crate) ring_change: RingChange,
    pub(crate) transfers: Transfers,
    pub(crate) ended: Rc<EndedByPartition>,
    pub(crate) holes: Holes,
    pub(crate) hints: HintStores,
    pub(crate) buckets: RefCell<Buckets>,
    pub(crate) cluster: ClusterGossip,
    pub(crate) detector: Rc<RefCell<Detector>>,
    pub(crate) routes: Rc<Routes>,
    pub(crate) fast_path: FastPath,
    pub(crate) locks: Rc<Locks>,
    pub(crate) rounds: Rounds,
    pub(crate) strict_buckets: RefCell<Rc<StrictBuckets>>,
    /// The groups of strict buckets, by partition. Their type belongs to a higher layer, and their own tasks keep them alive.
    pub(crate) strict_groups: RefCell<BTreeMap<PartitionId, Weak<dyn Any>>>,
    pub(crate) expiring: Expiring,
    pub(crate) eviction: Eviction,
    pub(crate) capacities: RefCell<Capacities>,
    pub(crate) deliveries: Deliveries,
    pub(crate) reach: RefCell<Reach>,
    pub(crate) slow_disks: RefCell<SlowDisks>,
    pub(crate) transit: RefCell<Transit>,
    pub(crate) once: RefCell<Once>,
    pub(crate) pulse: RefCell<Pulse>,
    /// When this shard asks the peers that it monitors for their clocks again.
    ask_clocks_at: Cell<Mono>,
    /// How many polls there have been, and whether the next one asks all peers, even those whose turn it is not.
    clock_polls: Cell<u64>,
    asks_all_clocks: Cell<bool>,
    /// How far this node's own clock was ahead of cluster time when the shard last reported it.
    clock_ahead_ms: Cell<i64>,
    /// Notified when a peer has reported its clock.
    clock_reported: Signal,
    /// A peer that was heard from lately, so that a write need not look at all of them.
    recent_peer: Cell<Option<NodeId>>,
    sharing: sharing::Sharing,
    pub(crate) directory: Cell<DataState>,
    pub(crate) hedges: Cell<u64>,
    pub(crate) exchange: Exchange,
    pub(crate) outcomes: state::Outcomes,
    pub(crate) regions: RegionLinks,
    fetches: Fetches,
    pub(crate) repairs: RefCell<Repairs>,
    admission: Rc<Admission>,
    pub(crate) disk_stalls: Cell<bool>,
    pub(crate) in_flight: Cell<usize>,
    intake: intake::Intake,
    late: Cell<usize>,
    /// The number of peers' requests that wait for the disk.
    pub(crate) served: Cell<usize>,
    draining: Cell<bool>,
    /// Set when a peer rejects this node as removed. The node's own data directory may not know of the removal, if it is empty or an old
    /// backup. Cleared once the node is connected to a majority of the members: a few connected peers prove nothing, because they may have
    /// been removed too.
    pub(crate) rejected: Cell<bool>,
    idle: Signal,
}

impl Node {
    pub(crate) fn timeouts(&self) -> Timeouts {
        self.0.options.timeouts
    }

    pub(crate) fn own_partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        self.0.options.own_partitions()
    }

    /// The shard of this node that owns a partition. The number is the same on any peer with as many shards.
    pub(crate) fn shard_of(&self, partition: PartitionId) -> usize {
        usize::from(partition.0) % self.0.options.shards
    }

    /// The data that this node still keeps of a partition of which it is no longer a home.
    pub(crate) fn former_home(&self, partition: PartitionId) -> Option<Rc<Replica>> {
        self.0.former_homes.borrow().get(&partition).map(|former| former.replica().clone())
    }
}
