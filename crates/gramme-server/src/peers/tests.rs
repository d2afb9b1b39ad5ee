//! Tests which nodes connect as rings change. The shards of several nodes run in one thread, with sockets between them
//! and no `Node` behind them.

mod certificates;
mod large;

use super::*;
use crate::config::identity::Identity;
use crate::config::store::Store;
use crate::config::tls::Tls;
use crate::telemetry::metrics::Metrics;
use gramme_core::{ClusterId, Layout, LayoutHash, Member, NodeId, StoreId};
use gramme_node::{Event, Peer, Ring};
use gramme_storage::memory::MemoryEngine;
use std::collections::BTreeSet;
use tokio::net::TcpListener;
use tokio::time::sleep;

/// One shard of a node.
struct Host {
    id: NodeId,
    address: String,
    peers: Rc<Peers>,
    inbox: Rc<Inbox>,
}

/// The members of the cluster file. None of them is at the address that the file gives.
const FILE: [u64; 3] = [1, 2, 3];

/// Starts a node with one shard.
async fn host(id: u64, seeds: &[&str]) -> Host {
    host_with(id, seeds, None).await
}

async fn host_with(id: u64, seeds: &[&str], tls: Option<Tls>) -> Host {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let seeds = seeds.iter().map(|seed| seed.replace("SELF", &address)).collect();
    let mut cluster = cluster_state(id, 1, seeds).await;
    Arc::get_mut(&mut cluster).unwrap().tls = tls;
    let host = start_shard(cluster, 0, Shards::new(1, 4), address);
    tokio::task::spawn_local(listen(listener, host.peers.clone()));
    host
}

async fn cluster_state(id: u64, shards: u8, seeds: Vec<String>) -> Arc<ClusterState> {
    let member = |id: u64| Member {
        id: NodeId(id),
        name: format!("n{id}"),
        address: format!("127.0.0.1:{id}"),
        http: String::new(),
        zone: "z".to_owned(),
        weight: 1,
    };
    let first = Arc::new(Layout::first(FILE.map(member).to_vec(), 3, 4).unwrap());
    let hello = Hello {
        protocol_min: 1,
        protocol_max: 1,
        cluster: ClusterId(7),
        node: NodeId(id),
        layout: LayoutHash(0),
        store: StoreId(id),
        shard: 0,
        shards,
        boot: id,
        http: String::new(),
        resp: String::new(),
        nonce: [0; 16],
    };
    let store = Store::Memory(MemoryEngine::new());
    let identity = Identity::open(store, NodeId(id), FILE.map(NodeId), Default::default()).await.unwrap();
    let strict_file =
        crate::config::strict_file::StrictFile::open(Default::default(), hello.cluster, hello.node);
    Arc::new(ClusterState::new(
        hello,
        b"sixteen secrets!".into(),
        identity,
        None,
        (first, strict_file),
        seeds,
        Default::default(),
    ))
}

fn start_shard(cluster: Arc<ClusterState>, shard: usize, shards: Shards, address: String) -> Host {
    let (id, inbox) = (cluster.hello.node, Rc::new(Inbox::default()));
    let links = Links::new(inbox.clone(), shard, shards.clone(), None);
    let metrics = Rc::new(ShardMetrics::new(&Metrics::new("memory"), shard));
    let relay = Relay::new(cluster.clone(), shard, links.clone(), metrics.clone());
    let peers = Peers::new(cluster, shard, shards, links, relay, inbox.clone(), metrics);
    tokio::task::spawn_local(peers.clone().dial_loop());
    Host { id, address, peers, inbox }
}

async fn listen(listener: TcpListener, peers: Rc<Peers>) {
    while let Ok((socket, _)) = listener.accept().await {
        peers.accept(socket.into_std().unwrap());
    }
}

impl Host {
    /// Sets the ring of this node: its peers, and the nodes that are decommissioned.
    fn ring(&self, peers: &[&Host], decommissioned: &[&Host]) {
        let peer =
            |host: &&Host| (host.id, Peer { name: host.id.to_string(), address: host.address.clone() });
        let before = self.peers.cluster.ring();
        self.peers.cluster.set_ring(Arc::new(Ring {
            peers: peers.iter().map(peer).collect(),
            decommissioned: decommissioned.iter().map(|host| host.id).collect(),
            ..Ring::clone(&before)
        }));
    }

