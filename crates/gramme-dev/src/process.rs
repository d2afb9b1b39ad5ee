//! A node's child process: this program, run as `gramme server`.
//!
//! Invariant: the child never outlives this process. It reads from a pipe that this process holds open. When this process exits for any
//! reason, the pipe closes and the server stops. The child has its own process group, so that Ctrl-C reaches only this process, which then
//! stops the nodes cleanly.

use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::SETTINGS_FILE;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};

/// The running process of a node.
pub struct Process {
    pid: Pid,
    /// The pipe to the server. When it is dropped, the server stops.
    stdin: ChildStdin,
}

impl Process {
    /// Starts the node whose settings and log are in `dir`, as one of `nodes` that share this machine's memory. The caller waits on the
    /// returned [`Child`] to learn when it exits.
    pub fn start(
        dir: &Path,
        node: usize,
        nodes: usize,
        redis_role: Option<&str>,
    ) -> Result<(Process, Child), Failure> {
        let log = open_log(&dir.join(LOG))?;
        let errors = log.try_clone().map_err(|e| Failure::io("cannot write", &dir.join(LOG), &e))?;
        let binary = own_binary()?;
        let mut command = Command::new(binary);
        command
            .args(["server", "--with-parent", "--config"])
            .arg(dir.join(SETTINGS_FILE))
            .args(["--nodes-on-machine", &nodes.to_string()])
            .envs(redis_role.map(|role| ("GRAMME_SERVER__REDIS_ROLE", role)))
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(errors)
            .process_group(0);
        for (name, _) in std::env::vars_os() {
            // Remove variables that would override every node's settings file with the same value.
            if PER_NODE_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        let mut child =
            command.spawn().map_err(|e| Failure::failed(format!("node {node} could not be started: {e}")))?;
        let started = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).zip(child.stdin.take());
        let (pid, stdin) =
            started.ok_or_else(|| Failure::failed(format!("node {node} ended before it was started")))?;
        Ok((Process { pid, stdin }, child))
    }

    pub fn pid(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// Makes the server simulate a slow disk.
    pub async fn delay_syncs(&mut self, delay: Duration) -> std::io::Result<()> {
        self.stdin.write_all(format!("{DELAY_SYNCS}{}\n", delay.as_millis()).as_bytes()).await
    }

    /// Sends a signal. Errors are ignored: they mean that the process has exited, which its [`Child`] reports.
    pub fn signal(&self, signal: Signal) {
        let _gone = kill_process(self.pid, signal);
    }
}

/// Returns the path of this program. If a build has replaced the file while the cluster runs, returns the running executable instead, so
/// that all nodes run the same release.
fn own_binary() -> Result<PathBuf, Failure> {
    let path = std::env::current_exe()
        .map_err(|e| Failure::failed(format!("this program's own file cannot be found: {e}")))?;
    let running = Path::new("/proc/self/exe");
    Ok(if !path.exists() && running.exists() { running.to_path_buf() } else { path })
}

/// Returns the last lines of a node's log, to report why it exited.
pub fn last_words(dir: &Path) -> Vec<String> {
    let tail = || -> std::io::Result<String> {
        let mut file = File::open(dir.join(LOG))?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let text = tail().unwrap_or_default();
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].iter().map(ToString::to_string).collect()
}

fn open_log(path: &Path) -> Result<File, Failure> {
    let open = || {
        let file = gramme_files::open_log(path)?;
        if file.metadata()?.len() > LOG_BYTES_MAX { file.set_len(0).map(|()| file) } else { Ok(file) }
    };
    open().map_err(|e| Failure::io("cannot write", path, &e))
}

/// The name of a node's log file.
pub const LOG: &str = "log";
/// A log longer than this is truncated when its node starts.
const LOG_BYTES_MAX: u64 = 16 << 20;
const TAIL_BYTES: u64 = 4 << 10;
const LAST_LINES: usize = 3;
const PER_NODE_VARIABLES: &[&str] = &[
    "GRAMME_NODE__",
    "GRAMME_CLUSTER__",
    "GRAMME_LISTEN__",
    "GRAMME_REGIONS__PROXY",
    "GRAMME_STORAGE__DATA_DIR",
    "GRAMME_STORAGE__ENGINE",
];
/// The start of the line with which `gramme chaos` slows down the disk of a node that it has started. The milliseconds follow.
pub const DELAY_SYNCS: &str = "delay-syncs ";
