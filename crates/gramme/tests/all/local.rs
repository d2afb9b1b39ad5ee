//! A real local cluster for a test: processes of this build, with their own directory and ports.
#![allow(dead_code, reason = "each file of tests uses its own part")]

use gramme_testing::{Redis, TIMEOUT_FACTOR, http, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value as Json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

/// A running `gramme dev`.
pub(crate) struct Local {
    child: Child,
    events: BufReader<ChildStdout>,
    pub(crate) dir: tempfile::TempDir,
    pub(crate) port: u16,
}

impl Local {
    /// Starts a new cluster, and waits until it reports that it is ready.
    pub(crate) fn start(nodes: u16) -> Local {
        Local::start_with(nodes, &[])
    }

    /// Like `start`, for a test in which nodes must notice a pause as quickly as in production.
    pub(crate) fn start_with_default_timeouts(nodes: u16) -> Local {
        Local::start_with(nodes, &[(FACTOR_VARIABLE.to_owned(), "1".to_owned())])
    }

    /// Like `start`, with these environment variables for every node.
    pub(crate) fn start_with(nodes: u16, environment: &[(String, String)]) -> Local {
        Local::start_with_flags(nodes, "", environment)
    }

    /// Like `start_with`, with this storage engine instead of the default.
    pub(crate) fn start_with_engine(nodes: u16, engine: &str, environment: &[(String, String)]) -> Local {
        Local::start_with_flags(nodes, &format!("--engine {engine}"), environment)
    }

    /// Starts the regions `us` and `eu`, each with this many nodes. Waits until all reach the other region, which `gramme dev` does not.
    pub(crate) fn start_regions(nodes: u16) -> Local {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2 * nodes));
        let flags = format!("--regions us,eu --region-delay 20ms --nodes {nodes} --port {port}");
        let flags: Vec<String> = flags.split(' ').map(str::to_string).collect();
        let (child, events) = spawn(&dir.path().join("dev"), &flags, &[]);
        let cluster = Local { child, events, dir, port };
        let is_ready = |node| {
            let status =
                http(cluster.address(node).parse().unwrap(), "GET", "/v1/cluster/status", &[], b"").json();
            let other = &status["regions"][0];
            other["reachable"] == true && other["nodes_up"] == nodes
        };
        until(|| (0..2 * nodes).all(is_ready)).unwrap();
        cluster
    }

    fn start_with_flags(nodes: u16, extra_flags: &str, environment: &[(String, String)]) -> Local {
        let dir = tempfile::tempdir().unwrap();
        let port = free_ports(nodes);
        let flags = format!("--nodes {nodes} --port {port} {extra_flags}");
        let flags: Vec<String> = flags.split_whitespace().map(str::to_string).collect();
        let (child, events) = spawn(&dir.path().join("dev"), &flags, environment);
        Local { child, events, dir, port }
    }

    /// Starts a cluster in which `ulimit -d` limits each process to this many MiB.
    pub(crate) fn start_under_ulimit(nodes: u16, engine: &str, mib: u32) -> Local {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(nodes));
        let script = format!(
            "ulimit -d {} && exec \"$0\" dev --json --dir \"$1\" --nodes {nodes} --port {port} --engine {engine}",
            mib << 10
        );
        let mut command = Command::new("sh");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_gramme")]).arg(dir.path().join("dev"));
        let (child, events) =
            spawn_until_ready(command.env("GRAMME_SERVER__SHARDS", "1").env(FACTOR_VARIABLE, TIMEOUT_FACTOR));
        Local { child, events, dir, port }
    }

    /// Starts a cluster from an existing directory. `fill` gets a temporary directory, in which it must create `dev`, and the first of
    /// enough free ports for `nodes` nodes.
    pub(crate) fn start_on(nodes: u16, fill: impl FnOnce(&Path, u16)) -> Local {
        let dir = tempfile::tempdir().unwrap();
        let port = free_ports(nodes);
        fill(dir.path(), port);
        let (child, events) = spawn(&dir.path().join("dev"), &[], &[]);
        Local { child, events, dir, port }
    }

    /// Stops the cluster as an operator would, and starts it again on the same directory.
    pub(crate) fn restart(mut self) -> Local {
        self.signal(Signal::TERM);
        assert!(self.child.wait().unwrap().success());
        let (child, events) = spawn(&self.dir.path().join("dev"), &[], &[]);
        self.child = child;
        self.events = events;
        self
    }

    /// Kills `gramme dev`, lets `modify` change its directory, and starts it again.
    pub(crate) fn restart_after(
        mut self,
        environment: &[(String, String)],
        modify: impl FnOnce(&Local),
    ) -> Local {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        modify(&self);
        let (child, events) = spawn(&self.dir.path().join("dev"), &[], environment);
        self.child = child;
        self.events = events;
        self
    }

    /// The process of each node.
    pub(crate) fn pids(&self) -> Vec<Pid> {
        let dir = self.dir.path().join("dev");
        let output = gramme(&["dev", "status", "--json", "--dir"]).arg(dir).output().unwrap();
        let status: Json = serde_json::from_slice(&output.stdout).unwrap();
        let nodes = status["nodes"].as_array().unwrap().iter();
        nodes.map(|node| Pid::from_raw(node["pid"].as_i64().unwrap().try_into().unwrap()).unwrap()).collect()
    }

    pub(crate) fn url(&self, node: u16) -> String {
        format!("http://{}", self.address(node))
    }

    pub(crate) fn address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port + 10 * node)
    }

    /// Connects a Redis client to `node`.
    pub(crate) fn redis(&self, node: u16) -> Redis {
        Redis::connect(([127, 0, 0, 1], self.port + 10 * node + 1).into())
    }

    /// Runs a client command against `node`.
    pub(crate) fn run(&self, node: u16, arguments: &[&str], stdin: &[u8]) -> Output {
        let mut child = self.begin(node, arguments);
        child.stdin.take().unwrap().write_all(stdin).unwrap();
        child.wait_with_output().unwrap()
    }

    /// Like `run`, for a command that must succeed. Returns its stdout.
    pub(crate) fn ok(&self, node: u16, arguments: &[&str], stdin: &[u8]) -> String {
        let output = self.run(node, arguments, stdin);
        assert!(output.status.success(), "gramme {}: {}", arguments.join(" "), output_text(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Starts a client command and leaves it running.
    pub(crate) fn begin(&self, node: u16, arguments: &[&str]) -> Child {
        let arguments = with_long_timeout(arguments);
        gramme(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
            .env("GRAMME_NODE", self.url(node))
            .env("GRAMME_TIMEOUT_FACTOR", TIMEOUT_FACTOR)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }

    /// Runs a `gramme dev` subcommand, as if from another terminal.
    pub(crate) fn control(&self, control: &[&str]) {
        let dir = self.dir.path().join("dev");
        let output = gramme(&["dev"]).args(control).arg("--dir").arg(dir).output().unwrap();
        assert!(output.status.success(), "{control:?}: {}", output_text(&output));
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Returns the next JSON event that `gramme dev` prints.
    pub(crate) fn event(&mut self) -> Json {
        next_event(&mut self.events, &mut self.child)
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        // The nodes stop when their parent is gone. Errors are ignored, since a failed test has already panicked.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The binary under test, without the settings of the user who runs the tests.
pub(crate) fn gramme(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gramme"));
    command.args(arguments);
    for name in
        ["GRAMME_NODE", "GRAMME_TOKEN", "GRAMME_TOKEN_FILE", "GRAMME_CA", "GRAMME_TIMEOUT_FACTOR", "COLUMNS"]
    {
        command.env_remove(name);
    }
    let is_for_backups = |name: &str| name.starts_with("AWS_") || name.starts_with("GRAMME_BACKUP_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_for_backups)) {
        command.env_remove(name);
    }
    // Without credentials, a command for S3 would ask the cloud's metadata service for some.
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command
}

/// Adds a much longer request timeout than the default, so that a slow machine fails no test.
fn with_long_timeout(arguments: &[&str]) -> Vec<String> {
    let mut extended: Vec<String> = arguments.iter().map(ToString::to_string).collect();
    if !["get", "put", "del"].contains(&arguments[0]) {
        return extended;
    }
    match extended.iter().position(|argument| argument == "--consistency") {
        Some(at) => extended[at + 1].push_str(&format!("; {LONG_TIMEOUT}")),
        None => extended.extend(["--consistency".to_string(), LONG_TIMEOUT.to_string()]),
    }
    extended
}

const FACTOR_VARIABLE: &str = "GRAMME_SERVER__TIMEOUT_FACTOR";
/// The timeout for a test's own requests.
pub(crate) const LONG_TIMEOUT: &str = "timeout=20s";

/// Formats a command's exit status and output, for assertions and their messages.
pub(crate) fn output_text(output: &Output) -> String {
    let texts = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    format!("{}, {}", output.status, texts.join("\n"))
}

/// Returns random text, which does not compress. A debug build is slow to draw each character by itself.
pub(crate) fn noise(rng: &mut fastrand::Rng, len: usize) -> String {
    let mut bytes = vec![0; len];
    rng.fill(&mut bytes);
    data_encoding::BASE64URL_NOPAD.encode(&bytes)[..len].to_owned()
}

/// Compiles a shim from `tests/faults`, and returns the path of the library.
pub(crate) fn shim(dir: &Path, name: &str) -> PathBuf {
    let library = dir.join(format!("{name}.so"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/faults/{name}.c"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source).args(["-ldl", "-lpthread"]);
    let output = compiler.output().expect("these tests need a C compiler, `cc`");
    assert!(output.status.success(), "{name}.c does not compile: {}", output_text(&output));
    library
}

fn spawn(dir: &Path, flags: &[String], environment: &[(String, String)]) -> (Child, BufReader<ChildStdout>) {
    let mut command = gramme(&["dev", "--json", "--dir"]);
    spawn_until_ready(
        command.arg(dir).args(flags).env(FACTOR_VARIABLE, TIMEOUT_FACTOR).envs(environment.iter().cloned()),
    )
}

fn spawn_until_ready(command: &mut Command) -> (Child, BufReader<ChildStdout>) {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut events = BufReader::new(child.stdout.take().unwrap());
    let ready = next_event(&mut events, &mut child);
    assert_eq!(ready["event"], "ready", "{ready}");
    (child, events)
}

fn next_event(events: &mut BufReader<ChildStdout>, child: &mut Child) -> Json {
    let mut line = String::new();
    events.read_line(&mut line).unwrap();
    assert!(!line.is_empty(), "gramme dev ended: {:?}", child.wait());
    serde_json::from_str(&line).unwrap()
}

/// Returns the first of enough free ports for `nodes` nodes. They are between the scripts' and the ephemeral range, and differ for each
/// cluster of each test process, so that nothing takes them between this check and their use.
pub(crate) fn free_ports(nodes: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    loop {
        let attempt = NEXT.fetch_add(nodes.div_ceil(5), Ordering::Relaxed); // 50 ports serve five nodes
        let port = 22_500 + ((std::process::id() % 30) as u16 * 300 + attempt * 50) % 9_500;
        let mut needed = (0..nodes).flat_map(|node| (0..3).map(move |door| port + 10 * node + door));
        if needed.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return port;
        }
    }
}
