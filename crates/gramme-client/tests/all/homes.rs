//! Tests of which home a client chooses for a request.

use crate::mock::{Node, RecordedRequest, Reply};
use gramme_client::{Client, Expected, Got, Write};
use serde_json::json;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const IDS: [&str; 3] = ["a1", "a2", "a3"];

/// Starts three nodes that are all homes of the ring's only partition. Each repeats its given reply.
fn three(replies: [fn(&str) -> Reply; 3]) -> [Node; 3] {
    let ring = Arc::new(OnceLock::new());
    let nodes = [0, 1, 2].map(|at: usize| {
        let ring = ring.clone();
        let intercept = move |request: &RecordedRequest| {
            let body: &String = ring.get().unwrap();
            let headers = vec![("gramme-node", IDS[at].to_string()), ("etag", "\"ring\"".to_string())];
            (request.path == "/v1/cluster/ring").then(|| Reply::Respond(200, headers, body.clone()))
        };
        Node::with_interceptor(Arc::new(intercept), [replies[at](IDS[at])])
    });
    let member = |at: usize| json!({ "id": IDS[at], "http": nodes[at].url.trim_start_matches("http://") });
    let ring_json =
        json!({ "partitions": 1, "members": [member(0), member(1), member(2)], "homes": [[2, 0, 1]] });
    ring.set(ring_json.to_string()).unwrap();
    nodes
}

fn served(id: &str) -> Reply {
    Reply::Respond(
        200,
        vec![("gramme-node", id.to_string()), ("gramme-context", "seen".into())],
        "pen".into(),
    )
}

async fn client(nodes: &[Node; 3]) -> Client {
    let client = Client::builder().direct(true).without_asking(&[&nodes[0].url]).unwrap();
    client.learn_ring().await;
    client
}

#[tokio::test]
async fn a_write_goes_to_the_home_that_answered_the_read() {
    let nodes = three([served; 3]);
    let client = client(&nodes).await;
    for _ in 0..20 {
        let (got, via) = client.get_with("b", "k", &Default::default()).await.unwrap();
        let Got::One(value) = got else { panic!("one value") };
        let write = Write { context: Some(value.context), ..Write::default() };
        assert_eq!(client.put_with("b", "k", "ink", &write).await.unwrap().via.node, via.node);
    }
    assert!(nodes.iter().all(|node| !node.requests().is_empty()), "reads take turns");
}

#[tokio::test]
async fn a_conditional_write_goes_to_the_first_home_which_checks_it() {
    let nodes = three([served; 3]);
    let client = client(&nodes).await;
    let write = Write { expect: Some(Expected::Absent), ..Write::default() };
    for _ in 0..5 {
        assert_eq!(client.put_with("b", "k", "pen", &write).await.unwrap().via.node, nodes[2].url);
    }
}

#[tokio::test]
async fn a_home_that_hangs_up_costs_no_call_and_is_asked_last_for_a_while() {
    let nodes = three([served, |_| Reply::HangUp, served]);
    let client = client(&nodes).await;
    while nodes[1].requests().is_empty() {
        client.get("b", "k").await.unwrap();
    }
    for _ in 0..5 {
        client.get("b", "k").await.unwrap();
    }
    assert_eq!(nodes[1].requests().len(), 1);
}

#[tokio::test]
async fn a_feed_learns_of_the_members_that_it_can_go_on_at() {
    let status = |_: &str| Reply::Respond(200, Vec::new(), "{\"type\":\"status\"}\n".repeat(2));
    let nodes = three([status; 3]);
    let client = Client::builder().direct(true).without_asking(&[&nodes[0].url]).unwrap();
    let mut feed = client.feed("b", Default::default()).unwrap();
    for _ in 0..2 {
        feed.next().await.unwrap();
    }
    let learn = async {
        while client.nodes().len() < nodes.len() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), learn).await.expect("the feed fetches the ring");
}

/// A replacement at a lost node's address is listed among the nodes before it is a member, and used to fail the commit that admits it.
#[tokio::test]
async fn a_ring_change_passes_over_a_node_that_is_not_a_member() {
    let declined =
        json!({ "detail": "this node is not a member yet, it has only asked to join: ask a member" });
    let outsider = Node::start([Reply::Respond(409, Vec::new(), declined.to_string())]);
    let member = Node::start([Reply::Respond(200, Vec::new(), "{}".into())]);
    let client = |urls: &[&String]| Client::builder().without_asking(urls).unwrap();
    assert_eq!(client(&[&outsider.url, &member.url]).commit("hash", true).await.unwrap(), json!({}));
    let error = client(&[&outsider.url]).commit("hash", true).await.unwrap_err();
    assert!(error.to_string().ends_with("ask a member"), "{error}");
}
