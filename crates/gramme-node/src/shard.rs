//! One shard of one node. This file defines the state that all its layers share, and its handle, [`Shard`].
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
//! majority   says which requests need a majority of the homes, and whether one is in reach
//! relays     searches for a path around a broken link
//! remote     sends requests to other regions
//! strict_buckets  says which buckets are strict
//! layer      defines the handles of the layers above, and spawns their tasks
//! tasks      counts the work in flight
//! intake     admits client requests, and queues those that the shard cannot serve yet
//! waits      finds out where the time of a request has gone
//! monitor    detects silent peers, and stalls of the disk or the event loop
//! time       asks the peers for their clocks
//! sharing    lets shard 0 do both for the whole node, in a large cluster
//! state      the in-memory state that several layers share
//! ```
//!
//! Invariant: a partition's records change only on the shard that owns it, one row at a time. A write is durable
//! before this node acknowledges it, unless it is buffered.

mod accessors;
mod eviction;
pub(crate) mod fetch;
pub(crate) mod former;
mod held;
mod intake;
mod layer;
pub(crate) mod load;
pub(crate) mod local;
mod majority;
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
mod waits;

pub use intake::LIMIT_AT_REST;
pub(crate) use intake::{Applicant, Permit};
pub(crate) use layer::{Layer, layer, now_or_later};
pub use options::{Options, Upkeep};
pub(crate) use tasks::within;
pub(crate) use waits::Ended;

use crate::admission::Admission;
use crate::by_partition::ByPartition;
use crate::data_state::DataState;
use crate::env::Env;
use crate::live::LiveLayouts;
use crate::peers::{Detector, Pulse, Reach, Routes, SlowDisks};
use crate::replica::{EndedByPartition, HintStores, Replica, Trees};
use crate::shard::state::{Capacities, ClusterGossip, Eviction, FormerHome, Locks, RegionLinks};
use crate::store::Store;
use crate::timeouts::Timeouts;
use crate::transit::Transit;
use gramme_core::bucket::Buckets;
use gramme_core::change::Chain;
use gramme_core::strict::StrictBuckets;
use gramme_core::{Hlc, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;

/// A handle to the state that all layers of a shard share; clones share it.
#[derive(Clone)]
pub struct Shard(Rc<Inner>);

impl Deref for Shard {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

pub struct Inner {
    pub(crate) env: Env,
    pub(crate) options: Options,
    pub(crate) store: Rc<Store>,
    pub(crate) trees: Rc<Trees>,
    pub(crate) hlc: Rc<RefCell<Hlc>>,
    /// The layouts that this shard uses.
    pub(crate) live: RefCell<Rc<LiveLayouts>>,
    pub(crate) homes: RefCell<ByPartition<Rc<Replica>>>,
    /// The partitions that this node still keeps although it is no longer a home of them.
    pub(crate) former_homes: RefCell<BTreeMap<PartitionId, Rc<FormerHome>>>,
    pub(crate) ended: Rc<EndedByPartition>,
    pub(crate) hints: HintStores,
    pub(crate) buckets: RefCell<Buckets>,
    pub(crate) strict_buckets: RefCell<Rc<StrictBuckets>>,
    pub(crate) cluster: ClusterGossip,
    /// The committed layouts.
    pub(crate) chain: RefCell<Chain>,
    pub(crate) regions: RegionLinks,
    pub(crate) detector: Rc<RefCell<Detector>>,
    pub(crate) routes: Rc<Routes>,
    pub(crate) reach: RefCell<Reach>,
    pub(crate) slow_disks: RefCell<SlowDisks>,
    pub(crate) transit: RefCell<Transit>,
    pub(crate) pulse: RefCell<Pulse>,
    pub(crate) locks: Rc<Locks>,
    pub(crate) eviction: Eviction,
    pub(crate) capacities: RefCell<Capacities>,
    pub(crate) directory: Cell<DataState>,
    admission: Rc<Admission>,
    tasks: tasks::Tasks,
    intake: intake::Intake,
    reported_waits: waits::Reported,
    clock_polls: time::ClockPolls,
    sharing: sharing::Sharing,
}

impl Shard {
    pub(crate) fn timeouts(&self) -> Timeouts {
        self.options.timeouts
    }

    pub(crate) fn own_partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        self.options.own_partitions()
    }

    /// The shard of this node that owns a partition. The number is the same on any peer with as many shards.
    pub(crate) fn shard_of(&self, partition: PartitionId) -> usize {
        usize::from(partition.0) % self.options.shards
    }

    /// The data that this node still keeps of a partition of which it is no longer a home.
    pub(crate) fn former_home(&self, partition: PartitionId) -> Option<Rc<Replica>> {
        self.former_homes.borrow().get(&partition).map(|former| former.replica().clone())
    }
}
