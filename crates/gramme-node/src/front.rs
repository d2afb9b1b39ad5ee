//! The entry points of a shard, for the server, the simulator and peers. This file opens a shard, starts its tasks and dispatches client
//! calls.
//!
//! ```text
//! events  handles incoming events, and runs the shard's heartbeat
//! regions serves requests from other regions
//! relay   forwards messages around a broken link, and switches between paths
//! serve   serves requests from peers
//! sizes   reports the sizes of a partition's buckets
//! status  reports the state of the shard to administrators
//! ```

mod events;
mod regions;
mod relay;
mod serve;
mod sizes;
mod status;

use crate::coordinate;
use crate::data_state::DataState;
use crate::env::{Env, Mono};
use crate::heal::regions::requests;
use crate::heal::trees::{self, repair};
use crate::heal::{closing, exchange, handoff, hint_holders, merge_siblings, reclaim, repair_row};
use crate::peers::Arrival;
use crate::request::{Call, Request, Response};
use crate::ring::{self, bucket_gossip, cluster_gossip, commit, install, leave, stage, steps, transfers};
use crate::ring::{notifications, upgrade, users};
use crate::shard::{Node, Options};
use crate::strict;
use crate::transact::{self, Popped};
use gramme_core::{Frontier, Key, PartitionId};
use gramme_storage::EngineError;
use gramme_wire::transact::{Ran, Run};
use gramme_wire::{Failure, PeerReply, Put};
use std::pin::Pin;
use std::time::Duration;

/// A boxed future. Boxing ensures that the code behind it is compiled once with this crate, not again in every crate that awaits it.
pub(crate) type Pending<T> = Pin<Box<dyn Future<Output = T>>>;

impl Node {
    /// Opens the shard: loads its seen clocks and bucket settings, and gives every replica a new incarnation in one batch, which is durable
    /// before this resolves. On a full disk the shard opens read-only, and accepts no writes until that batch is durable.
    pub fn open(env: Env, options: Options) -> Pending<Result<Node, EngineError>> {
        Box::pin(async move {
            let node = Node::open_shard(env, options).await?;
            if node.0.options.shard == 0 {
                if node.0.options.directory == DataState::Refilling {
                    commit::forget(&node);
                }
                steps::update_runtime(&node);
                upgrade::share_level(&node);
                users::update_runtime(&node);
                notifications::update_runtime(&node);
            }
            Ok(node)
        })
    }

    /// Serves peers and runs background work forever. The caller spawns this once the shard is open.
    pub fn run(self) -> Pending<()> {
        Box::pin(self.serve_loop())
    }

    async fn serve_loop(self) {
        self.0.env.spawn("pulse", self.clone().heartbeat_loop());
        self.0.env.spawn("plain requests", coordinate::timeout_loop(self.clone()));
        self.0.env.spawn("rounds", transact::tick_loop(self.clone()));
        self.0.env.spawn("put back", transact::put_back_loop(self.clone()));
        self.0.env.spawn("handoff", handoff::run_loop(self.clone()));
        self.0.env.spawn("layouts", install::run_loop(self.clone()));
        self.0.env.spawn("hand over", leave::run_loop(self.clone()));
        self.0.env.spawn("repair rows", repair_row::run_loop(self.clone()));
        self.0.env.spawn("name what is damaged", repair_row::locate::run_loop(self.clone()));
        if self.0.options.exchange {
            self.0.env.spawn("exchange", exchange::run_loop(self.clone()));
        }
        self.0.env.spawn("reclaim", reclaim::run_loop(self.clone()));
        self.0.env.spawn("merge siblings", merge_siblings::run_loop(self.clone()));
        self.0.env.spawn("hint holders", hint_holders::run_loop(self.clone()));
        self.0.env.spawn("closing", closing::run_loop(self.clone()));
        if self.0.options.shard == 0 {
            self.0.env.spawn("cluster gossip", cluster_gossip::run_loop(self.clone()));
            self.0.env.spawn("cluster news", cluster_gossip::apply_loop(self.clone()));
            self.0.env.spawn("vote again", commit::recover_loop(self.clone()));
        }
        strict::start(&self);
        trees::begin(&self);
        let mut events = Vec::new();
        loop {
            self.0.env.recv_many(&mut events, EVENTS_MAX).await;
            self.beat();
            for event in events.drain(..) {
                self.handle_event(event);
            }
        }
    }

