//! Starts and stops a server. It opens and closes its parts in this order:
//!
//! ```text
//! settings -> cluster file -> ports -> migration, data directory -> identity -> shards -> doors open
//!                                      (clients are told to wait)
//! SIGTERM  -> /readyz says so, and the server still serves for server.drain_seconds
//!          -> doors close -> new calls refused, calls in flight answered, all durable -> store closed, marked clean
//! ```
//! Everything that can prevent a start is checked before anything is changed. A port in use is detected before the data directory is
//! touched, and a directory that belongs to another member is detected before a shard opens it.

mod error;
mod migration;
mod notes;
mod opening;
mod place;
mod removal;
mod signals;
mod sockets;
#[cfg(test)]
mod tests;

pub use crate::doors::http::WAITING;
pub use crate::net::Addresses;
pub use crate::telemetry::memory::Heap;
pub use error::RunError;
pub use opening::Opening;
pub use sockets::Sockets;

use crate::config::cluster_file::ClusterFile;
use crate::config::identity::Identity;
use crate::config::members_file::MembersFile;
use crate::config::origin::Origin;
use crate::config::settings::{EngineKind, Settings};
use crate::config::store::Store;
use crate::config::strict_file::StrictFile;
use crate::config::tls::Tls;
use crate::doors::Doors;
use crate::doors::http::Startup;
use crate::net::{ConnectionLimit, Door, Phase, WatchedPhase};
use crate::os::files;
use crate::peers::{ClusterState, Presence};
use crate::runtime::mailbox::{Envelope, Shards};
use crate::service::Service;
use crate::shard::{self, Readiness, ShardConfig};
use crate::telemetry::host_report::HostReport;
use crate::telemetry::memory::MemoryGauge;
use crate::telemetry::metrics::Metrics;
use gramme_core::NodeId;
use gramme_node::Upkeep;
use gramme_storage::directory::has_store;
use gramme_wire::hello::{Hello, PROTOCOL};
use notes::Notes;
use place::{address_warning, advertised, http, name, place};
use signals::Signals;
use sockets::{accept_loop, warn_about_client_limit};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// A running server. If it is dropped without [`Server::stop`], it shuts down without draining.
pub struct Server {
    addresses: Addresses,
    phase: watch::Sender<Phase>,
    shards: Shards,
    store: Store,
    presence: Arc<Presence>,
    connection_limit: Arc<ConnectionLimit>,
    threads: Vec<JoinHandle<()>>,
}

/// Runs a server until SIGTERM or SIGINT, keeps serving for `server.drain_seconds`, and then drains it. A second signal cuts that period
/// short. Calls `ready` once the doors are open. For `heap`, see [`Server::start_on`].
pub fn run(
    settings: Settings,
    heap: Option<Arc<dyn Heap>>,
    ready: impl FnOnce(Addresses),
) -> Result<(), RunError> {
    files::raise().map_err(RunError::Start)?;
    let runtime = runtime()?;
    // Install the signal handlers before the doors open, so that no later signal can stop the process without draining.
    let signals = runtime.block_on(async { Signals::catch() });
    let mut signals = signals.map_err(|e| RunError::Start(e.to_string()))?;
    settings.check().map_err(RunError::Settings)?;
    let sockets = Sockets::bind(&settings)?;
    let directory = settings.data_dir.clone();
    let notice = Duration::from_secs(settings.drain_seconds.into());
    let stops_when_removed = settings.seed_file.is_some();
    let server = Server::start_on(heap, settings, sockets)?;
    ready(server.addresses());
    let failed = runtime.block_on(async {
        let leave = async {
            signals.stop().await;
            tokio::select! {
                () = server.give_notice(notice) => {}
                () = signals.stop() => tracing::info!("received a second signal: the node stops waiting"),
            }
        };
        tokio::select! {
            () = leave => None,
            () = removal::wait(&server.shards), if stops_when_removed => Some(RunError::Removed),
            fault = server.store.failure() => Some(RunError::StoreFailed(directory, fault)),
        }
    });
    match failed {
        Some(RunError::StoreFailed(directory, fault)) => {
            tracing::error!(directory = %directory.display(), fault, "the store has failed: the node stops accepting writes and exits");
            force_exit_soon(RunError::StoreFailed(directory.clone(), fault.clone()));
            server.abort();
            Err(RunError::StoreFailed(directory, fault))
        }
        other => {
            server.stop();
            other.map_or(Ok(()), Err)
        }
    }
}

