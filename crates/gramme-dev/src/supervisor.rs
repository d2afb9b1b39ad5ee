//! The parent process of a development cluster's nodes. It starts them, waits until they are ready, executes control requests, reports
//! nodes that exit unexpectedly, and stops all nodes on a signal.
//!
//! One loop handles all events and requests, one at a time, so that a request never finds a node between two states.

mod requests;

use super::banner::{self, LISTED_MAX};
use super::control::listen;
use super::directory::{DevCluster, DirectoryLock};
use super::link::Link;
use super::process::{LOG, Process, last_words};
use super::ready::{gone, lacking_quorum, ready_or_joining};
use gramme_cli::failure::Failure;
use gramme_cli::output::{print_line, print_text, remark};
use rustix::process::Signal;
use serde_json::{Value as Json, json};
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// Something that happened to a node. The first two fields are the node's number and the generation of its process.
enum Event {
    /// The node's process exited.
    Exited(usize, u64, ExitStatus),
    /// The node serves requests, or is asking to join.
    Ready(usize, u64),
    /// The node runs, but cannot serve until more members do. It comes with the node's explanation.
    LacksQuorum(usize, u64, String),
    /// The node was removed from the cluster, and has handed over all its data.
    Gone(usize, u64),
}

struct Node {
    process: Option<Process>,
    state: State,
    /// How many times the node has been started. It lets the loop ignore late events from an earlier process.
    generation: u64,
    /// Requests that get their reply at the node's next event.
    waiting: Vec<oneshot::Sender<Json>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Starting,
    Running,
    Paused,
    /// Killed on request, but has not exited yet.
    Dying,
    Killed,
    /// Exited unexpectedly.
    Dead,
    /// Removed from the cluster: the process is being stopped, or has exited.
    Removed,
}

struct Supervisor {
    cluster: DevCluster,
    /// How many nodes the cluster was created with. Later nodes may never have become members.
    initial_nodes: usize,
    json: bool,
    nodes: Vec<Node>,
    /// The link between the regions, if there are any.
    link: Option<Link>,
    events: mpsc::Sender<Event>,
}

/// Runs the cluster until a stop signal arrives.
pub(super) async fn supervise(cluster: DevCluster, json: bool, lock: DirectoryLock) -> Result<(), Failure> {
    let started = Instant::now();
    let no_signals = |e| Failure::failed(format!("signals cannot be received: {e}"));
    let mut interrupt = signal(SignalKind::interrupt()).map_err(no_signals)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(no_signals)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(no_signals)?;
    let (request_sender, mut requests) = mpsc::channel(QUEUE_CAPACITY);
    let (event_sender, mut events) = mpsc::channel(QUEUE_CAPACITY);
    let socket = listen(&cluster, request_sender)?;
    let state = |node| if cluster.is_removed(node) { State::Removed } else { State::Dead };
    let nodes = (0..cluster.nodes()).map(|node| Node::new(state(node))).collect();
    let initial_nodes = cluster.initial_nodes();
    let link = match cluster.spec.link() {
        Some(address) => {
            Some(Link::listen(&address, cluster.region_delay).await?.limited_to(cluster.region_bytes_per_s))
        }
        None => None,
    };
    let mut supervisor = Supervisor { cluster, initial_nodes, json, nodes, link, events: event_sender };
    let mut announced = false;
    let shows_progress = !json && supervisor.nodes.len() > LISTED_MAX;
    let mut progress = std::pin::pin!(sleep(PROGRESS_INTERVAL));
    let mut result = supervisor.active_nodes().into_iter().try_for_each(|node| supervisor.start(node));
    while result.is_ok() {
        tokio::select! {
            Some(event) = events.recv() => result = supervisor.handle_event(event, announced),
            Some(request) = requests.recv() => supervisor.request(request),
            () = &mut progress, if shows_progress && !announced => {
                supervisor.report_progress();
                progress.set(sleep(PROGRESS_INTERVAL));
            }
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
            _ = hangup.recv() => break,
        }
        if !announced && result.is_ok() && supervisor.is_ready() {
            announced = true;
            result = supervisor.announce_ready(started.elapsed());
        }
    }
    // A second Ctrl-C ends the wait.
    let stopped = tokio::select! {
        () = supervisor.stop(&mut events) => true,
        _ = interrupt.recv() => false,
        _ = terminate.recv() => false,
    };
    if !stopped {
        supervisor
            .nodes
            .iter()
            .filter_map(|node| node.process.as_ref())
            .for_each(|process| process.signal(Signal::KILL));
    }
    drop((socket, lock));
    result
}

