//! A fault proxy for the network between the nodes of a run. Each node is reached through a port of this process, which can partition any
//! two nodes, in one direction or both, without special permissions on the machine.
//!
//! A network partition behaves as in a real network: bytes stop flowing, neither side gets an error, and sent bytes are held until the
//! partition heals. Only a refused link breaks connections.
//!
//! Invariant: the proxy delivers the bytes of a connection in order, and drops none while the connection is open.

use bytes::BytesMut;
use gramme_cli::failure::Failure;
use gramme_core::NodeId;
use gramme_wire::FrameReader;
use gramme_wire::hello::{HELLO_BYTES_MAX, Hello};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

/// What the proxy does with bytes from one node to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Link {
    #[default]
    Open,
    /// Holds them back.
    Blocked,
    /// Delays them by this time.
    Late(Duration),
    /// Loses this share of the packets. TCP resends them, so the connection only stalls.
    Lossy { percent: u8 },
    /// Breaks the connections, and closes new ones at once.
    Refused,
}

type Links = BTreeMap<(usize, usize), Link>;

pub(super) struct Network {
    links: watch::Sender<Links>,
    /// The links that are not open even without a fault.
    usual: Links,
    members: Arc<BTreeMap<NodeId, usize>>,
    /// The task that accepts connections for each node whose port is open.
    listeners: BTreeMap<usize, JoinHandle<()>>,
}

impl Network {
    /// Returns a network in which all links but these are open, and which does not listen yet.
    pub(super) fn new(
        usual: impl IntoIterator<Item = ((usize, usize), Link)>,
        members: BTreeMap<NodeId, usize>,
    ) -> Network {
        let usual: Links = usual.into_iter().collect();
        Network {
            links: watch::channel(usual.clone()).0,
            usual,
            members: Arc::new(members),
            listeners: BTreeMap::new(),
        }
    }

    /// Listens at `address`, and forwards connections to `upstream`, where the node itself listens. Does nothing if the port is open.
    pub(super) async fn listen(
        &mut self,
        node: usize,
        address: &str,
        upstream: String,
    ) -> Result<(), Failure> {
        if self.listeners.contains_key(&node) {
            return Ok(());
        }
        let listener = TcpListener::bind(address)
            .await
            .map_err(|e| Failure::failed(format!("the fault proxy cannot listen on {address}: {e}")))?;
        let (links, members) = (self.links.subscribe(), self.members.clone());
        let task = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (upstream, members, links) = (upstream.clone(), members.clone(), links.clone());
                // Connections break on purpose here, so errors are ignored.
                tokio::spawn(async move { drop(forward(socket, node, &upstream, &members, links).await) });
            }
        });
        self.listeners.insert(node, task);
        Ok(())
    }

    /// Closes a node's port, so that its peers can tell that its process has ended.
    pub(super) async fn close_port(&mut self, node: usize) {
        if let Some(task) = self.listeners.remove(&node) {
            task.abort();
            // The task ends as cancelled, once it has dropped its listener.
            drop(task.await);
        }
    }

    pub(super) fn set(&self, changed: impl IntoIterator<Item = ((usize, usize), Link)>) {
        self.links.send_modify(|links| links.extend(changed));
    }

    /// Ends all faults.
    pub(super) fn heal(&self) {
        self.links.send_replace(self.usual.clone());
    }
}

/// Proxies one connection. The first frame shows which node opened it, so the nodes must not use TLS.
async fn forward(
    mut dialer: TcpStream,
    to: usize,
    upstream: &str,
    members: &BTreeMap<NodeId, usize>,
    mut links: watch::Receiver<Links>,
) -> std::io::Result<()> {
    let mut received = BytesMut::new();
    let from = loop {
        let mut copy = received.clone();
        match FrameReader::with_max(HELLO_BYTES_MAX).next(&mut copy) {
            Ok(Some(frame)) => {
                let hello = Hello::parse_unverified(&frame).map_err(std::io::Error::other)?;
                let stranger = || std::io::Error::other("an unknown node");
                break *members.get(&hello.node).ok_or_else(stranger)?;
            }
            Ok(None) if dialer.read_buf(&mut received).await? > 0 => {}
            _ => return Ok(()),
        }
    };
    if link(&links, from, to) == Link::Refused || link(&links, to, from) == Link::Refused {
        return Ok(());
    }
    let ended = connect(&mut dialer, upstream, received, (from, to), &links).await;
    // The end of a connection does not cross a cut either, so both sockets stay open meanwhile.
    let is_cut =
        |links: &Links| [(from, to), (to, from)].iter().all(|pair| links.get(pair) == Some(&Link::Blocked));
    drop(links.wait_for(|links| !is_cut(links)).await);
    ended.map(drop)
}

