//! The cluster of a run: a directory, one process for each node, and the fault proxy between the nodes.
//!
//! Each node advertises a port of the proxy as its address; its real listening port is only in its own settings. All ports are below the
//! ephemeral range, so that a restarted node finds its ports free. Nodes that join later get their directories at the beginning, but the
//! cluster does not know them until they start.

use super::proxy::{Link, Network};
use super::regions::{self, Topology};
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{SETTINGS_FILE, random_node_id};
use gramme_core::Member;
use gramme_dev::process::{LOG, Process, last_words};
use gramme_dev::ready::ready_or_joining;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::process::Child;
use tokio::time::timeout;

pub(super) struct TestCluster {
    dir: PathBuf,
    port: u16,
    nodes: Vec<Option<(Process, Child)>>,
    /// The nodes that belong to the cluster, up or down.
    members: BTreeSet<usize>,
    pub(super) topology: Topology,
    pub(super) network: Network,
}

impl TestCluster {
    /// Creates a cluster in an empty directory and starts it. Up to `later` more nodes can join it. Its ports begin at `port`, or at the
    /// start of a free range.
    pub(super) async fn start(
        dir: &Path,
        port: Option<u16>,
        topology: Topology,
        later: usize,
    ) -> Result<TestCluster, Failure> {
        let (nodes, total) = (topology.nodes(), topology.nodes() + later);
        let port = port.map_or_else(|| free_ports(total), |port| check_ports(port, total))?;
        fs::create_dir_all(dir).map_err(|e| Failure::io("cannot make", dir, &e))?;
        if gramme_cli::paths::is_occupied(dir) {
            return Err(Failure::failed(format!("{} is not empty: choose another --dir", dir.display())));
        }
        let members = (0..total).map(|node| member(port, node)).collect::<Result<Vec<_>, _>>()?;
        topology.write_cluster_files(dir, &members)?;
        let numbers = members.iter().enumerate().map(|(at, member)| (member.id, at)).collect();
        let mut network = Network::new(topology.ocean(Link::Late(regions::DELAY)), numbers);
        for (node, member) in members.iter().enumerate() {
            let node_dir = dir.join(&member.name);
            fs::create_dir_all(&node_dir).map_err(|e| Failure::io("cannot make", &node_dir, &e))?;
            let path = node_dir.join(SETTINGS_FILE);
            let region = topology.region_of(node);
            let seeds: Vec<&str> =
                members[topology.nodes_of(region)].iter().map(|seed| &*seed.address).collect();
            fs::write(&path, settings(port, node, member, &regions::cluster_file(region), &seeds))
                .map_err(|e| Failure::io("cannot write", &path, &e))?;
            network.listen(node, &member.address, address(port, node, PEER)).await?;
        }
        let mut cluster = TestCluster {
            dir: dir.to_path_buf(),
            port,
            nodes: (0..total).map(|_| None).collect(),
            members: (0..nodes).collect(),
            topology,
            network,
        };
        cluster.start_nodes(0..nodes).await?;
        Ok(cluster)
    }

    /// Returns the nodes that belong to the cluster, up or down.
    pub(super) fn members(&self) -> &BTreeSet<usize> {
        &self.members
    }

    /// Returns the HTTP addresses of these nodes.
    pub(super) fn urls(&self) -> Vec<String> {
        self.members.iter().map(|node| self.url(*node)).collect()
    }

    /// Returns the HTTP addresses of each region's nodes.
    pub(super) fn urls_by_region(&self) -> Vec<Vec<String>> {
        let urls = |region| {
            let nodes = self.members.iter().filter(|&&node| self.topology.region_of(node) == region);
            nodes.map(|&node| self.url(node)).collect()
        };
        (0..self.topology.regions).map(urls).collect()
    }

    /// Returns the HTTP address of a node.
    pub(super) fn url(&self, node: usize) -> String {
        format!("http://{}", address(self.port, node, HTTP))
    }

    /// Returns the addresses at which the nodes of the cluster speak the Redis protocol.
    pub(super) fn redis_addresses(&self) -> Vec<String> {
        self.members.iter().map(|node| address(self.port, *node, RESP)).collect()
    }

    /// Returns the process ids of the nodes that run.
    pub(super) fn processes(&self) -> BTreeSet<u32> {
        self.nodes.iter().flatten().map(|(process, _)| process.pid() as u32).collect()
    }

    pub(super) fn name(node: usize) -> String {
        format!("node-{node}")
    }