impl Supervisor {
    fn start(&mut self, node: usize) -> Result<(), Failure> {
        let (process, mut child) = Process::start(
            &self.cluster.node_dir(node),
            node,
            self.nodes.len(),
            self.cluster.redis_role.as_deref(),
        )?;
        if let Some(link) = &self.link {
            link.admit(self.cluster.peer(node), self.cluster.spec.region_of(node).unwrap_or_default());
        }
        let generation = self.nodes[node].generation + 1;
        self.nodes[node].generation = generation;
        self.nodes[node].process = Some(process);
        self.nodes[node].state = State::Starting;
        let (events, http) = (self.events.clone(), self.cluster.http(node));
        tokio::spawn(async move {
            let report_lack = async {
                let _sent =
                    events.send(Event::LacksQuorum(node, generation, lacking_quorum(&http).await)).await;
                std::future::pending().await
            };
            let exit = tokio::select! {
                exit = child.wait() => exit,
                exit = report_lack => exit,
                () = ready_or_joining(&http) => {
                    // Sending fails only if the loop has ended, and then nobody needs the event.
                    let _sent = events.send(Event::Ready(node, generation)).await;
                    tokio::select! {
                        exit = child.wait() => exit,
                        () = gone(&http) => {
                            let _sent = events.send(Event::Gone(node, generation)).await;
                            child.wait().await
                        }
                    }
                }
            };
            let status = exit.unwrap_or_default();
            let _sent = events.send(Event::Exited(node, generation, status)).await;
        });
        Ok(())
    }

    fn handle_event(&mut self, handle_event: Event, announced: bool) -> Result<(), Failure> {
        match handle_event {
            Event::Ready(node, generation) if generation == self.nodes[node].generation => {
                if self.nodes[node].state == State::Starting {
                    self.nodes[node].state = State::Running;
                }
                let mut ready = json!({ "ok": format!("node {node} is running") });
                self.describe(node, &mut ready);
                self.reply(node, ready);
            }
            // The user may be about to start the other nodes, one command after another.
            Event::LacksQuorum(node, generation, explanation)
                if generation == self.nodes[node].generation
                    && self.nodes[node].state == State::Starting
                    && self.nodes.iter().any(|other| matches!(other.state, State::Killed | State::Dead)) =>
            {
                let message =
                    format!("node {node} has started, but serves only once more nodes run: {explanation}");
                let mut started = json!({ "ok": message });
                self.describe(node, &mut started);
                self.reply(node, started);
            }
            Event::Gone(node, generation) if generation == self.nodes[node].generation => self.gone(node),
            Event::Exited(node, generation, status) if generation == self.nodes[node].generation => {
                self.nodes[node].process = None;
                if self.nodes[node].state == State::Removed {
                    self.reply(node, json!({ "ok": format!("node {node} was stopped: it is removed") }));
                    return self.report_removed(node);
                }
                if self.nodes[node].state == State::Dying {
                    self.nodes[node].state = State::Killed;
                    self.reply(node, json!({ "ok": format!("node {node} was killed") }));
                    return Ok(());
                }
                self.nodes[node].state = State::Dead;
                return self.died(node, status, announced);
            }
            Event::Ready(..) | Event::LacksQuorum(..) | Event::Exited(..) | Event::Gone(..) => {}
        }
        Ok(())
    }

    /// Handles a node that exited unexpectedly. If it is an initial node and the cluster is not ready yet, the whole command fails.
    /// Otherwise the user is notified, and the other nodes keep running.
    fn died(&mut self, node: usize, status: ExitStatus, announced: bool) -> Result<(), Failure> {
        let tail = last_words(&self.cluster.node_dir(node));
        let log = self.cluster.node_dir(node).join(LOG);
        let mut message = format!("node {node} ended by itself ({status}); its log is {}", log.display());
        for line in &tail {
            message.push_str(&format!("\n  {line}"));
        }
        self.reply(node, json!({ "error": message }));
        if !announced && node < self.initial_nodes {
            return Err(Failure::failed(message));
        }
        if self.json {
            return print_line(
                &json!({ "event": "died", "node": node, "status": status.to_string(), "log": tail })
                    .to_string(),
            );
        }
        remark(&format!(
            "{message}\n  start it again with: {}",
            self.cluster.command(&format!("start {node}"))
        ));
        Ok(())
    }

    /// Stops a node that has handed over all its data. If the removal cannot be recorded in `dev.toml`, the node keeps running, and the
    /// supervisor tries again after the node's next start.
    fn gone(&mut self, node: usize) {
        if let Err(failure) = self.stop_permanently(node) {
            remark(&format!("node {node} has handed over all its data, and runs on: {}", failure.message()));
        }
    }

