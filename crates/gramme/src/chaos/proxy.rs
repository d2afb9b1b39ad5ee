//! A fault proxy for the network between the nodes of a run. Each node is reached through a port of this process, which can partition any
//! two nodes, in one direction or both, without special permissions on the machine.
//!
//! A network partition behaves as in a real network: bytes stop flowing, neither side gets an error, and sent bytes are held until the
//! partition heals. Only a refused link breaks connections.
//!
//! Invariant: the proxy delivers the bytes of a connection in order, and drops none while the connection is open.

use crate::support::failure::Failure;
use bytes::BytesMut;
use gramme_core::NodeId;
use gramme_wire::FrameReader;
use gramme_wire::hello::{HELLO_BYTES_MAX, Hello};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// What the proxy does with bytes from one node to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Link {
    #[default]
    Open,
    /// Holds them back.
    Blocked,
    /// Delays them by this time.
    Late(Duration),
    /// Breaks the connections, and closes new ones at once.
    Refused,
}

type Links = BTreeMap<(usize, usize), Link>;

pub(super) struct Network {
    links: watch::Sender<Links>,
    /// The links that are not open even without a fault.
    usual: Links,
}

impl Network {
    /// Returns a network in which all links but these are open, and which does not listen yet.
    pub(super) fn new(usual: impl IntoIterator<Item = ((usize, usize), Link)>) -> Network {
        let usual: Links = usual.into_iter().collect();
        Network { links: watch::channel(usual.clone()).0, usual }
    }

    /// Listens at `address`, and forwards connections to `upstream`, where the node itself listens.
    pub(super) async fn listen(
        &self,
        node: usize,
        address: &str,
        upstream: String,
        members: Arc<BTreeMap<NodeId, usize>>,
    ) -> Result<(), Failure> {
        let listener = TcpListener::bind(address)
            .await
            .map_err(|e| Failure::failed(format!("the fault proxy cannot listen on {address}: {e}")))?;
        let links = self.links.subscribe();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (upstream, members, links) = (upstream.clone(), members.clone(), links.clone());
                // Connections break on purpose here, so errors are ignored.
                tokio::spawn(async move { drop(forward(socket, node, &upstream, &members, links).await) });
            }
        });
        Ok(())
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
    links: watch::Receiver<Links>,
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
    let acceptor = TcpStream::connect(upstream).await?;
    dialer.set_nodelay(true)?;
    acceptor.set_nodelay(true)?;
    let (from_dialer, to_dialer) = dialer.into_split();
    let (from_acceptor, to_acceptor) = acceptor.into_split();
    let there = pump(from_dialer, to_acceptor, received, (from, to), links.clone());
    let back = pump(from_acceptor, to_dialer, BytesMut::new(), (to, from), links);
    tokio::select! {
        ended = there => ended,
        ended = back => ended,
    }
}

fn link(links: &watch::Receiver<Links>, from: usize, to: usize) -> Link {
    links.borrow().get(&(from, to)).copied().unwrap_or_default()
}

/// Forwards bytes in one direction. It keeps reading while earlier chunks are delayed, up to a limit, so that latency does not reduce
/// throughput.
async fn pump(
    mut reader: OwnedReadHalf,
    mut writer: OwnedWriteHalf,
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
            let is_blocked = |links: &Links| links.get(&(from, to)) == Some(&Link::Blocked);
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

const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_IN_FLIGHT_MAX: usize = 64;
