//! Tests the connections of a large cluster. Two nodes with two shards each run; the other peers in their rings never start.

use super::*;
use crate::peers::trunks::BUSY_MESSAGES;
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::limits::SMALL_CLUSTER_PEERS_MAX;
use gramme_wire::pubsub::Subject;
use gramme_wire::{Message, PeerRequest};
use tokio::task::{AbortHandle, spawn_local};

struct Node {
    first: Host,
    second: Host,
    listening: AbortHandle,
    /// The correlation ids of the messages that the second shard has received, and its other events.
    received: RefCell<Vec<u64>>,
    events: RefCell<Vec<Event>>,
}

impl Node {
    async fn start(id: u64) -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (cluster, shards) = (cluster_state(id, 2, Vec::new()).await, Shards::new(2, 4));
        let [first, second] =
            [0, 1].map(|shard| start_shard(cluster.clone(), shard, shards.clone(), address.clone()));
        for host in [&first, &second] {
            spawn_local(receive_loop(host.peers.clone()));
        }
        let listening = spawn_local(listen(listener, first.peers.clone())).abort_handle();
        Node { first, second, listening, received: RefCell::default(), events: RefCell::default() }
    }

    /// Sets a ring with the other node, and with as many absent peers.
    fn ring(&self, other: &Node, absent: usize) {
        let peer = |address: &str| Peer { name: String::new(), address: address.to_owned() };
        // The absent peers are looked for at this node's own address, where the handshake fails.
        let absent = (100..).take(absent).map(|id| (NodeId(id), peer(&self.first.address)));
        let peers = absent.chain([(other.first.id, peer(&other.first.address))]).collect();
        let cluster = &self.first.peers.cluster;
        cluster.set_ring(Arc::new(Ring { peers, ..Ring::clone(&cluster.ring()) }));
    }

    /// Sends a request from this node's second shard to that of the other.
    fn send(&self, to: &Node, correlation: u64) -> bool {
        let body = PeerRequest::Ping.into();
        let message = Message { correlation, partition: PartitionId(1), remaining_us: 1, sent_ns: 1, body };
        self.second.peers.links.send(to.first.id, &message)
    }

    fn sockets(&self, to: &Node) -> [usize; 2] {
        [&self.first, &self.second].map(|shard| shard.peers.links.sockets(to.first.id))
    }

    /// Lets a whole interval pass without traffic.
    fn close_idle(&self) {
        for shard in [&self.first, &self.second, &self.first, &self.second] {
            shard.peers.links.close_idle();
        }
    }

    fn collect(&self) {
        let mut events = Vec::new();
        self.second.inbox.take(&mut events, usize::MAX);
        for event in events {
            match event {
                Event::Message { message, .. } => self.received.borrow_mut().push(message.correlation),
                other => self.events.borrow_mut().push(other),
            }
        }
    }

    /// Waits for the messages with ids below `count`, and checks that each arrives once.
    async fn expect(&self, count: u64) {
        until(|| {
            self.collect();
            self.received.borrow().len() as u64 >= count
        })
        .await;
        let mut received = self.received.take();
        received.sort_unstable();
        assert_eq!(received, Vec::from_iter(0..count));
    }

    fn has_seen(&self, is_wanted: impl Fn(&Event) -> bool) -> bool {
        self.collect();
        self.events.borrow().iter().any(is_wanted)
    }

    fn has_lost_a_peer(&self) -> bool {
        self.has_seen(|event| matches!(event, Event::PeerDown(_)))
    }
}

/// Does what a shard does with its mailbox.
async fn receive_loop(peers: Rc<Peers>) {
    let mut envelopes = Vec::new();
    loop {
        peers.shards.collect(peers.shard, &mut envelopes).await;
        for envelope in envelopes.drain(..) {
            match envelope {
                Envelope::Event(event) => peers.inbox.push(event),
                Envelope::Peer(connection) => peers.adopt(*connection),
                Envelope::Trunk { peer, is_up } => peers.links.set_trunk(peer, is_up),
                Envelope::Outbound(outbound) => peers.relay.send_outbound(*outbound),
                other => panic!("unexpected: {other:?}"),
            }
        }
    }
}

/// Returns two connected nodes of a large cluster.
async fn pair() -> (Node, Node) {
    let (a, b) = (Node::start(4).await, Node::start(5).await);
    a.ring(&b, SMALL_CLUSTER_PEERS_MAX);
    b.ring(&a, SMALL_CLUSTER_PEERS_MAX);
    until(|| a.second.sees(&b.first) && b.second.sees(&a.first)).await;
    (a, b)
}

/// Sends enough for `from` to dial, and waits for the connection.
async fn keep_busy(from: &Node, to: &Node) {
    assert!((0..BUSY_MESSAGES.into()).all(|id| from.send(to, id)));
    to.expect(BUSY_MESSAGES.into()).await;
    until(|| from.sockets(to)[1] == 1 && to.sockets(from)[1] == 1).await;
}

async fn until_only_the_trunk_is_left(a: &Node, b: &Node) {
    until(|| {
        [a, b].iter().for_each(|node| node.close_idle());
        a.sockets(b) == [1, 0] && b.sockets(a) == [1, 0]
    })
    .await;
}

