//! The entry points of a shard, for the server, the simulator and peers. This file opens a shard, starts its tasks and dispatches client
//! calls.
//!
//! ```text
//! admin      dispatches the calls that concern the cluster
//! admit      makes the requests of clients wait for their turn
//! data       dispatches the calls for ordinary buckets
//! events     handles incoming events, and runs the shard's heartbeat
//! properties says for every request how to treat it
//! quotas     measures the buckets that have quotas, and counts their refusals
//! regions    serves requests from other regions
//! relay      forwards messages around a broken link, and switches between paths
//! serve      serves requests from peers
//! sizes      reports the sizes of a partition's buckets
//! status     reports the state of the shard to administrators
//! strict     dispatches the calls that concern strict buckets
//! ```

mod admin;
mod admit;
mod data;
mod events;
mod properties;
mod quotas;
mod regions;
mod relay;
mod serve;
mod sizes;
mod status;
mod strict;

use crate::coordinate::{self, Coordinator};
use crate::data_state::DataState;
use crate::env::Env;
use crate::heal::{
    Healer, closing, exchange, handoff, hint_holders, merge_siblings, reclaim, repair_row, trees,
};
use crate::peers::Once;
use crate::request::{Call, ClientState, Response};
use crate::ring::{
    Membership, cluster_gossip, install, leave, lost_votes, notifications, startup, steps, strict_buckets,
    users, votes,
};
use crate::shard::{Ended, Layer, Options, Permit, Shard, layer};
use crate::snapshot::Snapshots;
use crate::strict::Strict;
use crate::transact::{self, Popped, Transactor};
use admit::has_failed_command;
use gramme_storage::EngineError;
use gramme_wire::Failure;
use gramme_wire::transact::{Ran, Run};
use properties::{BULK, DATA, GROWS, LONG_POLL, Properties, Scope};
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use strict::Route;

/// A boxed future. Boxing ensures that the code behind it is compiled once with this crate, not again in every crate that awaits it.
pub(crate) type Pending<T> = Pin<Box<dyn Future<Output = T>>>;

layer! {
    /// A handle to one shard, with all its layers; clones share it.
    pub struct Node(NodeState {
        below: Membership,
        /// The requests of peers that must not run twice.
        once: RefCell<Once>,
    });
}

