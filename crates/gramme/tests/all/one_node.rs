//! A node that is started without a settings file, and a cluster for an application's tests.

use crate::local::{free_ports, gramme, output_text};
use gramme_testing::{Redis, TIMEOUT_FACTOR, try_http, until};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

struct Machines {
    dir: tempfile::TempDir,
    first_port: u16,
    running: Vec<Child>,
}

impl Machines {
    fn new() -> Machines {
        Machines { dir: tempfile::tempdir().unwrap(), first_port: free_ports(3), running: Vec::new() }
    }

    fn address(&self, node: u16, door: u16) -> SocketAddr {
        ([127, 0, 0, 1], self.first_port + 10 * (node - 1) + door).into()
    }

    fn path(&self, node: u16, name: &str) -> PathBuf {
        self.dir.path().join(format!("n{node}/{name}"))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(1, name)).unwrap()
    }

    fn server(&self, node: u16) -> Command {
        let [http, resp, peer] = [0, 1, 2].map(|door| self.address(node, door).to_string());
        let mut server = gramme(&["server", "--http", &http, "--resp", &resp, "--peer", &peer, "--data-dir"]);
        server
            .arg(self.path(node, ""))
            .env("GRAMME_SERVER__SHARDS", "1")
            .env("GRAMME_SERVER__TIMEOUT_FACTOR", TIMEOUT_FACTOR);
        server
    }

    fn joining(&self, node: u16, key: &str) -> Command {
        let mut server = self.server(node);
        server
            .args(["--name", &format!("n{node}"), "--join", &self.address(1, 2).to_string()])
            .env("GRAMME_JOIN_KEY", key);
        server
    }

    fn start(&mut self, mut server: Command) {
        self.running.push(server.stderr(Stdio::null()).spawn().unwrap());
    }

    fn kill_all(&mut self) {
        self.running.drain(..).for_each(|mut process| _ = process.kill().and_then(|()| process.wait()));
    }

    fn redis(&self, node: u16) -> Redis {
        until(|| {
            try_http(self.address(node, 0), "GET", "/readyz", &[], b"").is_ok_and(|ready| ready.status == 200)
        })
        .unwrap();
        let mut redis = Redis::connect(self.address(node, 1));
        assert!(redis.call("GET a").starts_with("-NOAUTH"));
        assert_eq!(redis.call(&format!("AUTH {}", self.read("token"))), "+OK");
        redis
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.kill_all();
    }
}

#[test]
fn one_node_is_closed_and_durable_and_grows_to_three_copies() {
    let mut machines = Machines::new();
    machines.start(machines.server(1));
    assert_eq!(machines.redis(1).call("INCR a"), ":1");
    machines.kill_all();
    machines.start(machines.server(1));
    let mut first = machines.redis(1);

    for node in [2, 3] {
        machines.start(machines.joining(node, &machines.read("join.key")));
    }
    let mut resize = gramme(&["cluster", "resize", "--to", "n1,n2,n3", "--copies", "3", "--wait"]);
    resize
        .env("GRAMME_NODE", machines.address(1, 0).to_string())
        .env("GRAMME_TIMEOUT_FACTOR", TIMEOUT_FACTOR);
    let resized = resize
        .env("GRAMME_CA", machines.path(1, "ca.pem"))
        .env("GRAMME_TOKEN", machines.read("token"))
        .output()
        .unwrap();
    assert!(resized.status.success(), "{}", output_text(&resized));
    assert_eq!(first.call("INCR a"), ":2");

    let mut founder = machines.running.remove(0);
    founder.kill().and_then(|()| founder.wait()).unwrap();
    assert_eq!(machines.redis(3).call("INCR a"), ":3");

    // Regression test: without its disk, the founder served as the whole cluster until it met the others. Here it reaches only their
    // HTTP ports, since it takes their peer ports to be as far from those as its own.
    let (key, token) = (machines.read("join.key"), machines.read("token"));
    std::fs::remove_dir_all(machines.path(1, "")).unwrap();
    let [http, resp, peer, seed] =
        [(1, 0), (1, 1), (1, 5), (2, 5)].map(|(node, door)| machines.address(node, door).to_string());
    let mut empty = gramme(&[
        "server", "--http", &http, "--resp", &resp, "--peer", &peer, "--join", &seed, "--name", "n1",
    ]);
    empty.arg("--data-dir").arg(machines.path(1, "")).env("GRAMME_JOIN_KEY", key);
    machines.start(empty);
    let get = |path| {
        try_http(machines.address(1, 0), "GET", path, &[("authorization", &format!("Bearer {token}"))], b"")
    };
    until(|| get("/readyz?verbose").is_ok_and(|checks| checks.text().contains("quorum"))).unwrap();
    assert_eq!(["/readyz", "/v1/kv/default/a"].map(|path| get(path).unwrap().status), [503, 503]);
}

#[test]
fn a_start_that_would_found_the_wrong_cluster_is_refused() {
    let mut machines = Machines::new();
    machines.start(machines.server(1));
    machines.redis(1);
    let key = machines.read("join.key");
    let refuses = |server: &mut Command, message: &str| {
        let text = Vec::from_iter(output_text(&server.output().unwrap()).split_whitespace()).join(" ");
        assert!(text.contains("exit status: 2") && text.contains(message), "{text}");
    };
    refuses(machines.server(2).env("GRAMME_JOIN_KEY", &key), "needs --join");
    refuses(machines.joining(2, &key).env_remove("GRAMME_JOIN_KEY"), "needs --join");
    refuses(&mut machines.joining(2, &key.replacen(",n1,", ",n7,", 1)), "is no join key");
    refuses(machines.server(1).args(["--name", "n2"]), "is the directory of n1");
    assert!(!machines.path(2, "").exists());
    std::fs::create_dir_all(machines.path(2, "log")).unwrap();
    refuses(&mut machines.server(2), "has other files");
}

#[test]
fn temporary_clusters_find_their_own_ports_and_leave_nothing_behind() {
    let start = |()| {
        let mut dev = gramme(&["dev", "--temp", "--port", "0", "--nodes", "1", "--json"]);
        dev.env("GRAMME_SERVER__TIMEOUT_FACTOR", TIMEOUT_FACTOR).stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut machines = Machines::new();
    machines.running = Vec::from([(); 2].map(start));
    for dev in &mut machines.running {
        let line = BufReader::new(dev.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
        let ready: serde_json::Value = serde_json::from_str(&line).unwrap();
        let address = ready["nodes"][0]["resp"].as_str().unwrap().trim_start_matches("redis://");
        let dir = Path::new(ready["dir"].as_str().unwrap());
        assert_eq!(Redis::connect(address.parse().unwrap()).call("INCR a"), ":1");
        assert!(dir.exists());
        kill_process(Pid::from_child(dev), Signal::TERM).unwrap();
        assert!(dev.wait().unwrap().success() && !dir.exists());
    }
}
