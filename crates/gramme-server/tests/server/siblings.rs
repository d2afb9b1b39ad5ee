//! Redis commands in a database whose bucket keeps siblings.

use crate::cluster::{Cluster, ClusterConfig, THREE};
use gramme_testing::{Redis, until};

fn start(siblings_max: usize) -> Cluster {
    let cluster = Cluster::start(&ClusterConfig { shards: &[1], ..THREE });
    let settings = format!(r#"{{"mode": "siblings", "siblings_max": {siblings_max}}}"#);
    cluster.put(0, "/v1/buckets/default", settings.as_bytes()).is(200);
    until(|| (0..3).all(|node| cluster.get(node, "/v1/buckets/default").json()["mode"] == "siblings"))
        .unwrap();
    cluster
}

fn siblings(cluster: &Cluster, key: &str) -> Vec<String> {
    let accept = ("accept", "application/vnd.gramme.siblings+json");
    let read = cluster.request(0, "GET", &format!("/v1/kv/default/{key}"), &[accept], b"").json();
    let texts = read["siblings"].as_array().unwrap().iter().filter_map(|sibling| sibling["text"].as_str());
    let mut texts: Vec<String> = texts.map(str::to_owned).collect();
    texts.sort();
    texts
}

/// Each line of the recording is a pipeline and its replies. `SIBLINGS` stands for a read over HTTP.
#[test]
fn commands_reply_and_leave_siblings_as_in_release_0_2_0() {
    let cluster = start(6);
    let mut redis = Redis::connect(cluster.resp(0));
    // The limit on siblings counts those that a write's coordinator has.
    assert!(redis.call("GRAMME.CONSISTENCY all").contains("all"));
    for line in include_str!("../golden/siblings-0.2.0.txt").lines() {
        let (commands, expected) = line.split_once(" => ").unwrap();
        let actual = match commands.strip_prefix("SIBLINGS ") {
            Some(key) => format!("[{}]", siblings(&cluster, key).join(" ")),
            None => {
                redis.send(format!("{}\r\n", commands.replace("; ", "\r\n")).as_bytes());
                commands.split("; ").map(|_| redis.read_reply()).collect::<Vec<_>>().join("; ")
            }
        };
        assert_eq!(actual, expected, "{commands}");
    }
}

#[test]
fn clients_at_different_nodes_lose_no_sibling_and_no_increment_also_with_a_node_down() {
    let mut cluster = start(100);
    for (phase, nodes) in [(1, [0, 1, 2]), (2, [0, 1, 1])] {
        std::thread::scope(|clients| {
            for (client, node) in nodes.into_iter().enumerate() {
                let mut redis = Redis::connect(cluster.resp(node));
                clients.spawn(move || {
                    for value in (0..10).map(|write| format!("{phase}-{client}-{write}")) {
                        let replies = redis.pipeline(&[
                            vec!["GET", "inbox"],
                            vec!["SET", "inbox", &value],
                            vec!["INCR", "count"],
                        ]);
                        assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{replies:?}");
                    }
                });
            }
        });
        assert_eq!(siblings(&cluster, "inbox").len(), 30 * phase);
        assert_eq!(siblings(&cluster, "count"), [(30 * phase).to_string()]);
        cluster.stop(2);
    }
}