/// Makes sure that the process exits: a failing disk may also hang, and then the store never closes.
fn force_exit_soon(error: RunError) {
    let last_resort = move || {
        std::thread::sleep(ABORT_TIME);
        eprintln!("gramme: {error}");
        std::process::exit(STORE_FAILED_EXIT);
    };
    // Ignore a failure to start the thread: the process then exits in the normal way, unless the disk hangs.
    let _ = std::thread::Builder::new().name("gramme-end".to_owned()).spawn(last_resort);
}

impl Server {
    /// Starts a server on sockets that are already listening. The doors are open when this returns.
    pub fn start(settings: Settings, sockets: Sockets) -> Result<Server, RunError> {
        Server::start_on(None, settings, sockets)
    }

    /// Like [`Server::start`], for a program whose allocator reports the memory in use. Without `heap`, the process's resident memory
    /// counts against the memory limit.
    pub fn start_on(
        heap: Option<Arc<dyn Heap>>,
        settings: Settings,
        sockets: Sockets,
    ) -> Result<Server, RunError> {
        let start = crate::os::clock::boot_time();
        let files_max = files::raise().map_err(RunError::Start)?;
        let warnings = settings.check().map_err(RunError::Settings)?;
        for warning in &warnings {
            tracing::warn!("{warning}");
        }
        let file = ClusterFile::read(&settings.cluster_file).map_err(RunError::ClusterFile)?;
        let member = file.layout.member(settings.node_id).cloned();
        let door = sockets.addresses().peer;
        let place = place(&settings, member.as_ref(), door)?;
        // Binding succeeds only for this machine's own addresses, so it shows whether an address is local.
        let is_local = |ip: std::net::IpAddr| std::net::UdpSocket::bind((ip, 0)).is_ok();
        if let Some(warning) = address_warning(&settings, member.as_ref(), &place.address, door, is_local) {
            tracing::warn!("{warning}");
        }
        let tls = settings.tls.as_ref().map(Tls::load).transpose().map_err(RunError::Tls)?;
        let not_a_member =
            || RunError::NotAMember { node: settings.node_id, file: settings.cluster_file.clone() };
        let may_start = member.is_some() || !settings.seeds.is_empty();
        if !may_start && (settings.engine == EngineKind::Memory || !has_store(&settings.data_dir)) {
            return Err(not_a_member());
        }
        let opening = Opening::begin(&sockets, tls.as_ref(), files_max, Startup::Opening)?;
        let memory = MemoryGauge::new(&settings, heap);
        let open = || Store::open(&settings, files_max, memory.budget.cache_bytes).map_err(RunError::Store);
        let store = migration::open_migrated(&settings, &file, &sockets, tls.as_ref(), open)?;
        let members: Vec<NodeId> = file.layout.members().iter().map(|member| member.id).collect();
        let identity = runtime()?.block_on(async {
            // A node that is not in the cluster file and has no seeds may still have joined earlier. If so, its store has an identity.
            if !may_start && !Identity::exists(&store).await? {
                return Ok(None);
            }
            let remembered = MembersFile::of(&settings).map(|file| file.read()).unwrap_or_default();
            Identity::open(store.clone(), settings.node_id, members, remembered).await.map(Some)
        });
        let mut identity = match identity {
            Ok(Some(identity)) => identity,
            Ok(None) => {
                store.close();
                return Err(not_a_member());
            }
            Err(e) => {
                store.close();
                return Err(RunError::Identity(settings.data_dir.clone(), e));
            }
        };
        let notes = Notes::open(&settings);
        if notes.origin == Origin::New {
            identity.declare_new();
        }

        let addresses = sockets.addresses();
        let name = name(&settings, member.as_ref());
        let shards = Shards::new(settings.shards, file.layout.partitions());
        let hello = Hello {
            protocol_min: PROTOCOL,
            protocol_max: PROTOCOL,
            cluster: file.cluster,
            node: settings.node_id,
            layout: file.layout.hash(),
            store: identity.store(),
            shard: 0,
            shards: settings.shards as u8,
            boot: crate::os::random::word(),
            http: http(member.as_ref(), &place, addresses.http),
            resp: advertised(addresses.resp, &place.address),
            nonce: [0; 16],
        };
        tracing::info!(
            node = %settings.node_id, name, cluster = %file.cluster, layout = %file.layout.hash(),
            members = file.layout.members().len(), member = member.is_some(), n = file.layout.n(), shards = settings.shards,
            trust = identity.trust(), "the node is starting"
        );
        let first = Arc::new(file.layout);
        let cluster = ClusterState::new(
            hello,
            file.secrets,
            identity,
            tls.clone(),
            (first, StrictFile::open(settings.strict_file.clone(), file.cluster, settings.node_id)),
            settings.seeds.clone(),
            settings.timeouts,
        );
        cluster.regions.configure(settings.region_proxy.clone(), settings.region_compress);
        let metrics = Metrics::new(store.name());
        metrics.activity.configure(&settings.log_level, settings.slow_ms);
        let phase = watch::Sender::new(Phase::Serving);
        let watched = WatchedPhase::new(&phase);
        let service = Service::new(
            Arc::new(cluster),
            shards.clone(),
            &settings,
            store.clone(),
            metrics,
            watched,
            addresses,
            name,
            place,
            HostReport::new(&settings, warnings, tls),
            files_max,
            memory,
        );
        let (presence, connection_limit) =
            (service.cluster.presence.clone(), service.connection_limit.clone());
        let mut server =
            Server { addresses, phase, shards, store, presence, connection_limit, threads: Vec::new() };
        let cache_bytes =
            server.store.record_cache_bytes(service.memory.budget.cache_bytes) / settings.shards;
        let upkeep = Upkeep {
            audit_ms: u64::from(settings.audit_seconds) * 1000,
            scrub_ms: u64::from(settings.scrub_hours) * 60 * 60 * 1000,
            region_audit_ms: u64::from(settings.region_audit_hours) * 60 * 60 * 1000,
            region_bytes_per_s: u64::from(settings.region_mb_per_s) << 20,
            ..Upkeep::default()
        };
        let hint_bytes_max = (u64::from(settings.hints_mb) << 20) / settings.shards as u64;
        let (doors, script_ms) = (Doors::new(&service.memory.budget), settings.script_ms.into());
        let plan = ShardConfig {
            service: service.clone(),
            doors: doors.clone(),
            start,
            cache_bytes,
            hint_bytes_max,
            script_ms,
            upkeep,
            is_copy: notes.origin == Origin::Copy,
        };
        let opened = server.open_shards(&plan).and_then(|shards| {
            let (admit_clients, admission) = oneshot::channel();
            server.open_doors(service, doors, (sockets, admission), settings.cluster_file.clone(), notes)?;
            shards.into_iter().try_for_each(Readiness::blocking_recv).map_err(|_| shard_exited())?;
            drop(opening);
            admit_clients.send(()).map_err(|()| RunError::Start("the listeners closed during startup".into()))
        });
        match opened {
            Ok(()) => {
                tracing::info!(http = %addresses.http, resp = %addresses.resp, peer = %addresses.peer, "accepting client connections");
                Ok(server)
            }
            Err(e) => {
                server.end();
                Err(e)
            }
        }
    }

