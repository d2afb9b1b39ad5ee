//! The directory of a development cluster. It is built under a temporary name and then renamed, so that `gramme dev` never starts a
//! half-created cluster.
//!
//! ```text
//! gramme-dev/dev.toml            how many nodes were ever made, which were removed, the first port, the engine, the regions
//! gramme-dev/dev.lock            locked by the `gramme dev` that owns it
//! gramme-dev/dev.sock            takes orders from other commands; see `control`
//! gramme-dev/cluster.gramme      the cluster file, the same for all nodes of the first region
//! gramme-dev/cluster-eu.gramme   the cluster file of another region
//! gramme-dev/node-0/gramme.toml  settings of node 0
//! gramme-dev/node-0/data/        data of node 0
//! gramme-dev/node-0/log          log of node 0
//! ```

use super::{Engine, Start, files, regions};
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{CLUSTER_FILE, SETTINGS_FILE, random_node_id};
use gramme_core::limits::PARTITIONS_DEFAULT;
use gramme_core::{Layout, Member, NodeId};
use gramme_server::cluster_file::ClusterFile;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Clone, Debug)]
pub(super) struct DevCluster {
    pub(super) dir: PathBuf,
    pub(super) spec: ClusterSpec,
    /// Whether this command created the directory.
    pub(super) is_new: bool,
    pub(super) is_temporary: bool,
    /// The round trip time between regions.
    pub(super) region_delay: Duration,
    /// The bandwidth into each region.
    pub(super) region_bytes_per_s: Option<u64>,
    pub(super) redis_role: Option<String>,
}

/// The contents of `dev.toml`: how the cluster was created, and which nodes were added and removed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterSpec {
    /// How many nodes were ever created. Node numbers are never reused.
    pub(super) nodes: u16,
    pub(super) port: u16,
    pub(super) engine: Engine,
    /// Nodes that were removed from the cluster, which are never started again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) removed: BTreeSet<u16>,
    /// The names of the regions; empty for a cluster without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) regions: Vec<String>,
    /// The region of each node that was added later; empty for a cluster without regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) added_to: Vec<String>,
    /// The default for `--region-delay`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) region_delay_ms: Option<u32>,
}

/// The lock on the directory. While it is held, no other `gramme dev` can start there.
pub(super) struct DirectoryLock {
    _lock: File,
}

/// Opens or creates the directory, and locks it. Fails without changing anything if the existing cluster does not match the flags, or if a
/// port is in use.
pub(super) fn open(start: &Start) -> Result<(DevCluster, DirectoryLock), Failure> {
    let cluster = read(start)?;
    files::raise_limit(cluster.nodes())?;
    if cluster.is_new {
        check_empty(&cluster.dir)?;
        cluster.check_ports()?;
        create(&cluster.dir, &cluster.spec)?;
        return Ok((cluster.clone(), lock_directory(&cluster)?));
    }
    let lock = lock_directory(&cluster)?;
    cluster.check_ports()?;
    Ok((cluster, lock))
}

