//! A shard: a thread with its own runtime. It owns the partitions p with p mod S = its index, and the connections assigned to it. No other
//! thread touches this state.

pub(crate) mod env;
mod newcomers;

use crate::doors::{Doors, http, resp};
use crate::keys::ShardHandle;
use crate::net::{ConnectionPermit, Door, Phase, caller, client_state};
use crate::os::random::Random;
use crate::peers::{Links, Peers, Relay};
use crate::runtime::inbox::Inbox;
use crate::runtime::mailbox::{Envelope, Serve, register_local};
use crate::service::{Service, sampling};
use crate::shard::env::TokioEnv;
use crate::telemetry::load::imbalance_of;
use crate::telemetry::metrics::ShardMetrics;
use crate::telemetry::outage::Outage;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Response, header};
use axum::middleware::map_response_with_state;
use gramme_core::NodeId;
use gramme_node::request::Health;
use gramme_node::{DataState, Env, Fact, Node, Options, Upkeep};
use newcomers::Newcomers;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// What a shard needs to start.
#[derive(Clone)]
pub(crate) struct ShardConfig {
    pub(crate) service: Arc<Service>,
    pub(crate) doors: Doors,
    /// The time when the process started.
    pub(crate) start: Duration,
    /// The size of the cache of decoded records, in bytes.
    pub(crate) cache_bytes: usize,
    /// The most bytes that this shard may keep in hints for other nodes.
    pub(crate) hint_bytes_max: u64,
    /// The CPU time after which a script is aborted, in milliseconds.
    pub(crate) script_ms: u64,
    /// How often background work runs.
    pub(crate) upkeep: Upkeep,
    /// Whether the data directory is a copy.
    pub(crate) is_copy: bool,
}

/// Reports that the shard has opened, or why it could not.
type Opened = oneshot::Sender<Result<Readiness, String>>;
/// Resolves once the shard is ready for clients.
pub(crate) type Readiness = oneshot::Receiver<()>;

/// Runs a shard on the current thread until the process stops.
pub(crate) fn main(index: usize, config: ShardConfig, opened: Opened) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("bulk")
        .enable_all()
        .build_local(Default::default());
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(e) => {
            // Ignores an error: the receiver only stops waiting if the start has failed already.
            let _ = opened.send(Err(format!("cannot create a thread's event loop: {e}")));
            return;
        }
    };
    let shards = config.service.shards.clone();
    runtime.block_on(run(index, config, opened));
    shards.close(index);
}

