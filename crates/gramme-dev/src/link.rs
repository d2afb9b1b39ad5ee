//! The link between the regions of a development cluster: an HTTP proxy through which their nodes reach each other (`regions.proxy`). It
//! delays all bytes, can limit their rate, and can be cut.
//!
//! Invariant: the proxy connects only to the peer ports of nodes that this process has started.

use bytes::BytesMut;
use gramme_cli::failure::Failure;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(super) struct Link {
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    is_cut: bool,
    /// The peer addresses to which the proxy connects, each with its region.
    peers: BTreeMap<String, String>,
    bytes_per_s: Option<u64>,
    /// By the region to which they lead.
    directions: BTreeMap<String, Arc<Bandwidth>>,
}

/// The bandwidth that all connections to one region share.
struct Bandwidth {
    bytes_per_s: u64,
    busy_until: Mutex<Instant>,
}

impl Bandwidth {
    /// Queues bytes behind those of the other connections, and returns when they have been transmitted.
    fn reserve(&self, bytes: usize) -> Instant {
        let mut busy_until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
        let takes = Duration::from_micros(bytes as u64 * 1_000_000 / self.bytes_per_s);
        *busy_until = (*busy_until).max(Instant::now()) + takes;
        *busy_until
    }
}

impl Link {
    /// Starts the proxy. Bytes take half of `round_trip` in each direction.
    pub(super) async fn listen(address: &str, round_trip: Duration) -> Result<Link, Failure> {
        let listener = TcpListener::bind(address).await.map_err(|e| {
            Failure::failed(format!("the link between the regions cannot listen on {address}: {e}"))
        })?;
        Ok(Link::serve(listener, round_trip))
    }

    fn serve(listener: TcpListener, round_trip: Duration) -> Link {
        let (state, watched) = watch::channel(State::default());
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    // The nodes report broken connections themselves.
                    Ok((socket, _)) => drop(tokio::spawn(tunnel(socket, watched.clone(), round_trip / 2))),
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                }
            }
        });
        Link { state }
    }

    /// Limits the bytes per second that reach each region. Call this before [`Link::admit`].
    pub(super) fn limited_to(self, bytes_per_s: Option<u64>) -> Link {
        self.state.send_modify(|state| state.bytes_per_s = bytes_per_s);
        self
    }

    /// Lets the proxy connect to a node's peer address.
    pub(super) fn admit(&self, peer: String, region: &str) {
        self.state.send_modify(|state| {
            state.peers.insert(peer, region.to_owned());
            if let Some(bytes_per_s) = state.bytes_per_s {
                let bandwidth =
                    || Arc::new(Bandwidth { bytes_per_s, busy_until: Mutex::new(Instant::now()) });
                state.directions.entry(region.to_owned()).or_insert_with(bandwidth);
            }
        });
    }

    pub(super) fn is_cut(&self) -> bool {
        self.state.borrow().is_cut
    }

    /// Cuts or restores the link. A cut closes all connections, and refuses new ones.
    pub(super) fn set_cut(&self, is_cut: bool) {
        self.state.send_modify(|state| state.is_cut = is_cut);
    }
}

/// Serves one CONNECT request, until either side closes its connection or the link is cut.
async fn tunnel(mut dialer: TcpStream, mut state: watch::Receiver<State>, delay: Duration) -> io::Result<()> {
    let target = timeout(REQUEST_TIMEOUT, read_target(&mut dialer)).await??;
    let target = target.filter(|target| state.borrow().peers.contains_key(target));
    let bandwidth = target.as_ref().and_then(|target| {
        let state = state.borrow();
        state.directions.get(&state.peers[target]).cloned()
    });
    let is_cut = state.borrow().is_cut;
    let connected = match target {
        None => Err("403 Not a node of this cluster"),
        Some(_) if is_cut => Err("503 Cut until gramme dev restore"),
        Some(target) => TcpStream::connect(target).await.map_err(|_| "502 The node is not running"),
    };
    let status = connected.as_ref().err().copied().unwrap_or("200 OK");
    dialer.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await?;
    let Ok(mut acceptor) = connected else { return Ok(()) };
    dialer.set_nodelay(true)?;
    acceptor.set_nodelay(true)?;
    let ((from_dialer, to_dialer), (from_acceptor, to_acceptor)) = (dialer.split(), acceptor.split());
    tokio::select! {
        biased;
        _ = state.wait_for(|state| state.is_cut) => Ok(()),
        ended = forward(from_dialer, to_acceptor, delay, bandwidth) => ended,
        ended = forward(from_acceptor, to_dialer, delay, None) => ended,
    }
}