fn read(start: &Start) -> Result<DevCluster, Failure> {
    let dir = start.place.dir.clone();
    let (spec, is_new) = match fs::read_to_string(dir.join(DEV_FILE)) {
        Ok(text) => {
            let spec: ClusterSpec = toml::from_str(&text).map_err(|e| {
                Failure::failed(format!("{} cannot be understood: {e}", dir.join(DEV_FILE).display()))
            })?;
            check_flags_match(&dir, start, &spec)?;
            (spec, false)
        }
        Err(e) if e.kind() == ErrorKind::NotFound => {
            let nodes = start.nodes.unwrap_or(NODES_DEFAULT);
            regions::check(&start.regions, nodes)?;
            let spec = ClusterSpec {
                nodes: nodes * start.regions.len().max(1) as u16,
                port: start.port.unwrap_or(PORT_DEFAULT),
                engine: start.engine.unwrap_or(Engine::Log),
                removed: BTreeSet::new(),
                regions: start.regions.clone(),
                added_to: Vec::new(),
                region_delay_ms: start.region_delay,
            };
            check_port_range(&spec)?;
            (spec, true)
        }
        Err(e) => return Err(Failure::io("cannot read", &dir.join(DEV_FILE), &e)),
    };
    let link_flag =
        start.region_delay.map(|_| "--region-delay").or(start.region_bandwidth.map(|_| "--region-bandwidth"));
    if let Some(flag) = link_flag.filter(|_| spec.regions.is_empty()) {
        return Err(Failure::usage(format!(
            "{flag} is for a cluster with regions: add --regions us,eu, or leave it out"
        )));
    }
    let region_delay = Duration::from_millis(start.region_delay.or(spec.region_delay_ms).unwrap_or(0).into());
    Ok(DevCluster {
        dir,
        spec,
        is_new,
        is_temporary: start.temp,
        region_delay,
        region_bytes_per_s: start.region_bandwidth,
        redis_role: start.redis_role.as_deref().map(str::to_ascii_lowercase),
    })
}

/// Locks the directory until this process exits.
fn lock_directory(cluster: &DevCluster) -> Result<DirectoryLock, Failure> {
    let path = cluster.dir.join("dev.lock");
    let file = File::create(&path).map_err(|e| Failure::io("cannot write", &path, &e))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(DirectoryLock { _lock: file }),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Failure::failed(format!(
            "a `gramme dev` is running on {} already: stop it with Ctrl-C, or choose another --dir and --port",
            cluster.dir.display()
        ))),
        Err(e) => Err(Failure::failed(format!("{} cannot be locked: {e}", path.display()))),
    }
}

impl DevCluster {
    pub(super) fn node_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("node-{node}"))
    }

    pub(super) fn nodes(&self) -> usize {
        self.spec.nodes.into()
    }

    pub(super) fn http(&self, node: usize) -> String {
        self.spec.address(node, HTTP)
    }

    pub(super) fn resp(&self, node: usize) -> String {
        self.spec.address(node, RESP)
    }

    pub(super) fn peer(&self, node: usize) -> String {
        self.spec.address(node, PEER)
    }

    /// Returns a `gramme dev` command line for this directory.
    pub(super) fn command(&self, subcommand: &str) -> String {
        match self.dir.to_str() {
            Some("gramme-dev") => format!("gramme dev {subcommand}"),
            _ => format!("gramme dev {subcommand} --dir {}", self.dir.display()),
        }
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.dir.join(SOCKET)
    }

    /// Returns how many nodes the cluster was created with. Nodes with higher numbers were added later.
    pub(super) fn initial_nodes(&self) -> usize {
        initial_nodes(&self.dir, &self.spec).into()
    }

    pub(super) fn is_removed(&self, node: usize) -> bool {
        self.spec.removed.iter().any(|removed| usize::from(*removed) == node)
    }

    /// Fails if another program listens on a port that a node needs.
    fn check_ports(&self) -> Result<(), Failure> {
        if let Some(address) = self.spec.link() {
            self.check_port(&address, "the link between the regions", "proxy")?;
        }
        (0..self.nodes())
            .filter(|node| !self.is_removed(*node))
            .try_for_each(|node| self.check_ports_of(node))
    }

    pub(super) fn check_ports_of(&self, node: usize) -> Result<(), Failure> {
        for (protocol, address) in
            [("HTTP", self.http(node)), ("Redis", self.resp(node)), ("peer", self.peer(node))]
        {
            self.check_port(&address, &format!("node {node}"), protocol)?;
        }
        Ok(())
    }

    fn check_port(&self, address: &str, user: &str, protocol: &str) -> Result<(), Failure> {
        TcpListener::bind(address).map(drop).map_err(|e| match e.kind() {
            ErrorKind::AddrInUse => Failure::failed(format!(
                "{address} is in use, and {user} needs it as its {protocol} port: stop what listens there{}",
                if self.is_new { ", or choose another --port" } else { "" }
            )),
            _ => Failure::failed(format!("{user} could not listen on {address}: {e}")),
        })
    }
}