    /// Returns the node of this name, if it belongs to the cluster.
    pub(super) fn named(&self, name: &str) -> Option<usize> {
        self.members.iter().copied().find(|node| TestCluster::name(*node) == name)
    }

    pub(super) fn data(&self, node: usize) -> PathBuf {
        self.node_dir(node).join("data")
    }

    /// Returns a path in the run's directory, for files that belong to no node.
    pub(super) fn scratch_path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn log(&self, node: usize) -> PathBuf {
        self.node_dir(node).join(LOG)
    }

    /// Kills a node's process, and waits until it has exited.
    pub(super) async fn kill(&mut self, node: usize) {
        if let Some((process, mut child)) = self.nodes[node].take() {
            process.signal(Signal::KILL);
            // If waiting fails, the process has exited too.
            drop(child.wait().await);
        }
    }

    /// Starts a node, and returns how long it took until the node served.
    pub(super) async fn restart(&mut self, node: usize) -> Result<Duration, Failure> {
        let begun = Instant::now();
        self.launch(node)?;
        self.wait_ready(node).await?;
        Ok(begun.elapsed())
    }

    /// Ends the processes of several nodes at once. Their peers then find their ports closed, until [`TestCluster::start_nodes`].
    pub(super) async fn stop_nodes(&mut self, nodes: Range<usize>, signal: Signal) {
        nodes.clone().for_each(|node| self.signal(node, signal));
        for node in nodes {
            self.wait_for_exit(node).await;
            self.network.close_port(node).await;
        }
    }

    /// Starts several nodes at once, and waits until they serve.
    pub(super) async fn start_nodes(&mut self, nodes: Range<usize>) -> Result<(), Failure> {
        for node in nodes.clone() {
            self.network
                .listen(node, &address(self.port, node, PROXY), address(self.port, node, PEER))
                .await?;
            self.launch(node)?;
        }
        for node in nodes {
            self.wait_ready(node).await?;
        }
        Ok(())
    }

    /// Makes each sync of a running node take this much longer.
    pub(super) async fn delay_syncs(&mut self, node: usize, delay: Duration) -> Result<(), Failure> {
        let Some((process, _)) = &mut self.nodes[node] else { return Ok(()) };
        process.delay_syncs(delay).await.map_err(|_| self.failed(node, "ended by itself"))
    }

    /// Starts a new node, which asks to join.
    pub(super) async fn add_node(&mut self, node: usize) -> Result<(), Failure> {
        self.members.insert(node);
        self.restart(node).await.map(drop)
    }

    /// Stops a node for good, and gives it time to finish its requests.
    pub(super) async fn remove_node(&mut self, node: usize) {
        self.members.remove(&node);
        self.signal(node, Signal::TERM);
        self.wait_for_exit(node).await;
    }

    /// Sends a running node a signal.
    pub(super) fn signal(&self, node: usize, signal: Signal) {
        if let Some((process, _)) = &self.nodes[node] {
            process.signal(signal);
        }
    }

    /// Returns the nodes whose processes exited unexpectedly, with the last lines of their logs.
    pub(super) fn dead(&mut self) -> Vec<(usize, String)> {
        let mut dead = Vec::new();
        for node in 0..self.nodes.len() {
            let ended = self.nodes[node].as_mut().and_then(|(_, child)| child.try_wait().ok().flatten());
            if let Some(status) = ended {
                self.nodes[node] = None;
                dead.push((node, format!("{status}: {}", last_words(&self.node_dir(node)).join(" | "))));
            }
        }
        dead
    }

    /// Stops all nodes, and gives them time to finish their requests.
    pub(super) async fn stop(&mut self) {
        for (process, _) in self.nodes.iter().flatten() {
            process.signal(Signal::CONT);
            process.signal(Signal::TERM);
        }
        for node in 0..self.nodes.len() {
            self.wait_for_exit(node).await;
        }
    }

    /// Waits for a node that was asked to stop, and kills it if it takes too long.
    async fn wait_for_exit(&mut self, node: usize) {
        let has_exited = match &mut self.nodes[node] {
            Some((_, child)) => timeout(STOP_TIMEOUT, child.wait()).await.is_ok(),
            None => true,
        };
        if has_exited {
            self.nodes[node] = None;
        } else {
            self.kill(node).await;
        }
    }

    fn node_dir(&self, node: usize) -> PathBuf {
        self.dir.join(TestCluster::name(node))
    }

    fn launch(&mut self, node: usize) -> Result<(), Failure> {
        self.nodes[node] = Some(Process::start(&self.node_dir(node), node, self.nodes.len(), None)?);
        Ok(())
    }

