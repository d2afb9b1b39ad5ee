//! Opens a shard: reads its stored state, and gives every replica a new incarnation.
//!
//! Invariant: the shard takes no write before the new incarnations are durable.

use crate::admission::Admission;
use crate::data_state::DataState;
use crate::env::Env;
use crate::paths::Paths;
use crate::peers::{Detector, Pulse, Reach, Routes};
use crate::replica::{EndedByPartition, EndedIncarnations, HintStores, Replica, Shared, Trees};
use crate::shard::load::{StoredRing, load_acceptor, load_buckets};
use crate::shard::state::{ClusterGossip, FormerHome, Locks};
use crate::shard::{Inner, Options, Shard};
use crate::store::rows::{self, KIND_ACCEPTOR, KIND_REPLICA};
use crate::store::{Store, loss};
use bytes::Bytes;
use gramme_core::locks::Address;
use gramme_core::paxos::Acceptor;
use gramme_core::{Hlc, PartitionId};
use gramme_storage::{EngineError, NODE_ROWS};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

impl Shard {
    /// Opens a shard. Also returns its stored acceptor for the next layout, unless that was lost.
    pub(crate) async fn open_shard(
        env: Env,
        options: Options,
    ) -> Result<(Shard, Option<Acceptor>), EngineError> {
        *env.paths() = Paths::new(Address { node: options.id, shard: options.shard as u8 }, env.random());
        let admission = Admission::new(env.clone());
        let store = Store::new(env.clone(), options.cache_bytes, options.shards, admission.clone());
        env.spawn("admission", admission.clone().run_loop());
        let hlc = Rc::new(RefCell::new(Hlc::default()));
        let stored_ring = StoredRing::load(&env, &options).await?;
        let live = stored_ring.live(&options);
        let (mut homes, mut former_homes) = (BTreeMap::new(), BTreeMap::new());
        let mut ended = EndedByPartition::new();
        for partition in options.own_partitions() {
            ended.insert(partition, Rc::new(EndedIncarnations::load(&env, partition).await?));
        }
        let (node, ended) = (options.id, Rc::new(ended));
        let shared = Shared {
            env: env.clone(),
            node,
            store: store.clone(),
            hlc: hlc.clone(),
            ended: ended.clone(),
            expiry_after_ms: options.upkeep.expiry_after_ms,
            mixes_paths: options.mixes_paths,
            reclaim_delay_ms: options.timeouts.reclaim_delay().as_millis() as u64,
        };
        let hints = HintStores::new(shared.clone(), options.hint_bytes_max);
        store.recent().dots_max = options.upkeep.recent_dots_max;
        let trees = Rc::new(Trees::load(&env, &store, (options.shard, options.shards)).await?);
        for partition in options.own_partitions() {
            hints.load(partition).await?;
            let (is_home, is_here) = (live.is_home(partition, options.id), has_rows(&env, partition).await?);
            if !is_home && !is_here {
                continue;
            }
            let home = Replica::open(&shared, partition).await?;
            // A former home may become a home again, and must then keep its Merkle tree up to date.
            home.attach_trees(trees.clone());
            if !is_home {
                former_homes.insert(partition, Rc::new(FormerHome::new(Rc::new(home))));
                continue;
            }
            trees.watch(&env, partition).await?;
            home.follow_layouts(&live);
            // The homes of the first layout have nothing to pull: there is no data yet.
            let is_first =
                stored_ring.is_at_first_layout(&options) && live.reads().is_home(partition, options.id);
            if !is_here && !is_first {
                home.begin_filling()?;
            } else if options.directory == DataState::Refilling {
                home.directory_was_lost()?;
            }
            homes.insert(partition, Rc::new(home));
        }
        trees.end_loading();
        let buckets = load_buckets(&env).await?;
        let StoredRing { known, chain, .. } = stored_ring;
        let loss = if options.shard == 0 { loss::unhandled(&env, NODE_ROWS).await? } else { None };
        let acceptor = match options.directory {
            // A member that has lost its disk has also lost what it had promised as an acceptor.
            DataState::Refilling => None,
            _ if loss.is_some() => None,
            _ => load_acceptor(&env, &chain).await?,
        };
        if let Some(noted) = loss {
            // Empty bytes mark the acceptor's state as lost.
            store.append_raw([(rows::node_row(KIND_ACCEPTOR, &[]), Bytes::new()), noted])?;
        }
        let cluster = ClusterGossip::open(&env, &options, known, &store, &hlc)?;
        // Commits start only now, so that the first batch holds everything appended so far. If the disk is full, the store refuses whatever
        // is appended after that batch.
        env.spawn("commit", store.clone().commit_loop());
        match store.wait_all().await {
            // The shard opens even with a full disk. It serves reads, but accepts no writes until there is space.
            Ok(()) | Err(EngineError::Full) => {}
            Err(cause) => return Err(cause),
        }
        let peers = live.members().iter().filter(|&&id| id != options.id).filter_map(|&id| live.member(id));
        let detector = Rc::new(RefCell::new(Detector::new(peers, options.timeouts)));
        let routes = Routes::new(env.clone(), options.shard, detector.clone());
        let locks = Locks::new(live.partitions());
        let strict_buckets = RefCell::new(Rc::new(live.strict_buckets().clone()));
        let reach = RefCell::new(Reach::new(env.now(), options.timeouts));
        let pulse = RefCell::new(Pulse::new(env.now(), options.timeouts.freeze()));
        let clock_polls = super::time::ClockPolls::new(env.now());
        let inner = Inner {
            directory: Cell::new(options.directory),
            env,
            options,
            store,
            hlc,
            trees,
            live: RefCell::new(Rc::new(live)),
            homes: RefCell::new(homes.into_iter().collect()),
            former_homes: RefCell::new(former_homes),
            ended,
            hints,
            buckets: RefCell::new(buckets),
            strict_buckets,
            cluster,
            chain: RefCell::new(chain),
            regions: Default::default(),
            detector,
            routes,
            reach,
            slow_disks: RefCell::default(),
            transit: RefCell::default(),
            pulse,
            locks,
            eviction: Default::default(),
            capacities: Default::default(),
            admission,
            tasks: Default::default(),
            intake: Default::default(),
            reported_waits: Default::default(),
            clock_polls,
            sharing: Default::default(),
        };
        Ok((Shard(Rc::new(inner)), acceptor))
    }

    /// Opens this node's replica of a partition from disk.
    pub(crate) async fn open_home(&self, partition: PartitionId) -> Result<Rc<Replica>, EngineError> {
        let home = Replica::open(&self.hints.shared, partition).await?;
        home.attach_trees(self.trees.clone());
        Ok(Rc::new(home))
    }
}

/// Whether this node's disk holds a replica of the partition.
async fn has_rows(env: &Env, partition: PartitionId) -> Result<bool, EngineError> {
    match env.engine().get(&rows::row(partition.0, KIND_REPLICA, &[])).await {
        Ok(value) => Ok(value.is_some()),
        Err(EngineError::Corrupt(_)) => Ok(true),
        Err(cause) => Err(cause),
    }
}
