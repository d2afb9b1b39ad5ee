//! The test fixture: a cluster of in-process servers.

use gramme_core::{Layout, Member, NodeId};
use gramme_server::cluster_file::ClusterFile;
use gramme_server::run::{Addresses, RunError, Server, Sockets};
use gramme_server::settings::Settings;
use gramme_testing::{HttpResponse, TIMEOUT_FACTOR, http, poll, try_http, until};
use std::cell::Cell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use tempfile::TempDir;

pub(crate) struct Cluster {
    pub directory: TempDir,
    pub nodes: Vec<Node>,
    /// The token with which [`Cluster::wait`] asks for the status.
    pub token: Option<String>,
}

pub(crate) struct Node {
    pub settings: Settings,
    pub addresses: Addresses,
    server: Option<Server>,
}

/// The configuration of a test cluster.
#[derive(Clone)]
pub(crate) struct ClusterConfig {
    pub nodes: usize,
    pub n: usize,
    pub partitions: usize,
    pub engine: &'static str,
    pub shards: &'static [usize],
    pub timeout_factor: &'static str,
    /// Extra settings for every node.
    pub flags: Vec<(&'static str, String)>,
}

pub(crate) const ONE: ClusterConfig = ClusterConfig {
    nodes: 1,
    n: 1,
    partitions: 16,
    engine: "memory",
    shards: &[2],
    timeout_factor: TIMEOUT_FACTOR,
    flags: Vec::new(),
};
pub(crate) const THREE: ClusterConfig = ClusterConfig {
    nodes: 3,
    n: 3,
    partitions: 16,
    engine: "memory",
    shards: &[2],
    timeout_factor: TIMEOUT_FACTOR,
    flags: Vec::new(),
};

thread_local! {
    static IS_DEFAULT_STRICT: Cell<bool> = const { Cell::new(false) };
}

/// Runs a test in such a way that the bucket `default` is strict in every cluster that it starts.
pub(crate) fn with_strict_default(test: fn()) {
    IS_DEFAULT_STRICT.set(true);
    test();
    IS_DEFAULT_STRICT.set(false);
}

impl Cluster {
    /// Starts all nodes, and waits until they are connected. Requests may fail before that.
    pub(crate) fn start(config: &ClusterConfig) -> Cluster {
        let is_strict = IS_DEFAULT_STRICT.get();
        let engine = if is_strict && config.engine == "memory" { "log" } else { config.engine };
        let cluster = Cluster::prepare(&ClusterConfig { engine, ..config.clone() }, |_| ()).run();
        let token = config.flags.iter().find(|(key, _)| *key == "security.token");
        let bearer = token.map(|(_, token)| format!("Bearer {token}"));
        let headers: Vec<_> = bearer.iter().map(|bearer| ("Authorization", &**bearer)).collect();
        for node in 0..config.nodes {
            cluster.wait_with(node, &headers, |status| {
                status["members"].as_array().unwrap().iter().all(|member| member["connected"] == true)
                    && status["node"]["standing"] == "continuous"
            });
        }
        if is_strict {
            cluster.make_strict("default", &headers);
        }
        cluster
    }

