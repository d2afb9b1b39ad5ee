//! Tests of readiness: while a cluster starts node by node, and before a node stops.

use crate::cluster::{Cluster, ClusterConfig, ONE, Prepared, THREE, bind_again};
use gramme_core::Layout;
use gramme_server::cluster_file::ClusterFile;
use gramme_testing::{Redis, until};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A Kubernetes StatefulSet starts the next node only once the one before is ready.
#[test]
fn nodes_that_are_started_one_after_the_other_become_ready_in_turn() {
    let mut prepared: Prepared = Cluster::prepare(&THREE, |_| ());
    let later: Vec<_> = prepared.sockets.drain(1..).map(|(settings, _)| settings).collect();
    let mut cluster = prepared.run();
    until(|| cluster.get(0, "/readyz").status == 200).unwrap();
    let checks = cluster.get(0, "/readyz?verbose").text();
    assert!(
        checks.contains("[+] quorum: 1 members reachable, 2 needed; the others have not been started yet"),
        "{checks}"
    );
    for settings in later {
        let sockets = bind_again(&settings).unwrap();
        let node = cluster.add((settings, sockets));
        until(|| cluster.get(node, "/readyz").status == 200).unwrap();
        until(|| cluster.put(node, "/v1/kv/b/k", b"x").status == 204).unwrap();
    }
    let has_metric = |cluster: &Cluster, line: &str| cluster.get(0, "/metrics").text().contains(line);
    until(|| {
        has_metric(&cluster, "\ngramme_members_up 3.0\n") && has_metric(&cluster, "\ngramme_ready 1.0\n")
    })
    .unwrap();

    cluster.stop(1);
    cluster.stop(2);
    until(|| cluster.get(0, "/readyz").status == 503).unwrap();
    until(|| {
        has_metric(&cluster, "\ngramme_members_up 1.0\n") && has_metric(&cluster, "\ngramme_ready 0.0\n")
    })
    .unwrap();
}

#[test]
fn a_new_cluster_is_ready_only_once_all_commands_work() {
    for _ in 0..5 {
        let cluster = Cluster::prepare(&THREE, |_| ()).run();
        std::thread::scope(|scope| {
            for node in 0..3 {
                let (http, resp) = (cluster.http(node), cluster.resp(node));
                scope.spawn(move || {
                    let get = |path| gramme_testing::http(http, "GET", path, &[], b"");
                    until(|| get("/readyz").status == 200).unwrap();
                    assert_eq!(
                        Redis::connect(resp).call(&format!("XGROUP CREATE jobs{node} workers $ MKSTREAM")),
                        "+OK"
                    );
                });
            }
        });
    }
}

/// With a third node down, the startup check takes half a second. Reads used to fail meanwhile, although the node was ready.
#[test]
fn a_restarted_node_is_ready_only_once_it_counts_toward_read_quorums() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    cluster.stop(2);
    cluster.stop(1);
    cluster.restart(1);
    until(|| cluster.get(1, "/readyz").status == 200).unwrap();
    cluster.get(1, "/v1/kv/b/k").is(200);
    cluster.get(1, "/v1/kv/b/missing").is(404);
}

#[test]
fn a_node_that_is_about_to_stop_says_so_and_serves_until_each_client_has_its_last_answer() {
    let cluster = Cluster::start(&ClusterConfig { engine: "fjall", ..ONE });
    cluster.get(0, "/readyz").is(200);
    let mut connection = TcpStream::connect(cluster.http(0)).unwrap();
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("PING"), "+PONG");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| runtime.block_on(cluster.server(0).give_notice(Duration::from_secs(2))));
        until(|| cluster.get(0, "/readyz").status == 503).unwrap();
        assert_eq!(redis.call("PING"), "+PONG", "clients that test their connections keep them");
        assert_eq!(redis.call("SET k v"), "+OK");
        assert!(!keep_alive_request(&mut connection).contains("connection: close"));
        until(|| keep_alive_request(&mut connection).contains("connection: close")).unwrap();
        assert_eq!(connection.read(&mut [0]).unwrap(), 0, "the node closes the connection after it");
        cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    });
}

/// Sends a request on a keep-alive connection, and returns the response's head.
fn keep_alive_request(connection: &mut TcpStream) -> String {
    connection.write_all(b"HEAD /livez HTTP/1.1\r\nhost: test\r\n\r\n").unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        connection.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    String::from_utf8(head).unwrap().to_ascii_lowercase()
}

/// Kubernetes creates a pod's DNS name only when it starts the pod. Until then, resolvers return various errors or time out.
#[test]
fn a_first_node_becomes_ready_whatever_a_resolver_says_of_the_others() {
    let mut prepared: Prepared = Cluster::prepare(&THREE, |_| ());
    prepared.sockets.truncate(1);
    let path = prepared.directory.path().join("cluster.gramme");
    let file = ClusterFile::read(&path).unwrap();
    let mut members = file.layout.members().to_vec();
    for (number, member) in members.iter_mut().enumerate().skip(1) {
        member.address = format!("gramme-{number}.gramme-peers.invalid:7402");
    }
    std::fs::remove_file(&path).unwrap();
    ClusterFile::create(Layout::first(members, 3, 16).unwrap()).unwrap().write(&path).unwrap();
    let cluster = prepared.run();
    until(|| cluster.get(0, "/readyz").status == 200).unwrap();
    assert!(cluster.get(0, "/readyz?verbose").text().contains("the others have not been started yet"));
}

#[test]
fn collectors_get_the_metrics_in_the_format_that_they_know() {
    let cluster = Cluster::start(&ONE);
    for (accept, media, first) in [
        ("text/plain;version=0.0.4", "text/plain; version=0.0.4", "# TYPE gramme_build_info gauge\n"),
        ("application/openmetrics-text", "application/openmetrics-text", "# TYPE gramme_build info\n"),
    ] {
        let response = cluster.request(0, "GET", "/metrics", &[("accept", accept)], b"").is(200);
        assert!(response.header("content-type").starts_with(media), "{:?}", response.headers);
        assert!(response.text().contains(first), "{}", response.text());
    }
}
