//! The control socket, a Unix socket in the cluster's directory through which other terminals command `gramme dev`. A request is one line
//! of text. The reply is one line of JSON, `{"ok": message}` or `{"error": message}`, with `nodes` for `status`.
//!
//! The socket has the directory's permissions: any user who can write there can send requests.

use super::GlobalOptions;
use super::directory::DevCluster;
use comfy_table::Table;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::runtime;
use gramme_cli::output::{lines_hiding, print_json, print_text, table};
use serde_json::{Value as Json, json};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

/// A request to a running `gramme dev`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// Create and start another node, optionally in this region and zone.
    Add {
        region: Option<String>,
        zone: Option<String>,
    },
    /// Return the addresses of nodes that can stage this node's leave.
    Remove(usize),
    /// Stop a node that is not a member, and never start it again.
    Forget(usize),
    Kill(usize),
    Start(usize),
    Pause(usize),
    Resume(usize),
    /// Cut the link between the regions.
    Cut,
    Restore,
    Status,
}

/// A request, and the channel for its reply.
pub(super) type PendingRequest = (Request, oneshot::Sender<Json>);

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Add { region, zone } => {
                write!(f, "add")?;
                region.iter().try_for_each(|region| write!(f, "@{region}"))?;
                zone.iter().try_for_each(|zone| write!(f, " {zone}"))
            }
            Request::Cut => write!(f, "cut"),
            Request::Restore => write!(f, "restore"),
            Request::Remove(node) => write!(f, "remove {node}"),
            Request::Forget(node) => write!(f, "forget {node}"),
            Request::Kill(node) => write!(f, "kill {node}"),
            Request::Start(node) => write!(f, "start {node}"),
            Request::Pause(node) => write!(f, "pause {node}"),
            Request::Resume(node) => write!(f, "resume {node}"),
            Request::Status => write!(f, "status"),
        }
    }
}

impl FromStr for Request {
    type Err = String;
    fn from_str(text: &str) -> Result<Request, String> {
        let unknown = || format!("unknown command {text:?}");
        let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
        let node = || rest.parse().map_err(|_| unknown());
        let (word, region) = word.split_once('@').unwrap_or((word, ""));
        let optional = |text: &str| Some(text.to_string()).filter(|text| !text.is_empty());
        match word {
            "add" => Ok(Request::Add { region: optional(region), zone: optional(rest) }),
            "cut" => Ok(Request::Cut),
            "restore" => Ok(Request::Restore),
            "remove" => node().map(Request::Remove),
            "forget" => node().map(Request::Forget),
            "kill" => node().map(Request::Kill),
            "start" => node().map(Request::Start),
            "pause" => node().map(Request::Pause),
            "resume" => node().map(Request::Resume),
            "status" => Ok(Request::Status),
            _ => Err(unknown()),
        }
    }
}

/// Listens for requests. This process holds the directory lock, so any existing socket is stale.
pub(super) fn listen(
    cluster: &DevCluster,
    requests: mpsc::Sender<PendingRequest>,
) -> Result<SocketGuard, Failure> {
    let path = cluster.socket();
    if path.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
        return Err(Failure::usage(format!(
            "{} is too long for a socket, which the system allows {SOCKET_PATH_BYTES_MAX} bytes: choose a shorter --dir",
            path.display()
        )));
    }
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != ErrorKind::NotFound => return Err(Failure::io("cannot remove", &path, &e)),
        _ => {}
    }
    let listener = UnixListener::bind(&path).map_err(|e| Failure::io("cannot listen on", &path, &e))?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, requests.clone()));
        }
    });
    Ok(SocketGuard { path })
}

/// Removes the socket file when dropped.
pub(super) struct SocketGuard {
    path: PathBuf,
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        // If this fails, the next start removes the socket.
        drop(std::fs::remove_file(&self.path));
    }
}