    /// Converts a bucket, and waits until every node knows that it is open.
    pub(crate) fn make_strict(&self, bucket: &str, headers: &[(&str, &str)]) {
        self.request(0, "PUT", &format!("/v1/buckets/{bucket}"), headers, br#"{"consistency": "strict"}"#)
            .is(200);
        for node in 0..self.nodes.len() {
            self.wait_strict(node, bucket, headers, |bucket| {
                bucket["state"] == "open" && bucket["colour"] == "green"
            });
        }
    }

    /// Waits until the state of a strict bucket satisfies `wanted`, and returns it.
    pub(crate) fn wait_strict(
        &self,
        node: usize,
        bucket: &str,
        headers: &[(&str, &str)],
        wanted: impl Fn(&serde_json::Value) -> bool,
    ) -> serde_json::Value {
        let mut all = serde_json::Value::Null;
        poll(|| {
            all = self.request(node, "GET", "/v1/cluster/strict", headers, b"").json();
            all["buckets"]
                .as_array()?
                .iter()
                .find(|found| found["bucket"] == bucket && wanted(found))
                .cloned()
        })
        .unwrap_or_else(|_| panic!("at node {node}, {bucket} never reached the expected state: {all:#}"))
    }

    /// Sets up everything without starting the servers. `setup` may add files to the directory.
    pub(crate) fn prepare(config: &ClusterConfig, setup: impl FnOnce(&std::path::Path)) -> Prepared {
        let directory = tempfile::tempdir().unwrap();
        setup(directory.path());
        let settings = |i: usize| {
            let path = |name: &str| directory.path().join(name).display().to_string();
            let mut flags = vec![
                ("node.id", NodeId(0xa1 + i as u64).to_string()),
                ("cluster.file", path("cluster.gramme")),
                ("storage.data_dir", path(&format!("node{i}"))),
                ("storage.engine", config.engine.to_owned()),
                ("listen.http", "127.0.0.1:0".to_owned()),
                ("listen.resp", "127.0.0.1:0".to_owned()),
                ("listen.peer", "127.0.0.1:0".to_owned()),
                ("server.timeout_factor", config.timeout_factor.to_owned()),
                ("server.shards", config.shards[i % config.shards.len()].to_string()),
            ];
            flags.extend(config.flags.iter().map(|(key, value)| (*key, value.replace("DIR", &path("")))));
            Settings::load(None, [], &flags).unwrap()
        };
        let sockets: Vec<(Settings, Sockets)> = (0..config.nodes)
            .map(|i| {
                let mut settings = settings(i);
                let sockets = Sockets::bind(&settings).unwrap();
                let addresses = sockets.addresses();
                settings.http = addresses.http.to_string();
                settings.resp = addresses.resp.to_string();
                settings.peer = addresses.peer.to_string();
                (settings, sockets)
            })
            .collect();
        let member = |(i, (settings, _)): (usize, &(Settings, Sockets))| Member {
            id: settings.node_id,
            name: format!("n{i}"),
            address: settings.peer.clone(),
            http: settings.http.clone(),
            zone: "z".into(),
            weight: 1,
        };
        let members = sockets.iter().enumerate().map(member).collect();
        let layout = Layout::first(members, config.n, config.partitions).unwrap();
        let file = ClusterFile::create(layout).unwrap();
        file.write(&directory.path().join("cluster.gramme")).unwrap();
        Prepared { directory, sockets }
    }

    pub(crate) fn http(&self, node: usize) -> SocketAddr {
        self.nodes[node].addresses.http
    }

    pub(crate) fn resp(&self, node: usize) -> SocketAddr {
        self.nodes[node].addresses.resp
    }

    pub(crate) fn request(
        &self,
        node: usize,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> HttpResponse {
        http(self.http(node), method, path, headers, body)
    }

    pub(crate) fn get(&self, node: usize, path: &str) -> HttpResponse {
        self.request(node, "GET", path, &[], b"")
    }

    pub(crate) fn put(&self, node: usize, path: &str, body: &[u8]) -> HttpResponse {
        self.request(node, "PUT", path, &[], body)
    }

    /// Prepares a non-member that has the cluster file, with settings based on those of the first node.
    pub(crate) fn non_member(&self, id: u64, seeds: &[usize]) -> (Settings, Sockets) {
        let mut settings = self.nodes[0].settings.clone();
        settings.node_id = NodeId(id);
        settings.data_dir = self.directory.path().join(format!("stranger{id}"));
        settings.seeds = seeds.iter().map(|&seed| self.nodes[seed].settings.peer.clone()).collect();
        for address in [&mut settings.http, &mut settings.resp, &mut settings.peer] {
            *address = "127.0.0.1:0".to_owned();
        }
        let sockets = Sockets::bind(&settings).unwrap();
        let addresses = sockets.addresses();
        settings.http = addresses.http.to_string();
        settings.resp = addresses.resp.to_string();
        settings.peer = addresses.peer.to_string();
        (settings, sockets)
    }

    /// Starts a node, appends it to `nodes`, and returns its index.
    pub(crate) fn add(&mut self, (settings, sockets): (Settings, Sockets)) -> usize {
        let addresses = sockets.addresses();
        let server = Some(Server::start(settings.clone(), sockets).unwrap());
        self.nodes.push(Node { settings, addresses, server });
        self.nodes.len() - 1
    }

    /// Returns the server of a running node.
    pub(crate) fn server(&self, node: usize) -> &Server {
        self.nodes[node].server.as_ref().unwrap()
    }

    /// Stops a node without notifying its peers: as close to a crash as is possible in-process.
    pub(crate) fn stop(&mut self, node: usize) {
        if let Some(server) = self.nodes[node].server.take() {
            server.stop();
        }
    }

    /// Restarts a node with the same addresses and data.
    pub(crate) fn restart(&mut self, node: usize) {
        self.try_restart(node).unwrap();
    }

    pub(crate) fn try_restart(&mut self, node: usize) -> Result<(), RunError> {
        let node = &mut self.nodes[node];
        let sockets = bind_again(&node.settings)?;
        node.server = Some(Server::start(node.settings.clone(), sockets)?);
        Ok(())
    }

    pub(crate) fn data_dir(&self, node: usize) -> PathBuf {
        self.nodes[node].settings.data_dir.clone()
    }

    /// Waits until these nodes are connected to each other. If they are all the members, also waits until reads trust their "not found".
    pub(crate) fn wait_connected(&self, nodes: &[usize]) {
        for &node in nodes {
            self.wait(node, |status| {
                let members = status["members"].as_array().unwrap();
                let connected = |i: &usize| members[*i]["connected"] == true;
                let trusted = nodes.len() < members.len() || status["node"]["standing"] == "continuous";
                nodes.iter().all(connected) && trusted
            });
        }
    }

    /// Waits until a node's status satisfies `wanted`.
    pub(crate) fn wait(&self, node: usize, wanted: impl FnMut(&serde_json::Value) -> bool) {
        let bearer = self.token.as_ref().map(|token| format!("Bearer {token}"));
        let headers: Vec<_> = bearer.iter().map(|bearer| ("Authorization", &**bearer)).collect();
        self.wait_with(node, &headers, wanted);
    }

    fn wait_with(
        &self,
        node: usize,
        headers: &[(&str, &str)],
        mut wanted: impl FnMut(&serde_json::Value) -> bool,
    ) {
        let mut last = serde_json::Value::Null;
        until(|| {
            if let Ok(response) = try_http(self.http(node), "GET", "/v1/cluster/status", headers, b"") {
                last = response.json();
            }
            last.is_object() && wanted(&last)
        })
        .unwrap_or_else(|_| panic!("node {node} never reached the expected status: {last:#}"));
    }
}

/// A cluster whose servers do not run yet.
pub(crate) struct Prepared {
    pub directory: TempDir,
    pub sockets: Vec<(Settings, Sockets)>,
}

impl Prepared {
    pub(crate) fn run(self) -> Cluster {
        let nodes = self.sockets.into_iter().map(|(settings, sockets)| {
            let addresses = sockets.addresses();
            let server = Some(Server::start(settings.clone(), sockets).unwrap());
            Node { settings, addresses, server }
        });
        Cluster { nodes: nodes.collect(), directory: self.directory, token: None }
    }
}

/// Rebinds a node's previous addresses. If a client of another test has taken one of the ports in the meantime, waits until it is free.
pub(crate) fn bind_again(settings: &Settings) -> Result<Sockets, RunError> {
    let is_taken = |bound: &Result<Sockets, RunError>| matches!(bound, Err(RunError::Listen { cause, .. }) if cause.kind() == ErrorKind::AddrInUse);
    let mut bound = Sockets::bind(settings);
    let _ = until(|| {
        if is_taken(&bound) {
            bound = Sockets::bind(settings);
        }
        !is_taken(&bound)
    });
    bound
}