impl ClusterSpec {
    /// Returns the text of `dev.toml`.
    pub(super) fn to_toml(&self) -> Result<String, Failure> {
        toml::to_string(self).map_err(|e| Failure::failed(format!("{DEV_FILE} cannot be written: {e}")))
    }

    /// Returns the address of the proxy between the regions, if there are any.
    pub(super) fn link(&self) -> Option<String> {
        (!self.regions.is_empty()).then(|| self.address(0, LINK))
    }

    fn address(&self, node: usize, door: usize) -> String {
        format!("127.0.0.1:{}", usize::from(self.port) + PORTS_PER_NODE * node + door)
    }
}

pub(super) fn check_port_range(spec: &ClusterSpec) -> Result<(), Failure> {
    let last = usize::from(spec.port) + PORTS_PER_NODE * usize::from(spec.nodes - 1) + PEER;
    if last > u16::MAX.into() {
        return Err(Failure::usage(format!(
            "{} nodes from port {} on do not fit: choose a lower --port",
            spec.nodes, spec.port
        )));
    }
    Ok(())
}

fn check_flags_match(dir: &Path, start: &Start, spec: &ClusterSpec) -> Result<(), Failure> {
    let differs = |flag: &str, actual: String, requested: String| {
        Failure::usage(format!(
            "{} was made with {flag} {actual}, not {requested}: leave {flag} out to start it again, or choose another --dir",
            dir.display()
        ))
    };
    if !start.regions.is_empty() && start.regions != spec.regions {
        return Err(match spec.regions.is_empty() {
            true => Failure::usage(format!(
                "{} was made without regions: leave --regions out to start it again, or choose another --dir",
                dir.display()
            )),
            false => differs("--regions", spec.regions.join(","), start.regions.join(",")),
        });
    }
    let per_region = initial_nodes(dir, spec) / spec.clusters();
    match (start.nodes, start.port, start.engine) {
        (Some(requested), ..) if requested != per_region => {
            Err(differs("--nodes", per_region.to_string(), requested.to_string()))
        }
        (_, Some(requested), _) if requested != spec.port => {
            Err(differs("--port", spec.port.to_string(), requested.to_string()))
        }
        (.., Some(requested)) if requested != spec.engine => {
            Err(differs("--engine", spec.engine.as_str().into(), requested.as_str().into()))
        }
        _ => Ok(()),
    }
}

/// Returns how many nodes the cluster was created with. A cluster file lists exactly those of its region, even if nodes were added or
/// removed since.
fn initial_nodes(dir: &Path, spec: &ClusterSpec) -> u16 {
    let file = ClusterFile::read(&dir.join(CLUSTER_FILE)).ok();
    file.and_then(|file| u16::try_from(file.layout.members().len()).ok()?.checked_mul(spec.clusters()))
        .unwrap_or(spec.nodes)
}

fn check_empty(dir: &Path) -> Result<(), Failure> {
    if gramme_cli::paths::is_occupied(dir) || dir.is_file() {
        return Err(Failure::failed(format!(
            "{} exists and is no directory of `gramme dev`: choose another --dir, or an empty one",
            dir.display()
        )));
    }
    Ok(())
}

fn create(dir: &Path, spec: &ClusterSpec) -> Result<(), Failure> {
    // A rename cannot replace a mount point, or a directory with stray files.
    if dir.exists() {
        return populate(dir, spec);
    }
    let mut temporary = dir.as_os_str().to_owned();
    temporary.push(format!(".{}.draft", std::process::id()));
    let temporary = PathBuf::from(temporary);
    let result = populate(&temporary, spec)
        .and_then(|()| fs::rename(&temporary, dir).map_err(|e| Failure::io("cannot make", dir, &e)));
    if result.is_err() {
        // Return the original error. If the cleanup fails too, the temporary directory stays, but is never started.
        drop(fs::remove_dir_all(&temporary));
    }
    result
}