    async fn wait_ready(&mut self, node: usize) -> Result<(), Failure> {
        let http = address(self.port, node, HTTP);
        let Some((_, child)) = &mut self.nodes[node] else { return Ok(()) };
        tokio::select! {
            _ = child.wait() => {}
            waited = timeout(START_TIMEOUT, ready_or_joining(&http)) => {
                return waited.map_err(|_| self.failed(node, "does not serve within a minute"));
            }
        }
        self.nodes[node] = None;
        Err(self.failed(node, "ended by itself"))
    }

    fn failed(&self, node: usize, problem: &str) -> Failure {
        let log_tail = last_words(&self.node_dir(node)).join("\n  ");
        Failure::failed(format!(
            "node {node} {problem}; its log is {}\n  {log_tail}",
            self.log(node).display()
        ))
    }
}

/// Copies a directory with everything in it.
pub(super) fn copy_dir(from: &Path, to: &Path) -> Result<(), Failure> {
    let failed = |e: std::io::Error| Failure::io("cannot copy", from, &e);
    fs::create_dir_all(to).map_err(failed)?;
    for entry in fs::read_dir(from).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let target = to.join(entry.file_name());
        if entry.file_type().map_err(failed)?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target).map_err(failed)?;
        }
    }
    Ok(())
}

/// Removes a directory, if it exists.
pub(super) fn remove_dir(path: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(Failure::io("cannot remove", path, &e)),
        _ => Ok(()),
    }
}

fn member(port: u16, node: usize) -> Result<Member, Failure> {
    Ok(Member {
        id: random_node_id()?,
        name: TestCluster::name(node),
        address: address(port, node, PROXY),
        http: address(port, node, HTTP),
        zone: format!("zone-{node}"),
        weight: 1,
    })
}

fn settings(port: u16, node: usize, member: &Member, cluster_file: &str, seeds: &[&str]) -> String {
    format!(
        "# Node {node} of a chaos run; its peers reach it through the fault proxy at {proxy}.\n\n\
         [node]\nid = \"{id}\"\nname = \"{name}\"\nzone = \"{zone}\"\n\n\
         [cluster]\nfile = \"../{cluster_file}\"\nseeds = \"{seeds}\"\n\n\
         [storage]\ndata_dir = \"data\"\n\n\
         [listen]\nhttp = \"{http}\"\nresp = \"{resp}\"\npeer = \"{peer}\"\nadvertise = \"{proxy}\"\n\n\
         [server]\nshards = 1\n",
        proxy = member.address,
        id = member.id,
        name = member.name,
        zone = member.zone,
        seeds = seeds.join(","),
        http = address(port, node, HTTP),
        resp = address(port, node, RESP),
        peer = address(port, node, PEER),
    )
}

fn address(port: u16, node: usize, door: usize) -> String {
    format!("127.0.0.1:{}", usize::from(port) + PORTS_PER_NODE * node + door)
}

/// Returns the first port that the user chose, if it and the following ports are free.
fn check_ports(port: u16, nodes: usize) -> Result<u16, Failure> {
    for at in 0..PORTS_PER_NODE * nodes {
        let one = u16::try_from(usize::from(port) + at).map_err(|_| {
            Failure::usage(format!("{nodes} nodes from port {port} on do not fit: choose a lower --port"))
        })?;
        TcpListener::bind(("127.0.0.1", one)).map_err(|e| {
            Failure::failed(format!("a node cannot listen on 127.0.0.1:{one} ({e}): choose another --port"))
        })?;
    }
    Ok(port)
}

fn free_ports(nodes: usize) -> Result<u16, Failure> {
    let needed = (PORTS_PER_NODE * nodes) as u16;
    let start = std::process::id() as u16 % PORT_RANGES;
    (0..PORT_RANGES)
        .map(|offset| PORT_MIN + (start + offset) % PORT_RANGES * PORTS_PER_RANGE)
        .find(|port| (0..needed).all(|at| TcpListener::bind(("127.0.0.1", port + at)).is_ok()))
        .ok_or_else(|| {
            Failure::failed("no free ports were found between 12000 and 32000: choose some with --port")
        })
}

const HTTP: usize = 0;
const RESP: usize = 1;
const PEER: usize = 2;
const PROXY: usize = 3;
const PORTS_PER_NODE: usize = 4;
const PORT_MIN: u16 = 12_000;
const PORTS_PER_RANGE: u16 = 100;
const PORT_RANGES: u16 = 200;
const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