    /// Returns the addresses of the doors.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Reports at `/readyz` that this node is about to stop, and keeps serving for `notice`, so that load balancers can redirect clients.
    /// Towards the end, HTTP keep-alive is disabled.
    pub async fn give_notice(&self, notice: Duration) {
        if notice.is_zero() {
            return;
        }
        tracing::info!(
            "the node was asked to stop: /readyz returns 503, and the node keeps serving for {} s; a second signal skips the wait",
            notice.as_secs()
        );
        self.presence.leave();
        tokio::time::sleep(notice.saturating_sub(NO_KEEP_ALIVE_TIME)).await;
        self.presence.disable_keep_alive();
        tokio::time::sleep(notice.min(NO_KEEP_ALIVE_TIME)).await;
    }

    /// Drains and stops the server: accepts no new clients, finishes the calls in flight, makes everything durable and closes the store.
    /// Blocks until that is done.
    pub fn stop(mut self) {
        tracing::info!("the node is shutting down: requests in flight finish first");
        if !self.drain(DRAIN_TIME) {
            tracing::warn!(
                "some requests were still in flight after {DRAIN_TIME:?}; their outcome is unknown to their clients"
            );
        }
        self.end();
        tracing::info!("the node has stopped");
    }

    /// Stops accepting clients and calls, and waits for the calls in flight. Returns whether all of them finished in time.
    fn drain(&self, timeout: Duration) -> bool {
        self.phase.send_replace(Phase::Draining);
        // Let the clients finish first: requests that the doors have already read must reach the shards before the shards start to refuse
        // calls.
        let gone = async {
            tokio::time::timeout(timeout.min(CLIENT_DRAIN_TIME), self.no_clients(&[Door::Http, Door::Resp]))
                .await
        };
        // Clients that are still connected after the timeout have their calls refused.
        let _ = runtime().map(|runtime| runtime.block_on(gone));
        let drained: Vec<oneshot::Receiver<()>> = (0..self.shards.count())
            .map(|shard| {
                let (done, drained) = oneshot::channel();
                self.shards.post(shard, Envelope::Drain(done));
                drained
            })
            .collect();
        let all = async {
            futures_util::future::join_all(drained).await;
            // An HTTP client stays only for the rest of a response.
            self.no_clients(&[Door::Http]).await;
        };
        let all = async { tokio::time::timeout(timeout, all).await };
        runtime().is_ok_and(|runtime| runtime.block_on(all).is_ok())
    }