fn populate(dir: &Path, spec: &ClusterSpec) -> Result<(), Failure> {
    fs::create_dir_all(dir).map_err(|e| Failure::io("cannot make", dir, &e))?;
    let members =
        (0..usize::from(spec.nodes)).map(|node| member(spec, node)).collect::<Result<Vec<_>, _>>()?;
    let per_region = usize::from(spec.nodes / spec.clusters());
    let layouts = members
        .chunks(per_region)
        .map(|members| {
            Layout::first(members.to_vec(), per_region.min(REPLICATION_FACTOR), PARTITIONS_DEFAULT)
        })
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Failure::failed(format!("these nodes form no cluster: {error}")))?;
    regions::write_cluster_files(&spec.regions, &layouts, |index| {
        dir.join(spec.cluster_file(index * per_region))
    })?;
    for (node, member) in members.iter().enumerate() {
        let node_dir = dir.join(&member.name);
        fs::create_dir_all(&node_dir).map_err(|e| Failure::io("cannot make", &node_dir, &e))?;
        write(&node_dir.join(SETTINGS_FILE), &settings(spec, node, member.id, &JoinSettings::default()))?;
    }
    write(&dir.join(DEV_FILE), &spec.to_toml()?)
}

fn member(spec: &ClusterSpec, node: usize) -> Result<Member, Failure> {
    Ok(Member {
        id: random_node_id()?,
        name: format!("node-{node}"),
        address: spec.address(node, PEER),
        http: spec.address(node, HTTP),
        // On one machine, nodes are killed individually, so each gets its own zone.
        zone: format!("zone-{node}"),
        weight: 1,
    })
}

/// The extra settings of a node that is not in the cluster file; empty for the other nodes.
#[derive(Default)]
pub(super) struct JoinSettings {
    /// The extra lines of `[node]`.
    pub(super) node: String,
    /// The extra lines of `[cluster]`.
    pub(super) cluster: String,
}

pub(super) fn settings(spec: &ClusterSpec, node: usize, id: NodeId, join: &JoinSettings) -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    format!(
        "# Node {node} of a development cluster. Every key is explained in docs/settings.md.\n\n\
         [node]\nid = \"{id}\"\n{own}\n[cluster]\nfile = \"../{cluster_file}\"\n{of_cluster}\n\
         [storage]\ndata_dir = \"data\"\nengine = \"{engine}\"\n\n\
         [listen]\nhttp = \"{http}\"\nresp = \"{resp}\"\npeer = \"{peer}\"\n\n[server]\nshards = {shards}\n{regions}",
        cluster_file = spec.cluster_file(node),
        regions = spec.link().map(|proxy| format!("\n[regions]\nproxy = \"{proxy}\"\n")).unwrap_or_default(),
        own = join.node,
        of_cluster = join.cluster,
        engine = spec.engine.as_str(),
        http = spec.address(node, HTTP),
        resp = spec.address(node, RESP),
        peer = spec.address(node, PEER),
        shards = (cores / usize::from(spec.nodes)).max(1),
    )
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    fs::write(path, text).map_err(|e| Failure::io("cannot write", path, &e))
}