async fn run(index: usize, config: ShardConfig, opened: Opened) {
    let ShardConfig { service, doors, start, cache_bytes, hint_bytes_max, script_ms, upkeep, is_copy } =
        config;
    let shards = service.shards.clone();
    let metrics = Rc::new(ShardMetrics::new(&service.metrics, index));
    let inbox = Rc::new(Inbox::default());
    let cluster = service.cluster.clone();
    let links = Links::new(inbox.clone(), index, shards.clone(), (index == 0).then(|| cluster.clone()));
    links.limit_queues(service.memory.budget.peer_queue_bytes());
    let relay = Relay::new(cluster.clone(), index, links.clone(), metrics.clone());
    let peers = Peers::new(
        cluster.clone(),
        index,
        shards.clone(),
        links.clone(),
        relay.clone(),
        inbox.clone(),
        metrics.clone(),
    );
    let env = TokioEnv::new(&service, &peers, start, script_ms);
    let (store, directory) = {
        let identity = service.cluster.identity.lock().await;
        (identity.store(), identity.state())
    };
    let options = Options {
        id: service.node(),
        fact: service.fact(),
        layout: cluster.first.clone(),
        shard: index,
        shards: shards.count(),
        store,
        directory,
        is_copy,
        remembered: cluster.strict_file.noted(),
        cache_bytes,
        hint_bytes_max,
        timeouts: service.cluster.timeouts,
        upkeep,
        exchange: true,
        mixes_paths: false,
        is_eventual: false,
        large_from_keys: gramme_core::limits::BULK_FROM,
    };
    let node = match Node::open(Env::new(env), options).await {
        Ok(node) => node,
        Err(e) => {
            let _ = opened.send(Err(format!("a shard cannot be opened: {e}")));
            return;
        }
    };
    spawn_local(node.clone().run());
    spawn_local(peers.clone().dial_loop());
    spawn_local(measure(node.clone(), service.clone(), index, links.clone(), inbox.clone(), metrics.clone()));
    if index == 0 {
        spawn_local(service.cluster.interests.clone().sweep_loop());
        let service = service.clone();
        spawn_local(async move { sampling::run_loop(&service).await });
    }
    let serve: Rc<Serve> = {
        let (node, service) = (node.clone(), service.clone());
        Rc::new(move |call, reply| {
            service.load.count(&call);
            let node = node.clone();
            // Ignores an error: the client may have disconnected during the call.
            spawn_local(async move { _ = reply.send(node.call(call).await) });
        })
    };
    register_local(index, &serve);
    let random = Rc::new(Random::default());
    let shard = ShardHandle {
        service: service.clone(),
        keys: doors.keys,
        node,
        index,
        metrics,
        random,
        relay,
        receipts: Rc::default(),
    };
    if index == 0 {
        spawn_local(resp::follow_changes(shard.clone(), doors.redis.clone()));
    }
    let console = resp::console::Console::start(shard.clone(), doors.redis.clone());
    let router = http::router(service.clone(), doors.overview, console)
        .layer(map_response_with_state(service.clone(), close_if_stopping));
    let receiver = Receiver {
        start,
        serve,
        router,
        shard,
        redis: doors.redis,
        inbox,
        peers,
        links,
        newcomers: Newcomers::default(),
    };
    let mut phase = service.phase.clone();
    if opened.send(Ok(readiness(receiver.shard.node.clone()))).is_err() {
        return;
    }
    tokio::select! {
        () = receiver.run_loop() => {}
        () = receiver.newcomers.run_loop(&receiver.shard.node, |permit, socket| receiver.accept_client(permit, socket)) => {}
        () = phase.wait_for(|phase| phase == Phase::Stopped) => {}
    }
}

fn readiness(node: Node) -> Readiness {
    let (ready, readiness) = oneshot::channel();
    spawn_local(async move {
        node.caught_up().await;
        while !node.is_ready_for_clients() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        // Ignores an error: the start has failed.
        let _ = ready.send(());
    });
    readiness
}