    /// Waits until all clients of these doors have disconnected.
    async fn no_clients(&self, doors: &[Door]) {
        while doors.iter().any(|&door| self.connection_limit.clients(door) > 0) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Stops the server immediately. Calls in flight get replies as far as that is possible without the store.
    fn abort(mut self) {
        self.drain(ABORT_DRAIN_TIME);
        self.end();
    }

    fn open_shards(&mut self, plan: &ShardConfig) -> Result<Vec<Readiness>, RunError> {
        let mut waiting = Vec::new();
        for index in 0..self.shards.count() {
            let (opened, is_open) = oneshot::channel();
            let plan = plan.clone();
            self.spawn(format!("{}{index}", crate::os::panics::SHARD_THREAD), move || {
                shard::main(index, plan, opened)
            })?;
            waiting.push(is_open);
        }
        let opened = waiting.into_iter().map(oneshot::Receiver::blocking_recv);
        opened.map(|opened| opened.map_err(|_| shard_exited())?.map_err(RunError::Start)).collect()
    }

    fn open_doors(
        &mut self,
        service: Arc<Service>,
        doors: Doors,
        (sockets, admission): (Sockets, oneshot::Receiver<()>),
        cluster_file: PathBuf,
        notes: Notes,
    ) -> Result<(), RunError> {
        service.connection_limit.measure();
        warn_about_client_limit(&service);
        let runtime = runtime()?;
        let (memory, cluster) = (service.memory.clone(), service.cluster.clone());
        let phase = self.phase.clone();
        let serve = async move {
            tokio::select! {
                () = notes.follow(service.clone()) => {}
                () = accept_loop(service, doors, sockets, admission) => {}
                () = removal::follow_ring(&cluster, phase) => {}
                () = memory.monitor() => {}
                () = cluster.strict_file.clone().follow(cluster.rings()) => {}
                () = cluster.keyring.reload_loop(cluster_file, cluster.hello.cluster) => {}
            }
        };
        self.spawn("gramme-doors".into(), move || runtime.block_on(serve))
    }

    fn spawn(&mut self, name: String, body: impl FnOnce() + Send + 'static) -> Result<(), RunError> {
        let thread = std::thread::Builder::new().name(name).spawn(body);
        self.threads.push(thread.map_err(|e| RunError::Start(format!("a thread cannot be started: {e}")))?);
        Ok(())
    }

    fn end(&mut self) {
        self.phase.send_replace(Phase::Stopped);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the server panicked");
            }
        }
        self.store.close();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if !self.threads.is_empty() {
            self.end();
        }
    }
}

fn shard_exited() -> RunError {
    RunError::Start("a shard exited during startup".into())
}

fn runtime() -> Result<tokio::runtime::Runtime, RunError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| RunError::Start(format!("an event loop cannot be created: {e}")))
}

/// The exit code of a process whose store has failed. A supervisor may start it again (docs/cli.md).
pub const STORE_FAILED_EXIT: i32 = 5;
/// How long calls in flight may take when the store has failed.
const ABORT_DRAIN_TIME: Duration = Duration::from_millis(300);
/// How long the process may take to exit after its store has failed.
const ABORT_TIME: Duration = Duration::from_millis(900);
/// HTTP keep-alive is disabled this long before the doors close. Remaining clients then reconnect for each request, so a longer period
/// could exhaust their ephemeral ports.
const NO_KEEP_ALIVE_TIME: Duration = Duration::from_secs(1);
/// How long clients may take to get their last replies before the shards refuse new calls.
const CLIENT_DRAIN_TIME: Duration = Duration::from_secs(1);
/// How long calls in flight may take when the node shuts down.
const DRAIN_TIME: Duration = Duration::from_secs(10);