/// With a new number, a shard forgot the peer's clock. It then took a message that had waited for fresh, and the next one for a sign that
/// its own machine was paused, so it refused its clients' writes.
#[test]
fn messages_on_the_connections_of_different_shards_have_one_number_in_a_small_cluster_too() {
    run(async {
        let (a, b) = (Node::start(4).await, Node::start(5).await);
        a.ring(&b, 0);
        b.ring(&a, 0);
        until(|| a.first.sees(&b.first) && a.second.sees(&b.first)).await;
        let body = PeerRequest::Ping.into();
        let message =
            Message { correlation: 0, partition: PartitionId(1), remaining_us: 1, sent_ns: 1, body };
        assert!([&a.first, &a.second].iter().all(|shard| shard.peers.links.send(b.first.id, &message)));
        let mut numbers = Vec::new();
        until(|| {
            let mut events = Vec::new();
            b.second.inbox.take(&mut events, usize::MAX);
            numbers.extend(events.iter().filter_map(|event| match event {
                Event::Message { connection, .. } => Some(*connection),
                _ => None,
            }));
            numbers.len() == 2
        })
        .await;
        assert_eq!(numbers[0], numbers[1]);
    });
}

#[test]
fn a_connection_opens_under_load_and_closes_when_idle_and_requests_arrive_all_along() {
    run(async {
        let (a, b) = pair().await;
        for _ in 0..2 {
            until_only_the_trunk_is_left(&a, &b).await;
            assert!(a.send(&b, 0) && b.send(&a, 0));
            tokio::join!(a.expect(1), b.expect(1));
            assert!(!a.second.peers.links.should_dial(b.first.id), "one request is no reason to dial");
            keep_busy(&a, &b).await;
            a.second.peers.links.close_idle();
            assert!(b.send(&a, 0));
            a.expect(1).await;
            a.second.peers.links.close_idle();
            assert_eq!(a.second.peers.links.best_connections().len(), 1, "the other side has used it");
        }
        assert!(!a.has_lost_a_peer() && !b.has_lost_a_peer());
    });
}

#[test]
fn a_close_loses_nothing_that_either_side_sends_meanwhile() {
    run(async {
        let (a, b) = pair().await;
        // The connection closes after this many rounds of sending.
        for close_at in 0..10 {
            keep_busy(&a, &b).await;
            for id in 0..u64::from(BUSY_MESSAGES) - 1 {
                assert!(a.send(&b, id) && b.send(&a, id));
                if id == close_at {
                    a.close_idle();
                }
                if id % 2 == 0 {
                    tokio::task::yield_now().await;
                }
            }
            tokio::join!(a.expect(u64::from(BUSY_MESSAGES) - 1), b.expect(u64::from(BUSY_MESSAGES) - 1));
            until_only_the_trunk_is_left(&a, &b).await;
        }
        assert!(!a.has_lost_a_peer() && !b.has_lost_a_peer());
    });
}

#[test]
fn a_shard_without_a_connection_learns_that_a_peer_has_died() {
    run(async {
        let (a, b) = pair().await;
        until_only_the_trunk_is_left(&a, &b).await;
        b.listening.abort();
        b.first.ring(&[], &[&a.first]);
        until(|| a.has_lost_a_peer()).await;
        assert!(!a.send(&b, 0), "a request fails over at once");
        until(|| a.has_seen(|event| matches!(event, Event::Fact(Fact::Stopped(NodeId(5)))))).await;
    });
}

#[test]
fn a_cluster_that_becomes_large_drops_its_spare_connections() {
    run(async {
        let (a, b) = (Node::start(4).await, Node::start(5).await);
        a.ring(&b, SMALL_CLUSTER_PEERS_MAX - 1);
        b.ring(&a, SMALL_CLUSTER_PEERS_MAX - 1);
        until(|| a.sockets(&b) == [2, 2] && b.sockets(&a) == [2, 2]).await;
        a.ring(&b, SMALL_CLUSTER_PEERS_MAX);
        b.ring(&a, SMALL_CLUSTER_PEERS_MAX);
        until_only_the_trunk_is_left(&a, &b).await;
        assert!(!a.has_lost_a_peer() && !b.has_lost_a_peer());
    });
}

#[test]
fn any_shard_knows_without_the_first_that_no_peer_wants_a_message_until_one_subscribes() {
    run(async {
        let (a, b) = pair().await;
        until_only_the_trunk_is_left(&a, &b).await;
        let (news, shard) = (Bytes::from_static(b"news"), &a.second.peers);
        let is_passed_on = async || {
            shard.links.flush().await;
            shard.relay.publish(Subject::Channel, &news, &news).await;
            shard.links.needs_flush()
        };
        let learn = async { while is_passed_on().await {} };
        timeout(Duration::from_secs(60), learn).await.expect("the peer's filter arrives");
        let interests = &b.first.peers.cluster.interests;
        let _interest = interests.declare(Subject::Channel, std::slice::from_ref(&news)).await;
        assert!(is_passed_on().await);
    });
}

#[test]
fn a_rotation_replaces_the_trunk_and_loses_no_message_whichever_node_finishes_first() {
    run(async {
        let (a, b) = (Node::start(1).await, Node::start(4).await);
        a.ring(&b, SMALL_CLUSTER_PEERS_MAX);
        b.ring(&a, SMALL_CLUSTER_PEERS_MAX);
        until(|| a.second.sees(&b.second) && b.second.sees(&a.second)).await;
        let mut sent = 0;
        for (next, order) in [([1; 16], [&a, &b]), ([2; 16], [&b, &a])] {
            let keyrings = order.map(|node| &node.first.peers.cluster.keyring);
            keyrings.iter().for_each(|keyring| keyring.set(keyring.secrets().begin_rotation(next)));
            for (index, keyring) in keyrings.into_iter().enumerate() {
                keyring.set(keyring.secrets().finish_rotation());
                assert!(index > 0 || keyring.status().closing > 0);
                until(|| {
                    assert!(a.send(&b, sent) && b.send(&a, sent));
                    sent += 1;
                    keyring.status().closing == 0
                })
                .await;
            }
        }
        for node in [&a, &b] {
            node.expect(sent).await;
            assert!(!node.events.borrow().iter().any(|event| matches!(event, Event::PeerDown(_))));
        }
    });
}
