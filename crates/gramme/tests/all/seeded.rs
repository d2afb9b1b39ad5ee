//! Nodes that have only a name and a seed file, as pods do: they form a cluster, are resized, and never found a second one.

use crate::local::{free_ports, gramme, output_text};
use gramme_testing::{Redis, TIMEOUT_FACTOR, try_http, until};
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Output, Stdio};

struct Pods {
    dir: tempfile::TempDir,
    first_port: u16,
    running: BTreeMap<u16, Child>,
}

impl Pods {
    /// Writes a seed with the single founder `p0`.
    fn new() -> Pods {
        let pods =
            Pods { dir: tempfile::tempdir().unwrap(), first_port: free_ports(2), running: BTreeMap::new() };
        std::fs::create_dir(pods.dir.path().join("secret")).unwrap();
        pods.write_seed('a');
        pods
    }

    fn write_seed(&self, letter: char) {
        let (seed, peer, http) = (String::from_iter([letter; 32]), self.address(0, 2), self.address(0, 0));
        let text = format!(
            "format = 1\nseed = '{seed}'\nn = 1\npartitions = 16\n[[node]]\nname = 'p0'\naddress = '{peer}'\nhttp = '{http}'"
        );
        std::fs::write(self.dir.path().join("secret/seed.toml"), text).unwrap();
    }

    fn address(&self, pod: u16, door: u16) -> SocketAddr {
        ([127, 0, 0, 1], self.first_port + 10 * pod + door).into()
    }

    fn start(&mut self, pod: u16) {
        let volume = self.dir.path().join(format!("p{pod}"));
        std::fs::create_dir_all(&volume).unwrap();
        let [http, resp, peer] = [0, 1, 2].map(|door| self.address(pod, door).to_string());
        let mut server = gramme(&[
            "server",
            "--http",
            &http,
            "--resp",
            &resp,
            "--peer",
            &peer,
            "--set",
            "server.shards=1",
        ]);
        server
            .env("GRAMME_CLUSTER__SEED_FILE", self.dir.path().join("secret/seed.toml"))
            .env("GRAMME_CLUSTER__SEEDS", format!("{},{}", self.address(0, 2), self.address(1, 2)))
            .env("GRAMME_STORAGE__DATA_DIR", volume.join("data"))
            .env("GRAMME_NODE__NAME", format!("p{pod}"))
            .env("GRAMME_NODE__ZONE", format!("zone-{pod}"))
            .env("GRAMME_SERVER__TIMEOUT_FACTOR", TIMEOUT_FACTOR);
        self.running.insert(pod, server.stderr(Stdio::null()).spawn().unwrap());
    }

    fn kill(&mut self, pod: u16) {
        let mut process = self.running.remove(&pod).unwrap();
        process.kill().and_then(|()| process.wait()).unwrap();
    }

    /// Returns whether the pod has exited with success.
    fn await_exit(&mut self, pod: u16) -> bool {
        let process = self.running.get_mut(&pod).unwrap();
        gramme_testing::poll(|| process.try_wait().unwrap()).unwrap().success()
    }

    fn await_text(&self, pod: u16, path: &str, text: &str) {
        let has_text = || {
            try_http(self.address(pod, 0), "GET", path, &[], b"")
                .is_ok_and(|response| response.text().contains(text))
        };
        until(has_text).unwrap_or_else(|_| panic!("{path} of p{pod} never has {text}"));
    }

    fn resize(&self, flags: &[&str]) -> Output {
        let mut resize = gramme(&["cluster", "resize", "--node", &self.address(0, 0).to_string()]);
        resize.args(flags).env("GRAMME_TIMEOUT_FACTOR", TIMEOUT_FACTOR).output().unwrap()
    }

    fn resize_to(&self, names: &str) -> String {
        let output = self.resize(&["--to", names, "--wait"]);
        assert!(output.status.success(), "{}", output_text(&output));
        output_text(&output)
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        self.running.values_mut().for_each(|process| _ = process.kill().and_then(|()| process.wait()));
    }
}

const LAYOUT: &str = "/v1/cluster/layout";
const IS_MEMBER: &str = "\"is_member\":true";