impl Node {
    /// Opens the shard: loads its seen clocks and bucket settings, and gives every replica a new incarnation in one batch, which is durable
    /// before this resolves. On a full disk the shard opens read-only, and accepts no writes until that batch is durable.
    pub fn open(env: Env, options: Options) -> Pending<Result<Node, EngineError>> {
        Box::pin(async move {
            let (shard, acceptor) = Shard::open_shard(env, options).await?;
            let strict = Strict::new(Transactor::new(Coordinator::new(shard)));
            let below = Membership::new(Healer::new(Snapshots::new(strict)), acceptor);
            let node = Node(Rc::new(NodeState { below, once: RefCell::default() }));
            transact::load_ledgers(&node).await?;
            if node.options.shard == 0 {
                if node.options.directory == DataState::Refilling {
                    votes::forget(&node);
                }
                transact::load_copies(&node).await?;
                steps::update_runtime(&node);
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
        let (healer, membership, node): (&Healer, &Membership, _) = (&self, &self, self.clone());
        self.spawn("pulse", Node::heartbeat_loop);
        Coordinator::spawn(&self, "plain requests", coordinate::timeout_loop);
        Transactor::spawn(&self, "rounds", transact::tick_loop);
        let submit = async move |run| strict::submit_put_back(&node, run).await;
        Transactor::spawn(&self, "put back", async |node| transact::put_back_loop(node, submit).await);
        healer.spawn("handoff", handoff::run_loop);
        membership.spawn("layouts", install::run_loop);
        membership.spawn("hand over", leave::run_loop);
        healer.spawn("repair rows", repair_row::run_loop);
        healer.spawn("name what is damaged", repair_row::locate::run_loop);
        if self.options.exchange {
            healer.spawn("exchange", exchange::run_loop);
            healer.spawn("missed keys", exchange::missed::run_loop);
        }
        healer.spawn("reclaim", reclaim::run_loop);
        healer.spawn("merge siblings", merge_siblings::run_loop);
        healer.spawn("hint holders", hint_holders::run_loop);
        healer.spawn("closing", closing::run_loop);
        if self.options.shard == 0 {
            membership.spawn("cluster gossip", cluster_gossip::run_loop);
            membership.spawn("cluster news", cluster_gossip::apply_loop);
            startup::check_for_total_loss(&self);
            membership.spawn("vote again", lost_votes::recover_loop);
        }
        strict_buckets::follow_layouts(&self);
        trees::begin(&self);
        let mut events = Vec::new();
        loop {
            self.env.recv_many(&mut events, EVENTS_MAX).await;
            self.beat();
            for event in events.drain(..) {
                self.handle_event(event);
            }
        }
    }

    /// Resolves once this shard has the layouts and users of a peer, or has given up waiting for one. Until then it might admit a user who
    /// was removed while the node was down.
    pub fn caught_up(&self) -> Pending<()> {
        let node = self.clone();
        Box::pin(async move { startup::wait(&node).await })
    }

    /// Serves one call and resolves to its response. A write continues even if the caller drops the future, because a node never abandons a
    /// put that it has appended.
    pub fn call(&self, mut call: Call) -> Pending<Response> {
        let node = self.clone();
        Box::pin(async move {
            // `submit` counts the refusals of runs.
            let is_run = matches!(call.request, crate::Request::Run(_));
            let writes = matches!(call.request, crate::Request::Put(_) | crate::Request::SetString(_));
            let (mut permit, began) = (None, node.env.now());
            let timesheet = if is_run { None } else { call.client.timesheet.take() };
            let result = node.dispatch_call(call, &mut permit).await;
            if permit.is_some() || result.is_err() {
                node.account(timesheet.as_ref(), began, permit.as_ref(), Ended::Coordinated { writes });
            }
            result.unwrap_or_else(|failure| {
                permit.iter_mut().for_each(Permit::record_failure);
                if !is_run {
                    node.count_quota_refusal(&failure);
                }
                Response::Failed(Box::new(failure))
            })
        })
    }

    async fn dispatch_call(&self, call: Call, permit: &mut Option<Permit>) -> Result<Response, Failure> {
        let properties = Properties::of_call(&call.request);
        let (arrival, deadline);
        (*permit, arrival, deadline) =
            self.admit_call(&call, properties).await.map_err(Failure::not_applied)?;
        let _ordinary = match strict::route(self, properties.scope) {
            Route::Strict(_) => return Box::pin(strict::dispatch(self, call, arrival, deadline)).await,
            Route::Ordinary(buckets) => {
                (properties.has(DATA) && !properties.has(LONG_POLL)).then_some(buckets)
            }
        };
        if properties.has(GROWS) && self.eviction.is_enabled() {
            let key = match properties.scope {
                Scope::Key(key) if !properties.has(BULK) => Some(key),
                _ => None,
            };
            let is_cache = key.is_some_and(|key| self.is_cache(key.bucket()));
            if self.must_wait_for_eviction(is_cache, key) {
                Box::pin(self.wait_for_eviction(is_cache, key, deadline)).await;
            }
        }
        self.dispatch(call, arrival, deadline).await
    }

    /// Submits a run of Redis commands for a client of this shard.
    pub fn submit(&self, run: Run, client: ClientState) -> Pending<Result<Ran, Failure>> {
        let node = self.clone();
        Box::pin(async move {
            let began = node.env.now();
            let (mut permit, arrival) = node.admit_timed(&run, &client, began).await?;
            let result = match strict::route(&node, Scope::Run(&run)) {
                Route::Strict(bucket) => {
                    Box::pin(crate::strict::run(&node, &bucket, run, arrival)).await.map(|(ran, _)| ran)
                }
                Route::Ordinary(_ordinary) => transact::submit(&node, run, arrival, None).await,
            };
            node.count_quota_refusals(&result);
            node.account_run(&client, began, &permit, result.as_ref().ok());
            if result.as_ref().ok().is_none_or(has_failed_command) {
                permit.record_failure();
            }
            result
        })
    }

    /// Submits one attempt of a blocking command. What it pops is put back, unless the caller ends the delivery.
    pub fn submit_blocking(&self, run: Run, client: ClientState) -> Pending<Popped> {
        let (node, run) = (self.clone(), Run { is_blocking: true, ..run });
        Box::pin(async move {
            let began = node.env.now();
            let (mut permit, arrival) = node.admit_timed(&run, &client, began).await?;
            let result = node
                .task("blocking command", async move |node| match strict::route(node, Scope::Run(&run)) {
                    Route::Strict(bucket) => Box::pin(crate::strict::run(node, &bucket, run, arrival)).await,
                    Route::Ordinary(_ordinary) => transact::submit_guarded(node, run, arrival).await,
                })
                .await;
            node.account_run(&client, began, &permit, result.as_ref().ok().map(|(ran, _)| ran));
            if result.as_ref().ok().is_none_or(|(ran, _)| has_failed_command(ran)) {
                permit.record_failure();
            }
            result
        })
    }

    /// Refuses new calls, and resolves once those in flight have completed and everything is durable.
    pub fn drain(&self) -> Pending<()> {
        let node = self.clone();
        Box::pin(async move { node.finish().await })
    }

    async fn finish(&self) {
        self.finish_calls().await;
        crate::strict::hand_over_all(self).await;
        transact::finish_deliveries(self).await;
        transact::finish_locks(self).await;
        self.finish_calls().await;
        trees::checkpoint_all(self);
        // A broken store has nothing left to make durable, and has already reported that it is broken.
        let _ = self.store.wait_all().await;
    }
}

const EVENTS_MAX: usize = 256;
