//! Tests how a node reports an inconsistent cluster. The test acts as the peer that reveals the inconsistency.

use crate::cluster::{Cluster, ONE};
use bytes::{Buf, BytesMut};
use gramme_core::change::{Cause, Link};
use gramme_core::gossip::Difference;
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::{Change, Staged};
use gramme_core::paxos::{Ballot, Certificate, Decree};
use gramme_core::{Layout, NodeId, Stamp, StoreId};
use gramme_server::cluster_file::ClusterFile;
use gramme_testing::until;
use gramme_wire::hello::{Dialer, Hello, PROTOCOL};
use gramme_wire::{Body, Frame, FrameReader, Message, Outgoing, PeerRequest, Reconcile, peer};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

/// Connects to the first node as a non-member that knows the secret, and sends `body`. Returns the open connection.
fn send_as_peer(cluster: &Cluster, file: &ClusterFile, body: Body) -> TcpStream {
    let hello = Hello {
        protocol_min: PROTOCOL,
        protocol_max: PROTOCOL,
        cluster: file.cluster,
        node: NodeId(0xb1),
        layout: file.layout.hash(),
        store: StoreId(1),
        shard: 0,
        shards: 1,
        boot: 1,
        http: String::new(),
        resp: String::new(),
        nonce: [7; 16],
    };
    let mut socket = TcpStream::connect(cluster.nodes[0].addresses.peer).unwrap();
    let (mut output, mut input, mut frames) = (BytesMut::new(), BytesMut::new(), FrameReader::new());
    let mut exchange = |output: &mut BytesMut| -> Frame {
        socket.write_all(&output.split()).unwrap();
        loop {
            if let Some(frame) = frames.next(&mut input).unwrap() {
                return frame;
            }
            let mut piece = [0; 1024];
            let read = socket.read(&mut piece).unwrap();
            assert!(read > 0, "it hung up");
            input.extend_from_slice(&piece[..read]);
        }
    };
    let dialer = Dialer::start(hello, &mut output);
    let welcome = exchange(&mut output);
    let mut met = dialer.take_welcome(&welcome, &BTreeSet::new(), file.secrets).unwrap();
    met.remember(None, &mut output);
    met.take_remembered(&exchange(&mut output)).unwrap();
    let message = Message {
        correlation: 0,
        partition: Message::NO_PARTITION,
        remaining_us: 1_000_000,
        sent_ns: 0,
        body,
    };
    let mut out = Outgoing::new();
    peer::queue(&message, &mut out).unwrap();
    socket.write_all(&out.copy_to_bytes(out.remaining())).unwrap();
    socket
}

/// Returns the layout that follows `first` if its only member gets this weight, as if that member had committed it.
fn chosen(first: &Layout, weight: u32) -> Link {
    let me = first.members()[0].id;
    let mut staged = Staged::new();
    staged.stage(first, me, Change::Weight(weight), Stamp::from_ms(1), me).unwrap();
    let layout = plan(first, &staged).unwrap().chain()[0].clone();
    let decree = Decree { lineage: 0, version: layout.version() };
    let ballot = Ballot { round: 1, node: me, attempt: 1 };
    let (parent, hash, accepted_by) = (first.hash(), layout.hash(), [me].into());
    let certificate = Certificate { decree, parent, hash, ballot, accepted_by };
    Link { decree, layout, cause: Cause::Chosen(certificate) }
}

#[test]
fn two_layouts_under_one_number_are_a_problem_that_the_overview_tells() {
    let cluster = Cluster::start(&ONE);
    let file = ClusterFile::read(&cluster.directory.path().join("cluster.gramme")).unwrap();
    let send = [5, 7].map(|weight| chosen(&file.layout, weight).entry()).to_vec();
    let entries = Reconcile::Entries(Difference { send, want: Vec::new() });
    let _peer = send_as_peer(&cluster, &file, Body::Request(PeerRequest::Reconcile(entries)));
    until(|| {
        let change = cluster.get(0, "/v1/cluster/overview").is(200).json()["change"].take();
        let problem = change["problems"][0]["what"].as_str().unwrap_or_default().to_owned();
        problem.starts_with("two different layouts have the number 2")
    })
    .unwrap();
    cluster.put(0, "/v1/kv/b/k", b"writes go on").is(204);
    let events = cluster.get(0, "/metrics").is(200).text();
    assert!(events.contains(r#"gramme_events_total{event="layout_contradicted",shard="0"} 1"#), "{events}");
}