async fn serve(stream: UnixStream, requests: mpsc::Sender<PendingRequest>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    (&mut stream).take(REQUEST_BYTES_MAX).read_line(&mut line).await.ok()?;
    let reply = match line.trim().parse::<Request>() {
        Err(error) => json!({ "error": error }),
        Ok(request) => {
            let (sender, receiver) = oneshot::channel();
            requests.send((request, sender)).await.ok()?;
            receiver.await.unwrap_or_else(|_| json!({ "error": "the cluster is stopping" }))
        }
    };
    stream.write_all(format!("{reply}\n").as_bytes()).await.ok()
}

/// Sends a request to the `gramme dev` that runs on a directory, and prints its reply.
pub(super) fn send_and_print(options: &GlobalOptions, request: Request) -> Result<(), Failure> {
    let reply = send_request(options, request)?;
    if options.json {
        return print_json(&reply);
    }
    match reply["nodes"].as_array() {
        Some(nodes) => {
            let columns = [
                ("NODE", "node"),
                ("REGION", "region"),
                ("PROCESS", "process"),
                ("PID", "pid"),
                ("HTTP", "http"),
                ("REDIS", "resp"),
                ("PEERS", "peer"),
            ];
            let link = match reply["link"].as_str() {
                Some(state) => format!("\nthe link between the regions is {state}"),
                None => String::new(),
            };
            print_text(&(lines_hiding(&node_table(nodes, &columns), &["PEERS"]) + &link))
        }
        None => print_text(reply["ok"].as_str().unwrap_or("done")),
    }
}

/// Sends a request to the `gramme dev` that runs on a directory, and returns its reply.
pub(super) fn send_request(options: &GlobalOptions, request: Request) -> Result<Json, Failure> {
    let path = options.dir.join("dev.sock");
    let reply = runtime()?.block_on(exchange(&path, request)).map_err(|e| match e.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => Failure::failed(format!(
            "no `gramme dev` runs on {}: start it there, or name its directory with --dir",
            options.dir.display()
        )),
        _ => Failure::io("cannot send a command through", &path, &e),
    })?;
    match reply["error"].as_str() {
        Some(error) => Err(Failure::failed(error)),
        None => Ok(reply),
    }
}

async fn exchange(path: &Path, request: Request) -> std::io::Result<Json> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(format!("{request}\n").as_bytes()).await?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await?;
    serde_json::from_str(&reply).map_err(|_| std::io::Error::other("it stopped before replying"))
}

/// Returns a table of nodes. Each column is a title and a key. A column that the nodes lack is left out.
pub(super) fn node_table(nodes: &[Json], columns: &[(&str, &str)]) -> Table {
    let columns = || columns.iter().filter(|(_, key)| nodes.iter().any(|node| node.get(key).is_some()));
    let mut table = table(columns().map(|(title, _)| title));
    for node in nodes {
        let word = |key: &str| match &node[key] {
            Json::String(text) => text.clone(),
            Json::Null => "-".to_string(),
            other => other.to_string(),
        };
        table.add_row(columns().map(|(_, key)| word(key)).collect::<Vec<_>>());
    }
    table
}

/// The maximum length of a request: enough for its name and the longest zone.
const REQUEST_BYTES_MAX: u64 = 512;
/// The longest Unix socket path that all systems allow. Linux allows 107 bytes before the terminating NUL, others only 103.
const SOCKET_PATH_BYTES_MAX: usize = 103;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read_as_they_are_written() {
        for request in [
            Request::Add { region: None, zone: None },
            Request::Add { region: None, zone: Some("rack a".to_string()) },
            Request::Add { region: Some("eu".to_string()), zone: Some("rack@a".to_string()) },
            Request::Cut,
            Request::Restore,
            Request::Remove(3),
            Request::Forget(3),
            Request::Kill(0),
            Request::Start(12),
            Request::Pause(1),
            Request::Resume(2),
            Request::Status,
        ] {
            assert_eq!(request.to_string().parse(), Ok(request));
        }
        for bad in ["", "kill", "kill x", "kill -1", "dance 1", "remove"] {
            assert!(bad.parse::<Request>().is_err(), "{bad}");
        }
    }
}