/// Reads the head of a request. Returns its target, or `None` if it is no CONNECT.
async fn read_target(socket: &mut TcpStream) -> io::Result<Option<String>> {
    // Reads single bytes, since whatever follows the head is for the target.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < REQUEST_BYTES_MAX {
        head.push(socket.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    Ok(head.strip_prefix("CONNECT ").and_then(|rest| rest.split(' ').next()).map(str::to_string))
}

/// Forwards bytes in one direction. It keeps reading while earlier chunks are delayed, so that the delay does not limit the throughput.
async fn forward(
    mut reader: ReadHalf<'_>,
    mut writer: WriteHalf<'_>,
    delay: Duration,
    bandwidth: Option<Arc<Bandwidth>>,
) -> io::Result<()> {
    let (in_flight, mut arrivals) = mpsc::channel(CHUNKS_IN_FLIGHT_MAX);
    let read = async move {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        while reader.read_buf(&mut buffer).await? > 0 {
            while !buffer.is_empty() {
                let (chunk, transmitted_at) = match &bandwidth {
                    Some(bandwidth) => {
                        let chunk = buffer.split_to(buffer.len().min(LIMITED_CHUNK_BYTES));
                        let transmitted_at = bandwidth.reserve(chunk.len());
                        (chunk, transmitted_at)
                    }
                    None => (buffer.split(), Instant::now()),
                };
                in_flight.send((transmitted_at + delay, chunk)).await.map_err(io::Error::other)?;
                if transmitted_at > Instant::now() + QUEUED_MAX {
                    sleep_until(transmitted_at - QUEUED_MAX).await;
                }
            }
            buffer.reserve(CHUNK_BYTES / 4);
        }
        Ok::<(), io::Error>(())
    };
    let write = async {
        while let Some((due, mut chunk)) = arrivals.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            writer.write_all_buf(&mut chunk).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_BYTES_MAX: usize = 1 << 10;
const CHUNK_BYTES: usize = 64 << 10;
/// Connections take turns in chunks of this size.
const LIMITED_CHUNK_BYTES: usize = 4 << 10;
/// A connection queues its next chunk this early, so that the granularity of timers leaves no gaps.
const QUEUED_MAX: Duration = Duration::from_millis(5);
const CHUNKS_IN_FLIGHT_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    async fn listener() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    /// Asks the proxy for a tunnel, and returns the connection and the status code.
    async fn connect(proxy: &str, target: &str) -> (TcpStream, String) {
        let mut socket = TcpStream::connect(proxy).await.unwrap();
        socket.write_all(format!("CONNECT {target} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap().into());
        }
        (socket, head[9..12].to_string())
    }

    #[tokio::test]
    async fn connections_to_one_region_share_its_bandwidth() {
        let ((socket, proxy), (node, peer)) = (listener().await, listener().await);
        let link = Link::serve(socket, Duration::ZERO).limited_to(Some(1_000_000));
        link.admit(peer.clone(), "eu");
        let mut dialers = [connect(&proxy, &peer).await.0, connect(&proxy, &peer).await.0];
        let sent_at = Instant::now();
        for dialer in &mut dialers {
            dialer.write_all(&[7; 20_000]).await.unwrap();
        }
        for _ in &dialers {
            node.accept().await.unwrap().0.read_exact(&mut [0; 20_000]).await.unwrap();
        }
        assert!(sent_at.elapsed() >= Duration::from_millis(40));
    }

    #[tokio::test]
    async fn the_link_reaches_only_admitted_nodes_and_only_while_it_is_not_cut() {
        let ((socket, proxy), (node, peer)) = (listener().await, listener().await);
        let link = Link::serve(socket, Duration::from_millis(20));
        assert_eq!(connect(&proxy, &peer).await.1, "403");

        link.admit(peer.clone(), "eu");
        let (mut dialer, _) = connect(&proxy, &peer).await;
        let sent_at = Instant::now();
        dialer.write_u8(7).await.unwrap();
        let (mut acceptor, _) = node.accept().await.unwrap();
        assert_eq!(acceptor.read_u8().await.unwrap(), 7);
        assert!(sent_at.elapsed() >= Duration::from_millis(10));

        link.set_cut(true);
        assert!(acceptor.read_u8().await.is_err(), "a cut closes the connection");
        assert_eq!(connect(&proxy, &peer).await.1, "503");
        link.set_cut(false);
        assert_eq!(connect(&proxy, &peer).await.1, "200");
    }
}
