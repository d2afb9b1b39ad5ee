//! Tests of a typed bucket's calls for several keys, by several tasks, for TTLs, and for the events of a feed.

use crate::mock::{Node, RecordedRequest, Reply};
use crate::{client, problem, stored};
use gramme_client::{Bucket, Event, Outcome};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Starts a node at which each key that is a number has that value, and the key `refused` cannot be written.
fn node() -> Node {
    let respond = |request: &RecordedRequest| {
        let key = request.path.rsplit('/').next().unwrap().to_owned();
        let headers = vec![
            ("gramme-context", "ctx-1".to_owned()),
            ("content-type", "application/json".to_owned()),
            ("gramme-expires", "2099-01-01T00:00:00Z".to_owned()),
        ];
        Some(match &*request.method {
            _ if request.path.starts_with("/v1/buckets/") => {
                Reply::Respond(200, vec![], r#"{"mode":"lww"}"#.into())
            }
            "PUT" if key == "refused" => problem(400, "not_applied", false),
            "PUT" => return None,
            _ if key.parse::<u32>().is_err() => Reply::Respond(404, vec![], String::new()),
            "HEAD" => Reply::Respond(200, headers, String::new()),
            _ => Reply::Respond(200, headers, key),
        })
    };
    Node::with_interceptor(Arc::new(respond), [stored()])
}

#[tokio::test]
async fn several_keys_are_read_in_order_and_a_failed_batch_may_be_partly_written() {
    let node = node();
    let numbers: Bucket<u32> = Bucket::new(&client(&[&node.url]), "numbers");
    assert_eq!(numbers.get_many(["7", "missing", "3"]).await.unwrap(), [Some(7), None, Some(3)]);
    numbers.put_many([("a", 1), ("b", 2)]).await.unwrap();
    let bodies = BTreeSet::from_iter(node.requests().into_iter().map(|request| request.body));
    assert_eq!(bodies, BTreeSet::from([b"1".to_vec(), b"2".to_vec()]));
    let failure = numbers.put_many([("a", 1), ("refused", 2)]).await.unwrap_err();
    assert_eq!(failure.outcome(), Outcome::MaybeApplied);
}

#[tokio::test]
async fn a_task_replaces_its_own_read_and_tasks_without_one_replace_each_others_puts() {
    let settings = |request: &RecordedRequest| {
        (request.path == "/v1/buckets/b")
            .then(|| Reply::Respond(200, vec![], r#"{"mode":"siblings"}"#.into()))
    };
    let replies = (1..=6).map(|at| {
        let (status, body) = if at <= 2 { (200, "7") } else { (204, "") };
        Reply::Respond(status, vec![("gramme-context", at.to_string())], body.into())
    });
    let node = Node::with_interceptor(Arc::new(settings), replies);
    let numbers: Bucket<u32> = Bucket::new(&client(&[&node.url]), "b");
    numbers.get("k").await.unwrap();
    for reads in [true, false, false] {
        let numbers = numbers.clone();
        let task = async move {
            if reads {
                numbers.get("k").await.unwrap();
            }
            numbers.put("k", &8).await.unwrap();
        };
        tokio::spawn(task).await.unwrap();
    }
    numbers.put("k", &9).await.unwrap();
    let requests = node.requests();
    let sent = Vec::from_iter(requests[2..].iter().map(|request| request.header("gramme-context")));
    assert_eq!(sent, [Some("2"), None, Some("4"), Some("1")]);
}

#[tokio::test]
async fn only_a_key_that_exists_has_a_ttl() {
    let node = node();
    let numbers: Bucket<u32> = Bucket::new(&client(&[&node.url]), "numbers");
    assert!(numbers.get_ttl("7").await.unwrap() > Some(Duration::from_secs(86_400)));
    assert_eq!(numbers.get_ttl("missing").await.unwrap(), None);
}

#[tokio::test]
async fn the_siblings_of_an_event_are_merged() {
    let numbers: Bucket<u32> = Bucket::new(&client(&[&node().url]), "numbers").merge(u32::max);
    let line = r#"{"values":[{"content_type":"application/json","text":"4"},{"content_type":"application/json","text":"9"}]}"#;
    let put = Event::Put { partition: 0, key: "k".into(), large: false, line: line.into() };
    assert_eq!(numbers.value_in(&put).unwrap(), Some(9));
    let delete = Event::Delete { partition: 0, key: "k".into(), line: "{}".into() };
    assert_eq!(numbers.value_in(&delete).unwrap(), None);
}
