//! Waits for a node to start, by polling its `/readyz` until it returns 200. A starting node is not listening yet, or returns 503.
//! Meanwhile the caller watches the node's process. A node that is asking to join serves no requests yet, but counts as started.
//! Only `/readyz` is polled, because it needs no token, and the cluster may get users while it runs.

use gramme_client::{Client, Options};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Waits until the node at `http` (host:port) serves requests.
pub async fn ready(http: &str) {
    let started = Instant::now();
    while !timeout(RESPONSE_TIMEOUT, check_ready(http))
        .await
        .is_ok_and(|result| result.is_ok_and(|ready| ready))
    {
        // Poll less often as time passes: with many nodes, the polls would take the CPU that the nodes need to start.
        sleep((started.elapsed() / 10).clamp(READY_POLL_MIN, READY_POLL_MAX)).await;
    }
}

/// Waits until the node serves requests, or is asking to join.
pub async fn ready_or_joining(http: &str) {
    let joining = async {
        while report(http, "ring: ").await.is_none_or(|place| place == "member") {
            sleep(LAYOUT_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = ready(http) => {}
        () = joining => {}
    }
}

/// Waits until the node has been removed from its cluster, and has handed over all its data.
pub(super) async fn gone(http: &str) {
    while report(http, "ring: ").await.is_none_or(|place| place != "gone") {
        sleep(LAYOUT_POLL_INTERVAL).await;
    }
}

/// Returns a client that knows only these nodes.
pub(super) fn client(nodes: &[String]) -> Result<Client, gramme_client::Error> {
    let token = std::env::var("GRAMME_TOKEN").ok();
    Client::without_asking(nodes, Options { token, spread: false })
}

async fn check_ready(http: &str) -> std::io::Result<bool> {
    let mut status = [0; 12];
    send_get(http, "/readyz").await?.read_exact(&mut status).await?;
    Ok(&status[9..] == b"200")
}

/// Waits until the node has lacked a quorum for a while. Returns its explanation.
pub(super) async fn lacking_quorum(http: &str) -> String {
    let mut has_lacked = false;
    loop {
        let shortage = report(http, "[-] quorum: ").await;
        match shortage {
            Some(explanation) if has_lacked => return explanation,
            _ => has_lacked = shortage.is_some(),
        }
        sleep(QUORUM_POLL_INTERVAL).await;
    }
}

/// Returns the rest of the line of `/readyz?verbose` that has this start, or `None` if the node sends no such line.
async fn report(http: &str, start: &str) -> Option<String> {
    let mut response = String::new();
    let exchange = async { send_get(http, "/readyz?verbose=1").await?.read_to_string(&mut response).await };
    timeout(RESPONSE_TIMEOUT, exchange).await.ok()?.ok()?;
    response.lines().find_map(|line| line.strip_prefix(start)).map(str::to_owned)
}

async fn send_get(http: &str, path: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(http).await?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {http}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}

/// Generous, because many nodes that start together on few cores respond slowly.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than a node takes to connect to the members that run, or to notice that none does.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_secs(4);
const READY_POLL_MIN: Duration = Duration::from_millis(10);
const READY_POLL_MAX: Duration = Duration::from_millis(500);
/// Longer than `READY_POLL_MAX`, because a layout change takes longer than a start.
const LAYOUT_POLL_INTERVAL: Duration = Duration::from_secs(1);