/// Connects to `upstream`, and forwards bytes until either direction ends. Returns the upstream socket.
async fn connect(
    dialer: &mut TcpStream,
    upstream: &str,
    received: BytesMut,
    (from, to): (usize, usize),
    links: &watch::Receiver<Links>,
) -> std::io::Result<TcpStream> {
    let mut acceptor = TcpStream::connect(upstream).await?;
    dialer.set_nodelay(true)?;
    acceptor.set_nodelay(true)?;
    let (from_dialer, to_dialer) = dialer.split();
    let (from_acceptor, to_acceptor) = acceptor.split();
    let there = pump(from_dialer, to_acceptor, received, (from, to), links.clone());
    let back = pump(from_acceptor, to_dialer, BytesMut::new(), (to, from), links.clone());
    tokio::select! {
        _ = there => {}
        _ = back => {}
    }
    Ok(acceptor)
}

fn link(links: &watch::Receiver<Links>, from: usize, to: usize) -> Link {
    links.borrow().get(&(from, to)).copied().unwrap_or_default()
}

/// Forwards bytes in one direction. It keeps reading while earlier chunks are delayed, up to a limit, so that latency does not reduce
/// throughput.
async fn pump(
    mut reader: ReadHalf<'_>,
    mut writer: WriteHalf<'_>,
    received: BytesMut,
    (from, to): (usize, usize),
    mut links: watch::Receiver<Links>,
) -> std::io::Result<()> {
    let (in_flight, mut arrivals) = mpsc::channel::<(Instant, BytesMut)>(CHUNKS_IN_FLIGHT_MAX);
    let (at_reader, mut at_break) = (links.clone(), links.clone());
    // This future owns the sender of the channel. When the source closes its connection, the channel closes too, but
    // only after the writer has delivered the remaining bytes.
    let read = async move {
        let mut chunk = received;
        loop {
            if !chunk.is_empty() {
                let late = match link(&at_reader, from, to) {
                    Link::Late(by) => by,
                    _ => Duration::ZERO,
                };
                if in_flight.send((Instant::now() + late, chunk)).await.is_err() {
                    return Ok(());
                }
            }
            chunk = BytesMut::with_capacity(CHUNK_BYTES);
            if reader.read_buf(&mut chunk).await? == 0 {
                return Ok::<(), std::io::Error>(());
            }
        }
    };
    let write = async {
        while let Some((due, mut chunk)) = arrivals.recv().await {
            sleep_until(due).await;
            if let Link::Lossy { percent } = link(&links, from, to) {
                retransmit(percent, || !arrivals.is_empty()).await;
            }
            let is_blocked =
                |links: &Links| matches!(links.get(&(from, to)), Some(Link::Blocked | Link::Refused));
            // Waiting fails only if the run has ended, because the network exists as long as the run.
            if links.wait_for(|links| !is_blocked(links)).await.is_err() {
                return Ok(());
            }
            writer.write_all_buf(&mut chunk).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = async { tokio::try_join!(read, write) } => ended.map(|_| ()),
        _ = at_break.wait_for(|links| links.get(&(from, to)) == Some(&Link::Refused)) => Ok(()),
    }
}

/// Waits as long as TCP would take to get one packet across a lossy link. A later packet reveals a loss at once (fast retransmit). Without
/// one, or if the retransmission is lost too, the sender waits for a timeout that doubles each time.
async fn retransmit(percent: u8, has_later_packet: impl Fn() -> bool) {
    let is_lost = || fastrand::u8(..100) < percent;
    if !is_lost() {
        return;
    }
    let (sent, mut timeout) = (Instant::now(), RETRANSMISSION_TIMEOUT);
    while !has_later_packet() {
        if sent.elapsed() >= timeout {
            timeout *= 2;
            break;
        }
        sleep(Duration::from_millis(1)).await;
    }
    while is_lost() {
        sleep(timeout).await;
        timeout *= 2;
    }
}

/// The shortest retransmission timeout of Linux.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_IN_FLIGHT_MAX: usize = 64;