    fn sees(&self, other: &Host) -> bool {
        self.peers.links.is_connected(other.id)
    }

    /// Returns why the last connections, in either direction, failed.
    fn complaints(&self) -> BTreeSet<String> {
        self.peers.logged_errors.borrow().values().map(|(text, _)| text.clone()).collect()
    }

    /// Returns the peers that connected (`true`) and disconnected (`false`), in order.
    fn peer_events(&self) -> Vec<(NodeId, bool)> {
        let mut events = Vec::new();
        self.inbox.take(&mut events, 100);
        let changes = events.into_iter().filter_map(|event| match event {
            Event::PeerUp(node) => Some((node, true)),
            Event::PeerDown(node) => Some((node, false)),
            _ => None,
        });
        changes.collect()
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build_local(Default::default()).unwrap();
    runtime.block_on(test);
}

async fn until(mut condition: impl FnMut() -> bool) {
    let poll = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(60), poll).await.expect("it comes to that");
}

#[test]
fn a_peer_that_appears_is_called_and_one_that_leaves_is_let_go_of() {
    run(async {
        let (a, b) = (host(1, &[]).await, host(4, &[]).await);
        a.ring(&[&b], &[]);
        until(|| a.sees(&b) && b.sees(&a)).await;
        a.ring(&[], &[]);
        until(|| !a.sees(&b) && !b.sees(&a)).await;
        assert_eq!(a.peer_events(), [(b.id, true), (b.id, false)]);
        a.ring(&[&b], &[]);
        until(|| a.sees(&b) && b.sees(&a)).await;
        assert_eq!(a.peers.links.dial_wakeups.borrow().len(), 1);
    });
}

#[test]
fn a_node_that_is_no_peer_calls_and_is_heard() {
    run(async {
        let (member, joiner) = (host(1, &[]).await, host(4, &[]).await);
        member.ring(&[], &[]);
        joiner.ring(&[&member], &[]);
        until(|| member.sees(&joiner) && joiner.sees(&member)).await;
        member.ring(&[&joiner], &[]);
        until(|| !member.peers.links.dial_wakeups.borrow().is_empty()).await;
        assert!(member.sees(&joiner), "it is let in, and keeps what it has");
    });
}

#[test]
fn a_peer_is_found_at_its_latest_address() {
    run(async {
        let (a, nobody, b) = (host(1, &[]).await, host(9, &[]).await, host(4, &[]).await);
        let moved = Host { address: nobody.address.clone(), ..host(4, &[]).await };
        a.ring(&[&moved], &[]);
        until(|| a.complaints().iter().any(|error| error.contains("answers at the address of node"))).await;
        assert!(!a.sees(&b));
        a.ring(&[&b], &[]);
        until(|| a.sees(&b)).await;
    });
}

#[test]
fn peers_disconnect_a_removed_node_and_refuse_it_whichever_side_calls() {
    run(async {
        let (a, removed) = (host(1, &[]).await, host(2, &[]).await);
        a.ring(&[&removed], &[]);
        removed.ring(&[&a], &[]);
        until(|| a.sees(&removed) && removed.sees(&a)).await;
        a.ring(&[], &[&removed]);
        let expected = "the peer refuses this node: node 0000000000000002 was removed from this cluster and cannot come back: give it an empty data directory and a new node.id, and have it ask to join";
        until(|| !a.sees(&removed) && removed.complaints().contains(expected)).await;
        let mut envelopes = Vec::new();
        removed.peers.shards.collect(0, &mut envelopes).await;
        let is_removal =
            |envelope: &Envelope| matches!(envelope, Envelope::Event(Event::Fact(Fact::Removed)));
        assert!(envelopes.iter().any(is_removal), "its own directory may know nothing of it");

        let seeded = host(3, &[&removed.address]).await;
        seeded.ring(&[], &[&removed]);
        let expected = "the peer was refused: node 0000000000000002 was removed";
        until(|| seeded.complaints().iter().any(|error| error.starts_with(expected))).await;
        assert!(!seeded.sees(&removed));
    });
}

