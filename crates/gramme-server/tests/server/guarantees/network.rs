//! A cluster whose nodes reach each other through proxies, so that a test can partition the network. As with TCP, what
//! is sent during a partition arrives after it.

use crate::cluster::{Cluster, ClusterConfig, THREE};
use bytes::BytesMut;
use gramme_core::{Layout, Member, NodeId};
use gramme_server::cluster_file::ClusterFile;
use gramme_testing::until;
use gramme_wire::FrameReader;
use gramme_wire::hello::{HELLO_BYTES_MAX, Hello};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};

/// For each blocked direction between two nodes, the size of the largest message that still passes.
type Blocked = BTreeMap<(usize, usize), usize>;

/// Four nodes with three replicas of each key: each half has a replica of every key, and enough nodes for a quorum.
pub(super) struct Network {
    pub(super) cluster: Cluster,
    blocked: watch::Sender<Blocked>,
    /// The proxies stop when this is dropped.
    _running: oneshot::Sender<()>,
}

const NODES: [usize; 4] = [0, 1, 2, 3];

impl Network {
    pub(super) fn start() -> Network {
        // Every network partition has to outlast the timeouts.
        let shape = ClusterConfig { nodes: NODES.len(), timeout_factor: "4", shards: &[1], ..THREE };
        let mut prepared = Cluster::prepare(&shape, |_| ());
        let ids: Arc<[NodeId]> = prepared.sockets.iter().map(|(settings, _)| settings.node_id).collect();
        let blocked = watch::channel(Blocked::new()).0;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let mut members = Vec::new();
        for (node, (settings, _)) in prepared.sockets.iter_mut().enumerate() {
            let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
            let address = listener.local_addr().unwrap().to_string();
            runtime.spawn(proxy(listener, node, settings.peer.clone(), ids.clone(), blocked.subscribe()));
            settings.advertise = Some(address.clone());
            let (name, http) = (format!("n{node}"), settings.http.clone());
            members.push(Member { id: settings.node_id, name, address, http, zone: "z".into(), weight: 1 });
        }
        let path = prepared.directory.path().join("cluster.gramme");
        std::fs::remove_file(&path).unwrap();
        let layout = Layout::first(members, shape.n, shape.partitions).unwrap();
        ClusterFile::create(layout).unwrap().write(&path).unwrap();
        let (running, ended) = oneshot::channel();
        std::thread::spawn(move || runtime.block_on(ended));
        let cluster = prepared.run();
        cluster.wait_connected(&NODES);
        Network { cluster, blocked, _running: running }
    }

    /// Starts the cluster with `consistency=eventual` in the bucket `default`.
    pub(super) fn eventual() -> Network {
        let network = Network::start();
        let (cluster, path) = (&network.cluster, "/v1/buckets/default");
        until(|| cluster.put(0, path, br#"{"consistency": "eventual"}"#).status == 200).unwrap();
        until(|| NODES.iter().all(|&node| cluster.get(node, path).json()["consistency"] == "eventual"))
            .unwrap();
        network
    }

    /// Separates these nodes from the others, and waits until all nodes have noticed.
    pub(super) fn partition(&self, side: &[usize]) {
        self.block(side, 0);
        for node in NODES {
            let other_side: Vec<usize> =
                NODES.into_iter().filter(|other| side.contains(other) != side.contains(&node)).collect();
            self.cluster.wait(node, |status| {
                other_side.iter().all(|other| status["members"][other]["health"] != "up")
            });
        }
    }

    /// Blocks all traffic to these nodes from the others. Their outgoing traffic passes until a message exceeds `bytes_max`.
    pub(super) fn block(&self, side: &[usize], bytes_max: usize) {
        self.blocked.send_modify(|blocked| {
            for inside in side {
                for outside in NODES.into_iter().filter(|node| !side.contains(node)) {
                    blocked.extend([((*inside, outside), bytes_max), ((outside, *inside), 0)]);
                }
            }
        });
    }

    /// Blocks all traffic between two nodes.
    pub(super) fn break_link(&self, a: usize, b: usize) {
        self.blocked.send_modify(|blocked| blocked.extend([((a, b), 0), ((b, a), 0)]));
    }

    /// Ends the partition, and waits until the nodes are connected and have handed off their hints.
    pub(super) fn heal(&self) {
        self.blocked.send_modify(Blocked::clear);
        self.cluster.wait_connected(&NODES);
        for node in NODES {
            self.cluster.wait(node, |status| status["node"]["hints"] == 0);
        }
    }
}

async fn proxy(
    listener: TcpListener,
    to: usize,
    address: String,
    ids: Arc<[NodeId]>,
    blocked: watch::Receiver<Blocked>,
) {
    while let Ok((dialer, _)) = listener.accept().await {
        tokio::spawn(forward(dialer, to, address.clone(), ids.clone(), blocked.clone()));
    }
}

/// Forwards one connection. Its first frame says which node has opened it.
async fn forward(
    mut dialer: TcpStream,
    to: usize,
    address: String,
    ids: Arc<[NodeId]>,
    blocked: watch::Receiver<Blocked>,
) -> io::Result<()> {
    let mut start = BytesMut::new();
    let hello = loop {
        match FrameReader::with_max(HELLO_BYTES_MAX).next(&mut start.clone()) {
            Ok(Some(frame)) => break Hello::parse_unverified(&frame).unwrap(),
            Ok(None) if dialer.read_buf(&mut start).await? > 0 => {}
            _ => return Ok(()),
        }
    };
    let from = ids.iter().position(|id| *id == hello.node).unwrap();
    let acceptor = TcpStream::connect(address).await?;
    dialer.set_nodelay(true)?;
    acceptor.set_nodelay(true)?;
    let ((from_dialer, to_dialer), (from_acceptor, to_acceptor)) =
        (dialer.into_split(), acceptor.into_split());
    tokio::spawn(copy(from_acceptor, to_dialer, BytesMut::new(), (to, from), blocked.clone()));
    copy(from_dialer, to_acceptor, start, (from, to), blocked).await
}

async fn copy(
    mut reader: OwnedReadHalf,
    mut writer: OwnedWriteHalf,
    mut chunk: BytesMut,
    direction: (usize, usize),
    mut blocked: watch::Receiver<Blocked>,
) -> io::Result<()> {
    loop {
        let passes = |blocked: &Blocked| blocked.get(&direction).is_none_or(|max| chunk.len() <= *max);
        blocked.wait_for(passes).await.map(drop).map_err(io::Error::other)?;
        writer.write_all_buf(&mut chunk).await?;
        chunk.reserve(64 << 10);
        if reader.read_buf(&mut chunk).await? == 0 {
            return Ok(());
        }
    }
}
