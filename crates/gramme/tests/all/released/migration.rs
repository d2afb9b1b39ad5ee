//! Tests the migration of a data directory: when it is interrupted, beside a member of an older release, and as `cluster upgrade` shows it.

use super::data::{NODES, relocate, start_changed, unpack};
use super::raw_http::send;
use crate::local::{Local, free_ports, gramme, output_text};
use bytes::BytesMut;
use gramme_server::cluster_file::ClusterFile;
use gramme_storage::directory::migration::{self, Stage};
use gramme_testing::{TIMEOUT_FACTOR, until};
use gramme_wire::Refusal;
use gramme_wire::hello::{Dialer, Hello};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

/// Starts the four nodes of a release, whose migrations were each killed at another step. Also returns the expected contents.
pub(super) fn start_interrupted(release: &str) -> (Local, Json) {
    let store = |dev: &Path, node: u16| dev.join(format!("node-{node}/data"));
    let (cluster, expected) = start_changed(&format!("{release}/cluster.tar.gz"), "data", NODES, |dev| {
        for node in 0..2 {
            fs::write(store(dev, node).join("MIGRATING"), "").unwrap();
        }
        fs::write(store(dev, 1).join("FORMAT.tmp"), "GRAMST").unwrap();
        let Some(Stage::Due(kind)) = migration::stage(&store(dev, 2)) else { panic!("it is migrated") };
        migration::begin(&store(dev, 2), kind).unwrap();
    });
    let dev = cluster.dir.path().join("dev");
    cluster.control(&["kill", "3"]);
    // Its rows are changed, but it has not recorded that.
    fs::write(store(&dev, 3).join("MIGRATING"), "").unwrap();
    cluster.control(&["start", "3"]);

    assert!(cluster.ok(0, &["cluster", "upgrade"], b"").ends_with("done: every member has migrated\n"));
    for node in 0..NODES {
        assert_eq!(migration::stage(&store(&dev, node)), None);
        let metrics = send(&cluster.address(node), "GET /metrics", &[], b"");
        let metrics = metrics.text();
        let mut corrupt = metrics.lines().filter(|line| line.contains("\"corrupt\""));
        assert!(metrics.contains("gramme_events") && corrupt.all(|line| line.ends_with(" 0")), "{metrics}");
    }
    (cluster, expected)
}

/// The three nodes of release 1f02bb40, of which none runs yet.
struct Stopped {
    dir: tempfile::TempDir,
    port: u16,
}

impl Stopped {
    fn new() -> Stopped {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(3));
        unpack("1f02bb40/killed-log.tar.gz", dir.path());
        relocate(&dir.path().join("data"), 0..3, port);
        Stopped { dir, port }
    }

    fn start(&self, node: u16) -> Child {
        let config = self.dir.path().join(format!("data/node-{node}/gramme.toml"));
        let mut command = gramme(&["server", "--with-parent", "--set", "server.drain_seconds=0", "--config"]);
        command.arg(config).env("GRAMME_SERVER__TIMEOUT_FACTOR", TIMEOUT_FACTOR);
        command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn peer_address(&self, node: u16) -> (&'static str, u16) {
        ("127.0.0.1", self.port + 10 * node + 2)
    }

    /// Starts node 0, and expects it to end without a change because of what `older_member` does.
    fn assert_refuses(&self, older_member: impl FnOnce()) {
        let directory = self.dir.path().join("data/node-0/data");
        let before = files_in(&directory);
        let mut node = self.start(0);
        let _stdin = node.stdin.take();
        older_member();
        let printed = output_text(&node.wait_with_output().unwrap());
        assert!(printed.starts_with("exit status: 1") && printed.contains("stop all nodes"), "{printed}");
        assert!(files_in(&directory) == before, "the directory has changed");
    }
}

fn files_in(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() { files_in(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
        })
        .collect()
}

#[test]
fn a_node_changes_nothing_if_a_member_that_it_dials_runs_an_older_release() {
    let cluster = Stopped::new();
    let listener = TcpListener::bind(cluster.peer_address(1)).unwrap();
    cluster.assert_refuses(|| {
        let (mut socket, mut refusal) = (listener.accept().unwrap().0, BytesMut::new());
        Refusal::Protocol { min: 1, max: 1 }.encode(&mut refusal);
        socket.write_all(&refusal).unwrap();
        socket.read_to_end(&mut Vec::new()).unwrap();
    });
}

/// Neither the cluster file nor the seeds name a member that has joined later.
#[test]
fn a_node_changes_nothing_if_a_member_of_an_older_release_dials_it() {
    let cluster = Stopped::new();
    let file = ClusterFile::read(&cluster.dir.path().join("data/cluster.gramme")).unwrap();
    let hello = Hello {
        protocol_min: 1,
        protocol_max: 1,
        cluster: file.cluster,
        node: gramme_core::NodeId(7),
        layout: file.layout.hash(),
        store: gramme_core::StoreId(7),
        shard: 0,
        shards: 1,
        boot: 7,
        http: String::new(),
        resp: String::new(),
        nonce: [7; 16],
    };
    // The node keeps listening while it waits for this one's answer, however slow the test is.
    let _silent = TcpListener::bind(cluster.peer_address(1)).unwrap();
    let mut first = BytesMut::new();
    Dialer::start(hello, &mut first);
    cluster.assert_refuses(|| {
        until(|| {
            TcpStream::connect(cluster.peer_address(0))
                .and_then(|mut socket| socket.write_all(&first))
                .is_ok()
        })
        .unwrap();
    });
}

/// Without a terminal, the command once changed nothing and exited with 0.
#[test]
fn cluster_upgrade_succeeds_only_once_every_member_has_migrated() {
    let cluster = Stopped::new();
    let address = format!("127.0.0.1:{}", cluster.port);
    let upgrade = |flags: &[&str]| {
        let mut command = gramme(&["cluster", "upgrade", "--node", &format!("http://{address}")]);
        command
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    let mut waiting = upgrade(&["--yes"]);
    let mut nodes = vec![cluster.start(0), cluster.start(1)];
    let mut printed = String::new();
    let has_two = until(|| {
        printed = output_text(&upgrade(&["--timeout", "0"]).wait_with_output().unwrap());
        assert!(!printed.starts_with("exit status: 0"), "{printed}");
        printed.contains("1 of 3 members have not migrated: node-2")
    });
    assert!(has_two.is_ok() && printed.contains("node-2  0.4.0    no"), "{printed}");
    assert_eq!(send(&address, "POST /v1/cluster/upgrade", &[], b"").status, 409);
    assert_eq!(waiting.try_wait().unwrap(), None);

    nodes.push(cluster.start(2));
    let printed = output_text(&waiting.wait_with_output().unwrap());
    assert!(printed.starts_with("exit status: 0") && printed.contains("done: every member"), "{printed}");
    assert_eq!(send(&address, "POST /v1/cluster/upgrade", &[], b"").status, 200);
    // Closing its stdin stops a node.
    nodes.into_iter().for_each(|node| drop(node.wait_with_output()));
}