#[test]
fn nodes_form_a_cluster_that_grows_shrinks_and_grows_again() {
    let mut pods = Pods::new();
    (0..2).for_each(|pod| pods.start(pod));
    pods.await_text(0, LAYOUT, IS_MEMBER);
    assert!(pods.resize_to("p0,p1").contains("p0 moves to the zone zone-0, p1 joins"));
    assert!(pods.resize_to("p1,p0").contains("nothing to change"));
    let mut redis = Redis::connect(pods.address(0, 1));
    assert_eq!(redis.call("MSET a 1 b 2 c 3 d 4"), "+OK");
    assert!(redis.call("INFO server").contains("availability_zone:zone-0"));
    assert!(redis.call("HELLO 3").ends_with("availability_zone zone-0]"));
    assert!(output_text(&pods.resize(&["--to", "p0,p1,p2"])).contains("p2 does not ask to join"));

    pods.resize_to("p0");
    assert!(pods.await_exit(1) && pods.dir.path().join("p1/data.removed").exists());
    pods.start(1);
    let grown = output_text(&pods.resize(&["--to", "p0,p1", "--copies", "3", "--wait"]));
    assert!(grown.contains("p1 joins, N rises to 2"), "{grown}");
    assert_eq!(Redis::connect(pods.address(1, 1)).call("MGET a b c d"), "[1 2 3 4]");
    assert!(output_text(&pods.resize(&["--to", "p0"])).contains("cannot keep 2 copies"));
}

/// Regression test: such a node was ready, and refused every command on connections that it kept open.
#[test]
fn a_node_that_asks_to_join_is_not_ready_and_keeps_no_redis_connection() {
    let mut pods = Pods::new();
    (0..2).for_each(|pod| pods.start(pod));
    pods.await_text(1, "/readyz?verbose", "[-] serving: it is not a member");
    let all = std::io::read_to_string(TcpStream::connect(pods.address(1, 1)).unwrap()).unwrap();
    assert!(all.starts_with("-LOADING this node is not a member"), "{all}");
    pods.await_text(0, LAYOUT, IS_MEMBER);
    pods.resize_to("p0,p1");
    pods.await_text(1, "/readyz", "ok");
    assert_eq!(Redis::connect(pods.address(1, 1)).call("SET a 1"), "+OK");
}

#[test]
fn an_empty_founder_waits_for_the_cluster_and_a_volume_refuses_another_seed() {
    let mut pods = Pods::new();
    (0..2).for_each(|pod| pods.start(pod));
    pods.await_text(0, LAYOUT, IS_MEMBER);
    pods.resize_to("p0,p1");
    (0..2).for_each(|pod| pods.kill(pod));
    std::fs::remove_dir_all(pods.dir.path().join("p0")).unwrap();
    std::fs::create_dir_all(pods.dir.path().join("p0/data/lost+found")).unwrap();
    pods.start(0);
    pods.await_text(0, "/readyz", "waits for the other nodes");
    pods.start(1);
    pods.await_text(0, LAYOUT, "\"name\":\"p1\"");
    pods.await_text(0, "/v1/cluster/history", "\"came\":[\"p1\"]");

    pods.kill(1);
    pods.write_seed('b');
    pods.start(1);
    assert!(!pods.await_exit(1));
}

#[test]
fn the_seed_command_changes_nothing_that_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let seed = |words: &str| {
        output_text(
            &gramme(&["cluster", "seed", "--out", "secret"])
                .args(words.split(' '))
                .current_dir(&dir)
                .output()
                .unwrap(),
        )
    };
    assert!(seed("n1 n2").contains("there are only 2") && !dir.path().join("secret").exists());
    let (created, token) = (
        seed("n1 n2 n3 --domain peers.default.svc"),
        std::fs::read(dir.path().join("secret/token")).unwrap(),
    );
    assert_eq!(seed("--cluster-file"), created.replace("now has", "already has"));
    assert_eq!(std::fs::read(dir.path().join("secret/token")).unwrap(), token);
    assert!(dir.path().join("secret/cluster.gramme").exists());
}