#[test]
fn seeds_are_called_while_somebody_of_the_ring_is_missing() {
    run(async {
        let seed = host(5, &[]).await;
        let a = host(1, &["SELF", &seed.address]).await;
        seed.ring(&[], &[]);
        until(|| a.sees(&seed) && seed.sees(&a)).await;
        assert!(
            !a.complaints().iter().any(|error| error.contains("called itself")),
            "it may be a seed itself"
        );

        let b = host(2, &[&seed.address]).await;
        b.ring(&[&a], &[]);
        until(|| b.sees(&a)).await;
        seed.ring(&[], &[&b]);
        until(|| !seed.sees(&b)).await;
        assert!(b.sees(&a), "and with somebody of the ring it needs none");
    });
}

#[tokio::test]
async fn a_connection_of_the_wrong_kind_is_told_in_plain_words() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (is_secured, sent, expected) in [
        (true, &b"GET / HTTP/1.1"[..], "the other side does not use TLS, and this port requires it"),
        (false, &[HANDSHAKE, 3, 1][..], "the other side uses TLS, and this node has no [tls] settings"),
        (true, &[HANDSHAKE, 3, 1][..], ""),
        (false, &b"G"[..], ""),
        (true, &b""[..], ""),
    ] {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut client, sent).await.unwrap();
        drop(client);
        let socket = listener.accept().await.unwrap().0;
        let message = check_tls_matches(&socket, is_secured).await;
        let message = message.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(message.starts_with(expected) && message.is_empty() == expected.is_empty(), "{message}");
    }
}

/// All machines of a cluster got new addresses, and a node advertises its old one because it listens on all interfaces.
#[test]
fn peers_are_called_at_the_seeds_where_they_were_met_if_they_are_not_where_they_say() {
    run(async {
        let (b, c) = (host(2, &[]).await, host(3, &[]).await);
        // No node is at the address that the cluster file gives.
        let a = host(1, &[&b.address, &c.address]).await;
        until(|| a.sees(&b) && a.sees(&c)).await;
        assert!(a.peers.cluster.describe(b.id).ends_with(&b.address), "the log names where it is");
        // Only the first shard dials seeds. The others use what it has found.
        let other_shard = host(1, &[]).await;
        let b = host(2, &[]).await;
        other_shard.peers.cluster.roster.met_at(&b.address, b.id);
        until(|| other_shard.sees(&b)).await;
    });
}

/// Closing this connection would lose what the seed has already sent on it, and a new cluster would fail reads for two seconds.
#[test]
fn a_call_to_a_seed_stands_though_the_two_have_connected_meanwhile() {
    run(async {
        let (a, seed) = (host(1, &[]).await, host(4, &[]).await);
        a.ring(&[&seed], &[]);
        until(|| a.sees(&seed)).await;
        tokio::select! {
            biased;
            _ = a.peers.dial(&seed.address, dial::ExpectedPeer::Anyone) => panic!("the node has hung up"),
            () = until(|| a.peers.cluster.roster.at_seed(&seed.address).is_some()) => {}
        }
    });
}

#[test]
fn a_node_keeps_using_a_connection_of_the_old_secret_until_it_has_a_new_one_itself() {
    run(async {
        let (dialer, acceptor) = (host(1, &[]).await, host(4, &[]).await);
        acceptor.ring(&[], &[]);
        dialer.ring(&[&acceptor], &[]);
        until(|| dialer.sees(&acceptor) && acceptor.sees(&dialer)).await;
        let keyrings = [&dialer, &acceptor].map(|host| &host.peers.cluster.keyring);
        keyrings.iter().for_each(|keyring| keyring.set(keyring.secrets().begin_rotation([1; 16])));
        // The acceptor ends its direction as if it had a new connection, of which the dialer knows nothing yet.
        let old = dialer.peers.links.best_connections()[0].clone();
        acceptor.peers.links.best_connections()[0].finish();
        until(|| !old.is_open()).await;
        assert_eq!(dialer.peer_events(), [(acceptor.id, true)]);
    });
}
