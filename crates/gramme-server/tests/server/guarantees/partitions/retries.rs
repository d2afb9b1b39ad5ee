//! A write whose retry reaches a coordinator that has not seen its first attempt.

use super::{clients, wait_replicated};
use crate::guarantees::call;
use crate::guarantees::network::Network;

/// Regression test: when an import retried a list on a slow cluster, the list had every item twice.
#[test]
fn a_list_write_that_two_coordinators_store_adds_each_item_once() {
    let network = Network::eventual();
    let [mut client, _] = clients(&network);
    assert_eq!(call(&mut client, "RPUSH pushed a"), ":1");
    wait_replicated(&network, &["pushed"]);
    network.partition(&[0, 1]);
    // A conditional write goes to the key's first home until that counts as down.
    for (node, other) in [(0, 2), (0, 3), (2, 0), (2, 1)] {
        network.cluster.wait(node, |status| status["members"][other]["health"] == "down");
    }

    let (exact, id) = (("gramme-exact", "1"), ("idempotency-key", "once"));
    let list = br#"{"type":"list","elements":["a","b","b"]}"#;
    let push = br#"{"type":"list","new":{"value":"b"}}"#;
    for node in [0, 2] {
        network.cluster.request(node, "PUT", "/v1/kv/default/retried", &[exact, id], list).is(204);
        network.cluster.request(node, "PUT", "/v1/kv/default/repeated", &[exact], list).is(204);
        network.cluster.request(node, "POST", "/v1/elements/default/pushed", &[id], push).is(204);
    }

    network.heal();
    let keys = ["retried", "repeated", "pushed"];
    wait_replicated(&network, &keys);
    let lists = keys.map(|key| call(&mut client, &format!("LRANGE {key} 0 -1")));
    assert_eq!(lists, ["[a b b]", "[a b b]", "[a b]"]);
}