/// Adds `Connection: close` to the response if the node is about to close its doors or is no member, so that the client sends its next
/// request elsewhere.
async fn close_if_stopping(
    State(service): State<Arc<Service>>,
    mut response: Response<Body>,
) -> Response<Body> {
    if service.cluster.presence.is_keep_alive_disabled() || !service.is_member() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Handles the messages in a shard's mailbox.
struct Receiver {
    start: Duration,
    serve: Rc<Serve>,
    router: Router,
    shard: ShardHandle,
    redis: Arc<resp::Shared>,
    inbox: Rc<Inbox>,
    peers: Rc<Peers>,
    links: Rc<Links>,
    newcomers: Newcomers,
}

impl Receiver {
    async fn run_loop(&self) {
        let mut envelopes = Vec::new();
        loop {
            self.shard.service.shards.collect(self.shard.index, &mut envelopes).await;
            for envelope in envelopes.drain(..) {
                self.handle(envelope);
            }
        }
    }

    fn handle(&self, envelope: Envelope) {
        let node = self.shard.node.clone();
        match envelope {
            Envelope::Event(event) => self.inbox.push(event),
            Envelope::Call(call, reply) => (self.serve)(call, reply),
            Envelope::Client(permit, socket) => self.newcomers.push(permit, socket),
            Envelope::NewPeer(socket) => self.peers.accept(socket),
            Envelope::Peer(connection) => self.peers.adopt(*connection),
            Envelope::Trunk { peer, is_up } => self.links.set_trunk(peer, is_up),
            Envelope::Outbound(outbound) => self.shard.relay.send_outbound(*outbound),
            Envelope::Drain(done) => {
                let links = self.links.clone();
                spawn_local(async move {
                    node.drain().await;
                    links.wait_until_sent().await;
                    let _ = done.send(());
                });
            }
        }
    }

    fn accept_client(&self, permit: ConnectionPermit, socket: std::net::TcpStream) {
        let socket = match TcpStream::from_std(socket) {
            Ok(socket) => socket,
            Err(e) => {
                tracing::debug!("a client's socket cannot be used: {e}");
                return;
            }
        };
        match permit.door() {
            Door::Http => {
                let Ok(address) = socket.peer_addr() else { return };
                let serve = http::serve(self.shard.clone(), self.router.clone(), (socket, address), permit);
                spawn_local(client_state::serve(self.start, caller::serve(address, serve)));
            }
            Door::Resp => {
                spawn_local(client_state::serve(
                    self.start,
                    resp::serve(self.shard.clone(), self.redis.clone(), socket, permit),
                ));
            }
        }
    }
}

/// Records that this shard has refilled all of its partitions. Once all shards have refilled theirs, the node's data is
/// complete again.
async fn mark_refilled(service: &Service, index: usize) {
    let shards = &service.shards;
    match service.cluster.identity.lock().await.shard_is_refilled(index, shards.count()).await {
        Ok(Some(state)) => shards.broadcast(&Fact::Directory(state), None),
        Ok(None) => {}
        Err(e) => {
            tracing::warn!("this node could not record that it is refilled, and will retry: {e}")
        }
    }
}

/// Updates the gauges of this shard once a second.
async fn measure(
    node: Node,
    service: Arc<Service>,
    index: usize,
    links: Rc<Links>,
    inbox: Rc<Inbox>,
    metrics: Rc<ShardMetrics>,
) {
    let from_usize = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let mut outage = Outage::default();
    loop {
        let status = node.status();
        if status.directory == DataState::Refilling && status.refilling.is_empty() {
            mark_refilled(&service, index).await;
        }
        metrics.in_flight.set(from_usize(status.in_flight));
        metrics.queueing_delay.set(status.queueing_delay.as_secs_f64());
        let from_u64 = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        metrics.hints.set(from_u64(status.hints.hints));
        metrics.hint_bytes.set(from_u64(status.hints.bytes));
        metrics.hint_stores.set(from_usize(status.hints.stores));
        metrics.hint_oldest.set(from_u64(status.hints.oldest_ms / 1000));
        metrics.refilling.set(from_usize(status.refilling.len()));
        metrics.unseen.set(from_u64(status.unseen));
        let known_for = status.behind.iter().map(|lag| lag.known_for).max().unwrap_or_default();
        metrics.unseen_seconds.set(known_for.as_secs_f64());
        metrics.audit_oldest.set(from_u64(status.audits.oldest_ms / 1000));
        metrics.audits_missing.set(from_usize(status.audits.missing));
        metrics.audits_different.set(from_usize(status.audits.different));
        service.metrics.strict.update(index, &status.strict);
        if index == 0 {
            service.metrics.quotas.update(&status.quotas);
        }
        metrics.damaged.set(from_usize(status.damaged));
        metrics.tombstones(from_u64(status.tombstones));
        metrics.connected.set(from_usize(links.connected()));
        metrics.inbox.set(from_usize(inbox.len()));
        metrics.outgoing.set(from_usize(links.waiting_bytes()));
        if index == 0 {
            service.cluster.changes.drop_if_unused();
            let (_, requests) = service.load.recent(Instant::now());
            service.metrics.imbalance.set(imbalance_of(&service.layout(), &requests));
            let is_up = |id: NodeId| {
                let peer = status.peers.iter().find(|peer| peer.node == id);
                peer.is_none_or(|peer| peer.connected && peer.health != Health::Down)
            };
            // Skip the check if this node was removed: it has no connection to the members, and its removal is reported elsewhere.
            if !service.cluster.ring().decommissioned.contains(&service.node()) {
                outage.check(Instant::now(), &service.layout(), is_up);
            }
        }
        tokio::time::sleep(MEASURE_EVERY).await;
    }
}

const MEASURE_EVERY: Duration = Duration::from_secs(1);