    /// Serves one call and resolves to its response. A write continues even if the caller drops the future, because a node never abandons a
    /// put that it has appended.
    pub fn call(&self, call: Call) -> Pending<Response> {
        let node = self.clone();
        Box::pin(async move {
            node.dispatch_call(call).await.unwrap_or_else(|failure| Response::Failed(Box::new(failure)))
        })
    }

    async fn dispatch_call(&self, call: Call) -> Result<Response, Failure> {
        let arrival = Arrival::from_client(self.0.env.now(), call.emptied);
        let timeout = self.timeouts().scale_request(call.timeout_ms);
        let mut deadline = arrival.at + timeout;
        if self.is_busy() {
            deadline = Box::pin(self.queue_call(&call.request, deadline, timeout)).await?;
        }
        if call.request.accesses_data() {
            self.admit().map_err(Failure::not_applied)?;
        }
        if let Some(partition) = strict::partition_of_string(self, &call.request) {
            return Box::pin(strict::call_string(self, partition, call.request, arrival)).await;
        }
        let is_write = matches!(
            call.request,
            Request::Put(_) | Request::SetString(_) | Request::Restore(_) | Request::RestoreNew(_)
        );
        if is_write && self.0.eviction.is_enabled() {
            let key = if let Request::Put(put) | Request::SetString(put) = &call.request {
                Some(&put.key)
            } else {
                None
            };
            let is_cache = key.is_some_and(|key| self.is_cache(key.bucket()));
            if self.must_wait_for_eviction(is_cache, key) {
                Box::pin(self.wait_for_eviction(is_cache, key, deadline)).await;
            }
        }
        Ok(match call.request {
            Request::Replicate(key, dot) => {
                Box::pin(requests::replicate(self, key, dot, call.regions, deadline)).await?;
                Response::Replicated
            }
            Request::Get(get) => {
                let _counted = self.track_in_flight();
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&get.key));
                Response::Got(Box::new(match self.has_regions() {
                    true => Box::pin(requests::get(self, partition, get, deadline)).await?,
                    false => coordinate::get(self, partition, get, deadline).await?,
                }))
            }
            Request::Put(put) => {
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&put.key));
                let key = self.has_regions().then(|| put.key.clone());
                let mut done = coordinate::put(self, partition, *put, arrival, deadline).await?;
                if let Some(key) = key.filter(|key| self.regions_needed(key, call.regions) > 0) {
                    done.regions =
                        Box::pin(requests::replicate(self, key, done.dot, call.regions, deadline)).await?;
                }
                Response::Done(Box::new(done))
            }
            Request::GetString(get) => {
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&get.key));
                Response::Reply(match self.has_regions() {
                    true => Box::pin(regions::get_string(self, partition, get, deadline)).await?,
                    false => transact::get(self, partition, get, deadline).await?,
                })
            }
            Request::SetString(put) => {
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&put.key));
                let key = (self.regions_needed(&put.key, None) > 0).then(|| put.key.clone());
                let receipt = transact::set(self, partition, *put, arrival, deadline).await?;
                if let Some(key) = key {
                    let dot = receipt.map(|receipt| receipt.last_dot()).unwrap_or_default();
                    Box::pin(requests::replicate(self, key, dot, None, deadline)).await?;
                }
                Response::Stored(receipt)
            }
            Request::Run(run) => Response::Ran(Box::new(self.submit(*run, call.emptied).await?)),
            Request::Confirm(receipt, wanted) => {
                Response::Confirmed(Box::pin(coordinate::confirm(self, receipt, wanted, deadline)).await)
            }
            Request::SetNotifications(flags) => {
                let set = async move |node: &Node| {
                    notifications::set(node, flags).await.map(|()| Response::Published)
                };
                self.change("notifications", set).await?
            }
            Request::List(page) => {
                let listed =
                    self.task("list", async move |node| coordinate::list(node, page, deadline).await);
                Response::Listed(listed.await?)
            }
            Request::Copy(page) => {
                let copied =
                    self.task("copy", async move |node| coordinate::copy(node, page, deadline).await);
                Response::Copied(copied.await?)
            }
            Request::Flush(partition, bucket) => {
                let flush =
                    async move |node: &Node| coordinate::flush(node, partition, &bucket, arrival).await;
                Response::Flushed(self.task("flush", flush).await?)
            }
            Request::Create(puts) => {
                let create =
                    async move |node: &Node| Ok(coordinate::create(node, puts, arrival, deadline).await);
                Response::Created(self.task("create", create).await?)
            }
            Request::Watch(key, tag) => {
                let partition = self.partition_of(&key);
                Response::Watched(coordinate::watch(self, partition, &key, tag, deadline).await)
            }
            Request::Restore(restore) => {
                self.note_restore(&restore.key);
                let restored = async move |node: &Node| {
                    coordinate::restore(
                        node,
                        *restore,
                        None,
                        (&Frontier::none(), Default::default()),
                        deadline,
                    )
                    .await
                };
                Response::Restored(self.task("restore", restored).await?)
            }
            Request::RestoreNew(records) => {
                records.iter().for_each(|pulled| self.note_restore(&pulled.key));
                let restore =
                    async move |node: &Node| Ok(coordinate::restore_new(node, records, deadline).await);
                Response::RestoredNew(self.task("restore", restore).await?)
            }
            Request::Buckets => Response::Buckets(self.all_settings()),
            Request::Locate(key) => Response::Located(coordinate::locate(self, key, deadline).await),
            Request::Bucket(name) => Response::Bucket(self.settings(&name)),
            Request::SetBucket(name, settings) => {
                let set = async move |node: &Node| bucket_gossip::set_bucket(node, &name, settings).await;
                Response::Bucket(self.task("settings", set).await?)
            }
            Request::SetBucketDefault(name, settings) => {
                let set = async move |node: &Node| bucket_gossip::set_default(node, &name, settings).await;
                Response::Bucket(self.task("settings", set).await?)
            }
            Request::Nodes => Response::Nodes(self.nodes_known()),
            Request::Ring => self.ring(),
            Request::Stage(wanted) => {
                let stage = async move |node: &Node| stage::stage(node, &wanted).await.map(|()| node.ring());
                self.change("stage", stage).await?
            }
            Request::Unstage => {
                let unstage = async |node: &Node| stage::unstage(node).await.map(|()| node.ring());
                self.change("unstage", unstage).await?
            }
            Request::Plan => match stage::planned(self) {
                Ok(planned) => Response::Planned(Box::new(planned)),
                Err(reason) => Response::Declined(reason),
            },
            Request::Commit(hash) => {
                let commit =
                    async move |node: &Node| commit::commit(node, hash).await.map(Response::Committed);
                self.change("commit", commit).await?
            }
            Request::ForceCommit(hash) => {
                let force = async move |node: &Node| commit::force(node, hash).await.map(Response::Committed);
                self.change("force a commit", force).await?
            }
            Request::Abort => {
                let abort = async |node: &Node| commit::abort(node).await.map(|()| node.ring());
                self.change("abort", abort).await?
            }
            Request::Upgrade => {
                let start = async |node: &Node| upgrade::upgrade(node).await.map(|()| Response::Published);
                self.change("upgrade", start).await?
            }
            Request::SetUser { name, before, after } => {
                let set = async move |node: &Node| {
                    users::set(node, &name, before.as_deref(), after.as_deref())
                        .await
                        .map(|()| Response::Published)
                };
                self.change("user", set).await?
            }
            Request::Transfers => Response::Transfers(Box::new(transfers::status(self))),
            Request::PauseTransfers(paused) => {
                self.0.transfers.paused.set(paused);
                if !paused {
                    exchange::fill(self);
                }
                Response::Transfers(Box::new(transfers::status(self)))
            }
            Request::Status => Response::Status(Box::new(self.status())),
            Request::Sizes(partition) => Response::Sizes(self.partition_sizes(partition)),
            Request::RandomKey(partition, bucket) => Response::RandomKey(self.random_key(partition, &bucket)),
            Request::Repair => Response::Repair(Box::new(repair::status(self))),
            Request::RepairNow => Response::Repair(Box::new(repair::now(self))),
            Request::Verify(bucket) => Response::Repair(Box::new(repair::verify(self, bucket)?)),
        })
    }

    fn note_restore(&self, key: &Key) {
        self.0.holes.note_restore(self.partition_of(key), self.0.env.now());
    }

    /// Makes a request for one key wait for its turn, and returns its deadline.
    async fn queue_call(
        &self,
        request: &Request,
        deadline: Mono,
        timeout: Duration,
    ) -> Result<Mono, Failure> {
        match request {
            Request::Get(_) | Request::Put(_) => {
                self.wait_for_intake().await.map_err(Failure::not_applied)?;
                // A request that will probably time out is refused while that is still cheap, and its outcome certain.
                let is_late = self.0.env.now() + timeout / 2 > deadline;
                if is_late { Err(Failure::not_applied(self.shed())) } else { Ok(deadline) }
            }
            // Redis clients set no deadline. They expect a busy server to be slow, not to fail.
            Request::GetString(_) | Request::SetString(_) => {
                self.wait_for_intake().await.map_err(Failure::not_applied)?;
                Ok(self.0.env.now() + timeout)
            }
            _ => Ok(deadline),
        }
    }

    /// Submits a run of Redis commands for a client of this shard. For `emptied` see [`Call::emptied`].
    pub fn submit(&self, run: Run, emptied: Option<Mono>) -> Pending<Result<Ran, Failure>> {
        let node = self.clone();
        Box::pin(async move {
            let arrival = Arrival::from_client(node.0.env.now(), emptied);
            if node.is_busy() {
                node.wait_for_intake().await.map_err(Failure::not_applied)?;
            }
            node.admit().map_err(Failure::not_applied)?;
            match strict::partition_of(&node, &run) {
                Some(partition) => strict::submit(&node, partition, run, arrival).await,
                None => transact::submit(&node, run, arrival, None).await,
            }
        })
    }

    /// Submits one attempt of a blocking command. What it pops is put back, unless the caller ends the delivery.
    pub fn submit_blocking(&self, run: Run, emptied: Option<Mono>) -> Pending<Popped> {
        let (node, run) = (self.clone(), Run { is_blocking: true, ..run });
        Box::pin(async move {
            node.admit().map_err(Failure::not_applied)?;
            let arrival = Arrival::from_client(node.0.env.now(), emptied);
            node.task("blocking command", async move |node| {
                transact::submit_guarded(node, run, arrival).await
            })
            .await
        })
    }

    fn ring(&self) -> Response {
        Response::Ring(Box::new(ring::status::status(self)))
    }

    /// Runs an admin operation in its own task, which continues even if the caller drops the future.
    async fn change(
        &self,
        name: &'static str,
        work: impl AsyncFnOnce(&Node) -> Result<Response, String> + 'static,
    ) -> Result<Response, Failure> {
        self.task(name, async move |node| Ok(work(node).await.unwrap_or_else(Response::Declined))).await
    }

    /// Coordinates a put that a peer has forwarded. This node finishes the put even if the peer disconnects.
    pub(crate) fn put_for_peer(
        &self,
        partition: PartitionId,
        put: Put,
        arrival: Arrival,
        deadline: Mono,
        respond: impl FnOnce(PeerReply) + 'static,
    ) {
        self.enter();
        self.spawn("forwarded put", async move |node| {
            let (result, remainder) = coordinate::put_here(&node, partition, &put, arrival, deadline).await;
            respond(PeerReply::Forward { result: result.map(Box::new).map_err(Box::new) });
            node.leave();
            remainder.finish().await;
        });
    }

    /// Refuses new calls, and resolves once those in flight have completed and everything is durable.
    pub fn drain(&self) -> Pending<()> {
        let node = self.clone();
        Box::pin(async move { node.finish().await })
    }

    async fn finish(&self) {
        self.finish_calls().await;
        strict::hand_over_all(self).await;
        transact::finish_deliveries(self).await;
        transact::finish_locks(self).await;
        self.finish_calls().await;
        trees::checkpoint_all(self);
        // A broken store has nothing left to make durable, and has already reported that it is broken.
        let _ = self.0.store.wait_all().await;
    }
}

const EVENTS_MAX: usize = 256;