pub(super) const DEV_FILE: &str = "dev.toml";
const SOCKET: &str = "dev.sock";
pub(super) const NODES_DEFAULT: u16 = 3;
const PORT_DEFAULT: u16 = 7400;
/// The replication factor, N. A smaller cluster has one copy on each node.
const REPLICATION_FACTOR: usize = 3;
pub(super) const PORTS_PER_NODE: usize = 10;
const HTTP: usize = 0;
const RESP: usize = 1;
const PEER: usize = 2;
/// The proxy between regions uses a spare port of node 0.
const LINK: usize = 3;

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::GlobalOptions;
    use gramme_server::settings::Settings;

    pub(crate) fn start(dir: &Path, nodes: Option<u16>, port: Option<u16>) -> Start {
        Start {
            nodes,
            port,
            temp: false,
            engine: None,
            redis_role: None,
            regions: Vec::new(),
            region_delay: None,
            region_bandwidth: None,
            place: GlobalOptions { dir: dir.to_path_buf(), json: false },
        }
    }

    fn refusal(result: Result<(DevCluster, DirectoryLock), Failure>) -> String {
        format!("{:?}", result.err().expect("should be refused"))
    }

    /// Returns a port well below the ephemeral range, which differs for each process and test.
    pub(crate) fn free_port(test: u16) -> u16 {
        10_000 + (std::process::id() % 200) as u16 * 100 + test * 20
    }

    #[test]
    fn a_new_directory_holds_sound_settings_for_every_node_and_opens_again() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("two");
        let port = free_port(0);
        let (created, lock) = open(&start(&dir, Some(2), Some(port))).unwrap();
        assert!(created.is_new);
        let cluster = ClusterFile::read(&dir.join(CLUSTER_FILE)).unwrap();
        assert_eq!((cluster.layout.members().len(), cluster.layout.n()), (2, 2));
        for node in 0..2 {
            let path = created.node_dir(node).join(SETTINGS_FILE);
            let settings = Settings::load(Some(&path), [], &[]).unwrap();
            let member = cluster.layout.member(settings.node_id).unwrap();
            assert_eq!((&member.http, &member.address), (&settings.http, &settings.peer));
            assert_eq!(settings.resp, format!("127.0.0.1:{}", usize::from(port) + 1 + 10 * node));
            let named = fs::canonicalize(&settings.cluster_file).unwrap();
            assert_eq!(named, fs::canonicalize(dir.join(CLUSTER_FILE)).unwrap());
        }
        let second = refusal(open(&start(&dir, None, None)));
        assert!(second.contains("is running on"), "{second}");
        drop(lock);
        let (again, _lock) = open(&start(&dir, None, None)).unwrap();
        assert_eq!((again.spec, again.is_new), (created.spec, false));
        let inside: Vec<_> =
            fs::read_dir(temp.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(inside, ["two"], "no draft is left behind");
    }

    #[test]
    fn a_directory_is_started_as_what_it_was_made_or_not_at_all() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("dev");
        let port = free_port(1);
        drop(open(&start(&dir, Some(1), Some(port))).unwrap());
        let nodes = refusal(open(&start(&dir, Some(4), None)));
        assert!(nodes.contains("was made with --nodes 1, not 4"), "{nodes}");
        let port = refusal(open(&start(&dir, None, Some(9))));
        assert!(port.contains("was made with --port") && port.contains("not 9"), "{port}");
    }

    #[test]
    fn a_directory_of_an_earlier_release_is_started_as_it_is() {
        let text = "nodes = 3\nport = 7400\nengine = \"fjall\"\n";
        let spec: ClusterSpec = toml::from_str(text).unwrap();
        assert!(spec.removed.is_empty());
        assert_eq!(
            spec.to_toml().unwrap(),
            text,
            "and can be started by it again, as long as no node is gone"
        );
    }

    #[test]
    fn somebody_elses_directory_is_left_alone() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join("thesis.tex"), "").unwrap();
        assert!(refusal(open(&start(temp.path(), None, None))).contains("is no directory of `gramme dev`"));
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
        fs::rename(temp.path().join("thesis.tex"), temp.path().join("lost+found")).unwrap();
        assert!(open(&start(temp.path(), Some(1), Some(free_port(1)))).is_ok(), "a stray file is nobody's");
    }

    #[test]
    fn ports_that_do_not_exist_or_are_taken_are_refused_before_anything_is_made() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("dev");
        assert!(refusal(open(&start(&dir, Some(3), Some(65530)))).contains("do not fit"));
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let message = refusal(open(&start(&dir, Some(1), Some(port))));
        assert!(message.contains(&format!("127.0.0.1:{port} is in use")), "{message}");
        assert!(!dir.exists());
    }
}