    /// Durably records that the node was removed, and then stops its process.
    fn stop_permanently(&mut self, node: usize) -> Result<(), Failure> {
        self.cluster.remove(node)?;
        self.nodes[node].state = State::Removed;
        if let Some(process) = &self.nodes[node].process {
            // A paused process cannot handle SIGTERM, so resume it first.
            process.signal(Signal::CONT);
            process.signal(Signal::TERM);
        }
        Ok(())
    }

    fn report_removed(&self, node: usize) -> Result<(), Failure> {
        if self.json {
            return print_line(&json!({ "event": "removed", "node": node }).to_string());
        }
        eprintln!("node {node} was removed: it was stopped, and stays so");
        Ok(())
    }

    /// Returns the nodes that were not removed.
    fn active_nodes(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].state != State::Removed).collect()
    }

    /// Returns whether all nodes are ready, ignoring any that were added later and have exited.
    fn is_ready(&self) -> bool {
        self.active_nodes().into_iter().all(|node| match self.nodes[node].state {
            State::Running => true,
            State::Dead => node >= self.initial_nodes,
            _ => false,
        })
    }

    /// Returns the running nodes of a region, or of a cluster without regions.
    fn running_in(&self, region: Option<&str>) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(move |node| {
            self.nodes[*node].state == State::Running && self.cluster.spec.region_of(*node) == region
        })
    }

    /// Returns the other running nodes of a node's region.
    fn running_except(&self, excluded: usize) -> Vec<usize> {
        self.running_in(self.cluster.spec.region_of(excluded)).filter(|node| *node != excluded).collect()
    }

    /// Adds the node's name to a reply, and the URLs of the other nodes, through which its join or leave can be staged.
    fn describe(&self, node: usize, reply: &mut Json) {
        reply["node"] = node.into();
        reply["name"] = format!("node-{node}").into();
        reply["running"] = self.nodes[node].process.is_some().into();
        if let Some(region) = self.cluster.spec.region_of(node) {
            reply["region"] = region.into();
        }
        let others = self.running_except(node);
        reply["through"] =
            others.iter().map(|other| format!("http://{}", self.cluster.http(*other))).collect();
    }

    fn reply(&mut self, node: usize, reply: Json) {
        for waiting in self.nodes[node].waiting.drain(..) {
            // Sending fails if the client has stopped waiting, which is fine.
            let _gone = waiting.send(reply.clone());
        }
    }

    fn report_progress(&self) {
        let ready = self.nodes.iter().filter(|node| node.state == State::Running).count();
        eprintln!("{ready} of {} nodes are ready", self.active_nodes().len());
    }

    fn announce_ready(&self, elapsed: Duration) -> Result<(), Failure> {
        if self.json {
            let ready = json!({ "event": "ready", "dir": self.cluster.dir, "nodes": self.status() });
            return print_line(&ready.to_string());
        }
        print_text(&banner::text(&self.cluster, &self.active_nodes(), &self.status(), elapsed))
    }

    /// Stops all nodes with SIGTERM, and kills those that do not exit in time.
    async fn stop(&mut self, events: &mut mpsc::Receiver<Event>) {
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            // A paused process cannot handle SIGTERM, so resume it first.
            process.signal(Signal::CONT);
            process.signal(Signal::TERM);
        }
        let patience = STOP_TIMEOUT + STOP_TIMEOUT_PER_NODE * self.nodes.len() as u32;
        if timeout(patience, self.all_exited(events)).await.is_err() {
            for (index, node) in self.nodes.iter().enumerate() {
                if let Some(process) = &node.process {
                    eprintln!("node {index} did not stop within {} s and is killed", patience.as_secs());
                    process.signal(Signal::KILL);
                }
            }
            self.all_exited(events).await;
        }
    }

    async fn all_exited(&mut self, events: &mut mpsc::Receiver<Event>) {
        while self.nodes.iter().any(|node| node.process.is_some()) {
            if let Some(Event::Exited(node, generation, _)) = events.recv().await
                && self.nodes[node].generation == generation
            {
                self.nodes[node].process = None;
            }
        }
    }
}

impl Node {
    fn new(state: State) -> Node {
        Node { process: None, state, generation: 0, waiting: Vec::new() }
    }
}

impl State {
    fn as_str(self) -> &'static str {
        match self {
            State::Starting => "starting",
            State::Running => "running",
            State::Paused => "paused",
            State::Dying | State::Killed => "killed",
            State::Dead => "ended",
            State::Removed => "removed",
        }
    }
}

/// The capacity of the event and request queues. Senders wait when one is full.
const QUEUE_CAPACITY: usize = 64;
/// Slightly longer than a server takes to finish its requests.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The nodes share the machine's cores, so many take longer to stop than a few.
const STOP_TIMEOUT_PER_NODE: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
