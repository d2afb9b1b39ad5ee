//! Tests of the ring endpoint, from which clients learn the homes of a key.

use crate::cluster::{Cluster, ClusterConfig, THREE};
use gramme_core::Key;
use gramme_core::ring::partition_of;
use gramme_testing::until;

#[test]
fn a_client_finds_the_home_of_a_key_and_hears_who_else_coordinated() {
    let cluster = Cluster::start(&ClusterConfig { n: 1, ..THREE });
    let response = cluster.get(1, "/v1/cluster/ring").is(200);
    assert_eq!(response.header("gramme-node"), "00000000000000a2");
    let ring = response.json();
    let partition = partition_of(&Key::new("carts", b"ann").unwrap(), 16);
    assert_eq!(partition.0, 14, "as docs/http-ring.md tells how to find it: the top bits of the MD5");
    let home = ring["homes"][usize::from(partition.0)][0].as_u64().unwrap() as usize;
    assert_eq!(ring["members"][home]["http"], cluster.http(home).to_string());
    assert_eq!(ring["members"][home]["resp"], cluster.resp(home).to_string());

    let put = |node| cluster.put(node, "/v1/kv/carts/ann", b"pen").is(204).header("gramme-node").to_owned();
    let id = ring["members"][home]["id"].as_str().unwrap();
    assert_eq!([put(home), put((home + 1) % 3)], [id, id]);
}

#[test]
fn a_client_that_has_the_ring_is_sent_no_second_one() {
    let cluster = Cluster::start(&THREE);
    // The response changes once more when the node learns a peer's Redis address.
    let (mut first, mut same) = (cluster.get(0, "/v1/cluster/ring").is(200), None);
    until(|| {
        let known = [("if-none-match", first.header("etag"))];
        let response = cluster.request(0, "GET", "/v1/cluster/ring", &known, b"");
        match response.status {
            304 => same = Some(response),
            _ => first = response,
        }
        same.is_some()
    })
    .unwrap();
    let same = same.unwrap();
    assert_eq!((same.text().as_str(), same.header("gramme-node")), ("", "00000000000000a1"));
    let other = [("if-none-match", "\"00c0ffee00c0ffee\"")];
    assert_eq!(cluster.request(0, "GET", "/v1/cluster/ring", &other, b"").is(200).body, first.body);
}
